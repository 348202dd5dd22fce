//! Creates a member's data directory from its upstream with `pg_basebackup`.

use crate::instance::data_directory::{create_data_directory, mark_complete, mark_partial};
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::handle::upstream_source::{
    UpstreamSource, remove_upstream_certificates, write_upstream_certificates,
};
use crate::instance::wal::wal_directory::{finish_wal_link, prepare_waldir_option};
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use pgstead_types::report::{DataIdentity, DataSeen};
use std::time::Duration;

/// The time limit for `pg_basebackup`. It is practically unlimited, because the duration depends on the size of the data. The caller
/// cancels a copy by dropping the future.
const COPY_TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

impl Instance {
    /// Runs `pg_basebackup` from `source` for this incarnation. The data directory must be empty; the caller decides what happens to old
    /// data. Dropping the future kills the copy and leaves the directory marked as unfinished.
    pub async fn copy_from(
        &self,
        source: &UpstreamSource,
        progress: CloneProgress<'_>,
    ) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        match self.data_seen(None).await {
            DataSeen::Present(identity) if identity.incarnation == config.incarnation => return Ok(identity),
            DataSeen::Present(_) => return Err(InstanceError::DataExists { data_dir: config.data_dir.clone() }),
            DataSeen::Absent => {}
            DataSeen::Partial | DataSeen::Lost { .. } | DataSeen::Foreign { .. } => return self.present_data().await,
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        // Test the login before creating any file, so that an unreachable or refusing leader leaves nothing to clean up.
        self.check_admission(source).await?;
        mark_partial(&self.config(), "copy").await?;
        create_data_directory(&self.config()).await?;
        write_upstream_certificates(&self.config(), source)?;
        let args = [
            "--pgdata",
            &config.data_dir.to_string_lossy(),
            "--dbname",
            &source.follow().copy_conninfo(&config),
            "--slot",
            &config.incarnation.to_string(),
            "--wal-method=stream",
            "--checkpoint=fast",
            "--progress",
            "--no-password",
        ]
        .map(str::to_string);
        let on_line = |line: &str| {
            if let Some(percent) = percent_in(line) {
                progress(percent);
            }
        };
        let args = args.into_iter().chain(prepare_waldir_option(&self.config()).await?);
        let run = config.programs().command(Program::PgBasebackup, args);
        let copied = run.on_line(&on_line).deadline(COPY_TIME_MAX).output().await;
        // Remove the client certificate that `pg_basebackup` used. `Instance::follow` later writes the certificate for streaming, for the
        // epoch that is current then.
        remove_upstream_certificates(&self.config(), None)?;
        copied?;
        finish_wal_link(&self.config()).await?;
        mark_complete(&self.config()).await
    }
}

/// Parses the percentage from a progress line such as `12345/67890 kB (18%), 0/1 tablespace`.
pub fn percent_in(line: &str) -> Option<u8> {
    let before = line.split_once("%)")?.0;
    before.rsplit_once('(')?.1.trim().parse().ok().filter(|percent| *percent <= 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_progress_that_the_programs_print() {
        assert_eq!(percent_in("  4567/22789 kB (20%), 0/1 tablespace"), Some(20));
        assert_eq!(percent_in("56123/56123 kB (100%) copied"), Some(100));
        assert_eq!(percent_in("waiting for checkpoint"), None);
    }
}
