//! `NodeBackend`, which every operator request uses to reach the record, the controller's view, and the other nodes.

use super::in_progress::drains::Draining;
use super::in_progress::drills::Drills;
use super::in_progress::forks::Forks;
use super::in_progress::rollbacks::PendingRollbacks;
use super::in_progress::sources::SourceFindings;
use super::new_cluster::make_secrets;
use crate::audit::Audit;
use crate::backups::Backups;
use crate::controller::ControllerHandle;
use crate::gateway::health::GatewayHealth;
use crate::member::settings_check::SettingsCheck;
use crate::member_state::instances::Instances;
use crate::network::lines::LineWatch;
use crate::network::peers::{Lane, PeerAddress, PeerError, Peers};
use crate::network::reachability::Reachability;
use crate::storage::{Pools, SnapshotRequest};
use bytes::Bytes;
use pgstead_api::backend::Rejected;
use pgstead_consensus::{Consensus, ProposeError, TokioRuntime};
use pgstead_core::{Connection, PlacementRequest, Policy, check_regions, place};
use pgstead_types::memory::MemorySize;
use pgstead_types::record::{
    BACKUPS, ClusterChange, ClusterRecord, Command, MemberRecord, NewCluster, Refusal, SETTINGS_CHANGE, SURVIVAL,
    Standing,
};
use pgstead_types::software::SoftwareUsed;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{ClusterId, Finding, MemberId, NodeId, OperationId, VolumeId, WallTime};
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const FORWARD_TIMEOUT: Duration = Duration::from_secs(65);
pub(crate) const NODES_AGAIN: Duration = Duration::from_millis(100);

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
    pub draining: Draining,
    /// Why clusters lack readers or warm standbys. Only the controller has entries.
    pub extra_findings: watch::Sender<Vec<Finding>>,
    pub source_findings: SourceFindings,
    pub autoscaling: super::in_progress::scaling::Autoscaling,
    pub rollbacks: PendingRollbacks,
    pub forks: Forks,
    /// Why leaders are not at home, and why members have not moved to their regions. Only the controller has entries.
    pub region_findings: watch::Sender<Vec<Finding>>,
    pub audit: Audit,
    pub backups: Backups,
    pub drills: Drills,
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

    /// Refuses a feature if a connected node runs a build older than record format `form`. The new command would stop that node.
    pub(crate) fn check_known(&self, form: u32, what: &str) -> Result<(), Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let record = self.consensus.record();
        let older = view
            .observed
            .nodes
            .iter()
            .filter(|(_, seen)| seen.connection == Connection::Open && seen.report.record_form < form);
        let names: Vec<&str> =
            older.filter_map(|(node, _)| record.nodes.get(node)).map(|node| node.name.as_str()).collect();
        match names.is_empty() {
            true => Ok(()),
            false => Err(Rejected::Conflict {
                why: format!("{what} needs this version of pgstead on every host; upgrade {} first", names.join(", ")),
            }),
        }
    }

    /// Refuses a feature if a connected node still runs a gateway of a build older than `form`. That gateway would ignore the feature.
    pub(crate) fn check_gateways_know(&self, form: u32, what: &str) -> Result<(), Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let record = self.consensus.record();
        let older = view.observed.nodes.iter().filter(|(_, seen)| {
            seen.connection == Connection::Open && seen.report.trust.gateway_form.is_some_and(|known| known < form)
        });
        let names: Vec<&str> =
            older.filter_map(|(node, _)| record.nodes.get(node)).map(|node| node.name.as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }
        let names = names.join(", ");
        let why =
            format!("{what} needs this version of pgstead in every gateway; restart the gateway on {names} first");
        Err(Rejected::Conflict { why })
    }

    /// Begins the record's newest format if the hosts allow it, so that a request right after a founding or an upgrade finds it.
    pub(crate) async fn try_begin_format(&self) {
        crate::controller::record_format::try_begin(&self.consensus, &self.controller).await;
    }

    /// Refuses a feature until the record has the format for regions.
    pub(crate) fn check_knows_regions(&self, what: &str) -> Result<(), Rejected> {
        self.check_format(pgstead_types::record::REGIONS, what, pgstead_core::why_no_regions)
    }

    /// Refuses a feature until the record has the format for projects and webhooks.
    pub(crate) fn check_knows_console(&self, what: &str) -> Result<(), Rejected> {
        self.check_format(pgstead_types::record::CONSOLE, what, pgstead_core::why_no_console)
    }

    /// Refuses a feature until the record has the format for standby clusters, links and upgrades of Postgres.
    pub(crate) async fn check_knows_moving(&self, what: &str) -> Result<(), Rejected> {
        self.try_begin_format().await;
        self.check_format(pgstead_types::record::MOVING, what, pgstead_core::why_no_moving)
    }

    /// Refuses a feature until the record has the format for reservations, sleep, autoscaling and large deployments.
    pub(crate) fn check_knows_fleet(&self, what: &str) -> Result<(), Rejected> {
        self.check_format(pgstead_types::record::FLEET, what, pgstead_core::why_no_fleet)
    }

    /// Refuses a feature until the record has the format for images and containers.
    pub(crate) fn check_knows_runtimes(&self, what: &str) -> Result<(), Rejected> {
        self.check_format(pgstead_types::record::RUNTIMES, what, pgstead_core::why_no_runtimes)
    }

    fn check_format(
        &self,
        form: u32,
        what: &str,
        why_not: fn(&pgstead_types::record::Record, &pgstead_core::Observed) -> Option<String>,
    ) -> Result<(), Rejected> {
        let record = self.consensus.record();
        if record.form >= form {
            return Ok(());
        }
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let cause = why_not(&record, &view.observed);
        let cause = cause.unwrap_or_else(|| "the upgrade is not recorded yet; try again in a few seconds".to_string());
        Err(Rejected::Conflict { why: format!("{what} needs this version of pgstead on every host, but {cause}") })
    }

    /// Refuses sleep while a daemon or a gateway of an older build runs. Such a gateway would never ask for the wake.
    pub(crate) fn check_may_sleep(&self) -> Result<(), Rejected> {
        self.check_knows_fleet("sleep")?;
        self.check_gateways_know(pgstead_types::record::FLEET, "sleep")
    }

    /// Refuses a spec that names an unknown repository, or uses a feature that some host's build lacks.
    pub(crate) fn check_supported(&self, spec: &ClusterSpec) -> Result<(), Rejected> {
        if !spec.autoscale.is_off() {
            self.check_knows_fleet("a spec with [autoscale]")?;
        }
        if !spec.survive.is_host() {
            self.check_known(SURVIVAL, "a cluster that survives the loss of a zone or region")?;
        }
        if spec.has_newer_object_options() {
            let what =
                "a spec with postgres, locale, encoding or createdb, or with such a name for its database or owner,";
            self.check_known(pgstead_types::record::SAFEGUARDS, what)?;
        }
        if spec.names_resource_keys() {
            self.check_knows_fleet("a spec with cpu, cpu_limit or weight")?;
        }
        if spec.names_gateway_keys() {
            let what = "a spec with [gateway], or with pool, pool_size or transactions_per_second for a role,";
            self.check_known(pgstead_types::record::SESSIONS, what)?;
            self.check_gateways_know(pgstead_types::record::SESSIONS, what)?;
        }
        if !spec.gateway.own_ports {
            self.check_knows_fleet("a spec with gateway.own_ports")?;
            self.check_gateways_know(pgstead_types::record::FLEET, "a spec with gateway.own_ports")?;
        }
        if spec.names_runtime_keys() {
            self.check_knows_runtimes("a spec with runtime, image or egress")?;
            self.consensus.record().check_image(spec, spec.postgres)?;
        }
        if spec.warm > 0 {
            self.check_knows_fleet("a spec with warm")?;
        }
        if let Some(switch) = spec.switches_in_words().first() {
            let what = format!("a spec with {switch}");
            self.check_format(pgstead_types::record::RIGHTS, &what, pgstead_core::why_no_rights)?;
        }
        if spec.project.is_some() {
            self.check_knows_console("a spec with project")?;
        }
        if !spec.sleep_after.is_off() {
            self.check_may_sleep()?;
        }
        if spec.names_region_keys() {
            self.check_knows_regions(
                "a spec with leader_regions, members_in, or with reads, shared_port or edges in [gateway]",
            )?;
        }
        super::server_names::check(&self.consensus.record(), spec)?;
        super::server_names::check_among_projects(&self.consensus.record(), spec)?;
        self.consensus.record().check_repositories(spec)?;
        if spec.names_backups() { self.check_known(BACKUPS, "a cluster with backups") } else { Ok(()) }
    }

    pub(crate) fn cluster(&self, id: ClusterId) -> Result<ClusterRecord, Rejected> {
        let record = self.consensus.record();
        record.clusters.get(&id).cloned().ok_or(Rejected::NotFound { what: "cluster", id: id.to_string() })
    }

    /// Sends a request to an internal route of another node. Returns `None` if the node answers 404.
    pub(crate) async fn ask_node(&self, node: NodeId, path: &str, body: Vec<u8>) -> Result<Option<Bytes>, Rejected> {
        let record = self.consensus.record();
        let at = record.nodes.get(&node).ok_or(Rejected::NotFound { what: "node", id: node.to_string() })?;
        let to = PeerAddress { node, host: at.host.clone(), port: at.port };
        let answer = self.peers.post_json(&to, Lane::Api, path, body, FORWARD_TIMEOUT).await;
        let answer = answer.map_err(|error| match error {
            PeerError::Connect { .. } => Rejected::Unreachable { node, why: error.to_string() },
            PeerError::Timeout(_) | PeerError::Broken(_) => Rejected::Unknown { why: error.to_string() },
        })?;
        match answer.status() {
            status if status.is_success() => Ok(Some(answer.into_body())),
            http::StatusCode::NOT_FOUND => Ok(None),
            _ => Err(Rejected::Conflict { why: String::from_utf8_lossy(answer.body()).into_owned() }),
        }
    }

    /// Takes a snapshot on the given node, which may be this node.
    pub(crate) async fn ask_snapshot(&self, node: NodeId, asked: SnapshotRequest) -> Result<SnapshotSeen, Rejected> {
        if node == self.consensus.node() {
            let taken = self.storage.snapshot(asked).await;
            return taken.map_err(|why| Rejected::Conflict { why: crate::error_chain::chain(&why) });
        }
        let gone = || Rejected::NotFound { what: "member", id: asked.member.to_string() };
        let body = serde_json::to_vec(&asked).map_err(internal)?;
        let answer = self.ask_node(node, "/internal/snapshots", body).await?.ok_or_else(gone)?;
        serde_json::from_slice(&answer).map_err(internal)
    }

    /// Calculates a new cluster's memory if its spec sets none: a share of the unassigned memory on its tightest host.
    pub(crate) fn default_memory(&self, new: &NewCluster) -> Option<MemorySize> {
        if new.spec.memory.is_some() || self.check_known(SETTINGS_CHANGE, "").is_err() {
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
