//! Creates a member's data directory from its upstream with `pg_basebackup`.

use super::progress::percent_in;
use super::rewind::checkpoint_on;
use crate::instance::connection::local_sql::{STATEMENT_TIME_MAX, first_columns};
use crate::instance::data_directory::{COPY, create_data_directory, mark_complete, mark_partial};
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::handle::upstream_source::{
    COPY_TIME_MAX, UpstreamSource, connect_to_source, remove_upstream_certificates, write_upstream_certificates,
};
use crate::instance::wal::wal_directory::{finish_wal_link, prepare_waldir_option};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::run::RunError;
use crate::slowness::stretch;
use crate::tablespaces;
use pgstead_types::report::{DataIdentity, DataSeen};
use pgstead_types::{Lsn, Timeline};

/// The methods of compression, in the order of preference. At level 1, zstd compresses a few hundred MB per second on one core.
const COMPRESSION_METHODS: [&str; 2] = ["zstd", "gzip"];

impl Instance {
    /// Runs `pg_basebackup` from `source` for this incarnation. The data directory must be empty; the caller decides what happens to old
    /// data. Dropping the future kills the copy and leaves the directory marked as unfinished.
    pub async fn copy_from(
        &self,
        source: &UpstreamSource,
        progress: CloneProgress<'_>,
    ) -> Result<DataIdentity, InstanceError> {
        self.run_basebackup(source, None, progress).await
    }

    /// Like [`Instance::copy_from`], but the source compresses the data files, with the first method that both hosts' builds have.
    pub async fn copy_compressed_from(
        &self,
        source: &UpstreamSource,
        progress: CloneProgress<'_>,
    ) -> Result<DataIdentity, InstanceError> {
        for method in COMPRESSION_METHODS {
            match self.run_basebackup(source, Some(method), progress).await {
                Err(InstanceError::Program(RunError::Failed { stderr, .. })) if blames_method(&stderr, method) => {
                    tracing::info!(method, %stderr, "the copy cannot use this compression, and begins again");
                    self.discard_partial().await?;
                }
                done => return done,
            }
        }
        self.copy_from(source, progress).await
    }

    /// Prepares a copy from a standby: writes a checkpoint on the leader, and returns its position. This member's slot on the leader is
    /// older. So a copy of a standby that has replayed the checkpoint is on `timeline`, and the leader keeps all WAL that it lacks.
    pub async fn checkpoint_for_copy(&self, leader: &UpstreamSource, timeline: Timeline) -> Result<Lsn, InstanceError> {
        let config = self.config();
        let client = connect_to_source(&config, leader).await?;
        checkpoint_on(&client, timeline).await?;
        let doing = "read this member's slot on the leader";
        let text = format!(
            "SELECT checkpoint_lsn FROM pg_control_checkpoint(), pg_replication_slots \
             WHERE slot_name = '{}' AND restart_lsn <= checkpoint_lsn",
            config.incarnation
        );
        let rows = tokio::time::timeout(stretch(STATEMENT_TIME_MAX), client.simple_query(&text))
            .await
            .map_err(|_| InstanceError::SqlTooSlow { doing, waited: STATEMENT_TIME_MAX })?
            .map_err(InstanceError::sql(doing))?;
        let checkpoint = first_columns(rows).into_iter().flatten().next().and_then(|text| text.parse().ok());
        checkpoint.ok_or(InstanceError::NoSlotOnLeader)
    }

    async fn run_basebackup(
        &self,
        source: &UpstreamSource,
        compression: Option<&str>,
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
        mark_partial(&self.config(), COPY).await?;
        create_data_directory(&self.config()).await?;
        write_upstream_certificates(&self.config(), source)?;
        let (conninfo, slot) = (source.follow().copy_conninfo(&config), config.incarnation.to_string());
        let mut options = Vec::from_iter(compression.map(|method| format!("--compress=server-{method}:level=1")));
        // `pg_basebackup` takes rates from 32 kB to 1024 MB.
        let kilobytes = source.copy_rate_max.map(|rate| (rate.0 >> 10).clamp(32, 1 << 20));
        options.extend(kilobytes.map(|rate| format!("--max-rate={rate}k")));
        let copied = pg_basebackup(&config, &conninfo, &slot, options, progress).await;
        // A head's `pg_tblspc` is read-only. Postgres 15 copies that mode first, and fails at a folded tablespace. The next attempt then
        // fetches the rest page by page.
        tablespaces::allow_changes(&config.data_dir).map_err(InstanceError::file("write into", &config.data_dir))?;
        // Remove the client certificate that `pg_basebackup` used. `Instance::follow` later writes the certificate for streaming, for the
        // epoch that is current then.
        remove_upstream_certificates(&self.config(), None)?;
        copied?;
        finish_wal_link(&self.config()).await?;
        mark_complete(&self.config()).await
    }
}

pub(crate) async fn pg_basebackup(
    config: &InstanceConfig,
    conninfo: &str,
    slot: &str,
    options: Vec<String>,
    progress: CloneProgress<'_>,
) -> Result<(), InstanceError> {
    let args = [
        "--pgdata",
        &config.data_dir.to_string_lossy(),
        "--dbname",
        conninfo,
        "--slot",
        slot,
        "--wal-method=stream",
        "--checkpoint=fast",
        "--progress",
        "--no-password",
        // The next attempt uses the files.
        "--no-clean",
    ]
    .map(str::to_string);
    let on_line = |line: &str| {
        if let Some(percent) = percent_in(line) {
            progress(percent);
        }
    };
    let args = args.into_iter().chain(options).chain(prepare_waldir_option(config).await?);
    let run = config.programs().command(Program::PgBasebackup, args);
    run.on_line(&on_line).deadline(COPY_TIME_MAX).output().await?;
    Ok(())
}

/// Whether `pg_basebackup` failed because of its compression. The messages of both ends name the method, in any language.
fn blames_method(stderr: &str, method: &str) -> bool {
    stderr.to_ascii_lowercase().contains(method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_about_the_method_gives_up_compression() {
        assert!(blames_method("pg_basebackup: error: this build does not support compression with ZSTD", "zstd"));
        assert!(blames_method("ERROR:  zstd compression is not supported by this build", "zstd"));
        assert!(!blames_method("pg_basebackup: error: could not read COPY data: server closed the connection", "zstd"));
    }
}
