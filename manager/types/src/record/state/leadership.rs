//! What is recorded of an epoch: why it began, who leads, and whose acknowledgements count.

use super::member::is_false;
use crate::ids::{Incarnation, MemberId, NodeId, OperationId, RecoveryId};
use crate::position::{Bytes, Epoch, Lsn, Position, Timeline};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Who leads, in the order in which it comes to be: record, fence, promote, confirm, publish.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "phase")]
pub enum Leadership {
    /// The epoch is recorded and its leader is not. Members promise; nobody is obeyed.
    Electing {
        reason: EpochReason,
        /// Taken over an equal one, as a switchover asks.
        preferred: Option<MemberId>,
    },
    /// Written once per epoch. The leader promotes.
    Chosen { leader: MemberId },
    /// The leader runs on its timeline; its set must flush past the end of recovery.
    Promoted { leader: MemberId },
    /// Clients are let in.
    Confirmed { leader: MemberId },
}

impl Leadership {
    pub fn leader(&self) -> Option<MemberId> {
        match self {
            Leadership::Electing { .. } => None,
            Leadership::Chosen { leader } | Leadership::Promoted { leader } | Leadership::Confirmed { leader } => {
                Some(*leader)
            }
        }
    }
}

/// Why an epoch began; shown to people and kept in the events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EpochReason {
    /// The first epoch of a cluster.
    Created,
    /// The leader's guard saw its Postgres end.
    PostgresEnded,
    /// The leader's node closed its connections, and no standby hears from its Postgres.
    NodeLost,
    /// The leader's node fell silent, and a standby says the same of its Postgres.
    NodeSilent,
    /// The leader runs, and too few of its standbys can reach it.
    CutFromStandbys,
    /// The leader's Postgres accepts connections and answers nobody.
    PostgresHung,
    /// The leader's storage takes no writes: full, read-only or failing.
    StorageFailed,
    /// Pages of the leader have wrong checksums.
    DataCorruption,
    /// The sync set changes and cannot do so in place: a standby that must be made anew leaves it and nobody else could
    /// acknowledge, or the leader is to acknowledge alone from now on, or no longer.
    SyncSetChange,
    /// The chosen one could not be promoted.
    PromotionFailed,
    Switchover,
    Restart,
    /// A person accepts the loss of what only absent members may have.
    Forced,
    /// The record was recovered from one survivor's copy, and its members may know newer epochs than it does.
    RecordBehind,
    /// The cluster was deleted and is given back: its members were stopped in good order.
    Undeleted,
}

impl EpochReason {
    /// Whether the old leader is well and can be stopped cleanly instead of being fenced.
    pub fn is_planned(self) -> bool {
        matches!(
            self,
            EpochReason::Switchover | EpochReason::Restart | EpochReason::SyncSetChange | EpochReason::DataCorruption
        )
    }
}

/// A leader, its timeline and its sync set, chosen once per epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochConfig {
    pub epoch: Epoch,
    pub leader: Incarnation,
    /// `T_e`: greater than every number given before.
    pub timeline: Timeline,
    /// Where the leader stood when it was chosen; its promotion forks at or after this. Zero for the first epoch.
    pub start: Position,
    /// What an election asks. While a change is under way it covers every set that Postgres may still go by.
    pub sync_set: SyncSet,
    /// Its leader acknowledges alone, under a lease, though the cluster has other members. The sync set is empty.
    #[serde(default, skip_serializing_if = "is_false")]
    pub asynchronous: bool,
    /// The choice may have left acknowledged commits behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub possible_loss: Option<PossibleLoss>,
    /// Fewer acknowledgements are asked for than the spec says, because durability `available` went on without those who were
    /// away: not by a person's word, and not because more are still to be asked for.
    #[serde(default, skip_serializing_if = "is_false")]
    pub degraded: bool,
    /// What Postgres is to go by, while that is not the recorded set itself: the change is settled once it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<SetChange>,
}

impl EpochConfig {
    /// What Postgres is to go by.
    pub fn loaded(&self) -> &SyncSet {
        self.target.as_ref().map_or(&self.sync_set, |change| &change.set)
    }
}

impl EpochConfig {
    /// What its leader writes is acknowledged whether or not anybody else has it: an asynchronous leader, one to whom a person
    /// has left too few copies, the only member.
    pub fn commits_without_standby(&self) -> bool {
        self.sync_set.needed == 0
    }
}

/// Commits that an asynchronous leader may have acknowledged and that no chosen member has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PossibleLoss {
    /// From where the new leader stood to where the old one was last known to have flushed; more may have been written after
    /// that. `None` when its last position is not known.
    pub bytes: Option<u64>,
}

impl std::fmt::Display for PossibleLoss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.bytes {
            Some(bytes) => {
                write!(f, "at least {} of log that the old leader had, by its last report", crate::Bytes(bytes))
            }
            None => f.write_str("an unknown part of the old leader's log"),
        }
    }
}

/// One promotion that happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryEntry {
    pub epoch: Epoch,
    pub timeline: Timeline,
    /// The timeline that it left.
    pub parent: Timeline,
    /// Where it left it.
    pub fork_lsn: Lsn,
    /// Flushed past this by `k` of the set, the epoch is confirmed.
    pub end_of_recovery: Lsn,
    pub leader: MemberId,
    /// What this change of leader may have lost; nothing, where this is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub possible_loss: Option<PossibleLoss>,
}

/// An order that stands while the election of `epoch` is open. One is given per epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogFetch {
    pub epoch: Epoch,
    /// Holds most of the log, and is not well.
    pub from: Incarnation,
    pub to: Incarnation,
    /// Where the log of `from` ends, by its answer. `to` is on the same timeline.
    pub upto: Position,
}

/// A change of leader that a person has forced. Kept for as long as the cluster is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForcedEpoch {
    pub epoch: Epoch,
    pub at: WallTime,
    pub operation: OperationId,
    /// Who asked, as they said.
    pub by: String,
    /// Whom they asked for.
    pub to: MemberId,
    pub loss: ForcedLoss,
    /// Lives of data that were declared lost by the choice; empty while it is not made, or when enough promised after all.
    #[serde(default)]
    pub retired: BTreeSet<Incarnation>,
    /// The epoch is confirmed, or another one took its place.
    #[serde(default)]
    pub ended: bool,
}

/// What may be lost by a forced change, as far as it was known when it was asked for.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ForcedLoss {
    /// Members that do not answer, and whose disks may hold what was acknowledged.
    pub missing: BTreeSet<MemberId>,
    /// How far any log of the cluster was ever seen to reach.
    pub known_end: Option<Position>,
    /// How far the log of the member that was asked for reaches.
    pub best: Option<Position>,
    /// Bytes of log between the two, where both are known and on one timeline.
    pub bytes: Option<Bytes>,
}

/// A cluster's record went on from one survivor's copy: configurations, promotions and lives of data that were recorded last
/// may be unknown to it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recovered {
    pub recovery: RecoveryId,
    /// The epoch that it opened. Whoever is chosen in it or later was chosen with everything that is left.
    pub epoch: Epoch,
    /// The nodes that a person has given up. Nobody waits for the members there.
    pub lost: BTreeSet<NodeId>,
    /// Lives of data on those nodes, as far as they were known. They are not the cluster's any more.
    pub retired: BTreeSet<Incarnation>,
    /// An epoch was confirmed since, so every configuration that counts is known again.
    pub ended: bool,
}

/// Standbys whose acknowledgement counts, and how many of them are needed. The leader is not counted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SyncSet {
    /// `S`; `n` is its length. Empty only where nobody else is needed.
    pub members: BTreeSet<Incarnation>,
    /// `k`. With 0 the leader acknowledges alone, and only its own promise says what it acknowledged.
    pub needed: u8,
}

impl SyncSet {
    /// `n - k + 1`: so many promises that no commit can be acknowledged without one of the promisers. More than `n`
    /// (and so never reached) only for a set that could acknowledge with nobody.
    pub fn promises_needed(&self) -> usize {
        (self.members.len() + 1).saturating_sub(usize::from(self.needed))
    }

    /// Whether an election by this set finds every commit that is acknowledged by `loaded`.
    pub fn covers(&self, loaded: &SyncSet) -> bool {
        let union = self.members.union(&loaded.members).count();
        // With 0 the election hears the leader itself, whose log has everything.
        self.needed == 0 || self.promises_needed() + usize::from(loaded.needed) > union
    }

    /// What an election must go by from before Postgres hears of `next` until nobody goes by `self` any more. It covers
    /// both, and whatever `self` covers of the same or fewer members: so a change may be replaced by another at any time.
    pub fn widened(&self, next: &SyncSet) -> SyncSet {
        let members = self.members.union(&next.members).copied().collect();
        SyncSet { members, needed: self.needed.min(next.needed) }
    }
}

/// A change of the set that is under way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetChange {
    /// What Postgres is to go by.
    pub set: SyncSet,
    /// The cluster's revision with which it was recorded. What was observed by an older record may be of an older change
    /// to the same set, with another one in between.
    pub revision: u64,
}
