//! Creates a head's data directory from its source with `pg_basebackup`.

use super::source_login::SourceLogin;
use super::source_tablespaces::{SourceTablespaces, fold_copied};
use crate::instance::copy::basebackup::pg_basebackup;
use crate::instance::copy::foreign_copy::{Copied, adopt_foreign_copy};
use crate::instance::data_directory::{create_data_directory, mark_complete, mark_partial};
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::handle::upstream_source::{COPY_PATIENCE, line_words};
use crate::instance::wal::wal_directory::finish_wal_link;
use crate::instance::{Instance, InstanceError};
use pgstead_types::report::{DataIdentity, DataSeen};

impl Instance {
    /// Like [`Instance::copy_from`], from the source of a standby cluster. [`Instance::ask_source`] must have made the slot.
    /// Tablespaces are folded only for an import, whose login is a superuser's.
    pub async fn copy_from_source(
        &self,
        login: &SourceLogin,
        is_import: bool,
        progress: CloneProgress<'_>,
    ) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        if self.data_seen(None).await != DataSeen::Absent {
            return Err(InstanceError::DataExists { data_dir: config.data_dir.clone() });
        }
        self.must_be_down().await?;
        kill_leftover_programs(&config).await?;
        let tablespaces = if is_import { Some(SourceTablespaces::lock(&login.server.address).await?) } else { None };
        mark_partial(&config, "copy of its source").await?;
        create_data_directory(&config).await?;
        let conninfo = format!("{} {} application_name=pgstead_copy", login.write(&config)?, line_words(COPY_PATIENCE));
        // The manifest would be removed unread.
        let mut options = vec!["--no-manifest".to_string()];
        let copied = match &tablespaces {
            None => {
                pg_basebackup(&config, &conninfo, &login.server.slot, options, progress).await?;
                Copied::Synced
            }
            Some(tablespaces) => {
                let (linked, mappings) = tablespaces.map(&config).await?;
                options.extend(mappings);
                options.push("--no-sync".to_string());
                let progress = |percent: u8| {
                    tablespaces.release();
                    progress(percent);
                };
                pg_basebackup(&config, &conninfo, &login.server.slot, options, &progress).await?;
                tablespaces.release();
                fold_copied(&config, linked).await?;
                Copied::Unsynced
            }
        };
        finish_wal_link(&config).await?;
        adopt_foreign_copy(&config, copied).await?;
        mark_complete(&config).await
    }
}
