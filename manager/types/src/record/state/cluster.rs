//! The record of one cluster: its members, epoch, leader and timeline history, and the sync sets that an election must satisfy.

use super::differing::Differing;
use super::extras::{Duty, Extras};
use super::following::{Following, Seal};
use super::leadership::{EpochConfig, EpochReason, ForcedEpoch, HistoryEntry, Leadership, LogFetch, Recovered};
use super::member::{Departed, MemberRecord, Moving, is_false};
use super::pending_requests::{Aside, Deleted, Planned, Restart, Switchover, TakesPlace, Unproven};
use super::repository::{CatchUp, Restored, Seed};
use super::secrets::ClusterSecrets;
use super::sessions::KeptSessions;
use crate::autoscale::Scaled;
use crate::followers::Followers;
use crate::ids::{ClusterId, Incarnation, MemberId, NodeId, OperationId, SnapshotId};
use crate::position::{Epoch, Lsn, Position, Timeline};
use crate::secret::Secret;
use crate::spec::ClusterSpec;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClusterRecord {
    pub id: ClusterId,
    pub spec: ClusterSpec,
    /// The cluster's revision, which grows by one with each change of the cluster. A change names the revision that it was decided on.
    pub revision: u64,
    pub created_at: WallTime,
    pub lifecycle: Lifecycle,
    pub ports: ClusterPorts,
    pub postgres_major: u16,
    /// The number of the cluster's own OS user within each node's `uid_range`, from 1. It is set when the cluster is first isolated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<u32>,
    pub secrets: ClusterSecrets,
    /// Postgres' system identifier, known from the first promotion on. Once it is set, no member runs `initdb` for this cluster.
    pub system_identifier: Option<String>,
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// Removed members whose nodes have not yet reported that the volume is deleted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub departed: BTreeMap<MemberId, Departed>,
    pub epoch: Epoch,
    pub leadership: Leadership,
    /// The leader, timeline and sync set of the last confirmed epoch (if any), then of every later epoch that got a leader, oldest first.
    /// An election must satisfy each of these sync sets. The last entry is that of `epoch` unless an election is open.
    pub configs: Vec<EpochConfig>,
    /// One entry per promotion that happened, oldest first.
    pub history: Vec<HistoryEntry>,
    /// The greatest timeline number ever assigned in this cluster, whether or not a promotion used it.
    pub last_timeline: Timeline,
    pub switchover: Option<Switchover>,
    pub restart: Option<Restart>,
    /// The operation that creates the cluster, while it is running.
    pub creating: Option<OperationId>,
    #[serde(default)]
    pub planned: Planned,
    /// The cluster's forced failovers, oldest first.
    #[serde(default)]
    pub forced: Vec<ForcedEpoch>,
    /// The last lost leaders, oldest first. It needs the format version [`crate::record::SITES`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<super::losses::LeaderLoss>,
    /// Set when the record is recovered from one surviving node's copy after the loss of most voters. It is never cleared.
    #[serde(default)]
    pub recovered: Option<Recovered>,
    /// The operation that changed the spec, until the cluster matches the new spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updating: Option<OperationId>,
    /// The oldest running move of a member to another node. [`ClusterRecord::moves`] gives all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Moving>,
    /// Further running moves, oldest first. Empty if `moving` is `None`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_moving: Vec<Moving>,
    /// Which of `members` are readers or warm standbys. It needs the format version [`crate::record::FLEET`].
    #[serde(default, skip_serializing_if = "Extras::is_default")]
    pub extras: Extras,
    /// It needs the format version [`crate::record::OPERATOR`].
    #[serde(default, skip_serializing_if = "Differing::is_empty")]
    pub differing: Differing,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetch: Option<LogFetch>,
    /// Maps each cascaded standby to the standby that it streams from. See [`ClusterRecord::relay_of`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upstreams: BTreeMap<Incarnation, Incarnation>,
    /// The source of the cluster's data, if the cluster is a fork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forked: Option<Forked>,
    /// The backup that the cluster was restored from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// Cascaded standbys that were told in this epoch to stream from the leader again, with the revision of that order.
    /// The leader admits them only once its node has applied that revision. Until then, their failure to connect is no sign that the leader
    /// is lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub returned: BTreeMap<Incarnation, u64>,
    /// In a rollback, the cluster that this one will replace as soon as it matches its spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_place: Option<TakesPlace>,
    /// Set if a rollback replaces or has replaced this cluster. It then rejects clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aside: Option<Aside>,
    /// Set if a major upgrade or its rehearsal has made this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion: Option<Box<crate::upgrades::Conversion>>,
    /// The spec's Postgres settings have changed, and not every member was started with the new ones yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven: Option<Unproven>,
    /// The size that autoscaling has chosen. It needs the format version [`crate::record::FLEET`].
    #[serde(default, skip_serializing_if = "Scaled::is_default")]
    pub scaled: Scaled,
    #[serde(default, skip_serializing_if = "Followers::is_empty")]
    pub followers: Followers,
    /// Set exactly while the leadership is [`Leadership::Following`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following: Option<Following>,
    /// Set while the leader is being stopped for a successor, and while the leadership is [`Leadership::Sealed`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<Seal>,
    #[serde(default, skip_serializing_if = "crate::sleep::Sleep::is_unused")]
    pub sleep: crate::sleep::Sleep,
    /// The heads of other clusters of this deployment that stream from this one. They are in no sync set.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guests: BTreeSet<Incarnation>,
    #[serde(default, skip_serializing_if = "OverridesNoted::is_empty")]
    pub overrides: OverridesNoted,
    /// `None` before the format version [`crate::record::SESSIONS`]. Every change of leader then ends all sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<KeptSessions>,
}

/// The record's bookkeeping of Postgres settings that nodes found changed outside the spec, usually by `ALTER SYSTEM`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OverridesNoted {
    /// For each member, the number of the last recorded report of Postgres settings that were changed outside the spec.
    pub numbers: BTreeMap<MemberId, u32>,
    /// The epoch in which a setting that was changed outside the spec may have let the leader commit without a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_risk_in: Option<Epoch>,
}

impl OverridesNoted {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The number of the member's last recorded report of Postgres settings that were changed outside the spec, or 0.
    pub fn number_of(&self, member: MemberId) -> u32 {
        self.numbers.get(&member).copied().unwrap_or(0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Lifecycle {
    Active,
    /// The members are stopped and keep their volumes, until the cluster is undeleted or its retention ends.
    Deleted(Deleted),
    /// The members delete their volumes. The cluster leaves the record with its last member.
    Deleting {
        operation: OperationId,
    },
}

impl Lifecycle {
    /// True if the cluster's volumes are being deleted, which cannot be undone.
    pub fn is_deleting(self) -> bool {
        matches!(self, Lifecycle::Deleting { .. })
    }
}

/// Where the data of a fork comes from: a snapshot of a member of another cluster, on the node of the fork's first member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Forked {
    pub cluster: ClusterId,
    /// The source cluster's name at the time of the fork.
    pub name: String,
    /// The member of the source cluster whose volume was snapshotted for the fork.
    pub member: MemberId,
    pub snapshot: SnapshotId,
    /// The time at which the snapshot was taken.
    pub taken: WallTime,
    /// The fork's member whose volume is created from the snapshot.
    pub first: MemberId,
    /// If false, the passwords of the users' roles are removed before the fork accepts clients.
    #[serde(default, skip_serializing_if = "is_false")]
    pub keeps_passwords: bool,
    /// The fork gets a Postgres system identifier that differs from its source's. See [`ClusterRecord::own_identifier`].
    #[serde(default, skip_serializing_if = "is_false")]
    pub renumbered: bool,
    /// Standbys of the fork that start from a snapshot on their own node. The other standbys are copied from the first member.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub seeds: BTreeMap<MemberId, Seed>,
    /// The first timeline that belongs to the fork and not to its source cluster. It is set when the fork is recorded, and only if some of
    /// the fork's standbys start from snapshots of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begins_on: Option<Timeline>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<Box<CatchUp>>,
    /// In a rollback, the password hashes of the replaced cluster, by role. They override the passwords in the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifiers: Option<BTreeMap<String, Secret>>,
}

/// A cluster's ports, which are the same on every node. In a rollback, the gateways' ports move to the new cluster together with the name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterPorts {
    /// The port on which the members' Postgres listens.
    pub postgres: u16,
    /// The gateways' read-write port. It is 0, like `read_only`, if the spec has `gateway.own_ports = false`.
    pub read_write: u16,
    /// The gateways' read-only port.
    pub read_only: u16,
}

impl ClusterPorts {
    pub fn all(self) -> impl Iterator<Item = u16> {
        [self.postgres, self.read_write, self.read_only].into_iter().filter(|port| *port != 0)
    }
}

impl ClusterRecord {
    pub fn leader(&self) -> Option<&MemberRecord> {
        self.leadership.leader().and_then(|id| self.members.get(&id))
    }
    /// The leader, timeline and sync set of the current epoch, once a leader is chosen.
    pub fn config(&self) -> Option<&EpochConfig> {
        self.configs.last().filter(|config| config.epoch == self.epoch)
    }
    /// The history entry of the current epoch, once its leader was promoted.
    pub fn promotion(&self) -> Option<&HistoryEntry> {
        self.history.last().filter(|entry| entry.epoch == self.epoch)
    }
    /// The epoch since which the last promoted member has led without interruption; 0 before the first promotion.
    pub fn leads_since(&self) -> Epoch {
        let last = self.history.last().map(|entry| entry.leader);
        let its_own = self.history.iter().rev().take_while(|entry| Some(entry.leader) == last);
        its_own.last().map_or(Epoch(0), |entry| entry.epoch)
    }
    /// True until the cluster's first promotion, or a standby cluster's first copy. Until then it has no data, or only the data of its source.
    pub fn begins(&self) -> bool {
        self.system_identifier.is_none() && self.history.is_empty()
    }
    /// True for a fork whose first member may still need the source's snapshot.
    pub fn is_being_forked(&self) -> bool {
        self.begins() && self.forked.is_some() && self.lifecycle == Lifecycle::Active
    }
    /// The snapshot from which a fork's standby starts, in its first incarnation only. Without one, it is copied from the leader.
    pub fn seed_of(&self, member: &MemberRecord) -> Option<Seed> {
        self.forked.as_ref()?.seeds.get(&member.id).copied().filter(|_| member.incarnation == 1)
    }
    /// True if a fork's standby at `position` has only the data of its seed snapshot. That data is older than the fork, so it must never
    /// lead.
    pub fn precedes_fork(&self, incarnation: Incarnation, position: Position) -> bool {
        let is_seeded = self.members.get(&incarnation.member).is_some_and(|member| self.seed_of(member).is_some());
        let begins_on = self.forked.as_ref().and_then(|forked| forked.begins_on);
        is_seeded && begins_on.is_some_and(|first| position.timeline < first)
    }
    /// The Postgres system identifier of a fork that does not keep its source's identifier. Every call returns the same value.
    pub fn own_identifier(&self) -> Option<u64> {
        // The system identifier is the random half of the cluster's UUID. Clear the top bit, as Postgres sometimes shows it as signed.
        let own = (self.id.as_uuid().as_u64_pair().1 << 1) >> 1;
        self.forked.as_ref().filter(|forked| forked.renumbered).map(|_| own)
    }
    pub fn duty(&self, member: MemberId) -> Duty {
        self.extras.duties.get(&member).copied().unwrap_or_default()
    }
    /// True for a reader or a warm standby.
    pub fn is_extra(&self, member: MemberId) -> bool {
        !self.duty(member).is_full()
    }
    /// The members that count towards the spec's `members`.
    pub fn full_members(&self) -> impl Iterator<Item = &MemberRecord> + Clone {
        self.members_with(Duty::Full)
    }
    pub fn members_with(&self, duty: Duty) -> impl Iterator<Item = &MemberRecord> + Clone {
        self.members.values().filter(move |member| self.duty(member.id) == duty)
    }
    /// The number of readers and warm standbys that the cluster should have, without early copies.
    pub fn extras_wanted(&self) -> usize {
        usize::from(self.spec.warm) + usize::from(self.extras.readers)
    }
    pub fn member_on(&self, node: NodeId) -> Option<&MemberRecord> {
        self.members.values().find(|member| member.node == node)
    }
    pub fn is_confirmed(&self) -> bool {
        matches!(self.leadership, Leadership::Confirmed { .. })
    }
    /// True if the member was the leader, was stopped for a restart, and is the election's preferred candidate.
    pub fn is_to_lead_again(&self, member: MemberId) -> bool {
        let led = self.configs.last().map(|config| config.leader.member);
        let wanted = Leadership::Electing { reason: EpochReason::Restart, preferred: Some(member) };
        self.leadership == wanted && led == Some(member)
    }
    /// The ancestors of `timeline`, oldest first, each with the LSN at which the history leaves it.
    /// For a promotion that was never recorded, that is the leader's position when it was chosen. The true branch point is there or later.
    pub fn ancestry(&self, timeline: Timeline) -> Vec<(Timeline, Lsn)> {
        let mut ancestry = Vec::new();
        let mut child = timeline;
        loop {
            let noted = self.history.iter().find(|entry| entry.timeline == child).map(|e| (e.parent, e.fork_lsn));
            let chosen = || {
                let config = self.configs.iter().find(|config| config.timeline == child)?;
                Some((config.start.timeline, config.start.lsn))
            };
            match noted.or_else(chosen) {
                // A parent timeline always has a lower number, so the loop ends.
                Some((parent, fork)) if parent < child && parent > Timeline(0) => {
                    ancestry.push((parent, fork));
                    child = parent;
                }
                _ => break,
            }
        }
        ancestry.reverse();
        ancestry
    }

    /// Whether the WAL that ends at `position` is a prefix of the WAL that ends at `end`.
    pub fn is_prefix(&self, position: Position, end: Position) -> bool {
        if position.timeline == end.timeline {
            return position.lsn <= end.lsn;
        }
        self.ancestry(end.timeline)
            .iter()
            .any(|(timeline, shared)| *timeline == position.timeline && position.lsn <= *shared)
    }

    /// Whether a member at `position` may stream from the current leader, because its WAL is a prefix of the leader's.
    /// Until the promotion is recorded, the limit is the leader's position when it was chosen. `None` while the epoch has no leader.
    pub fn may_follow(&self, position: Position) -> Option<bool> {
        let config = self.config()?;
        if position.timeline == config.timeline {
            // The member is already on this epoch's timeline. Only the leader writes that timeline, so the member cannot have diverged.
            return Some(true);
        }
        let end = match self.promotion() {
            // The new leader's WAL may have ended inside a WAL record, which its promotion discarded. A member whose WAL ends no later than
            // the leader's did may still follow: it has the same bytes, and cannot have replayed that incomplete record either.
            Some(promotion) if promotion.parent == config.start.timeline => {
                Position { timeline: promotion.parent, lsn: promotion.fork_lsn.max(config.start.lsn) }
            }
            Some(promotion) => Position { timeline: promotion.parent, lsn: promotion.fork_lsn },
            None => config.start,
        };
        Some(self.is_prefix(position, end))
    }
}
