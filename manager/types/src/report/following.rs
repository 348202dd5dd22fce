//! The part of a member's report that exists only while its cluster has a head instead of a leader.

use crate::position::{Lsn, Position};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The WAL of a member that runs as a standby. The record does not know a source's timelines, so each member reports its own.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FollowingSeen {
    pub wal: WalHistory,
    /// The start of the last WAL record, if that is a shutdown checkpoint. The source may have been restarted since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_checkpoint: Option<Position>,
    /// On the head, the end of the source's WAL as last heard, up to a few seconds ago.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_end: Option<Lsn>,
    /// On the head, the reason why no WAL arrives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<SourceProblem>,
}

/// The end of a server's WAL, with the timelines that lead there.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WalHistory {
    pub end: Position,
    /// The ancestors of the last timeline, oldest first, each with the LSN at which the history leaves it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<Position>,
}

impl WalHistory {
    fn stretches(&self) -> impl Iterator<Item = Position> {
        self.forks.iter().copied().chain([self.end])
    }

    /// Whether this WAL has the record that starts at `start`.
    pub fn has_record_at(&self, start: Position) -> bool {
        self.stretches().any(|end| end.timeline == start.timeline && end.lsn > start.lsn)
    }

    /// Whether `other` is a prefix of this WAL. Outside pgstead, two promotions can choose one timeline number, so all forks must agree.
    pub fn contains(&self, other: &Self) -> bool {
        let reaches = |end: Position| end.timeline == other.end.timeline && end.lsn >= other.end.lsn;
        self.forks.starts_with(&other.forks) && self.stretches().nth(other.forks.len()).is_some_and(reaches)
    }

    /// Whether each side has WAL that the other can never get.
    pub fn diverges_from(&self, other: &Self) -> bool {
        !self.contains(other) && !other.contains(self)
    }

    /// This WAL without its part after `replayed`. Postgres discards that part by itself if a new timeline begins before it.
    #[must_use]
    pub fn replayed_to(&self, replayed: Lsn) -> Self {
        let begin = self.forks.last().map_or(Lsn(0), |fork| fork.lsn);
        let lsn = replayed.max(begin).min(self.end.lsn);
        Self { end: Position { lsn, ..self.end }, forks: self.forks.clone() }
    }
}

/// Why a head gets no WAL from its source.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "problem")]
pub enum SourceProblem {
    /// The source cannot be reached, or refuses the head.
    Unavailable { why: String },
    /// Another Postgres system answers at the source's address.
    OtherSystem { system_identifier: String },
    /// The source lacks some of the head's WAL, and has no newer timeline.
    Behind { end: Position },
    /// The source has failed over to a server that lacked some of the head's WAL.
    Diverged { source: WalHistory },
    /// The source no longer has the WAL that the head needs next.
    WalRemoved,
}

impl SourceProblem {
    /// Compares a head's replayed WAL with its source's. A source on an older timeline is never a reason to discard WAL: it may be a
    /// former primary that was started again.
    pub fn between(head: &WalHistory, source: WalHistory) -> Option<Self> {
        match () {
            () if source.contains(head) => None,
            () if source.end.timeline <= head.end.timeline => Some(Self::Behind { end: source.end }),
            () => Some(Self::Diverged { source }),
        }
    }
}

impl fmt::Display for SourceProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable { why } => f.write_str(why),
            Self::OtherSystem { system_identifier } => {
                write!(f, "another Postgres, with the system identifier {system_identifier}, has the source's address")
            }
            Self::Behind { end } => write!(f, "the source's WAL ends at {end}, and lacks some of the head's"),
            Self::Diverged { source } => {
                write!(f, "the source went on with timeline {}, without the head's last WAL", source.end.timeline)
            }
            Self::WalRemoved => f.write_str("the source has removed WAL that the head needs"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::Timeline;

    fn wal(stretches: &[(u32, u64)]) -> WalHistory {
        let at = |(timeline, lsn): &(u32, u64)| Position { timeline: Timeline(*timeline), lsn: Lsn(*lsn) };
        let mut forks: Vec<Position> = stretches.iter().map(at).collect();
        WalHistory { end: forks.pop().unwrap(), forks }
    }

    #[test]
    fn wal_beyond_a_fork_diverges_unless_it_was_not_replayed() {
        let source = wal(&[(1, 100), (2, 300)]);
        assert!(source.contains(&wal(&[(1, 100)])) && source.contains(&wal(&[(1, 100), (2, 300)])));
        assert!(source.diverges_from(&wal(&[(1, 108)])));
        assert!(source.contains(&wal(&[(1, 108)]).replayed_to(Lsn(100))));
        assert!(!source.diverges_from(&wal(&[(1, 100), (2, 400), (3, 500)])));
    }

    #[test]
    fn one_timeline_number_with_two_forks_diverges() {
        assert!(wal(&[(1, 100), (2, 300)]).diverges_from(&wal(&[(1, 90), (2, 200)])));
    }
}
