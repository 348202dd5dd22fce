//! Starts and stops this node's backup tasks according to the record. No task outlives the epoch in which it was started.

use super::jobs::Jobs;
use super::shared_task_state::Keeper;
use super::state::{Backups, Running};
use super::{handover, schedule, send_wal, slots};
use pgstead_types::record::{ClusterRecord, Lifecycle, MemberRecord, Record};
use pgstead_types::{Epoch, MemberId, RepositoryId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How often missing backup tasks are started while the record does not change. A task needs its member's Postgres instance, which may be
/// opened only after the last change.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A copy job is cancelled if the leader, which polls every second, is silent this long. Only that leader could publish the backup.
const ORPHANED_AFTER: Duration = Duration::from_secs(30);

type SlotTasks = BTreeMap<(MemberId, Epoch, BTreeSet<RepositoryId>), JoinSet<()>>;

pub async fn supervise(backups: Backups, mut stop: watch::Receiver<bool>) {
    let (mut watched, mut slots) = (backups.nodes.consensus.watch_record(), SlotTasks::new());
    let mut handovers = handover::HandoverTasks::new();
    loop {
        let record = watched.get();
        let serves = |(cluster, _): &(&ClusterRecord, &MemberRecord)| {
            cluster.lifecycle == Lifecycle::Active
                && cluster.is_confirmed()
                && cluster.sleep.stage != Some(pgstead_types::sleep::SleepStage::Stopping)
        };
        let members: Vec<_> = record.clusters_on(backups.nodes.consensus.node()).filter(serves).collect();
        slots = ensure_slot_tasks(&backups, &record, &members, slots);
        backups.slot_findings.send_modify(|all| all.retain(|id, _| members.iter().any(|(_, member)| member.id == *id)));
        ensure_keepers(&backups, &record, &members);
        backups.standby_access.ensure_testers(&record, backups.nodes.consensus.node());
        handovers = handover::ensure_tasks(&backups, &record, handovers);
        backups.copies.forget_idle(ORPHANED_AFTER);
        backups.fills.forget_idle(ORPHANED_AFTER);
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => break,
            changed = watched.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(CHECK_EVERY), if !record.repositories.is_empty() => {}
        }
    }
    backups.keepers.send_replace(BTreeMap::new());
    backups.standby_access.stop();
}

fn ensure_slot_tasks(
    backups: &Backups,
    record: &Record,
    members: &[(&ClusterRecord, &MemberRecord)],
    mut before: SlotTasks,
) -> SlotTasks {
    let task = |(cluster, member): &(&ClusterRecord, &MemberRecord)| {
        let named = cluster.spec.repositories.iter().filter_map(|name| record.repositories.get(name));
        let key = (member.id, cluster.epoch, named.map(|repository| repository.id).collect::<BTreeSet<_>>());
        let task = before
            .remove(&key)
            .unwrap_or_else(|| JoinSet::from_iter([slots::run(backups.clone(), cluster.id, member.id, key.2.clone())]));
        (key, task)
    };
    members.iter().map(task).collect()
}

fn ensure_keepers(backups: &Backups, record: &Record, members: &[(&ClusterRecord, &MemberRecord)]) {
    let mut wanted = BTreeMap::new();
    for (cluster, member) in members {
        let promotion = cluster.promotion().filter(|promotion| promotion.leader == member.id);
        let (Some(promotion), Ok(instance)) = (promotion, backups.instances.get(member.id)) else { continue };
        for repository in cluster.spec.repositories.iter().filter_map(|name| record.repositories.get(name)) {
            let is_same = |keeper: &Keeper| {
                (&keeper.promotion, &keeper.repository) == (promotion, repository)
                    && Arc::ptr_eq(&keeper.instance, &instance)
            };
            let running =
                backups.running(cluster.id, repository.name.clone()).ok().filter(|running| is_same(&running.keeper));
            let running = running.unwrap_or_else(|| {
                let keeper = Arc::new(Keeper::new(
                    backups.nodes.clone(),
                    cluster.id,
                    *promotion,
                    repository.clone(),
                    Arc::clone(&instance),
                ));
                let mut tasks = JoinSet::new();
                tasks.spawn(send_wal::run(Arc::clone(&keeper)));
                tasks.spawn(schedule::run(Arc::clone(&keeper)));
                Arc::new(Running { keeper, jobs: Jobs::new(), _tasks: tasks })
            });
            wanted.insert((cluster.id, repository.name.clone()), running);
        }
    }
    backups.keepers.send_replace(wanted);
}
