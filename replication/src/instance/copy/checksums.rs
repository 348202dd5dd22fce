//! Runs `pg_checksums`. Adopted data may lack checksums, so the members of a cluster can differ. Streaming does not mind that. But a control
//! file that says "on" must never meet pages that were written without (`docs/decisions/0145-data-as-it-comes.md`).

use super::progress::percent_in;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::upstream_source::COPY_TIME_MAX;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::tablespaces;

/// Postgres must be shut down cleanly. The control file changes last, so an interrupted run leaves usable data without checksums. The next
/// run reads every page again, and writes only those that need it.
pub(crate) async fn set_checksums(
    config: &InstanceConfig,
    on: bool,
    progress: CloneProgress<'_>,
) -> Result<(), InstanceError> {
    run_with(config, &[if on { "--enable" } else { "--disable" }], progress).await
}

/// For data that is marked as unfinished, and that the caller syncs afterwards.
pub(super) async fn enable_without_sync(config: &InstanceConfig) -> Result<(), InstanceError> {
    run_with(config, &["--enable", "--no-sync"], &|_| {}).await
}

async fn run_with(config: &InstanceConfig, options: &[&str], progress: CloneProgress<'_>) -> Result<(), InstanceError> {
    let data_dir = config.data_dir.clone();
    on_disk("tidy the tablespaces of", &config.data_dir, move || tablespaces::remove_dropped(&data_dir)).await?;
    let mut args = ["--progress", "--pgdata", &config.data_dir.to_string_lossy()].map(str::to_string).to_vec();
    args.extend(options.iter().map(|option| option.to_string()));
    let on_line = |line: &str| {
        if let Some(percent) = percent_in(line) {
            progress(percent);
        }
    };
    let run = config.programs().command(Program::PgChecksums, args);
    run.on_line(&on_line).deadline(COPY_TIME_MAX).output().await?;
    Ok(())
}
