//! Elections after an asynchronous leader: when it can no longer commit, and which commits a successor may lose. A synchronous
//! configuration needs none of this, because promises fence it.
//!
//! A lease is valid only for the record revision that it names, so no grant renews the old leader's lease once the next epoch is open.
//! That lease therefore ends no later than the last grant made before this controller saw the epoch open. A new controller does not
//! know its predecessors' grants, and waits for the longest time that they could last.

use super::promises;
use super::promises::Promises;
use crate::memory::Memory;
use crate::observed::Observed;
use crate::quorum::{Missing, electable_except};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, EpochConfig, EpochReason, Leadership, PossibleLoss};
use pgstead_types::report::{DataSeen, PostgresSeen, PrimarySeen, PromiseAnswer};
use pgstead_types::{Epoch, Finding, FindingCode, Incarnation, Lsn, MemberId, Position, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// The state of the leases of old leaders that committed without a standby, as an election needs it.
pub(crate) struct Leases {
    /// The epochs whose asynchronous leader can no longer commit. An election need not wait for promises from the members of those epochs.
    pub over: BTreeSet<Epoch>,
    /// The end of the lease of a leader that may still commit. This includes a synchronous set that has shrunk to empty: only its
    /// leader's promise can elect a successor there, but a forced failover must wait for the lease.
    pub until: Option<Tick>,
}

/// Whether the cluster's current epoch or its spec is asynchronous. The sync set then gets no new changes within the epoch.
pub(crate) fn is_asynchronous(cluster: &ClusterRecord) -> bool {
    cluster.spec.is_asynchronous() || cluster.config().is_some_and(|config| config.asynchronous)
}

/// Returns the lease that this election must wait for. The first call in an open epoch fixes its end, so every decision must call this.
pub(crate) fn leases(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Leases {
    let mut leases = Leases { over: BTreeSet::new(), until: None };
    if cluster.recovering().is_some() {
        // A recovered record may not know the last leader, which may still run on a node that was given up.
        leases.until = Some(observed.lease_end(None, policy)).filter(|until| observed.now < *until);
    }
    for config in cluster.configs.iter().filter(|config| config.commits_without_standby()) {
        let is_last = cluster.configs.last().map(|last| last.epoch) == Some(config.epoch);
        // Only a confirmed last leader may still commit. An earlier leader had stopped when its successor was chosen.
        // An unconfirmed leader has admitted no clients, and never will now that the next epoch is open.
        let may_acknowledge = is_last && cluster.configs.len() == 1;
        if may_acknowledge {
            let node = cluster.members.get(&config.leader.member).map(|member| member.node);
            let until = memory.lease_until.get_or_insert_with(|| observed.lease_end(node, policy));
            if has_stopped_for_good(cluster, observed, config) || slept_at(cluster).is_some() {
                // The old leader has stopped, so its lease counts as ended from now on, even if later reports show its Postgres starting.
                *until = observed.now.min(*until);
            }
            if observed.now < *until {
                leases.until = leases.until.max(Some(*until));
                continue;
            }
        }
        if config.asynchronous {
            leases.over.insert(config.epoch);
        }
    }
    leases
}

/// In the election that ends a sleep, the last leader's shutdown checkpoint. Its guard saw that primary end, and a leader is promoted only
/// once in its epoch.
fn slept_at(cluster: &ClusterRecord) -> Option<Position> {
    let wakes = matches!(cluster.leadership, Leadership::Electing { reason: EpochReason::Woken, .. });
    cluster.sessions.as_ref()?.shutdown_checkpoint.filter(|_| wakes)
}

/// Whether the old leader's node has reported that its primary has stopped for good. Either no process of that primary is left and
/// the member has promised the open epoch or a newer one, or its data and all its processes are gone.
/// Refused connections are no proof: a primary refuses them during shutdown, while its last backends still commit.
fn has_stopped_for_good(cluster: &ClusterRecord, observed: &Observed, config: &EpochConfig) -> bool {
    let Some(report) = observed.last(cluster, config.leader.member) else { return false };
    let ended = match &report.postgres {
        PostgresSeen::Down { .. } | PostgresSeen::Standby(_) => true,
        PostgresSeen::Primary(_) | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => false,
    };
    let lost = matches!(&report.data, DataSeen::Lost { incarnation } if *incarnation == config.leader)
        && matches!(&report.postgres, PostgresSeen::Down { .. });
    lost || (ended && report.promised >= cluster.epoch)
}

/// Whether the promises of the `reachable` members could elect a leader in a new epoch, at the latest when all leases have expired.
pub(crate) fn could_elect(cluster: &ClusterRecord, reachable: &BTreeSet<Incarnation>) -> Result<(), Option<Missing>> {
    let all = cluster.configs.iter().filter(|config| config.asynchronous).map(|config| config.epoch).collect();
    electable_except(&cluster.configs, reachable, &all)
}

/// The last confirmed configuration, if it is asynchronous. Its leader may have acknowledged commits that no standby has.
pub(crate) fn asynchronous_config(cluster: &ClusterRecord) -> Option<&EpochConfig> {
    cluster.configs.first().filter(|config| config.asynchronous)
}

/// How far WAL that ends at `position` matches the asynchronous leader's WAL, according to the recorded history. Only that part can
/// hold acknowledged commits. Without an asynchronous leader, this is `position` itself.
pub(crate) fn shared_position(cluster: &ClusterRecord, position: Position) -> Position {
    let Some(config) = asynchronous_config(cluster) else { return position };
    let leader_wal = Position { timeline: config.timeline, lsn: Lsn(u64::MAX) };
    // A promotion may fork the timeline slightly before the position at which the asynchronous leader was elected, if its WAL ended inside
    // a record. A member's WAL up to that position still counts as a prefix of the leader's.
    let at_its_start = position.timeline == config.start.timeline && position.lsn <= config.start.lsn;
    if at_its_start || cluster.is_prefix(position, leader_wal) {
        return position;
    }
    let ancestors = cluster.ancestry(position.timeline);
    let shared = ancestors.iter().map(|(timeline, lsn)| Position { timeline: *timeline, lsn: *lsn });
    shared.filter(|at| cluster.is_prefix(*at, leader_wal)).max().unwrap_or_default()
}

/// Whether WAL at `position` diverged before the asynchronous leader took over, and so lacks all commits since.
/// False for the timeline of a later chosen leader, and before the asynchronous leader's promotion is recorded.
fn is_on_abandoned_timeline(cluster: &ClusterRecord, position: Position) -> bool {
    let Some(config) = asynchronous_config(cluster).filter(|_| cluster.recovering().is_none()) else { return false };
    let has_led = cluster.history.iter().any(|entry| entry.timeline == config.timeline);
    let was_chosen = cluster.configs.iter().any(|later| later.timeline == position.timeline);
    let shared = shared_position(cluster, position);
    has_led && !was_chosen && shared != position && shared.timeline != config.timeline
}

/// How long the election waits for other members if the best candidate is on an abandoned timeline. Choosing it loses every commit
/// since it diverged, which the others have on disk. After the wait it is chosen, and the possible loss is recorded.
pub(crate) fn awaits_better(
    cluster: &ClusterRecord,
    policy: &Policy,
    promises: &Promises,
    chosen: PromiseAnswer,
    (since, now): (Tick, Tick),
) -> Option<(Tick, Finding)> {
    let away = cluster.members.values().filter(|member| !promises.contains_key(&member.current()));
    let away: Vec<&str> = away.map(|member| member.name.as_str()).collect();
    if away.is_empty() || !is_on_abandoned_timeline(cluster, chosen.position) {
        return None;
    }
    let name = cluster.members.get(&chosen.incarnation.member).map_or("?", |member| member.name.as_str());
    let until = since + policy.abandoned_wal_patience;
    let text = format!(
        "{name} could be elected, but its WAL diverged before the last leader took over, so everything committed \
         since would be lost. Bring back {}, which may have it; in {} s {name} leads without those commits",
        away.join(" or "),
        until.since(now).as_secs()
    );
    Some((until, Finding::error(FindingCode::PromiseMissing, text).on_cluster(cluster.id)))
}

/// Remembers an asynchronous leader's flush LSN, to measure the loss after a failover. A new controller does not have it.
pub(crate) fn note_flushed(cluster: &ClusterRecord, primary: &PrimarySeen, memory: &mut Memory) {
    if cluster.config().is_some_and(|config| config.asynchronous) {
        memory.flushed = Some((cluster.epoch, primary.flushed));
    }
}

/// The WAL of the asynchronous leader that choosing `chosen` may lose. `None` if the old leader's promise shows that nothing is lost.
pub(crate) fn possible_loss(
    cluster: &ClusterRecord,
    memory: &Memory,
    promises: &Promises,
    chosen: PromiseAnswer,
) -> Option<PossibleLoss> {
    let config = asynchronous_config(cluster)?;
    let has_all = |end: Position| chosen.position.timeline == end.timeline && chosen.position.lsn > end.lsn;
    if chosen.incarnation == config.leader || slept_at(cluster).is_some_and(has_all) {
        return None;
    }
    let own = promises.get(&config.leader).map(|answer| answer.position);
    if own.is_some_and(|position| cluster.is_prefix(position, chosen.position)) {
        return None;
    }
    let seen = memory.flushed.filter(|(epoch, _)| *epoch == config.epoch).map(|(_, flushed)| flushed);
    let last = own.filter(|position| position.timeline == config.timeline).map(|position| position.lsn).or(seen);
    // The LSN up to which the chosen member's WAL matches the old leader's.
    let shared = if chosen.position.timeline == config.timeline {
        Some(chosen.position.lsn)
    } else {
        let ancestry = cluster.ancestry(chosen.position.timeline);
        ancestry.iter().find(|(timeline, _)| *timeline == config.timeline).map(|(_, shared)| *shared)
    };
    let bytes = last.zip(shared).map(|(last, shared)| last.bytes_since(shared).0);
    Some(PossibleLoss { bytes })
}

/// The asynchronous leader of a cluster that is being undeleted. The election must wait for it: it may have acknowledged commits
/// that no standby has, and no failure justifies losing them.
pub(crate) fn stopped_leader(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<Incarnation> {
    let comes_back = matches!(cluster.leadership, Leadership::Electing { reason: EpochReason::Undeleted, .. });
    let leader = asynchronous_config(cluster).filter(|_| comes_back)?.leader;
    let is_member = cluster.members.get(&leader.member).is_some_and(|member| member.current() == leader);
    (is_member && promises::has_lost_data(cluster, observed, policy, leader.member).is_none()).then_some(leader)
}

pub(crate) fn awaits_stopped(cluster: &ClusterRecord, leader: Incarnation) -> Finding {
    let name = cluster.members.get(&leader.member).map_or("?", |member| member.name.as_str());
    let text = format!(
        "{name} led when the cluster was deleted, and may have commits that no other member has: it is waited for. Bring its node back, or go \
         on without: `pgstead cluster failover {} --to MEMBER`",
        cluster.spec.name
    );
    Finding::error(FindingCode::PromiseMissing, text).on_cluster(cluster.id)
}

/// How long the election waits for an asynchronous leader whose node is reachable. Its promise is not needed, but its WAL may hold
/// commits that the others lack.
pub(crate) fn awaits_old_leader(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    promises: &Promises,
    since: Tick,
) -> Option<Tick> {
    let leader = asynchronous_config(cluster)?.leader;
    if promises.contains_key(&leader) {
        return None;
    }
    let reachable = observed.fresh(cluster, leader.member, policy)?.incarnation() == Some(leader);
    let until = since + policy.preferred_patience;
    (reachable && observed.now < until).then_some(until)
}

/// The finding for an election that has enough promises and waits for the old leader's lease to expire.
pub(crate) fn waiting(cluster: &ClusterRecord, until: Tick, now: Tick) -> Finding {
    let name = cluster.configs.last().and_then(|config| cluster.members.get(&config.leader.member));
    let name = name.map_or("?", |member| member.name.as_str());
    let text = format!(
        "commits of {name} wait for nobody, so its lease must be over before another leads: {} ms more, or its guard's word that its Postgres has ended",
        until.since(now).as_millis()
    );
    Finding::warning(FindingCode::LeaseRuns, text).on_cluster(cluster.id)
}

/// The time until the last reachable member stops refusing elections.
pub(crate) fn longest_refusal(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Duration {
    let left = |member: &MemberId| Some(observed.fresh(cluster, *member, policy)?.refusing?.remaining_ms);
    Duration::from_millis(cluster.members.keys().filter_map(left).max().unwrap_or(0))
}

/// The finding that names the members that refuse elections, at the request of a leader that could not reach the controller.
pub(crate) fn refusing(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<Finding> {
    let mut left = 0;
    let names: Vec<&str> = cluster
        .members
        .values()
        .filter_map(|member| {
            let refusal = observed.fresh(cluster, member.id, policy)?.refusing?;
            left = left.max(refusal.remaining_ms);
            Some(member.name.as_str())
        })
        .collect();
    if names.is_empty() {
        return None;
    }
    let text = format!(
        "the leader could not hear a controller and goes on by the word of {}, who obey no election for up to {left} ms more",
        names.join(", ")
    );
    Some(Finding::warning(FindingCode::RefusingElections, text).on_cluster(cluster.id))
}

/// The finding that the failover into this epoch may have lost commits. It is shown until the next epoch.
pub(crate) fn may_have_lost(cluster: &ClusterRecord) -> Option<Finding> {
    let entry = cluster.promotion()?;
    let loss = entry.possible_loss?;
    let text = format!("epoch {} began without {loss}", entry.epoch);
    Some(Finding::warning(FindingCode::MayHaveLost, text).on_cluster(cluster.id))
}

#[cfg(test)]
mod tests;
