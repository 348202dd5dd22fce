//! What the controller remembers of a cluster between decisions. A new controller starts without it.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, SetChange, Switchover};
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{Epoch, Incarnation, Lsn, MemberId, OperationId, Tick};
use std::collections::BTreeMap;

/// The controller's timers for cascading replication. A new controller starts them again.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CascadeMemory {
    /// The time since which each relay or cascaded standby has not streamed.
    pub(crate) broken: BTreeMap<MemberId, Tick>,
    /// The members that are excluded from cascading for a while, because their stream failed.
    pub(crate) paused: BTreeMap<MemberId, Pause>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pause {
    /// The time from which the member may be a relay or a cascaded standby again.
    pub(crate) until: Tick,
    /// How many times in a row the member has been excluded from cascading replication.
    pub(crate) times: u32,
}

/// The pause after a failed cascade doubles at most this often, which makes about an hour.
const PAUSE_DOUBLED_MAX: u32 = 6;

impl CascadeMemory {
    /// Returns since when `member` has not streamed, and clears that time once it streams again.
    pub(crate) fn broken_since(&mut self, member: MemberId, is_broken: bool, now: Tick) -> Option<Tick> {
        if !is_broken {
            self.broken.remove(&member);
            return None;
        }
        Some(*self.broken.entry(member).or_insert(now))
    }

    /// Excludes the cascaded standby, its relay or both from cascading for a while, depending on whose stream failed.
    pub(crate) fn pause(&mut self, member: MemberId, relay: MemberId, now: Tick, policy: &Policy) {
        for id in [member, relay].into_iter().filter(|id| self.broken.contains_key(id)) {
            let times = self.paused.get(&id).map_or(0, |last| last.times);
            let until = now + policy.cascade_pause * (1 << times.min(PAUSE_DOUBLED_MAX));
            self.paused.insert(id, Pause { until, times: times.saturating_add(1) });
        }
    }

    pub(crate) fn is_paused(&self, member: MemberId, now: Tick) -> bool {
        self.paused.get(&member).is_some_and(|pause| now < pause.until)
    }
}

/// Tracks commits that wait for standbys: the LSN that `k` standbys have flushed, and since when it has not advanced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WaitingCommits {
    pub(crate) epoch: Epoch,
    /// The LSN that `k` standbys have flushed. `None` if fewer than `k` stream.
    pub(crate) reached: Option<Lsn>,
    pub(crate) since: Tick,
}

/// When a member was last rebuilt, and how many rebuilds it has had in a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rebuilds {
    pub(crate) incarnation: u32,
    pub(crate) times: u32,
    pub(crate) at: Tick,
    /// The epoch in which the leader at the time of the rebuild took over: [`ClusterRecord::leads_since`].
    pub(crate) under: Epoch,
}

/// The time since which the controller has seen a member healthy, within one epoch and one run of its daemon.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HealthySince {
    pub(crate) epoch: Epoch,
    /// Identifies the run of the member's daemon. A restarted daemon needs time to detect disk faults again, so the member's healthy period
    /// then starts again.
    pub(crate) session: u64,
    pub(crate) since: Tick,
}

/// The controller's timers for a leader that refuses logins or has a slow disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ServiceMemory {
    /// Since when the logins of this epoch's leader have failed, and its flush LSN at that time.
    pub(crate) refusing: Option<(Epoch, Tick, Lsn)>,
    /// A standby that has replayed as far, and since when its logins have worked nevertheless.
    pub(crate) better: Option<(MemberId, Tick)>,
    /// The epoch that was ended for failing logins, until a leader's logins work again.
    pub(crate) left_for_logins: Option<Epoch>,
    /// Since when the reports of this epoch's leader have said that its logins work.
    pub(crate) working: Option<(Epoch, Tick)>,
    /// Since when the disk of this epoch's leader has been far slower than a standby's.
    pub(crate) slow: Option<(Epoch, Tick)>,
    /// The last request for a switchover from a slow disk.
    pub(crate) left_for_disk: Option<(Epoch, Tick)>,
}

/// When an awaited member was last seen to start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Starts {
    was_starting: bool,
    last: Tick,
}

impl Starts {
    /// Returns that time. The controller decides only on news, so a start has lasted until the decision after it.
    pub(crate) fn note(&mut self, is_starting: bool, now: Tick) -> Tick {
        if std::mem::replace(&mut self.was_starting, is_starting) {
            self.last = now;
        }
        self.last
    }
}

/// The controller's timers for one cluster, kept between decisions. A new controller starts without them, and only waits longer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Memory {
    /// The cluster's current revision, and when the controller first saw it.
    pub(crate) phase: Option<(u64, Tick)>,
    /// The time since which the election has had enough promises.
    pub(crate) electable: Option<Tick>,
    /// The epoch in which the last switchover was asked for, and the reason to give if its target does not lead.
    pub(crate) target_missed: Option<(Epoch, &'static str)>,
    /// The start of the member that an election, a promotion or a restart waits for.
    pub(crate) starts: Starts,
    /// The time since which too few standbys can reach the running leader.
    pub(crate) cut: Option<Tick>,
    /// The time since which the leader's Postgres has not answered its node, although standbys still receive messages from it.
    pub(crate) hung: Option<Tick>,
    pub(crate) service: ServiceMemory,
    /// How far the chosen leader of an epoch has replayed, and when it got there.
    pub(crate) replay: Option<(Epoch, Lsn, Tick)>,
    /// The recently lost leaders with their epochs and the time of each loss, oldest first.
    pub(crate) lost: Vec<(Epoch, MemberId, Tick)>,
    /// The epochs whose promotion has failed since the last confirmed epoch, with the time of each failure.
    pub(crate) failed: BTreeMap<Epoch, Tick>,
    pub(crate) rebuilds: BTreeMap<MemberId, Rebuilds>,
    /// The end of the old leader's lease during an election. Only grants from before the controller saw the epoch open count.
    pub(crate) lease_until: Option<Tick>,
    /// The epoch and the last reported flush LSN of an asynchronous leader.
    pub(crate) flushed: Option<(Epoch, Lsn)>,
    /// The members that are healthy now, and since when.
    pub(crate) healthy: BTreeMap<MemberId, HealthySince>,
    /// Since when each member that is not leaving has been unreachable or unhealthy. After a while, such a member leaves instead of a
    /// healthy one. Kept only while the cluster has surplus members.
    pub(crate) missed: BTreeMap<MemberId, Tick>,
    /// Since when this controller has waited for the volumes of departed members.
    pub(crate) departed: BTreeMap<MemberId, Tick>,
    /// The timers for changes of the current leader's sync set.
    pub(crate) set: SetMemory,
    pub(crate) cascade: CascadeMemory,
    /// For each operation on one member: whether it has handed over, whether it has begun, and since when both have been so.
    pub(crate) by_hand: BTreeMap<OperationId, ((bool, bool), Tick)>,
    /// Set when a cluster restart has restarted a standby a second time, to copy a logical slot.
    pub(crate) started_again: Option<StartedAgain>,
    /// The revision at which the controller first saw the cluster being deleted. An older report may predate the creation of a volume.
    pub(crate) deleting: Option<u64>,
    /// The progress of the standbys' acknowledgements. It is tracked only while commits wait for them.
    pub(crate) commits: Option<WaitingCommits>,
    /// The operation that will remove a deleted cluster, and since when this controller has seen it deleted.
    pub(crate) deleted: Option<(OperationId, Tick)>,
    pub(crate) sessions: SessionsMemory,
    /// The announced stops by their revision: the member, and since when this controller has waited for its hook.
    pub(crate) stops: BTreeMap<u64, (MemberId, Tick)>,
}

impl Memory {
    /// Returns when the replay of this epoch's chosen leader last advanced.
    pub(crate) fn note_replay(&mut self, epoch: Epoch, replayed: Lsn, now: Tick) -> Tick {
        let standing = self.replay.filter(|(of, at, _)| *of == epoch && *at >= replayed);
        self.replay.insert(standing.unwrap_or((epoch, replayed, now))).2
    }

    /// Returns when this controller first saw the cluster's current revision. A new revision resets the timers of the previous one.
    pub(crate) fn phase_began(&mut self, cluster: &ClusterRecord, now: Tick) -> Tick {
        match self.phase {
            Some((revision, at)) if revision == cluster.revision => at,
            _ => {
                self.phase = Some((cluster.revision, now));
                self.electable = None;
                self.cut = None;
                self.hung = None;
                self.lease_until = None;
                now
            }
        }
    }
}

/// Notes that a rolling restart has restarted a standby a second time, to copy a new logical slot. `restarts` is the standby's restart
/// count before that second restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StartedAgain {
    pub(crate) restart: OperationId,
    pub(crate) restarts: u32,
}

/// The controller's timers for one epoch's sync set. A new controller starts them again.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SetMemory {
    pub(crate) epoch: Epoch,
    /// The time since which each member of the sync set has not streamed.
    pub(crate) away: BTreeMap<Incarnation, Tick>,
    /// The time since which fewer than `k` standbys have streamed, as observed without a gap.
    short: Option<Tick>,
    /// The pending change of the sync set, and the leader's flush LSN when all WAL senders were first seen to use it.
    pub(crate) in_force: Option<(SetChange, Lsn)>,
}

impl SetMemory {
    pub(crate) fn of(&mut self, epoch: Epoch) -> &mut Self {
        if self.epoch != epoch {
            *self = SetMemory { epoch, ..SetMemory::default() };
        }
        self
    }

    /// Restarts the wait before degrading, because enough standbys stream or the controller has lost sight of the leader.
    pub(crate) fn interrupted(&mut self) {
        self.short = None;
    }

    /// Returns since when too few standbys acknowledge commits. Time before this controller started or last stalled does not count.
    pub(crate) fn short_since(&mut self, epoch: Epoch, observed: &Observed) -> Tick {
        let short = &mut self.of(epoch).short;
        let since = short.unwrap_or(observed.now).max(observed.since);
        *short = Some(since);
        since
    }
}

/// One step of a planned change, and when this controller first saw it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StepSeen {
    pub(crate) number: u64,
    pub(crate) leader: Option<LeaderPhase>,
    pub(crate) since: Tick,
}

/// The controller's timers for moving sessions. A new controller starts them again.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SessionsMemory {
    /// `None` while the cluster has no planned change.
    pub(crate) step: Option<StepSeen>,
    /// The step before that one, in the same planned change.
    pub(crate) previous: Option<StepSeen>,
    /// The time since which the new leader has been open for listeners.
    pub(crate) opened: Option<Tick>,
    /// A switchover with its epoch, and the time since which it has waited only for sessions.
    ready: Option<(OperationId, Epoch, Tick)>,
}

impl SessionsMemory {
    pub(crate) fn note_step(&mut self, cluster: &ClusterRecord, now: Tick) {
        let Some(change) = cluster.planned_change() else {
            *self = Self::default();
            return;
        };
        if self.step.is_none_or(|step| (step.number, step.leader) != (change.step, change.leader)) {
            self.previous = self.step.replace(StepSeen { number: change.step, leader: change.leader, since: now });
            self.opened = None;
        }
    }

    /// The time since which this switchover has waited for sessions. `None` if it has not come that far.
    pub(crate) fn waits_since(&self, switchover: &Switchover) -> Option<Tick> {
        let (operation, epoch, since) = self.ready?;
        ((operation, epoch) == (switchover.operation, switchover.epoch)).then_some(since)
    }

    pub(crate) fn ready_since(&mut self, switchover: &Switchover, now: Tick) -> Tick {
        let since = self.waits_since(switchover).unwrap_or(now);
        self.ready = Some((switchover.operation, switchover.epoch, since));
        since
    }
}
