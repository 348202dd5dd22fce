//! A member as the API shows it: its recorded role and the observed state of its Postgres.

use super::standby::{head_end, needs_no_stream};
use super::world::{cluster_ref, is_fresh};
use super::{ClusterRef, FindingView, NodeRef, World};
use crate::backend_answers::observations::MemberSeen;
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, Duty, MemberAction, MemberRecord, Standing};
use pgstead_types::report::{ClientAccess, DataSeen, PostgresSeen, SenderSeen, StandbySeen, Working};
use pgstead_types::sleep::SleepStage;
use pgstead_types::{Epoch, Lsn, MemberId, Timeline, VolumeId};
use serde::{Deserialize, Serialize};

/// One Postgres instance of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    #[schema(value_type = String, format = "uuid")]
    pub id: MemberId,
    pub name: String,
    pub cluster: ClusterRef,
    pub node: NodeRef,
    #[schema(value_type = String, format = "uuid")]
    pub volume: VolumeId,
    /// Identifies the copy of its data. Increases when the member is rewound or rebuilt.
    pub incarnation: u32,
    /// The role that the control plane has recorded.
    pub role: Role,
    /// Whether it counts towards synchronous commit.
    pub in_sync_set: bool,
    /// `settled`; `joining` while the change that added the member is in progress; or `leaving` once it is due to be
    /// removed.
    #[serde(default)]
    #[schema(value_type = String, pattern = "^(settled|joining|leaving)$")]
    pub standing: Standing,
    /// `full` for one of the spec's `members`. A `reader` or a `warm` standby stays outside the sync set.
    #[serde(default)]
    #[schema(value_type = String, pattern = "^(full|reader|warm)$")]
    pub duty: Duty,
    /// How the rule for its host makes it differ, in words, such as `never leads`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs: Vec<String>,
    /// An operator has stopped it. It stays down until an operator starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The operator's action that is under way on this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^(restart|stop|start|rebuild|checksums)$")]
    pub action: Option<MemberAction>,
    /// The member that it should replicate from; `null` for the leader, and while there is no leader.
    pub upstream: Option<String>,
    /// Its last report; `null` if the controller is unreachable or has no report yet.
    pub observed: Option<MemberObserved>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Standby,
}

/// The last report on a member from its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberObserved {
    /// Time since the report arrived.
    pub age_ms: u64,
    /// The report is too old to be reliable.
    pub stale: bool,
    pub state: MemberState,
    /// The member is `down` with its data, until its cluster wakes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asleep: bool,
    /// The reason for the state, if there is one.
    pub why: Option<String>,
    pub data: DataState,
    #[schema(value_type = Option<u32>)]
    pub timeline: Option<Timeline>,
    /// End of the WAL on its disk.
    #[schema(value_type = Option<String>, example = "16/B374D848")]
    pub flushed_lsn: Option<Lsn>,
    /// Standbys only.
    #[schema(value_type = Option<String>)]
    pub replayed_lsn: Option<Lsn>,
    /// How far its flushed WAL is behind the leader's; `null` for the leader, or if unknown.
    pub lag_bytes: Option<u64>,
    /// How far its replay is behind the leader's flushed WAL.
    pub replay_lag_bytes: Option<u64>,
    /// The usual time to flush one block beside its WAL, in microseconds. It is absent while unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_us: Option<u64>,
    /// The full version of the running Postgres, such as `17.2`; `null` if unknown.
    #[serde(default)]
    pub postgres_running: Option<String>,
    /// The version that is installed on its host, which its next start runs; `null` if unknown.
    #[serde(default)]
    pub postgres_installed: Option<String>,
    /// The epoch that it has promised.
    #[schema(value_type = u64)]
    pub promised_epoch: Epoch,
    /// Who may connect; `null` unless it runs.
    pub access: Option<Access>,
    /// The step in flight, or the one that failed and will be tried again.
    pub working: Option<WorkingView>,
    pub findings: Vec<FindingView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// Runs as the primary of the recorded epoch.
    Primary,
    /// Runs as a primary that the record does not name; it can acknowledge nothing.
    StrayPrimary,
    /// Receives WAL from the leader of the recorded epoch.
    Streaming,
    /// Runs in recovery and receives nothing.
    Waiting,
    Starting,
    Down,
    /// Neither alive nor dead.
    Unresponsive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DataState {
    Absent,
    /// A copy or a rewind was cut short.
    Partial,
    /// The data directory was complete and is now missing.
    Lost,
    Present,
    /// The data belongs to something else, and pgstead never touches it.
    Foreign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Only the node itself and replication.
    Holding,
    Open,
}

/// A step and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkingView {
    /// In snake case, such as `clone`.
    pub step: String,
    pub elapsed_ms: u64,
    pub attempt: u32,
    /// 0 to 100, if the step reports progress.
    pub percent: Option<u8>,
    /// Why the last attempt failed, while a retry is pending.
    pub error: Option<String>,
}

impl WorkingView {
    /// The time that the step still needs at its pace so far.
    pub fn left_ms(&self) -> Option<u64> {
        let done = u64::from(self.percent.filter(|percent| (1..100).contains(percent) && self.elapsed_ms > 0)?);
        Some(self.elapsed_ms.saturating_mul(100 - done) / done)
    }

    fn new(working: &Working) -> Self {
        Self {
            step: working.step.to_string(),
            elapsed_ms: working.elapsed_ms,
            attempt: working.attempt,
            percent: working.percent,
            error: working.error.clone(),
        }
    }
}

impl MemberView {
    pub fn new(world: &World<'_>, cluster: &ClusterRecord, member: &MemberRecord) -> Self {
        let leads = cluster.leadership.leader() == Some(member.id);
        // While an election is open the last configuration's set still decides it.
        let in_sync_set =
            cluster.configs.last().is_some_and(|config| config.sync_set.members.contains(&member.current()));
        Self {
            id: member.id,
            name: member.name.clone(),
            cluster: cluster_ref(cluster),
            node: world.node_ref(member.node),
            volume: member.volume,
            incarnation: member.incarnation,
            role: if leads { Role::Leader } else { Role::Standby },
            in_sync_set,
            standing: member.standing,
            duty: cluster.duty(member.id),
            differs: cluster.rule_of(member.id).in_words(),
            stopped: cluster.is_stopped(member.id),
            action: cluster.member_operation(member.id).map(|task| task.action),
            upstream: upstream(cluster, member),
            observed: world.seen(member.id).map(|seen| MemberObserved::new(world, cluster, member, seen)),
        }
    }

    /// Runs as the record wants it to, by a fresh report.
    pub fn is_well(&self) -> bool {
        let wanted = match self.role {
            Role::Leader => MemberState::Primary,
            Role::Standby => MemberState::Streaming,
        };
        self.observed.as_ref().is_some_and(|observed| !observed.stale && (observed.state == wanted || observed.asleep))
    }
}

impl MemberObserved {
    fn new(world: &World<'_>, cluster: &ClusterRecord, member: &MemberRecord, seen: &MemberSeen) -> Self {
        let report = &*seen.report;
        let mut timeline = None;
        let mut flushed_lsn = None;
        let mut replayed_lsn = None;
        let mut access = None;
        let mut why = None;
        let stops = cluster.is_asleep() || (cluster.sleeps() && cluster.sleep.stage == Some(SleepStage::Stopping));
        let asleep = stops && report.identity().is_some();
        let state = match &report.postgres {
            _ if asleep => MemberState::Down,
            PostgresSeen::Down { .. } => MemberState::Down,
            PostgresSeen::Starting => MemberState::Starting,
            PostgresSeen::Unresponsive { why: reason } => {
                why = Some(reason.clone());
                MemberState::Unresponsive
            }
            PostgresSeen::Primary(primary) => {
                timeline = Some(primary.timeline);
                flushed_lsn = Some(primary.flushed);
                access = Some(primary.access);
                let rightful = cluster.leadership.leader() == Some(member.id) && primary.epoch == Some(cluster.epoch);
                if rightful { MemberState::Primary } else { MemberState::StrayPrimary }
            }
            PostgresSeen::Standby(standby) => {
                timeline = standby.position.map(|position| position.timeline);
                flushed_lsn = standby.position.map(|position| position.lsn);
                replayed_lsn = Some(standby.replayed);
                access = Some(standby.access);
                if streams(world, cluster, member, standby) { MemberState::Streaming } else { MemberState::Waiting }
            }
        };
        if let DataSeen::Foreign { why: reason } = &report.data {
            why = Some(reason.clone());
        }
        let versions = report.settings.as_ref().and_then(|settings| settings.versions.as_ref());
        let stale = !is_fresh(seen);
        let lag =
            if stale { Lag::default() } else { Lag::of(world, cluster, member, state, flushed_lsn, replayed_lsn) };
        Self {
            age_ms: seen.age_ms,
            stale,
            state,
            asleep,
            why,
            data: match &report.data {
                DataSeen::Absent => DataState::Absent,
                DataSeen::Partial => DataState::Partial,
                DataSeen::Lost { .. } => DataState::Lost,
                DataSeen::Present(_) => DataState::Present,
                DataSeen::Foreign { .. } => DataState::Foreign,
            },
            timeline,
            flushed_lsn,
            replayed_lsn,
            lag_bytes: lag.flush,
            replay_lag_bytes: lag.replay,
            flush_us: report.service.flush_us.filter(|_| !stale),
            postgres_running: versions.map(|versions| versions.running.clone()),
            postgres_installed: versions.map(|versions| versions.installed.clone()),
            promised_epoch: report.promised,
            access: access.map(|access| match access {
                ClientAccess::Holding => Access::Holding,
                ClientAccess::Open => Access::Open,
            }),
            working: report.working.as_ref().map(WorkingView::new),
            findings: report.findings.iter().map(|finding| FindingView::new(world, finding)).collect(),
        }
    }
}

fn upstream(cluster: &ClusterRecord, member: &MemberRecord) -> Option<String> {
    let leader = cluster.leadership.leader().or(cluster.leadership.head()).filter(|leader| *leader != member.id)?;
    let source = cluster.relay_of(member.id).unwrap_or(leader);
    cluster.members.get(&source).map(|source| source.name.clone())
}

/// Whether a standby streams. If it streams directly from an observed leader, the leader must confirm that, as a switchover requires.
fn streams(world: &World<'_>, cluster: &ClusterRecord, member: &MemberRecord, standby: &StandbySeen) -> bool {
    if cluster.leadership.head() == Some(member.id) && needs_no_stream(world, cluster) {
        return true;
    }
    let sender = cluster.leadership.leader().or(cluster.leadership.head());
    let receives = standby.receiver.is_some_and(|receiver| receiver.streaming)
        && standby.upstream.is_some_and(|up| up.epoch == cluster.epoch && sender == Some(up.leader));
    if standby.upstream.is_some_and(|upstream| upstream.relay.is_some()) {
        return receives;
    }
    let sends = |sender: &SenderSeen| {
        sender.incarnation == Some(member.current()) && sender.streaming && sender.flushed.is_some()
    };
    receives && world.leading(cluster).is_none_or(|primary| primary.senders.iter().any(sends))
}

#[derive(Default)]
struct Lag {
    flush: Option<u64>,
    replay: Option<u64>,
}

impl Lag {
    /// Positions on different timelines are not compared; the leader's own row about the standby comes first because
    /// both of its ends are of one moment.
    fn of(
        world: &World<'_>,
        cluster: &ClusterRecord,
        member: &MemberRecord,
        state: MemberState,
        flushed: Option<Lsn>,
        replayed: Option<Lsn>,
    ) -> Self {
        if cluster.leadership.leader() == Some(member.id) {
            return Self::default();
        }
        if let Some(end) = head_end(world, cluster).filter(|_| state == MemberState::Streaming) {
            let behind = |lsn: Lsn| end.bytes_since(lsn).0;
            return Self { flush: flushed.map(behind), replay: replayed.map(behind) };
        }
        let Some(primary) = world.leading(cluster) else { return Self::default() };
        let behind = |lsn: Lsn| primary.flushed.bytes_since(lsn).0;
        match primary.senders.iter().find(|sender| sender.incarnation == Some(member.current())) {
            Some(sender) => {
                Self { flush: sender.flushed.or(flushed).map(behind), replay: sender.replayed.or(replayed).map(behind) }
            }
            None if state == MemberState::Streaming => {
                Self { flush: flushed.map(behind), replay: replayed.map(behind) }
            }
            None => Self::default(),
        }
    }
}
