//! The reports that a node sends to the controller about its members. The node's own agent uses the same observations, so both decide from
//! the same facts.

pub mod following;
pub mod limits;
pub(crate) mod member_trouble;
pub mod service;
pub mod sessions;
pub mod storage;
pub mod update;
mod wal_evidence;
pub mod wal_marks;

use crate::backups::BackupsSeen;
use crate::finding::Finding;
use crate::hooks::HooksSeen;
use crate::ids::{ClusterId, Incarnation, MemberId, NodeId, OperationId};
use crate::network::addresses::AddressesSeen;
use crate::position::{Bytes, Epoch, Lsn, Position, Timeline};
use crate::record::{ClusterRecord, SyncSet};
use crate::routes::sessions::ParkReport;
use crate::settings::{OverridesSeen, SettingsSeen};
use crate::slots::SlotsSeen;
pub use crate::software;
use crate::software::SoftwareSeen;
use crate::spec::objects::ObjectsSeen;
use crate::step::Step;
use crate::trust::seen::TrustSeen;
use member_trouble::Trouble;
use serde::{Deserialize, Serialize};
use service::ServiceSeen;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage::StorageSeen;
use wal_marks::{LostWal, Replay, WalMarks};

/// A node's complete report. The node sends its changed parts (see [`update`]), at once or with the next heartbeat.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: NodeId,
    /// A random number for each start of the daemon. It distinguishes a restarted daemon from a delayed report.
    pub session: u64,
    /// The report's number, counted since the daemon started. The controller drops a report whose number is older than one it has seen.
    pub sequence: u64,
    /// The revision of the record that the node had applied when it made this report.
    pub revision: u64,
    pub members: Vec<MemberReport>,
    /// Facts about the node itself, such as a gateway that does not run.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// The node's storage pools, as checked some seconds ago. `None` if they were not checked since the last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageSeen>,
    /// The shortest round trip of the recent reports to the controller, in microseconds; 0 on the controller itself.
    /// `None` before the first measurement, and from older daemons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// The node's capacity and measurements. Most reports leave them out, and the controller keeps the last ones.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "crate::software::shared")]
    pub usage: Option<Arc<crate::resources::NodeUsage>>,
    /// The daemon's version. Older daemons do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The start of the daemon, by the clock in `trust`. It tells a host that has paused from one that has restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<crate::WallTime>,
    /// The host's Postgres extensions, libraries and locales. `None` if they have not changed since the last report.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "crate::software::shared")]
    pub software: Option<Arc<SoftwareSeen>>,
    /// The newest format version of the record that this daemon understands ([`crate::record::FORM`]). Older daemons report 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub record_form: u32,
    #[serde(default, skip_serializing_if = "BackupsSeen::is_empty")]
    pub backups: BackupsSeen,
    #[serde(default)]
    pub trust: TrustSeen,
    /// The node's DNS server, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<crate::network::dns::DnsSeen>,
    /// The sessions at the node's gateway, for each cluster that has a planned change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parking: BTreeMap<ClusterId, ParkReport>,
    /// The shared addresses at the node's gateway.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: AddressesSeen,
    #[serde(default, skip_serializing_if = "HooksSeen::is_empty")]
    pub hooks: HooksSeen,
}

/// One member as its own node sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct MemberReport {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The node observed the member at this cluster revision or later, and no agent step that an older revision ordered was still running.
    /// Daemons of older versions report 0.
    #[serde(default)]
    pub revision: u64,
    /// Whether the member's volume is on this node.
    pub volume_present: bool,
    /// The volume's capacity, if its driver reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_size: Option<Bytes>,
    /// The capacity of the WAL volume. `None` if `pg_wal` is on the data volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_volume_size: Option<Bytes>,
    pub data: DataSeen,
    /// The data is complete, and its pages have no checksums. Members of one cluster can differ in this.
    #[serde(default, skip_serializing_if = "is_false")]
    pub lacks_checksums: bool,
    /// The promised epoch on the node's disk. The member streams only from the leader of this epoch or a newer one.
    pub promised: Epoch,
    /// The WAL position with which the member stands in the election of the epoch `promised`. It is set once the member can no longer
    /// acknowledge WAL of an older epoch.
    pub answer: Option<PromiseAnswer>,
    /// The last epoch in whose election this member finished, or gave up, copying WAL from another member as the controller had ordered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetched: Option<Epoch>,
    pub postgres: PostgresSeen,
    #[serde(default, skip_serializing_if = "ServiceSeen::is_unknown")]
    pub service: ServiceSeen,
    /// The marks of the data that the member holds. They are left out while it leads or streams without damage, because they change
    /// with every commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marks: Option<WalMarks>,
    /// Set as long as the member keeps data with acknowledged commits that the cluster lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostWal>,
    /// The value of `MemberRecord::restarts` with which the member's Postgres was last started.
    #[serde(default)]
    pub restarts: u32,
    /// The switchover for which the leader has written a checkpoint.
    #[serde(default)]
    pub checkpointed: Option<OperationId>,
    /// Set if the cluster has `sleep_after`, or sleeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<crate::sleep::RestSeen>,
    /// The version of the cluster's record from which this member, as leader, last loaded a sync set into Postgres. The member never loads
    /// a sync set from an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_by: Option<SetBy>,
    /// The lease that the member's guard enforces by stopping Postgres at its end. `None` if the guard enforces no lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseSeen>,
    /// Set if the member is the confirmed leader, and its guard has seen its Postgres end. It only goes into an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<StopSeen>,
    /// Set while the member refuses to join elections, at its leader's request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusing: Option<RefusalSeen>,
    /// The agent's running step for this member, or the step that failed last and waits to be retried.
    pub working: Option<Working>,
    /// The start of the member's oldest WAL; `None` while unknown. A standby that needs older WAL cannot stream from this member.
    #[serde(default)]
    pub oldest_log: Option<Lsn>,
    /// The state of the member's Postgres settings. `None` while Postgres is changing its state, and from older daemons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<SettingsSeen>,
    /// Postgres settings that the node found changed outside the spec and has removed. They are reported until the record notes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overrides: Option<OverridesSeen>,
    /// The member's replication slots, as read some seconds ago. `None` before the first reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<SlotsSeen>,
    /// The state of the spec's roles and databases. Only a leader reports it, after its first check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<ObjectsSeen>,
    /// Only a leader reports it, from a few seconds after its confirmation. It stays while the cluster sleeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Box<limits::LimitsSeen>>,
    /// The member's progress while a major upgrade makes its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion: Option<Box<crate::upgrades::ConversionSeen>>,
    /// A random number that identifies the daemon process that observed the member. It changes at each start of the daemon.
    #[serde(default)]
    pub session: u64,
    /// The numbers of abandoned incarnations whose data is kept on the volume for an operator.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kept: BTreeSet<u32>,
    /// The trust serial for which the member's Postgres has loaded its certificates and roots. Older daemons report 0.
    #[serde(default)]
    pub trust_serial: u64,
    /// Set on a running standby whose cluster has a head, once the end of its WAL is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following: Option<following::FollowingSeen>,
    /// The member's lasting health problems.
    #[serde(default)]
    pub troubles: Vec<Trouble>,
    #[serde(default)]
    pub findings: Vec<Finding>,
}

/// Orders versions of a cluster's record. The epoch is compared first, because a recovered record has a higher epoch but may repeat
/// revision numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SetBy {
    pub epoch: Epoch,
    pub revision: u64,
}

/// The remaining time of a lease when the report was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseSeen {
    pub remaining_ms: u64,
}

/// The end of a leader's postmaster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StopSeen {
    /// The time from the exit to this report.
    pub ago_ms: u64,
    /// Whether the guard killed the postmaster because its lease had expired.
    pub by_lease: bool,
    /// The signal that ended the postmaster, or the child after whose death it exits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<u8>,
}

/// A member's agreement, stored on disk, to join no election of an epoch newer than `epoch` for a limited time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefusalSeen {
    pub epoch: Epoch,
    pub remaining_ms: u64,
}

/// The data directory on the volume.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataSeen {
    Absent,
    /// An `initdb`, a copy or a rewind was interrupted. Only a marker file beside the data directory shows that.
    Partial,
    /// The member's data is missing, although the node's own state files, which are outside the volume, say that it was complete.
    Lost {
        incarnation: Incarnation,
    },
    Present(DataIdentity),
    /// The data is unreadable, or belongs to another cluster or major version. pgstead never touches it.
    Foreign {
        why: String,
    },
}

/// Identifies a complete data directory. It is stored beside the directory, and checked against `pg_control`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DataIdentity {
    pub incarnation: Incarnation,
    /// Postgres' system identifier as decimal text, because JSON numbers cannot hold it exactly.
    pub system_identifier: String,
    pub postgres_major: u16,
}

/// A member's answer in an election. From now on this incarnation acknowledges no WAL of an older epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PromiseAnswer {
    pub epoch: Epoch,
    pub incarnation: Incarnation,
    /// The end of the WAL on disk, read after the WAL receiver had exited or Postgres had stopped.
    pub position: Position,
}

/// The member's Postgres as its guard and a probe see it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PostgresSeen {
    /// No Postgres process is left: the guard saw the last one exit, or neither a guard nor a postmaster exists.
    Down {
        /// Set if `pg_control` says that Postgres was shut down cleanly.
        clean: Option<CleanStop>,
    },
    /// The standby is starting, and accepts no connections until recovery reaches a consistent state.
    Starting,
    /// Postgres does not answer, but its processes may exist. It counts as neither running nor stopped.
    Unresponsive {
        why: String,
    },
    Primary(PrimarySeen),
    Standby(StandbySeen),
}

/// The shutdown checkpoint in `pg_control` of a cleanly stopped Postgres.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CleanStop {
    pub timeline: Timeline,
    /// The start of the shutdown checkpoint record. A standby whose position is beyond it has all WAL.
    pub checkpoint: Lsn,
}

/// The connections that the member's `pg_hba.conf` admits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAccess {
    /// `pg_hba.conf` admits only the node's own connections and replication, and no clients.
    Holding,
    /// `pg_hba.conf` also admits clients, which log in with the cluster's roles.
    Open,
}

/// A Postgres that is out of recovery.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PrimarySeen {
    /// The epoch in which the node promoted this postmaster, according to the node's own state. `None` if the node did not promote it.
    pub epoch: Option<Epoch>,
    pub timeline: Timeline,
    /// The end of the WAL that the primary has flushed.
    pub flushed: Lsn,
    /// The LSN at which the primary's timeline branched from its parent.
    pub fork_lsn: Lsn,
    /// The parent timeline, according to the timeline history file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Timeline>,
    /// An LSN at or beyond the end-of-recovery WAL record that this primary wrote when it was promoted.
    pub end_of_recovery: Lsn,
    pub access: ClientAccess,
    /// New transactions are read-only by default, because the storage pool is nearly full.
    #[serde(default, skip_serializing_if = "is_false")]
    pub read_only: bool,
    /// The effective `synchronous_standby_names`; `None` when it names anything that is not an incarnation, as the
    /// default `pgstead_none` does.
    pub sync_set: Option<SyncSet>,
    /// The incarnations that may replicate from this primary in its epoch.
    pub admitted: BTreeSet<Incarnation>,
    /// The incarnations whose physical replication slots still retain WAL on this primary.
    pub slots: BTreeSet<Incarnation>,
    /// One entry per WAL sender.
    pub senders: Vec<SenderSeen>,
}

/// A row of `pg_stat_replication` on a primary.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SenderSeen {
    /// The connection's `application_name`, unverified.
    pub name: String,
    /// The standby's incarnation, if `application_name` names one and the client certificate agrees.
    pub incarnation: Option<Incarnation>,
    pub streaming: bool,
    pub flushed: Option<Lsn>,
    pub replayed: Option<Lsn>,
}

/// A Postgres in recovery.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StandbySeen {
    /// The configured upstream and its epoch. `None` means that `primary_conninfo` was seen to be empty.
    pub upstream: Option<Upstream>,
    /// Set if a change of the standby's upstream, or of the standbys that it relays to, was interrupted. Either the old or the new
    /// configuration may be in effect. Until the change is repeated, `upstream` and `relays_to` show the worse of the two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Unfinished>,
    /// `None` when no WAL receiver process exists.
    pub receiver: Option<ReceiverSeen>,
    pub replayed: Lsn,
    /// The end of the WAL on disk. `None` while Postgres is still replaying local WAL after a restart.
    pub position: Option<Position>,
    /// `None` while a WAL receiver runs, while the state of replay is unknown, and from older daemons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
    /// The member may have acknowledged more WAL than it can promise, and its node could not know. That holds from a start of the node
    /// until the member streams or leads, because the host may have been restored. It also holds for damage that was found after a
    /// crash, because the marks lack their last second.
    #[serde(default, skip_serializing_if = "is_false")]
    pub may_have_had_more: bool,
    /// A later timeline of which the standby has the history file but no WAL. Until it is restarted without that file, the standby can
    /// follow only that timeline or its descendants.
    #[serde(default)]
    pub expects: Option<Timeline>,
    /// The incarnations that may stream from this standby in the epoch of `upstream`. It includes revoked ones whose WAL senders may still
    /// run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub relays_to: BTreeSet<Incarnation>,
    /// The incarnations whose physical replication slots still retain WAL on this standby.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub slots: BTreeSet<Incarnation>,
    pub access: ClientAccess,
}

/// A change of a standby's replication that was interrupted, because it failed or the daemon died.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unfinished {
    /// The interrupted change was disconnecting the standby from its upstream.
    Cut,
    /// The interrupted change was making the standby stream from `upstream`.
    Follow,
    /// The interrupted change was updating which cascaded standbys may stream from this standby, which itself streams from `upstream`.
    Relay,
}

/// The source of a standby's WAL: the leader of an epoch, possibly through a relay. In a cluster with a head, `leader` is the head, and
/// the head's own upstream names itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Upstream {
    pub leader: MemberId,
    pub epoch: Epoch,
    /// The standby that relays the leader's WAL. A standby that streams through a relay cannot tell whether the leader is reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<MemberId>,
}

impl Upstream {
    pub fn of(leader: MemberId, epoch: Epoch) -> Self {
        Self { leader, epoch, relay: None }
    }
    /// The member whose Postgres the standby connects to: the relay, or else the leader.
    pub fn source(&self) -> MemberId {
        self.relay.unwrap_or(self.leader)
    }
    /// Whether the WAL comes from this leader in this epoch, directly or through a relay.
    pub fn is_of(&self, leader: MemberId, epoch: Epoch) -> bool {
        self.leader == leader && self.epoch == epoch
    }
}

/// The state of a standby's WAL receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReceiverSeen {
    pub streaming: bool,
    /// Milliseconds between the last message from the WAL sender and this report.
    pub silent_ms: u64,
}

/// The step that the node is running for a member, with its progress.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Working {
    pub step: Step,
    /// How long the current attempt at the agent's step has taken, in milliseconds.
    pub elapsed_ms: u64,
    /// The number of the current attempt at the agent's step, starting at 1.
    pub attempt: u32,
    /// The progress from 0 to 100, if the step can measure it.
    pub percent: Option<u8>,
    /// Why the last attempt at the agent's step failed. It is set while the step waits to be retried.
    pub error: Option<String>,
}

impl ClusterRecord {
    /// Whether the member's volume holds data that was declared lost. That may be the only copy of some acknowledged commits.
    pub fn holds_abandoned_data(&self, seen: &MemberReport) -> bool {
        !seen.kept.is_empty() || self.must_keep_data(seen)
    }

    /// Whether the member's present data directory was declared lost, or has acknowledged commits that the cluster lacks.
    pub fn must_keep_data(&self, seen: &MemberReport) -> bool {
        seen.incarnation().is_some_and(|incarnation| self.is_abandoned(incarnation))
            || seen.marks.is_some_and(|marks| marks.lost_in(self).is_some())
    }
}

impl MemberReport {
    /// The identity of the member's data directory, if the directory is complete and belongs to this cluster.
    pub fn identity(&self) -> Option<&DataIdentity> {
        match &self.data {
            DataSeen::Present(identity) => Some(identity),
            DataSeen::Absent | DataSeen::Partial | DataSeen::Lost { .. } | DataSeen::Foreign { .. } => None,
        }
    }
    /// The incarnation of the data on disk.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.identity().map(|identity| identity.incarnation)
    }
    /// Whether pages with wrong checksums were found in the member's data.
    pub fn is_corrupted(&self) -> bool {
        self.troubles.iter().any(|trouble| matches!(trouble, Trouble::Corrupted { .. }))
    }
    pub fn as_primary(&self) -> Option<&PrimarySeen> {
        match &self.postgres {
            PostgresSeen::Primary(primary) => Some(primary),
            _ => None,
        }
    }
    pub fn as_standby(&self) -> Option<&StandbySeen> {
        match &self.postgres {
            PostgresSeen::Standby(standby) => Some(standby),
            _ => None,
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
fn is_zero(value: &u32) -> bool {
    *value == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
fn is_false(value: &bool) -> bool {
    !*value
}
