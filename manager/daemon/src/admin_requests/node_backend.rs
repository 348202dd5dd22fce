//! `NodeBackend`, which every operator request uses to reach the record, the controller's view, and the other nodes.

use super::in_progress::forks::Forks;
use super::new_cluster::make_secrets;
use crate::audit::Audit;
use crate::backups::Backups;
use crate::controller::ControllerHandle;
use crate::gateway::health::GatewayHealth;
use crate::member::settings_check::SettingsCheck;
use crate::member_state::instances::Instances;
use crate::network::calls::{Answer, Call, CallError, FOR_OPERATOR};
use crate::network::lines::LineWatch;
use crate::network::peers::{PeerAddress, PeerError, Peers};
use crate::network::reachability::Reachability;
use crate::storage::{Pools, SnapshotRequest};
use pgstead_api::backend::Rejected;
use pgstead_consensus::{Consensus, ProposeError, TokioRuntime};
use pgstead_core::{PlacementRequest, Policy, check_regions, formats, place};
use pgstead_types::majors;
use pgstead_types::memory::MemorySize;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Command, MemberRecord, NewCluster, Refusal, SETTINGS_CHANGE, Standing,
};
use pgstead_types::software::SoftwareUsed;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{ClusterId, MemberId, NodeId, OperationId, VolumeId, WallTime};
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
pub const SNAPSHOT: Call<SnapshotRequest, SnapshotSeen> = Call::new("/internal/snapshots", FOR_OPERATOR);
pub const REMOVE_SNAPSHOT: Call<(), ()> = Call::new("/internal/snapshots/{snapshot}/remove", FOR_OPERATOR);
pub const REMOVE_ORPHAN: Call<(), ()> = Call::new("/internal/volumes/{volume}/remove", FOR_OPERATOR);
pub(crate) const NODES_AGAIN: Duration = Duration::from_millis(100);

fn rejected_by_node(node: NodeId, error: CallError) -> Option<Rejected> {
    let why = error.to_string();
    match error {
        CallError::Line(PeerError::Connect { .. }) => Some(Rejected::Unreachable { node, why }),
        CallError::Line(PeerError::Timeout(_) | PeerError::Broken(_)) => Some(Rejected::Unknown { why }),
        CallError::Declined(declined) => {
            (declined.status != http::StatusCode::NOT_FOUND).then_some(Rejected::Conflict { why })
        }
        CallError::Unreadable(_) => Some(Rejected::Internal { why }),
    }
}

/// The refusal for a call that the other node does not know.
pub(crate) fn earlier_version() -> Rejected {
    Rejected::Conflict {
        why: "a host runs an earlier version of pgstead, which cannot do that; upgrade it first".into(),
    }
}

#[derive(Clone)]
pub struct NodeBackend {
    pub consensus: Consensus<TokioRuntime>,
    pub controller: ControllerHandle,
    pub peers: Peers,
    pub ca_dates: crate::pki::ca_dates::CaDates,
    pub revision: watch::Receiver<u64>,
    /// The controller's time limits, which decide when a node counts as unreachable.
    pub policy: Policy,
    /// The Postgres instances of this node's own members.
    pub instances: Instances,
    pub storage: Pools,
    pub admissions: super::in_progress::admissions::Admissions,
    pub replacements: super::in_progress::replacements::Replacements,
    pub chore_findings: super::in_progress::ChoreFindings,
    /// Every round sends, so a subscriber can wait for the next one.
    pub autoscaler: watch::Sender<pgstead_core::Autoscaler>,
    pub forks: Forks,
    pub audit: Audit,
    pub backups: Backups,
    pub history: crate::history::History,
    pub usage: crate::usage::Usage,
    pub mesh: crate::mesh::Exchange,
    pub gateway: GatewayHealth,
    /// Checks Postgres settings with this node's own Postgres programs.
    pub settings: SettingsCheck,
    pub kept_postgres: crate::host::kept_postgres::KeptPostgres,
    pub runtimes: crate::runtimes::Runtimes,
    pub images: crate::images::Images,
    pub reachability: Reachability,
    pub lines: LineWatch,
    pub links: super::in_progress::links::Links,
    pub webhook_sender: std::sync::Arc<crate::webhooks::Sender>,
}

impl NodeBackend {
    /// Only [`Self::propose`] calls this, after its check for room.
    pub(super) async fn propose_admitted(&self, command: Command) -> Result<u64, Rejected> {
        if let Some((form, what)) = command.format_needed() {
            self.ensure_format(form, what).await?;
        }
        let command = pgstead_api::audit::context::attributed(command, &self.consensus.record());
        match self.consensus.propose(command, PROPOSE_TIMEOUT).await {
            Ok(Ok(applied)) => Ok(applied.revision),
            Ok(Err(refusal)) => Err(Rejected::Refused(refusal)),
            Err(why) => Err(rejected_by_raft(why)),
        }
    }

    /// Proposes an operator's change to a cluster. Without `revision`, a stale proposal is retried with the current revision.
    /// That is safe, because the controller's changes in between do not alter the meaning of the request.
    pub(crate) async fn change(
        &self,
        cluster: ClusterId,
        revision: Option<u64>,
        change: ClusterChange,
    ) -> Result<(), Rejected> {
        self.await_lock_out(cluster, &change).await?;
        let mut tries = 0;
        loop {
            let record = self.consensus.record();
            let held =
                record.clusters.get(&cluster).ok_or(Rejected::NotFound { what: "cluster", id: cluster.to_string() })?;
            let at = WallTime::now();
            let command = Command::ChangeCluster {
                at,
                cluster,
                revision: revision.unwrap_or(held.revision),
                change: change.clone(),
            };
            match self.propose(command).await {
                Err(Rejected::Refused(Refusal::StaleRevision { .. })) if revision.is_none() && tries < 10 => tries += 1,
                other => return other.map(|_| ()),
            }
        }
    }

    /// Refuses a feature until every host knows the record's format version `form`. `what` is the subject of the refusal.
    pub(crate) fn check_format(&self, form: u32, what: &str) -> Result<(), Rejected> {
        let record = self.consensus.record();
        if record.has_format(form) {
            return Ok(());
        }
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        formats::check(form, what, &record, &view.observed).map_err(|why| Rejected::Conflict { why })
    }

    /// Like `check_format`, but first begins the version if the hosts allow it.
    pub(crate) async fn ensure_format(&self, form: u32, what: &str) -> Result<(), Rejected> {
        self.try_begin_format().await;
        self.check_format(form, what)
    }

    /// Refuses a feature while a connected node runs a gateway of a build older than `form`.
    pub(crate) fn check_gateways_know(&self, form: u32, what: &str) -> Result<(), Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        formats::check_gateways(form, what, &self.consensus.record(), &view.observed)
            .map_err(|why| Rejected::Conflict { why })
    }

    /// Begins the record's newest format if the hosts allow it, so that a request right after a founding or an upgrade finds it.
    pub(crate) async fn try_begin_format(&self) {
        crate::controller::record_format::try_begin(&self.consensus, &self.controller).await;
    }

    /// Refuses a spec that names an unknown image or repository, or uses a feature that some host's build lacks.
    pub(crate) fn check_supported(&self, spec: &ClusterSpec) -> Result<(), Rejected> {
        for need in spec.formats_needed() {
            self.check_format(need.form, &need.what)?;
            if need.in_gateways {
                self.check_gateways_know(need.form, &need.what)?;
            }
        }
        let record = self.consensus.record();
        record.check_image(spec, spec.postgres)?;
        super::server_names::check(&record, spec)?;
        super::server_names::check_among_projects(&record, spec)?;
        Ok(record.check_repositories(spec)?)
    }

    pub(crate) fn cluster(&self, id: ClusterId) -> Result<ClusterRecord, Rejected> {
        let record = self.consensus.record();
        record.clusters.get(&id).cloned().ok_or(Rejected::NotFound { what: "cluster", id: id.to_string() })
    }

    /// Calls another node. Returns `None` if the node answers 404, as a build without the route does.
    pub(crate) async fn ask_node<Q: serde::Serialize, A: Answer>(
        &self,
        node: NodeId,
        call: Call<Q, A>,
        request: &Q,
    ) -> Result<Option<A>, Rejected> {
        let to = self.address_of(node)?;
        match self.peers.ask(&to, call, request).await {
            Ok(answer) => Ok(Some(answer)),
            Err(error) => rejected_by_node(node, error).map_or(Ok(None), Err),
        }
    }

    pub(crate) fn address_of(&self, node: NodeId) -> Result<PeerAddress, Rejected> {
        let address = self.consensus.record().nodes.get(&node).map(PeerAddress::from);
        address.ok_or_else(|| Rejected::NotFound { what: "node", id: node.to_string() })
    }

    /// Takes a snapshot on the given node, which may be this node.
    pub(crate) async fn ask_snapshot(&self, node: NodeId, asked: SnapshotRequest) -> Result<SnapshotSeen, Rejected> {
        if node == self.consensus.node() {
            let taken = self.storage.snapshot(asked).await;
            return taken.map_err(|why| Rejected::Conflict { why: crate::error_chain::chain(&why) });
        }
        let gone = || Rejected::NotFound { what: "member", id: asked.member.to_string() };
        self.ask_node(node, SNAPSHOT, &asked).await?.ok_or_else(gone)
    }

    /// Calculates a new cluster's memory if its spec sets none: a share of the unassigned memory on its tightest host.
    pub(crate) fn default_memory(&self, new: &NewCluster) -> Option<MemorySize> {
        if new.spec.memory.is_some() || self.check_format(SETTINGS_CHANGE, "").is_err() {
            return None;
        }
        let view = self.controller.view()?;
        let record = self.consensus.record();
        let left = |member: &MemberRecord| {
            let memory = view.observed.nodes.get(&member.node)?.report.software.as_ref()?.memory?;
            Some(pgstead_types::Bytes(memory.0.saturating_sub(record.memory_assigned_on(member.node).0)))
        };
        let left: Option<Vec<_>> = new.members.iter().map(left).collect();
        MemorySize::of_hosts(left?.into_iter().min()?)
    }

    pub(crate) fn new_cluster(
        &self,
        spec: ClusterSpec,
        placement: PlacementRequest<'_>,
    ) -> Result<NewCluster, Rejected> {
        self.draft_cluster(spec, placement, |record, spec| record.check_project(None, spec))
    }

    /// Chooses a new cluster's nodes, ports and secrets, and records nothing.
    pub(crate) fn draft_cluster(
        &self,
        spec: ClusterSpec,
        placement: PlacementRequest<'_>,
        check_project: fn(&pgstead_types::record::Record, &ClusterSpec) -> Result<(), Refusal>,
    ) -> Result<NewCluster, Rejected> {
        spec.check()?;
        self.check_supported(&spec)?;
        let record = self.consensus.record();
        if record.cluster_named(&spec.name).is_some() {
            return Err(Rejected::Refused(Refusal::Exists { what: "cluster".into(), name: spec.name.clone() }));
        }
        if matches!(placement, PlacementRequest::New) {
            let major = spec.postgres.or(record.image_of(&spec).map(|image| image.major));
            major.map_or(Ok(()), majors::check_not_too_new).map_err(|why| Rejected::Conflict { why })?;
            check_project(&record, &spec)?;
            check_regions(&record, None, &spec).map_err(|why| Rejected::Conflict { why })?;
        }
        if let Some(image) = record.image_of(&spec).filter(|_| matches!(placement, PlacementRequest::New)) {
            super::lacking_software::check_image_has(image, &SoftwareUsed::of_new(&spec))?;
        }
        let placed = place(&record, &self.facts()?, &spec, placement);
        if let Some(why) = super::lacking_software::describe_lacking_software(&record, &placed) {
            return Err(Rejected::Conflict { why });
        }
        let (nodes, postgres_major) = placed.nodes().map_err(|error| Rejected::Conflict { why: error.to_string() })?;
        self.check_runtimes_are_known(&spec, &nodes)?;
        let ports = record.free_ports(&spec)?;
        let member = |(index, node): (usize, NodeId)| MemberRecord {
            id: MemberId::from_uuid(Uuid::now_v7()),
            name: format!("{}-{}", spec.name, index + 1),
            node,
            volume: VolumeId::from_uuid(Uuid::now_v7()),
            incarnation: 1,
            restarts: 0,
            standing: Standing::Settled,
        };
        let members = nodes.into_iter().enumerate().map(member).collect();
        let secrets = make_secrets(&record, &spec, self.peers.clock().now()).map_err(internal)?;
        super::client_rules::check_spec(&spec, secrets.trust.stage)?;
        let id = ClusterId::from_uuid(Uuid::now_v7());
        let operation = OperationId::from_uuid(Uuid::now_v7());
        Ok(NewCluster { id, operation, spec, postgres_major, ports, secrets, members })
    }
}

pub(super) fn rejected_by_raft(error: ProposeError) -> Rejected {
    match error {
        ProposeError::NotLeader { .. } => Rejected::NotController,
        why @ ProposeError::NoQuorum => Rejected::NoQuorum { why: why.to_string() },
        why @ (ProposeError::OutcomeUnknown { .. } | ProposeError::LeadershipLost) => {
            Rejected::Unknown { why: why.to_string() }
        }
        why @ ProposeError::Stopped { .. } => Rejected::Internal { why: why.to_string() },
    }
}

pub(crate) fn internal(error: impl std::fmt::Display) -> Rejected {
    Rejected::Internal { why: error.to_string() }
}

/// Returns the node that a member is on.
pub(crate) fn node_of(cluster: &ClusterRecord, member: MemberId) -> Result<NodeId, Rejected> {
    let held = cluster.members.get(&member).ok_or(Rejected::NotFound { what: "member", id: member.to_string() })?;
    Ok(held.node)
}
