//! The recorded state of an epoch: why it began, which member leads, and which standbys acknowledge commits.

use super::member::is_false;
use crate::ids::{Incarnation, MemberId, NodeId, OperationId, RecoveryId};
use crate::position::{Bytes, Epoch, Lsn, Position, Timeline};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The phase of a change of leader. The phases follow the protocol's order: record, fence, promote, confirm, publish.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "phase")]
pub enum Leadership {
    /// The epoch is recorded but has no leader yet. Members promise to stop acknowledging the old leader's WAL.
    Electing {
        reason: EpochReason,
        /// The member that wins if candidates have the same WAL position, such as the target of a switchover.
        preferred: Option<MemberId>,
    },
    /// The leader is chosen, which happens once per epoch. It now promotes its Postgres.
    Chosen { leader: MemberId },
    /// The leader runs on its new timeline, and waits for its sync set to flush past the end of recovery.
    Promoted { leader: MemberId },
    /// The change of leader is complete: the epoch is confirmed, and the leader accepts clients.
    Confirmed { leader: MemberId },
    /// A standby cluster has no leader. Its head replays the source's WAL, and relays it to the other members.
    Following { head: MemberId },
    /// The last leader has stopped cleanly for a successor. All members run as standbys, and get the rest of the WAL from the head.
    Sealed { head: MemberId },
    /// The `last` leader has stopped cleanly, and every member has its shutdown checkpoint. All members are stopped until the next epoch.
    Asleep { last: MemberId, checkpoint: Position },
}

impl Leadership {
    pub fn head(&self) -> Option<MemberId> {
        match self {
            Leadership::Following { head } | Leadership::Sealed { head } => Some(*head),
            _ => None,
        }
    }

    pub fn leader(&self) -> Option<MemberId> {
        match self {
            Leadership::Electing { .. }
            | Leadership::Following { .. }
            | Leadership::Sealed { .. }
            | Leadership::Asleep { .. } => None,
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
    /// The leader's node closed its connections, and no standby can reach the leader's Postgres.
    NodeLost,
    /// The leader's node stopped reporting, and a standby has also lost contact with the leader's Postgres.
    NodeSilent,
    /// The leader runs, and too few of its standbys can reach it.
    CutFromStandbys,
    /// The leader's Postgres accepts connections but does not answer.
    PostgresHung,
    /// The leader's storage takes no writes: full, read-only or failing.
    StorageFailed,
    /// Data pages on the leader have wrong checksums.
    DataCorruption,
    /// A change of the sync set needs an election. Either a standby that must be rebuilt leaves the set and no other standby could
    /// acknowledge, or the leader starts or stops committing without a standby.
    SyncSetChange,
    /// The member that was chosen as leader could not be promoted.
    PromotionFailed,
    Switchover,
    Restart,
    /// An operator forced a failover, and accepts the loss of commits that only unreachable members may have.
    Forced,
    /// The record was recovered from one surviving node's copy, so members may know newer epochs than the record.
    RecordBehind,
    /// A deleted cluster was undeleted. Its members had been stopped cleanly.
    Undeleted,
    /// An operator locked the leader's node out as compromised.
    LockedOut,
    /// A standby cluster is promoted.
    FollowingEnded,
    /// A sealed cluster takes writes again, because its successor does not take over.
    Unsealed,
    /// A cluster that had stopped for sleep is needed again.
    Woken,
}

impl EpochReason {
    /// Whether the old leader is still running and can be stopped cleanly instead of being fenced.
    pub fn is_planned(self) -> bool {
        matches!(
            self,
            EpochReason::Switchover
                | EpochReason::Restart
                | EpochReason::SyncSetChange
                | EpochReason::DataCorruption
                | EpochReason::Unsealed
                | EpochReason::Woken
        )
    }
}

/// A leader, its timeline and its sync set, chosen once per epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochConfig {
    pub epoch: Epoch,
    pub leader: Incarnation,
    /// The timeline of this epoch's promotion (`T_e` in the protocol). It is greater than every timeline assigned before.
    pub timeline: Timeline,
    /// The leader's WAL position when it was chosen. Its new timeline branches at or after this position. Zero for the first epoch.
    pub start: Position,
    /// The sync set that an election must satisfy. During a change, it covers every set that Postgres may still use.
    pub sync_set: SyncSet,
    /// The leader commits without a standby, under a lease, although the cluster has other members. The sync set is empty.
    #[serde(default, skip_serializing_if = "is_false")]
    pub asynchronous: bool,
    /// Acknowledged commits that the choice of this leader may have lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub possible_loss: Option<PossibleLoss>,
    /// Commits need fewer standbys than the spec says, because durability `available` dropped unreachable standbys.
    /// It is false if an operator caused the lower number, or if the number is still being raised.
    #[serde(default, skip_serializing_if = "is_false")]
    pub degraded: bool,
    /// The new sync set that Postgres should load, while it differs from the set that elections use. The change of the sync set is
    /// complete once Postgres uses the new set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<SetChange>,
}

impl EpochConfig {
    /// The sync set that belongs in `synchronous_standby_names`.
    pub fn loaded(&self) -> &SyncSet {
        self.target.as_ref().map_or(&self.sync_set, |change| &change.set)
    }
}

impl EpochConfig {
    /// True for the entry that stands for a promoted standby cluster's source. Its set has the members with all of the source's commits,
    /// the head among them. A real leader is never in its own sync set.
    pub fn stands_for_source(&self) -> bool {
        self.sync_set.members.contains(&self.leader)
    }

    /// True if commits wait for no standby: in an asynchronous cluster, after a forced failover with too few copies, or with one member.
    pub fn commits_without_standby(&self) -> bool {
        self.sync_set.needed == 0
    }
}

/// Commits that an asynchronous leader may have acknowledged and that the new leader lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PossibleLoss {
    /// The WAL between the new leader's position and the old leader's last known flush position. The old leader may have written more.
    /// `None` if the old leader's position is unknown.
    pub bytes: Option<u64>,
}

impl std::fmt::Display for PossibleLoss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.bytes {
            Some(0) => f.write_str("whatever the old leader wrote after its last report"),
            Some(bytes) => {
                write!(f, "at least {} of log that the old leader had, by its last report", crate::Bytes(bytes))
            }
            None => f.write_str("an unknown part of the old leader's log"),
        }
    }
}

/// One promotion in the cluster's timeline history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryEntry {
    pub epoch: Epoch,
    pub timeline: Timeline,
    /// The timeline from which the new timeline branched.
    pub parent: Timeline,
    /// The LSN at which the new timeline branched from its parent.
    pub fork_lsn: Lsn,
    /// The epoch is confirmed when `k` standbys of the sync set have flushed past this LSN.
    pub end_of_recovery: Lsn,
    pub leader: MemberId,
    /// Acknowledged commits that this change of leader may have lost. `None` means that none were lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub possible_loss: Option<PossibleLoss>,
}

/// An order to copy WAL from one member to another during the election of `epoch`. Each epoch has at most one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogFetch {
    pub epoch: Epoch,
    /// The member from which the WAL is copied. It has the most WAL in the election, but is too unhealthy to lead.
    pub from: Incarnation,
    pub to: Incarnation,
    /// The end of the WAL to copy: the position that the member `from` reported in the election. The member `to` is on the same timeline.
    pub upto: Position,
}

/// A forced failover. The entry is kept as long as the cluster exists.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForcedEpoch {
    pub epoch: Epoch,
    pub at: WallTime,
    pub operation: OperationId,
    /// The name of the person who forced the failover, as given in the request.
    pub by: String,
    /// The member that the request for the forced failover named as the new leader.
    pub to: MemberId,
    pub loss: ForcedLoss,
    /// The incarnations that the failover declared lost. Empty until a leader is chosen, or if enough members promised after all.
    #[serde(default)]
    pub retired: BTreeSet<Incarnation>,
    /// True once the forced failover is over: its epoch is confirmed, or another forced failover has superseded it.
    #[serde(default)]
    pub ended: bool,
}

/// The data that a forced failover may lose, as known at the time of the request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ForcedLoss {
    /// Unreachable members, whose disks may hold acknowledged commits.
    pub missing: BTreeSet<MemberId>,
    /// The highest WAL position that any member of the cluster ever reported.
    pub known_end: Option<Position>,
    /// The WAL position of the member that is to become leader.
    pub best: Option<Position>,
    /// The bytes of WAL that the intended leader lacks: from `best` to `known_end`, if both are known and on the same timeline.
    pub bytes: Option<Bytes>,
}

/// Marks a cluster whose record was recovered from one surviving node's copy. That copy may lack the latest sync sets, promotions and
/// incarnations.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recovered {
    pub recovery: RecoveryId,
    /// The epoch that the recovery of the record opened. An election in this or a later epoch has considered all surviving data.
    pub epoch: Epoch,
    /// The nodes that an operator declared lost. Elections do not wait for their members.
    pub lost: BTreeSet<NodeId>,
    /// The known incarnations on the nodes that the recovery of the record declared lost. Their data no longer belongs to the cluster.
    pub retired: BTreeSet<Incarnation>,
    /// True once an epoch was confirmed after the recovery of the record. The record then knows every sync set that an election needs.
    pub ended: bool,
}

/// Standbys whose acknowledgement counts, and how many of them are needed. The leader is not counted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SyncSet {
    /// The standbys (`S` in the protocol, with `n` its size). It is empty only if commits need no standby.
    pub members: BTreeSet<Incarnation>,
    /// The acknowledgements that a commit needs (`k`). With 0, only the leader's own promise tells an election what was committed.
    pub needed: u8,
}

impl SyncSet {
    /// The number of standbys' promises that an election needs, `n - k + 1`. Then no commit can be acknowledged without a standby that has
    /// promised. If `k` is 0, the result exceeds `n` and is never reached.
    pub fn promises_needed(&self) -> usize {
        (self.members.len() + 1).saturating_sub(usize::from(self.needed))
    }

    /// Whether an election that satisfies this set finds every commit that the set `loaded` acknowledged.
    pub fn covers(&self, loaded: &SyncSet) -> bool {
        let union = self.members.union(&loaded.members).count();
        // If commits need no standby (`k` = 0), an election waits for the old leader's own promise, and so finds every commit.
        self.needed == 0 || self.promises_needed() + usize::from(loaded.needed) > union
    }

    /// The sync set that an election must satisfy while Postgres changes from `self` to `next`. Such an election finds the commits
    /// acknowledged by either set, and by every set of the same or fewer members that `self` covers. So one change of the sync set may
    /// replace another at any time.
    pub fn widened(&self, next: &SyncSet) -> SyncSet {
        let members = self.members.union(&next.members).copied().collect();
        SyncSet { members, needed: self.needed.min(next.needed) }
    }
}

/// A change of the sync set that is not settled yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetChange {
    /// The sync set that Postgres should load.
    pub set: SyncSet,
    /// The cluster revision that recorded this change of the sync set. A leader's report from an older revision cannot complete the
    /// change: it may describe an earlier change to the same set, with a different set in between.
    pub revision: u64,
}
