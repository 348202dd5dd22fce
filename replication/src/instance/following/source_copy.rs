//! Creates a head's data directory from its source with `pg_basebackup`.

use super::source_login::SourceLogin;
use crate::instance::copy::basebackup::pg_basebackup;
use crate::instance::copy::foreign_copy::adopt_foreign_copy;
use crate::instance::data_directory::{create_data_directory, mark_complete, mark_partial};
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::handle::upstream_source::{COPY_PATIENCE, line_words};
use crate::instance::wal::wal_directory::finish_wal_link;
use crate::instance::{Instance, InstanceError};
use pgstead_types::report::{DataIdentity, DataSeen};

impl Instance {
    /// Like [`Instance::copy_from`], from the source of a standby cluster. [`Instance::ask_source`] must have made the slot.
    pub async fn copy_from_source(
        &self,
        login: &SourceLogin,
        progress: CloneProgress<'_>,
    ) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        if self.data_seen(None).await != DataSeen::Absent {
            return Err(InstanceError::DataExists { data_dir: config.data_dir.clone() });
        }
        self.must_be_down().await?;
        kill_leftover_programs(&config).await?;
        mark_partial(&config, "copy of its source").await?;
        create_data_directory(&config).await?;
        let conninfo = format!("{} {} application_name=pgstead_copy", login.write(&config)?, line_words(COPY_PATIENCE));
        pg_basebackup(&config, &conninfo, &login.server.slot, None, progress).await?;
        finish_wal_link(&config).await?;
        adopt_foreign_copy(&config).await?;
        mark_complete(&config).await
    }
}
