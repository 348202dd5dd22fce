//! Reports the state of backups to operators: in a node's report, as findings, and as the API's view of an archive.

use super::shared_task_state::{ArchiveSummary, Keeper};
use super::state::Backups;
use pgstead_api::view::{ArchiveView, BackupView};
use pgstead_backups::{Backup, Catalog};
use pgstead_types::backups::{ArchiveSeen, BackupsSeen};
use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Finding, FindingCode, Tick, WallTime};
use std::time::Duration;

/// Unsent WAL becomes a finding after this time. It spans several rounds of sending, so that one slow request raises none.
const LATE_AFTER: Duration = Duration::from_secs(15);

pub fn report(backups: &Backups, findings: &mut Vec<Finding>) -> BackupsSeen {
    let archives = backups
        .keepers()
        .iter()
        .filter(|keeper| has_news(&keeper.summary.borrow(), Tick::now().since(keeper.begun)))
        .map(|keeper| of_keeper(keeper, findings))
        .collect();
    findings.extend(backups.slot_findings.borrow().values().cloned());
    findings.extend(backups.handover_findings.borrow().values().cloned());
    findings.extend(backups.standby_access.findings(&backups.nodes.consensus.record(), backups.nodes.consensus.node()));
    let backups_ended = backups.nodes.ended.unrecorded(&backups.nodes.consensus.record());
    BackupsSeen { archives, backups_ended, ..backups.restores.report(findings) }
}

/// A new leader or a restarted daemon reports no archive before its first listing, unless that fails or is late. The archive would look
/// empty.
fn has_news(summary: &ArchiveSummary, age: Duration) -> bool {
    summary.is_listed || summary.backup_failure.is_some() || age > LATE_AFTER
}

fn of_keeper(keeper: &Keeper, findings: &mut Vec<Finding>) -> ArchiveSeen {
    let (wal, summary, name) = (keeper.wal.borrow().clone(), keeper.summary.borrow().clone(), &keeper.repository.name);
    let age = Tick::now().since(wal.complete.map_or(keeper.begun, |round| round.begun));
    let mut tell = |finding: Finding| findings.push(finding.on_cluster(keeper.cluster));
    if age > LATE_AFTER {
        let why = wal.failure.as_ref().map_or("it is too slow, or does not answer", |(_, why)| why);
        let text = format!(
            "repository {name} lacks the newest WAL: {why}. Members keep that WAL up to slot_wal_budget. Run `pgstead repository check {name}`"
        );
        tell(Finding::error(FindingCode::WalLate, text));
    }
    let mut restorable = summary.restorable;
    let is_stopped_by_tablespace = summary.tablespace.is_some() || summary.ends_at_tablespace;
    match &mut restorable {
        Some(range) if summary.current.is_some_and(|end| end > wal.skipped) => {
            range.until = wal.complete.map_or(range.until, |round| round.at.max(range.until))
        }
        // Report no gap in the WAL if a tablespace is why later moments cannot be restored. The finding `tablespace` says that.
        Some(_) if is_stopped_by_tablespace => {}
        Some(range) => {
            let text = format!(
                "the WAL in repository {name} has a gap after {}. Points in time between the gap and the next \
                 backup cannot be restored; that backup starts automatically",
                range.until
            );
            tell(Finding::error(FindingCode::WalGap, text));
        }
        None if !summary.is_listed => {}
        None => tell(Finding::warning(
            FindingCode::NoBackupYet,
            format!("no complete backup is known in repository {name}; one starts automatically"),
        )),
    }
    if is_stopped_by_tablespace {
        let advice = match &summary.tablespace {
            Some(directory) => format!("Move the tables out of {}, and drop that tablespace", directory.display()),
            None => "The tablespace is gone".to_string(),
        };
        let text = format!(
            "repository {name} can restore no point in time after a CREATE TABLESPACE, and backups fail while a \
             tablespace exists. {advice}; a new backup then starts automatically"
        );
        tell(Finding::error(FindingCode::Tablespace, text));
    }
    if let Ok(cluster) = keeper.nodes.cluster(keeper.cluster) {
        for member in cluster.members.values() {
            if let Some(why) = summary.damaged_members.get(&member.current()) {
                let text = format!("a backup of {} has failed: {why}", member.name);
                tell(Finding::error(FindingCode::MemberDamaged, text).on_member(member.id));
            }
        }
    }
    if let Some(file) = &summary.torn_map {
        let text = format!(
            "{file} has a page with a wrong checksum, which a crash can leave in a visibility map. No rows are lost, and \
             the backup in repository {name} is complete. Run VACUUM (DISABLE_PAGE_SKIPPING) on that table"
        );
        tell(Finding::warning(FindingCode::TornVisibilityMap, text));
    }
    if let Some((from, to)) = summary.gap {
        tell(Finding::warning(
            FindingCode::WalGap,
            format!("repository {name} lacks the WAL between {from} and {to}; later points in time can be restored"),
        ));
    }
    let interval =
        keeper.nodes.consensus.record().clusters.get(&keeper.cluster).map(|cluster| cluster.spec.backups.interval());
    // No backup is taken during a sleep, so the first one after it is not late at once.
    let woke = keeper.nodes.consensus.record().clusters.get(&keeper.cluster).and_then(|cluster| cluster.sleep.since);
    if let Some((last, interval)) = summary.last_backup.zip(interval)
        && woke.is_none_or(|woke| woke.plus(interval) < WallTime::now())
        && last.distance(WallTime::now().into()) > 2 * interval
    {
        tell(Finding::warning(
            FindingCode::BackupLate,
            format!(
                "the last backup in repository {name} is from {last}; `pgstead backup create` takes one, or says why it cannot"
            ),
        ));
    }
    if let Some(why) = &summary.backup_failure {
        tell(Finding::error(
            FindingCode::BackupFailed,
            format!("repository {name}: {why}. It is tried again automatically"),
        ));
    }
    if let Some(what) = &summary.damage {
        tell(Finding::error(
            FindingCode::BackupDamaged,
            format!(
                "repository {name} is damaged ({what}). Check the store; `pgstead backup list` shows what can be restored"
            ),
        ));
    }
    if let Some(object) = &summary.damaged_format {
        let text = format!(
            "{object} in repository {name} is missing or damaged. It holds the key that a restore needs after the loss of all hosts. Run `pgstead repository repair {name}`"
        );
        tell(Finding::error(FindingCode::RepositoryKeyDamaged, text));
    } else if keeper.repository.encrypted && keeper.repository.wrapped_key.is_none() {
        let text = format!(
            "pgstead cannot tell whether the recovery key still opens repository {name}. When every host is upgraded, run `pgstead repository repair {name} --recovery-key-file FILE` once"
        );
        tell(Finding::info(FindingCode::RecoveryKeyUnchecked, text));
    }
    if let Some(page) = &summary.unlogged_change {
        let text = format!(
            "{page} has changed without a WAL record that names it. Earlier backups in repository {name} may lack such changes; new ones read every page. Check earlier ones with `pgstead backup drill --backup`"
        );
        tell(Finding::warning(FindingCode::UnloggedChange, text));
    }
    if let Some(why) = &summary.upkeep_failure {
        tell(Finding::warning(FindingCode::UpkeepFailed, format!("repository {name}: {why}")));
    }
    ArchiveSeen {
        cluster: keeper.cluster,
        epoch: keeper.promotion.epoch,
        repository: name.clone(),
        wal_age_ms: age.as_millis() as u64,
        restorable,
        last_backup: summary.last_backup,
    }
}

pub fn archive_view(record: &Record, cluster: ClusterId, repository: &str, catalog: &Catalog) -> ArchiveView {
    let backup = |Backup { manifest, flaw }: &Backup| {
        let member = record.clusters.get(&cluster).and_then(|cluster| cluster.members.get(&manifest.member));
        BackupView {
            id: manifest.id,
            finished_at: manifest.finished.to_string(),
            took_ms: manifest.finished.since(manifest.begun).as_millis() as u64,
            member: member.map_or_else(|| manifest.member.to_string(), |member| member.name.clone()),
            size_bytes: manifest.contents.size.0,
            read_bytes: manifest.contents.size.0.saturating_sub(manifest.contents.spared.0),
            written_bytes: manifest.contents.written.0,
            flaw: flaw.clone(),
            kept: catalog.kept.contains(&manifest.id),
        }
    };
    let window = record.clusters.get(&cluster).map(|cluster| cluster.spec.recovery_window).unwrap_or_default();
    ArchiveView {
        repository: repository.to_string(),
        failure: None,
        restorable: catalog.restorable().into_iter().map(Into::into).collect(),
        backups: catalog.backups.iter().map(backup).collect(),
        has_gap: (catalog.current_start().is_none() && catalog.good().next().or(catalog.upgrade_start()).is_some())
            || catalog.gap(window, WallTime::now().into()).is_some(),
        damaged: catalog.damaged(),
        verified_at: catalog.verified.as_ref().map(|verified| verified.at.to_string()),
        stored_bytes: catalog.size().0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_not_reported_as_empty_before_its_first_listing() {
        let (unlisted, soon) = (ArchiveSummary::default, Duration::from_secs(1));
        assert!(!has_news(&unlisted(), soon));
        assert!(has_news(&ArchiveSummary { is_listed: true, ..unlisted() }, soon));
        assert!(has_news(&ArchiveSummary { backup_failure: Some("refused".into()), ..unlisted() }, soon));
        assert!(has_news(&unlisted(), LATE_AFTER + soon));
    }
}
