//! Works out from samples how fresh each standby is. The gateway notes the time, and then asks the leader where its WAL ends. A standby
//! that has replayed that WAL, on the leader's timeline, has every commit from before that time. No clock of another host is involved.

use super::need::Need;
use pgstead_types::{Lsn, MemberId, Tick, Timeline};
use std::collections::BTreeMap;
use std::time::Duration;

/// When the list of marks is this long, every second one is dropped. That only makes a lagging standby look older.
const MARKS_MAX: usize = 256;
/// No transaction waits for a standby that has been missing the same WAL for this long.
const FAR_BEHIND: Duration = Duration::from_millis(500);

/// The leader's answer to one sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderSample {
    pub timeline: Timeline,
    /// The end of the last WAL record. It covers commits with `synchronous_commit = off`, which `flushed` may lack.
    pub inserted: Lsn,
    pub flushed: Lsn,
    /// The `xmax` of a snapshot, and its number of running transactions. The pair changes whenever a writing transaction ends.
    pub snapshot: (u64, u64),
    /// Postgres flushes an asynchronous commit within this time: three times `wal_writer_delay`.
    pub flushes_within: Duration,
}

/// A standby's answer to one sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StandbySample {
    /// The timeline that it receives. `None` if it does not stream, or if the gateway's role may not see it.
    pub timeline: Option<Timeline>,
    pub replayed: Lsn,
}

/// A position in the WAL that covers all commits from before `at`.
struct Mark {
    timeline: Timeline,
    lsn: Lsn,
    first_at: Tick,
    at: Tick,
}

struct Standby {
    sample: StandbySample,
    sampled_at: Tick,
    fresh_as_of: Option<Tick>,
}

impl Standby {
    fn has(&self, mark: &Mark) -> bool {
        self.sample.timeline == Some(mark.timeline) && self.sample.replayed >= mark.lsn
    }
}

#[derive(Default)]
pub struct Freshness {
    marks: Vec<Mark>,
    /// The first sample since which no writing transaction has ended, and the time of its answer.
    quiet_since: Option<(LeaderSample, Tick)>,
    standbys: BTreeMap<MemberId, Standby>,
}

impl Freshness {
    pub fn on_leader(&mut self, sample: LeaderSample, asked_at: Tick, answered_at: Tick) {
        let is_same = |first: &LeaderSample| (first.timeline, first.snapshot) == (sample.timeline, sample.snapshot);
        let (first, since) = self.quiet_since.filter(|(first, _)| is_same(first)).unwrap_or((sample, answered_at));
        self.quiet_since = Some((first, since));
        if self.is_replaced(sample.timeline) {
            return;
        }
        // The WAL of an open transaction may stay unflushed for seconds, and no standby can get it. It holds no commit, so leave it out.
        let is_flushed = asked_at.since(since) >= sample.flushes_within;
        let lsn = if is_flushed { first.inserted.min(sample.flushed) } else { first.inserted };
        let mut mark = Mark { timeline: sample.timeline, lsn, first_at: asked_at, at: asked_at };
        if let Some(same) = self.marks.pop_if(|last| (last.timeline, last.lsn) == (sample.timeline, lsn)) {
            mark.first_at = same.first_at;
        }
        for standby in self.standbys.values_mut().filter(|standby| standby.has(&mark)) {
            standby.fresh_as_of = standby.fresh_as_of.max(Some(asked_at));
        }
        if self.marks.len() >= MARKS_MAX {
            self.marks = std::mem::take(&mut self.marks).into_iter().step_by(2).collect();
        }
        self.marks.push(mark);
    }

    pub fn on_standby(&mut self, member: MemberId, sample: StandbySample, asked_at: Tick) {
        let before = self.standbys.get(&member).and_then(|standby| standby.fresh_as_of);
        let mut standby = Standby { sample, sampled_at: asked_at, fresh_as_of: before };
        standby.fresh_as_of = before.max(self.marks.iter().rev().find(|mark| standby.has(mark)).map(|mark| mark.at));
        self.standbys.insert(member, standby);
    }

    /// Forgets a standby whose connection has ended. After a restart it may have replayed less than before.
    pub fn forget_standby(&mut self, member: MemberId) {
        self.standbys.remove(&member);
    }

    /// Forgets the last snapshot of a leader whose connection has ended. Its marks stay true.
    pub fn forget_leader(&mut self) {
        self.quiet_since = None;
    }

    /// Whether the leader has answered a sample on its present connection.
    pub fn hears_leader(&self) -> bool {
        self.quiet_since.is_some()
    }

    pub fn meets(&self, member: MemberId, need: Need) -> bool {
        let standby = self.standbys.get(&member);
        standby.and_then(|standby| standby.fresh_as_of) >= need.since
            && standby.map(|standby| standby.sample.replayed) >= need.replayed
    }

    /// The leader in the routes has all commits, unless the routes are stale and a later leader exists.
    pub fn leader_meets(&self, routed: Option<Timeline>, need: Need) -> bool {
        let timeline = routed.max(self.quiet_since.map(|(sample, _)| sample.timeline));
        need.since.is_none() || !timeline.is_some_and(|timeline| self.is_replaced(timeline))
    }

    /// Whether the standby lacks the WAL of the leader's latest sample, or the WAL up to `replayed`.
    pub fn is_behind(&self, member: MemberId, replayed: Option<Lsn>) -> bool {
        self.standbys.get(&member).is_none_or(|standby| {
            Some(standby.sample.replayed) < replayed || self.marks.last().is_some_and(|mark| !standby.has(mark))
        })
    }

    /// Whether the standby has been missing the same WAL for so long that it will hardly catch up within a transaction's wait.
    pub fn is_far_behind(&self, member: MemberId) -> bool {
        self.has_lagged_for(member, FAR_BEHIND)
    }

    /// Whether samples show that the standby has been missing the same WAL for this long. False without samples.
    pub fn has_lagged_for(&self, member: MemberId, time: Duration) -> bool {
        self.standbys.get(&member).is_some_and(|standby| {
            let missing = self.marks.iter().rev().take_while(|mark| !standby.has(mark));
            missing.last().is_some_and(|oldest| standby.sampled_at.since(oldest.first_at) >= time)
        })
    }

    /// Timelines are numbered in the order of their leaders.
    fn is_replaced(&self, leader: Timeline) -> bool {
        self.standbys.values().any(|standby| standby.sample.timeline > Some(leader))
    }
}

#[cfg(test)]
mod tests;
