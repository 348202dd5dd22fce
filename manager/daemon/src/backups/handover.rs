//! Tells a cluster's repositories that the cluster has stopped writing, and sends its last WAL and the delta of its upgrade.
//! It reads only files, so Postgres may be down. Every member tries, because any host may be lost at that moment.

use super::detached_threads::stoppable;
use super::state::Backups;
use pgstead_backups::{Archive, Ending, Error, Origin, Progress, Repository, Sender, checkpoint_end};
use pgstead_replication::instance::WalOnDisk;
use pgstead_types::backups::Moment;
use pgstead_types::record::{ClusterRecord, Record, RepositoryRecord, Successor};
use pgstead_types::upgrades::{Conversion, UpgradeStage};
use pgstead_types::{ClusterId, Epoch, Finding, FindingCode, MemberId, Position, Timeline, WallTime};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The members other than the leader wait this long, and then usually find the work done. It is also the first pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);
/// After this many failures the pause stops growing, and there is a finding.
const FAILURES_MAX: u32 = 4;

/// The facts that one repository must get from one member.
#[derive(Clone, PartialEq)]
pub struct Handover {
    repository: RepositoryRecord,
    cluster: ClusterId,
    epoch: Epoch,
    last_timeline: Timeline,
    ending: Option<Ending>,
    /// The start of the cluster's last WAL record.
    seal: Option<Position>,
    made_by: Option<Conversion>,
}

pub type HandoverTasks = BTreeMap<(MemberId, String), (Handover, JoinSet<()>)>;

pub fn ensure_tasks(backups: &Backups, record: &Record, mut before: HandoverTasks) -> HandoverTasks {
    let mut tasks = HandoverTasks::new();
    for (cluster, member) in record.clusters_on(backups.nodes.consensus.node()) {
        let goes_first = cluster.leadership.leader().or(cluster.leadership.head()) == Some(member.id);
        for repository in cluster.spec.repositories.iter().filter_map(|name| record.repositories.get(name)) {
            let wanted = Handover::of(record, cluster, repository);
            // A leader withdraws an earlier ending.
            let has_work = wanted.has_news() || (goes_first && cluster.is_confirmed());
            if !has_work || cluster.lifecycle.is_deleting() {
                continue;
            }
            let key = (member.id, repository.name.clone());
            let task = before.remove(&key).filter(|(running, _)| *running == wanted).unwrap_or_else(|| {
                let pause = if goes_first { Duration::ZERO } else { PAUSE };
                let run = wanted.clone().run(backups.clone(), member.id, cluster.revision, pause);
                (wanted, JoinSet::from_iter([run]))
            });
            tasks.insert(key, task);
        }
    }
    backups.handover_findings.send_modify(|all| all.retain(|key, _| tasks.contains_key(key)));
    tasks
}

impl Handover {
    fn of(record: &Record, cluster: &ClusterRecord, repository: &RepositoryRecord) -> Self {
        let last_timeline = cluster.last_timeline;
        let replacement = cluster.aside.and_then(|aside| record.clusters.get(&aside.to));
        let upgrade = replacement.and_then(|new| new.conversion.as_ref()).filter(|upgrade| upgrade.of == cluster.id);
        let ending = match (cluster.aside, cluster.seal.as_ref().map(|seal| (&seal.successor, seal.position))) {
            (Some(aside), _) if !aside.by_upgrade => Some(Ending::RolledBack { by: aside.to }),
            (Some(aside), _) if replacement.is_some_and(|other| other.postgres_major < cluster.postgres_major) => {
                Some(Ending::Undone { by: aside.to })
            }
            (Some(aside), _) => Some(Ending::Upgraded { by: aside.to }),
            (None, Some((Successor::Follower(successor), Some(seal)))) => {
                Some(Ending::Demoted { seal, successor: successor.clone(), last_timeline })
            }
            (None, _) => None,
        };
        let own_seal = cluster.following.as_ref().and_then(|following| following.own_seal);
        let made_by = cluster.conversion.as_ref().filter(|upgrade| upgrade.stage >= UpgradeStage::Opening);
        Self {
            repository: repository.clone(),
            cluster: cluster.id,
            epoch: cluster.epoch,
            last_timeline,
            ending,
            seal: cluster.sealed_at().or(own_seal).or(upgrade.and_then(|upgrade| upgrade.seal)),
            // The later stages must not start the upload again.
            made_by: made_by.map(|upgrade| Conversion { stage: UpgradeStage::Ended, ..Conversion::clone(upgrade) }),
        }
    }

    fn has_news(&self) -> bool {
        self.ending.is_some() || self.seal.is_some() || self.made_by.is_some()
    }

    async fn run(self, backups: Backups, member: MemberId, revision: u64, pause: Duration) {
        tokio::time::sleep(pause).await;
        let (key, name, mut failures) = ((member, self.repository.name.clone()), &self.repository.name, 0);
        while let Err(why) = self.send(&backups, member, revision).await {
            failures = FAILURES_MAX.min(failures + 1);
            if failures == FAILURES_MAX && self.has_news() {
                let text = format!(
                    "repository {name} may lack the last WAL before an upgrade or demotion, or the upgrade's delta: {why:#}. \
                     Run `pgstead repository check {name}`, and take a backup"
                );
                let finding =
                    Finding::error(FindingCode::HandoverNotStored, text).on_cluster(self.cluster).on_member(member);
                backups.handover_findings.send_modify(|all| drop(all.insert(key.clone(), finding)));
            }
            tokio::time::sleep(PAUSE * (1 << (failures - 1))).await;
        }
        backups.handover_findings.send_modify(|all| drop(all.remove(&key)));
        if self.made_by.is_none() {
            return;
        }
        // The first backup may take hours. The status must show meanwhile that the cluster can be restored.
        for pause in [PAUSE, 10 * PAUSE] {
            tokio::time::sleep(pause).await;
            if let Ok(running) = backups.running(self.cluster, name.clone()) {
                let _reported_by_the_keeper = running.keeper.look().await;
            }
        }
    }

    async fn send(&self, backups: &Backups, member: MemberId, revision: u64) -> anyhow::Result<()> {
        let (instance, wanted) = (backups.instances.get(member).map_err(anyhow::Error::msg)?, self.clone());
        let (delta, files) = (instance.config().delta_path(), instance.files());
        let needs_files = self.seal.is_some() || pgstead_nofollow::exists(&delta);
        let wal = if needs_files { Some(instance.wal_on_disk().await?) } else { None };
        stoppable(&Arc::default(), move |progress| {
            let archive = Repository::open(&wanted.repository)?.archive(wanted.cluster);
            // A demoted cluster that follows its successor is still demoted.
            if wanted.ending.is_some() || wanted.seal.is_none() {
                archive.ensure_ending((wanted.epoch, revision), wanted.last_timeline, wanted.ending.clone())?;
            }
            let Some(wal) = wal else { return Ok(()) };
            if let Some(origin) = wanted.made_by.as_ref().and_then(|upgrade| origin_of(upgrade, &delta, &wal))
                && archive.origin()?.is_none()
            {
                archive.store_delta(&origin, &delta, progress)?;
            }
            wanted
                .seal
                .filter(|seal| wal.oldest <= seal.lsn)
                .map_or(Ok(()), |seal| send_last_wal(archive, files, &wal, seal, progress))
        })
        .await
    }
}

/// `None` on a member without the delta, such as one that was rebuilt.
fn origin_of(upgrade: &Conversion, delta: &Path, wal: &WalOnDisk) -> Option<Origin> {
    let (converted, file) = (upgrade.converted.as_ref()?, pgstead_nofollow::metadata(delta).ok()?);
    (file.len() == converted.delta_bytes.0).then_some(Origin {
        cluster: upgrade.of,
        seal: checkpoint_end(upgrade.seal?, wal.segment_size),
        // The file was written during the pause.
        at: Moment(file.mtime().saturating_mul(1_000_000).saturating_add(file.mtime_nsec() / 1000)),
        from_major: upgrade.from_major,
        to_major: upgrade.to_major,
        start: converted.start.lsn,
        end: checkpoint_end(converted.start, wal.segment_size),
        delta_sha256: converted.delta_sha256.clone(),
        delta_bytes: converted.delta_bytes,
    })
}

fn send_last_wal(
    archive: Archive,
    files: Arc<dyn pgstead_nofollow::Files>,
    wal: &WalOnDisk,
    seal: Position,
    progress: &Progress,
) -> Result<(), Error> {
    let end = checkpoint_end(seal, wal.segment_size).lsn;
    let mut sender = Sender::open(archive, files, &wal.directory, seal.timeline, wal.segment_size, wal.oldest)?;
    // WAL after a gap would make another member, which has all of it, take the work for done.
    if sender.would_leave_gap()? {
        return Err(Error::Refused("this member lacks the oldest unsent WAL".into()));
    }
    match sender.fill_gap(end, end, progress)? {
        true => sender.note_alive(WallTime::now().into()),
        false => Ok(()),
    }
}
