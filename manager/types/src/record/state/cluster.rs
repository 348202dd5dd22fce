//! One cluster as recorded: its members, its epoch, who leads it, and what an election must hear.

use super::leadership::{EpochConfig, EpochReason, ForcedEpoch, HistoryEntry, Leadership, LogFetch, Recovered};
use super::member::{Departed, MemberRecord, Moving, is_false};
use super::pending_requests::{Aside, Deleted, Planned, Restart, Switchover, TakesPlace, Unproven};
use super::repository::Restored;
use super::secrets::ClusterSecrets;
use crate::ids::{ClusterId, Incarnation, MemberId, NodeId, OperationId, SnapshotId};
use crate::position::{Epoch, Lsn, Position, Timeline};
use crate::secret::Secret;
use crate::spec::ClusterSpec;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClusterRecord {
    pub id: ClusterId,
    pub spec: ClusterSpec,
    /// Grows by one with each change of this cluster; a change names the revision that it was decided on.
    pub revision: u64,
    pub created_at: WallTime,
    pub lifecycle: Lifecycle,
    pub ports: ClusterPorts,
    pub postgres_major: u16,
    pub secrets: ClusterSecrets,
    /// Known once the first member has been promoted; from then on nobody runs `initdb` for this cluster.
    pub system_identifier: Option<String>,
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// Members no more, whose nodes have yet to say that the volume is gone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub departed: BTreeMap<MemberId, Departed>,
    pub epoch: Epoch,
    pub leadership: Leadership,
    /// Oldest first: the last confirmed configuration (none before the first confirmation), then every later chosen one.
    /// An election must satisfy each of them. The last entry is that of `epoch` unless an election is open.
    pub configs: Vec<EpochConfig>,
    /// One entry per promotion that happened, oldest first.
    pub history: Vec<HistoryEntry>,
    /// The greatest timeline number ever given, used or not.
    pub last_timeline: Timeline,
    pub switchover: Option<Switchover>,
    pub restart: Option<Restart>,
    /// The operation that made the cluster, until it has ended.
    pub creating: Option<OperationId>,
    #[serde(default)]
    pub planned: Planned,
    /// Changes of leader that a person has forced, oldest first.
    #[serde(default)]
    pub forced: Vec<ForcedEpoch>,
    /// Set when the record went on from one survivor's copy, and kept from then on.
    #[serde(default)]
    pub recovered: Option<Recovered>,
    /// The operation that changed the spec, until the cluster is what it says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updating: Option<OperationId>,
    /// A member that is being replaced by one on another node: the first of [`ClusterRecord::moves`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Moving>,
    /// Further ones, in the order in which that began. None without a first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_moving: Vec<Moving>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetch: Option<LogFetch>,
    /// Who streams from another standby rather than from the leader, and from whom. See [`ClusterRecord::relay_of`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upstreams: BTreeMap<Incarnation, Incarnation>,
    /// Whose data the cluster began with, where it is a fork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forked: Option<Forked>,
    /// The backup that the cluster began with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// Who was sent back to the leader in this epoch, and by which revision. The leader's node has to know that one before it
    /// lets them in: until then that they do not hear the leader says nothing of it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub returned: BTreeMap<Incarnation, u64>,
    /// Whose place it takes as soon as it is what its spec says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_place: Option<TakesPlace>,
    /// It takes no clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aside: Option<Aside>,
    /// The spec's Postgres settings have changed, and not every member was started with the new ones yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven: Option<Unproven>,
    #[serde(default, skip_serializing_if = "OverridesNoted::is_empty")]
    pub overrides: OverridesNoted,
}

/// What the record knows of settings that were changed outside the spec.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OverridesNoted {
    /// The last number that was recorded for each member.
    pub numbers: BTreeMap<MemberId, u32>,
    /// The epoch whose leader may hold acknowledged commits alone because of an override.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_risk_in: Option<Epoch>,
}

impl OverridesNoted {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// 0 if nothing was recorded for the member.
    pub fn number_of(&self, member: MemberId) -> u32 {
        self.numbers.get(&member).copied().unwrap_or(0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Lifecycle {
    Active,
    /// Members are stopped and keep their volumes, until the cluster is asked back or its time is over.
    Deleted(Deleted),
    /// Members remove their volumes and leave; the record goes with the last of them.
    Deleting {
        operation: OperationId,
    },
}

impl Lifecycle {
    /// Volumes go, and nothing of it comes back.
    pub fn is_deleting(self) -> bool {
        matches!(self, Lifecycle::Deleting { .. })
    }
}

/// Where the data of a fork comes from: a snapshot of a member of another cluster, on the node of the fork's first member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Forked {
    pub cluster: ClusterId,
    /// That cluster's name then.
    pub name: String,
    /// Whose volume the snapshot is of.
    pub member: MemberId,
    pub snapshot: SnapshotId,
    /// When it was taken.
    pub taken: WallTime,
    /// The member of the fork whose volume is made from it.
    pub first: MemberId,
    /// Passwords of roles that are not pgstead's own stay what they were; else they are removed before anyone is let in.
    #[serde(default, skip_serializing_if = "is_false")]
    pub keeps_passwords: bool,
    /// Its Postgres has another system identifier than its source's: [`ClusterRecord::own_identifier`].
    #[serde(default, skip_serializing_if = "is_false")]
    pub renumbered: bool,
    /// Further members whose volumes are made from snapshots on their own nodes, where all others are copied from the first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub seeds: BTreeMap<MemberId, Seed>,
    /// The first timeline that is the fork's own, where there are seeds; noted when it is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begins_on: Option<Timeline>,
    /// What the Postgres of the cluster whose place it takes keeps of passwords, by role: they hold, whatever the snapshot has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifiers: Option<BTreeMap<String, Secret>>,
}

/// A snapshot of a standby of the source, taken before that of [`Forked::snapshot`]: its log is a prefix of that one's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seed {
    /// Whose volume it is of.
    pub member: MemberId,
    pub snapshot: SnapshotId,
}

/// Ports, the same on every node, recorded at creation. Those of the gateways go with the name, where another cluster takes this one's place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterPorts {
    /// The members' own Postgres.
    pub postgres: u16,
    /// The gateways' read-write port.
    pub read_write: u16,
    /// The gateways' read-only port.
    pub read_only: u16,
}

impl ClusterRecord {
    pub fn leader(&self) -> Option<&MemberRecord> {
        self.leadership.leader().and_then(|id| self.members.get(&id))
    }
    /// The configuration of the present epoch, once a leader is chosen.
    pub fn config(&self) -> Option<&EpochConfig> {
        self.configs.last().filter(|config| config.epoch == self.epoch)
    }
    /// The entry of the present epoch, once its leader was promoted.
    pub fn promotion(&self) -> Option<&HistoryEntry> {
        self.history.last().filter(|entry| entry.epoch == self.epoch)
    }
    /// The epoch whose promotion made the last noted leader one: later epochs that it led as well do not count. 0 before the
    /// first promotion.
    pub fn leads_since(&self) -> Epoch {
        let last = self.history.last().map(|entry| entry.leader);
        let its_own = self.history.iter().rev().take_while(|entry| Some(entry.leader) == last);
        its_own.last().map_or(Epoch(0), |entry| entry.epoch)
    }
    /// Nobody was ever promoted: there is no data yet, or that of a fork's source.
    pub fn begins(&self) -> bool {
        self.system_identifier.is_none() && self.history.is_empty()
    }
    /// A fork whose first member may still need the snapshot that it is made of.
    pub fn is_being_forked(&self) -> bool {
        self.begins() && self.forked.is_some() && self.lifecycle == Lifecycle::Active
    }
    /// What a further member of a fork begins with, in its first life; without that it is copied from the leader like any other.
    pub fn seed_of(&self, member: &MemberRecord) -> Option<Seed> {
        self.forked.as_ref()?.seeds.get(&member.id).copied().filter(|_| member.incarnation == 1)
    }
    /// Whether a member whose log ends there has a seed alone: an older state than the one that was forked, which may never lead.
    pub fn precedes_fork(&self, life: Incarnation, position: Position) -> bool {
        let is_seeded = self.members.get(&life.member).is_some_and(|member| self.seed_of(member).is_some());
        let begins_on = self.forked.as_ref().and_then(|forked| forked.begins_on);
        is_seeded && begins_on.is_some_and(|first| position.timeline < first)
    }
    /// What the Postgres of a fork is to be told by, where that is not its source's identifier: the same each time that it is asked.
    pub fn own_identifier(&self) -> Option<u64> {
        // Half of the id, which is random; and without a sign, since Postgres shows it as a signed number here and there.
        let own = (self.id.as_uuid().as_u64_pair().1 << 1) >> 1;
        self.forked.as_ref().filter(|forked| forked.renumbered).map(|_| own)
    }
    pub fn member_on(&self, node: NodeId) -> Option<&MemberRecord> {
        self.members.values().find(|member| member.node == node)
    }
    pub fn is_confirmed(&self) -> bool {
        matches!(self.leadership, Leadership::Confirmed { .. })
    }
    /// It led, was stopped for a restart, and the election prefers it.
    pub fn is_to_lead_again(&self, member: MemberId) -> bool {
        let led = self.configs.last().map(|config| config.leader.member);
        let wanted = Leadership::Electing { reason: EpochReason::Restart, preferred: Some(member) };
        self.leadership == wanted && led == Some(member)
    }
    /// The timelines that lead to `timeline`, oldest first, each with the position up to which it is shared. A promotion
    /// that was chosen and never noted counts with where its leader stood: its true fork lies there or later.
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
                // Parents are always older numbers, so this ends.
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

    /// Whether a log that ends at `position` is a prefix of one that ends at `end`.
    pub fn is_prefix(&self, position: Position, end: Position) -> bool {
        if position.timeline == end.timeline {
            return position.lsn <= end.lsn;
        }
        self.ancestry(end.timeline)
            .iter()
            .any(|(timeline, shared)| *timeline == position.timeline && position.lsn <= *shared)
    }

    /// Whether a member at `position` may stream from the present epoch's leader: its log is a prefix of the leader's.
    /// Until the promotion is noted, where the leader stood when it was chosen is the bound. `None` while the epoch has
    /// no leader.
    pub fn may_follow(&self, position: Position) -> Option<bool> {
        let config = self.config()?;
        if position.timeline == config.timeline {
            // Already on the epoch's own timeline, which only its leader writes.
            return Some(true);
        }
        let end = match self.promotion() {
            // The chosen one's log may have ended inside a record, which it dropped when it forked. Whoever ends at or
            // before that place holds the same bytes and cannot have replayed that record either.
            Some(promotion) if promotion.parent == config.start.timeline => {
                Position { timeline: promotion.parent, lsn: promotion.fork_lsn.max(config.start.lsn) }
            }
            Some(promotion) => Position { timeline: promotion.parent, lsn: promotion.fork_lsn },
            None => config.start,
        };
        Some(self.is_prefix(position, end))
    }
}
