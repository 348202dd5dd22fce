//! Checks the request for a standby cluster that follows a repository, and chooses its first backup.

use super::api_errors::refused;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::RestoreBody;
use pgstead_backups::Catalog;
use pgstead_types::WallTime;
use pgstead_types::backups::{Moment, Target};
use pgstead_types::record::{RepositorySource, Restored, Source};
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

pub fn delay_of(asked: &RestoreBody) -> Duration {
    Duration::from_secs(asked.delay_s.unwrap_or(0))
}

pub fn first_backup(catalog: &Catalog, delay: Duration) -> pgstead_backups::Result<Target> {
    let until = WallTime(WallTime::now().0.saturating_sub(delay.as_millis().try_into().unwrap_or(i64::MAX)));
    Ok(Target::Backup(catalog.backup_to_follow((!delay.is_zero()).then_some(until.into()))?.id))
}

/// Returns a warning if the first backup, of the time `begins`, is younger than the delay.
pub fn check_delay(delay: Duration, source: &ClusterSpec, begins: Moment) -> Result<Option<String>, Rejected> {
    let (name, window) = (&source.name, source.recovery_window);
    if !delay.is_zero() && delay >= window.0 {
        return Err(refused(format!(
            "{name} keeps its WAL for {window}, so it would expire before it is fetched; choose a shorter delay, or a \
             longer --recovery-window for {name}"
        )));
    }
    let is_young = Moment::from(WallTime::now()).since(begins) < delay;
    Ok(is_young
        .then(|| format!("no backup is as old as the delay; the cluster stays at {begins} until the delay has passed")))
}

pub fn source_of(restored: &Restored, delay: Duration) -> Source {
    let Restored { repository, cluster, name, .. } = restored.clone();
    Source::Repository(RepositorySource { repository, cluster, name, delay_ms: delay.as_millis() as u64 })
}
