//! What the controller remembers of a cluster between decisions. A new controller starts without it.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, SetChange};
use pgstead_types::{Epoch, Incarnation, Lsn, MemberId, OperationId, Tick};
use std::collections::BTreeMap;

/// What is remembered between decisions. Another controller waits anew.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CascadeMemory {
    /// Since when a relay, or a member that is fed, has not streamed.
    pub(crate) broken: BTreeMap<MemberId, Tick>,
    /// Whose order was taken back because it or its relay did not stream.
    pub(crate) paused: BTreeMap<MemberId, Pause>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pause {
    /// From when on it may be tried again.
    pub(crate) until: Tick,
    /// How often in a row.
    pub(crate) times: u32,
}

/// A pause is doubled so often at most: an hour.
const PAUSE_DOUBLED_MAX: u32 = 6;

impl CascadeMemory {
    /// Since when `member` has been without a stream; forgotten when it has one.
    pub(crate) fn broken_since(&mut self, member: MemberId, is_broken: bool, now: Tick) -> Option<Tick> {
        if !is_broken {
            self.broken.remove(&member);
            return None;
        }
        Some(*self.broken.entry(member).or_insert(now))
    }

    /// One of the two did not stream: that is not tried again for a while.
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

/// How far enough standbys have come, and since when that has not moved though the leader has more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stands {
    pub(crate) epoch: Epoch,
    /// `None`: too few stream.
    pub(crate) reached: Option<Lsn>,
    pub(crate) since: Tick,
}

/// When a member was last made anew for what its node said of it, and how often in a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rebuilds {
    pub(crate) incarnation: u32,
    pub(crate) times: u32,
    pub(crate) at: Tick,
    /// When the leader of that time was promoted: [`ClusterRecord::leads_since`].
    pub(crate) under: Epoch,
}

/// A member that is well, and for how long that has been seen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SeenWell {
    pub(crate) epoch: Epoch,
    /// Of its node's daemon: one that has begun anew needs a while to find again what is wrong with its disk.
    pub(crate) session: u64,
    pub(crate) since: Tick,
}

/// What the controller keeps between two decisions about a cluster: since when something has been so. Losing it (a new
/// controller) only makes it wait anew.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Memory {
    /// The cluster's revision at which the present phase was first seen, and when.
    pub(crate) phase: Option<(u64, Tick)>,
    /// Since when enough promises are there.
    pub(crate) electable: Option<Tick>,
    /// Since when the leader runs with too few standbys that hear it.
    pub(crate) cut: Option<Tick>,
    /// Since when the leader's Postgres answers nobody while its standbys hear it.
    pub(crate) hung: Option<Tick>,
    /// Leaders that were lost lately, with the epoch that each led, oldest first.
    pub(crate) lost: Vec<(Epoch, MemberId, Tick)>,
    /// Epochs whose promotion failed, since the last one that was confirmed, and when.
    pub(crate) failed: BTreeMap<Epoch, Tick>,
    pub(crate) rebuilds: BTreeMap<MemberId, Rebuilds>,
    /// In an open epoch: when the old leader's lease is over, by what was granted before the epoch was seen open.
    pub(crate) lease_until: Option<Tick>,
    /// How far the asynchronous leader of that epoch had flushed, by its last report.
    pub(crate) flushed: Option<(Epoch, Lsn)>,
    /// Members, while they are well.
    pub(crate) well: BTreeMap<MemberId, SeenWell>,
    /// While there are more members than asked for: since when one that was to stay is away or not well.
    pub(crate) missed: BTreeMap<MemberId, Tick>,
    /// Since when this controller has waited for the volumes of departed members.
    pub(crate) departed: BTreeMap<MemberId, Tick>,
    /// Of the present leader's sync set.
    pub(crate) set: SetMemory,
    pub(crate) cascade: CascadeMemory,
    /// In a restart: a standby was started once more.
    pub(crate) started_again: Option<StartedAgain>,
    /// Since which revision a cluster that is being deleted is known to be: what nodes say by an older one may be of a time before
    /// its volumes were made.
    pub(crate) deleting: Option<u64>,
    /// While commits wait for standbys.
    pub(crate) commits: Option<Stands>,
    /// Since when this controller has seen the cluster deleted, by the operation that is to remove it.
    pub(crate) deleted: Option<(OperationId, Tick)>,
}

impl Memory {
    /// When the record of this cluster last changed, as far as this controller has seen.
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

/// A restart that has started a standby once more, for a slot that was made after the first time, and how often that one had been
/// started by then.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StartedAgain {
    pub(crate) restart: OperationId,
    pub(crate) restarts: u32,
}

/// What is remembered of a set between decisions. Another controller waits anew.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SetMemory {
    pub(crate) epoch: Epoch,
    /// Since when a member of the set has not streamed.
    pub(crate) away: BTreeMap<Incarnation, Tick>,
    /// Since when fewer of the set stream than must acknowledge, seen all the while.
    short: Option<Tick>,
    /// The set that is being loaded, and where the leader's log ended when every WAL sender was first seen to go by it.
    pub(crate) in_force: Option<(SetChange, Lsn)>,
}

impl SetMemory {
    pub(crate) fn of(&mut self, epoch: Epoch) -> &mut Self {
        if self.epoch != epoch {
            *self = SetMemory { epoch, ..SetMemory::default() };
        }
        self
    }

    /// The leader was not seen for a moment, or was seen with enough: whether commits waited meanwhile, nobody knows.
    pub(crate) fn interrupted(&mut self) {
        self.short = None;
    }

    /// Since when it is seen that too few acknowledge. What was so before this controller could rely on what it hears
    /// (it is new, or its own clockwork stalled) does not count.
    pub(crate) fn short_since(&mut self, epoch: Epoch, observed: &Observed) -> Tick {
        let short = &mut self.of(epoch).short;
        let since = short.unwrap_or(observed.now).max(observed.since);
        *short = Some(since);
        since
    }
}
