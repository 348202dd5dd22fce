//! What a node knows about the end of its member's WAL, apart from Postgres' own word. A disk may return less than was flushed, so the
//! position of a restarted Postgres is compared with these marks (`docs/decisions/0163-a-position-is-checked.md`).

use crate::ids::Incarnation;
use crate::position::{Lsn, Position, Timeline};
use crate::record::{ClusterRecord, EpochConfig};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How far a member's WAL has reached. The node keeps the marks outside the volume. They are lower bounds: after a crash of the host, the
/// last second may be missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WalMarks {
    pub incarnation: Incarnation,
    /// A major upgrade begins new WAL under the same incarnation.
    pub postgres_major: u16,
    /// The greatest position that the member is known to have had on disk.
    pub flushed: Position,
    /// Whether this incarnation wrote the timeline of `flushed` as a primary.
    pub is_writer: bool,
    /// The end of a record on that timeline. A writer's commits were acknowledged up to here. A standby has received whole records up
    /// to here.
    pub complete: Lsn,
    /// Where replay ended, if it could not reach `flushed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable_from: Option<Lsn>,
}

/// The WAL between two positions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WalRange {
    pub from: Lsn,
    pub upto: Position,
}

impl fmt::Display for WalRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", self.from, self.upto)
    }
}

/// Acknowledged WAL that the cluster lacks, and that a member keeps beside its new data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LostWal {
    /// The number of the incarnation that has the WAL.
    pub incarnation: u32,
    pub range: WalRange,
}

/// The replay of a standby that has no WAL receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replay {
    /// Postgres has not come to the end of the WAL on disk.
    Continues,
    /// Postgres has replayed every intact record. `readable` is beyond the replayed position if the first pages of an unfinished
    /// record follow.
    Ended { readable: Lsn },
}

impl WalMarks {
    /// The WAL that the member once had, and cannot replay now.
    pub fn damage(&self) -> Option<WalRange> {
        self.unreadable_from.map(|from| WalRange { from, upto: self.flushed })
    }

    /// The WAL that this member has or had, that may hold acknowledged commits, and that the leader of `config` lacks.
    ///
    /// A writer knows how far its commits were acknowledged. A standby knows only that it cannot have more of a timeline than its writer.
    /// So it proves a loss only if the writer itself went on from an earlier position.
    pub fn lacking_in(&self, cluster: &ClusterRecord, config: &EpochConfig) -> Option<WalRange> {
        let (own, ancestry) = (self.flushed.timeline, cluster.ancestry(config.timeline));
        let at = ancestry.iter().position(|(timeline, _)| *timeline == own)?;
        let (fork, child) = (ancestry[at].1, ancestry.get(at + 1).map_or(config.timeline, |(timeline, _)| *timeline));
        let writer_of = |timeline: Timeline| {
            let promoted = cluster.history.iter().find(|entry| entry.timeline == timeline).map(|entry| entry.leader);
            promoted.or_else(|| Some(cluster.configs.iter().find(|it| it.timeline == timeline)?.leader.member))
        };
        let is_proof = self.is_writer || writer_of(own).is_some_and(|writer| writer_of(child) == Some(writer));
        (is_proof && self.complete > fork).then_some(WalRange { from: fork, upto: self.flushed })
    }

    /// The WAL that a confirmed change of leader has lost without an operator's consent.
    pub fn lost_in(&self, cluster: &ClusterRecord) -> Option<WalRange> {
        let confirmed = cluster.configs.first().filter(|_| cluster.head().is_none())?;
        self.lacking_in(cluster, confirmed).filter(|_| !cluster.is_abandoned(self.incarnation))
    }
}
