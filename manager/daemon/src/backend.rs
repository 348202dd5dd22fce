//! Implements the API's `Backend` trait. Reads are answered from the record or the controller's view. Most changes go to `operator`.

use crate::admin_requests::forking::Becomes;
use crate::admin_requests::leader_changes::AskedBy;
use crate::admin_requests::node_backend::{NodeBackend, REMOVE_ORPHAN, REMOVE_SNAPSHOT, node_of};
use crate::admin_requests::spec_checks::UpdateAsked;
use crate::controller::raft_membership;
use crate::network::calls::FOR_OPERATOR;
use crate::network::peers::{Lane, PeerError};
use crate::storage::{RemoveError, SnapshotRequest};
use async_trait::async_trait;
use bytes::Bytes;
use pgstead_api::access::AccessService;
use pgstead_api::audit::AuditService;
use pgstead_api::backend::SharedReport;
use pgstead_api::backend::{
    Accepted, Backend, FailoverChecked, ForkAsked, JoinAnswer, JoinRequest, MemberSeen, NewChange, NewJoinToken,
    NodeSeen, Observations, PasswordAsked, PlacementAsked, PlacementExplained, RaftSeen, Rejected, RollBackAsked,
    RuntimeConsent, SnapshotOf, SwitchoverAsked, SwitchoverChecked,
};
use pgstead_api::backups::BackupService;
use pgstead_api::certificates::CertificateService;
use pgstead_api::minor_upgrade::MinorUpgradeBody;
use pgstead_types::access::expiry;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked};
use pgstead_types::record::{ActionCheck, ClusterChange, Command, Deleted, MemberAction, NodeRecord, Record};
use pgstead_types::report::MemberReport;
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{
    AccessTokenId, ClusterId, Finding, FindingCode, MemberId, NodeId, OperationId, SnapshotId, Tick, VolumeId, WallTime,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

#[async_trait]
impl Backend for NodeBackend {
    fn node(&self) -> NodeId {
        self.consensus.node()
    }
    fn record(&self) -> Arc<Record> {
        self.consensus.record()
    }
    fn watch_revision(&self) -> watch::Receiver<u64> {
        self.revision.clone()
    }
    fn controller(&self) -> Option<NodeId> {
        self.consensus.leadership().leader.filter(|_| self.reachability.controller_is_reachable())
    }
    fn raft(&self) -> RaftSeen {
        RaftSeen { voters: self.consensus.membership().voters, no_quorum: self.reachability.no_quorum() }
    }

    fn autoscale(&self) -> &dyn pgstead_api::autoscale::AutoscaleService {
        self
    }

    fn images(&self) -> &dyn pgstead_api::images::ImageService {
        self
    }

    fn webhooks(&self) -> &dyn pgstead_api::webhooks::WebhookService {
        self
    }

    fn handovers(&self) -> &dyn pgstead_api::followers::HandoverService {
        self
    }

    fn followers(&self) -> &dyn pgstead_api::followers::FollowerService {
        self
    }

    fn access(&self) -> &dyn AccessService {
        self
    }

    fn links(&self) -> &dyn pgstead_api::links::LinkService {
        self
    }

    async fn observed(&self) -> Option<Observations> {
        self.observe(|_| true).await
    }

    fn imports(&self) -> &dyn pgstead_api::imports::ImportService {
        self
    }

    async fn begin_newest_format(&self) {
        self.try_begin_format().await;
    }

    async fn require_format(&self, form: u32, what: &str) -> Result<(), Rejected> {
        self.ensure_format(form, what).await
    }

    async fn record_command(&self, command: Command) -> Result<(), Rejected> {
        self.propose(command).await.map(drop)
    }

    async fn change_cluster(
        &self,
        cluster: ClusterId,
        revision: Option<u64>,
        change: NewChange,
    ) -> Result<Accepted, Rejected> {
        let operation = OperationId::from_uuid(Uuid::now_v7());
        self.change(cluster, revision, change(operation)).await?;
        Ok(Accepted { operation, cluster })
    }

    async fn create_cluster(&self, spec: ClusterSpec) -> Result<Accepted, Rejected> {
        self.create_where_it_fits(spec).await
    }

    async fn fork_cluster(&self, source: ClusterId, asked: ForkAsked) -> Result<Accepted, Rejected> {
        self.make_fork(source, asked, Becomes::Itself).await
    }

    async fn fork_begun(&self, id: ClusterId, name: &str) -> Option<Result<Accepted, Rejected>> {
        self.begun_before(id, name).await
    }

    async fn roll_back(&self, cluster: ClusterId, asked: RollBackAsked) -> Result<Accepted, Rejected> {
        self.begin_rollback(cluster, asked).await
    }

    async fn upgrade(
        &self,
        cluster: ClusterId,
        asked: pgstead_types::upgrades::UpgradeAsked,
        image: Option<String>,
    ) -> Result<Accepted, Rejected> {
        self.begin_upgrade(cluster, asked, image).await
    }

    async fn cancel_upgrade(&self, operation: OperationId) -> Result<(), Rejected> {
        self.abandon_upgrade(operation, pgstead_types::record::CANCELLED.to_string()).await
    }

    async fn cancel_rollback(&self, cluster: ClusterId) -> Result<Accepted, Rejected> {
        self.take_back_rollback(cluster).await
    }

    async fn delete_cluster(
        &self,
        cluster: ClusterId,
        keep: Option<Duration>,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        let operation = OperationId::from_uuid(Uuid::now_v7());
        let change = match keep {
            Some(keep) => {
                let removal = OperationId::from_uuid(Uuid::now_v7());
                ClusterChange::DeleteForNow { operation, deleted: Deleted::new(removal, WallTime::now(), keep) }
            }
            None => ClusterChange::RequestDelete { operation },
        };
        self.change(cluster, revision, change).await?;
        Ok(Accepted { operation, cluster })
    }

    async fn upgrade_minor(&self, cluster: ClusterId, asked: MinorUpgradeBody) -> Result<Accepted, Rejected> {
        self.begin_minor(cluster, asked).await
    }

    async fn sleep_cluster(&self, cluster: ClusterId) -> Result<(), Rejected> {
        self.sleep_and_wait(cluster).await
    }

    async fn wake_cluster(&self, cluster: ClusterId) -> Result<(), Rejected> {
        self.wake_and_wait(cluster).await
    }

    async fn update_cluster(
        &self,
        cluster: ClusterId,
        spec: ClusterSpec,
        restart: Option<RestartWhen>,
        revision: Option<u64>,
        consent: RuntimeConsent,
    ) -> Result<Accepted, Rejected> {
        let revision = self.wake_for_update(cluster, revision).await?;
        let operation = OperationId::from_uuid(Uuid::now_v7());
        let asked = UpdateAsked { operation, spec: &spec, restart, consent };
        let (change, _) = self.checked_update(cluster, asked, Self::check_quotas).await?;
        self.change(cluster, revision, change).await?;
        Ok(Accepted { operation, cluster })
    }

    async fn objects(&self, cluster: ClusterId, asked: ObjectsAsked) -> Result<ObjectsAnswer, Rejected> {
        self.asked_of_leader(cluster, asked).await
    }
    async fn change_password(&self, cluster: ClusterId, role: String, asked: PasswordAsked) -> Result<bool, Rejected> {
        self.new_password(cluster, role, asked).await
    }

    async fn check_update(
        &self,
        cluster: ClusterId,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        let (change, at_start) =
            self.checked_update(cluster, UpdateAsked::dry(spec, consent), Self::check_quotas).await?;
        self.consensus.record().try_change(&self.cluster(cluster)?, &change)?;
        Ok(at_start)
    }

    async fn check_plan(
        &self,
        cluster: Option<ClusterId>,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        self.check_planned(cluster, spec, consent).await
    }

    async fn skip_patience(&self, accepted: &Accepted) -> Result<(), Rejected> {
        let Accepted { operation, cluster } = *accepted;
        // A cluster that does not keep sessions yet waits for no transaction anyway.
        if self.cluster(cluster)?.sessions.is_none() {
            return Ok(());
        }
        self.change(cluster, None, ClusterChange::SkipPatience { operation }).await
    }

    async fn check_by_hand(
        &self,
        cluster: ClusterId,
        member: MemberId,
        action: MemberAction,
    ) -> Result<ActionCheck, Rejected> {
        self.checked_by_hand(cluster, member, action).await
    }

    fn check_maintenance(&self, node: NodeId) -> Result<Vec<String>, Rejected> {
        self.maintenance_warnings(node)
    }

    fn obstacle_to_restart(&self, cluster: ClusterId) -> Option<String> {
        let (record, view) = (self.consensus.record(), self.controller.view()?);
        pgstead_core::obstacle_to_restart(record.clusters.get(&cluster)?, &view.observed, &self.policy)
    }

    async fn switchover(
        &self,
        cluster: ClusterId,
        asked: SwitchoverAsked,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        self.begin_switchover(cluster, asked, AskedBy::Operator, revision).await
    }
    async fn check_switchover(&self, cluster: ClusterId, to: Option<MemberId>) -> Result<SwitchoverChecked, Rejected> {
        self.checked_switchover(cluster, to).await
    }
    async fn check_failover(&self, cluster: ClusterId, to: MemberId) -> Result<FailoverChecked, Rejected> {
        self.checked_failover(&self.cluster(cluster)?, to)
    }
    async fn force_failover(
        &self,
        cluster: ClusterId,
        to: MemberId,
        by: String,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        self.begin_forced(cluster, to, by, revision).await
    }

    async fn create_join_token(&self, ttl: Duration, by: AccessTokenId) -> Result<NewJoinToken, Rejected> {
        self.new_join_token(ttl, by, crate::network::join_token::Admits::Node).await
    }
    async fn join(&self, request: JoinRequest) -> Result<JoinAnswer, Rejected> {
        self.admit(request).await
    }

    async fn remove_node(&self, node: NodeId) -> Result<(), Rejected> {
        let command = Command::RemoveNode { at: WallTime::now(), node };
        let tried = Record::clone(&self.consensus.record()).apply(&command);
        if node == self.consensus.node() {
            // Nobody must be told to shut down a host that still has members.
            tried?;
            let why = "the node to remove is the controller; run `pgstead node shutdown` and `systemctl stop pgstead` there, \
                       and ask another node";
            return Err(Rejected::Conflict { why: why.into() });
        }
        // A removal that the record refuses must not change the voters.
        if tried.is_ok() {
            let unreachable = self.reachability.unreached().into_keys().collect();
            let released = raft_membership::release_needed_vote(&self.consensus, node, unreachable).await;
            released.map_err(|why| Rejected::Conflict {
                why: format!(
                    "the quorum needs this node's vote, and the vote cannot be taken away ({why}); start the voters that are down, and \
                     try again"
                ),
            })?;
        }
        self.propose(command).await.map(|_| ())
    }

    async fn move_member(
        &self,
        cluster: ClusterId,
        member: MemberId,
        to: Option<NodeId>,
    ) -> Result<Accepted, Rejected> {
        self.begin_move(cluster, member, to, None).await
    }
    async fn cancel_move(&self, cluster: ClusterId, member: Option<MemberId>) -> Result<Accepted, Rejected> {
        self.take_back_move(cluster, member).await
    }

    fn usage_of_node(&self, node: NodeId) -> Option<Arc<pgstead_types::resources::NodeUsage>> {
        self.controller.view()?.observed.nodes.get(&node)?.report.usage.clone()
    }

    async fn explain_placement(&self, asked: PlacementAsked) -> Result<PlacementExplained, Rejected> {
        self.explained(asked).await
    }

    async fn plan_rebalance(&self) -> Result<pgstead_types::rebalance::RebalancePlan, Rejected> {
        self.planned_rebalance(None).await
    }

    async fn remove_volume(&self, node: NodeId, volume: VolumeId) -> Result<(), Rejected> {
        let none = || Rejected::NotFound { what: "orphaned volume", id: volume.to_string() };
        if node == self.consensus.node() {
            return match self.storage.remove(volume).await {
                Ok(()) => Ok(()),
                Err(RemoveError::NoOrphan(_)) => Err(none()),
                Err(why) => Err(Rejected::Conflict { why: crate::error_chain::chain(&why) }),
            };
        }
        self.ask_node(node, REMOVE_ORPHAN.of(volume), &()).await?.ok_or_else(none)
    }

    async fn take_snapshot(
        &self,
        cluster: ClusterId,
        of: SnapshotOf,
        id: Option<SnapshotId>,
        keep: Option<Duration>,
    ) -> Result<SnapshotSeen, Rejected> {
        let (node, member, orphan) = match of {
            SnapshotOf::Member(member) => (node_of(&self.cluster(cluster)?, member)?, member, None),
            SnapshotOf::Orphan { node, volume, member } => (node, member, Some(volume)),
        };
        let asked = SnapshotRequest {
            id: id.unwrap_or_else(|| SnapshotId::from_uuid(Uuid::now_v7())),
            cluster,
            member,
            keep_s: keep.map(|keep| keep.as_secs().max(1)),
            fork: false,
            orphan,
        };
        let taken = self.ask_snapshot(node, asked).await?;
        self.await_snapshot(node, taken.id).await;
        Ok(taken)
    }

    async fn remove_snapshot(&self, node: NodeId, snapshot: SnapshotId) -> Result<(), Rejected> {
        let none = || Rejected::NotFound { what: "snapshot", id: snapshot.to_string() };
        if node == self.consensus.node() {
            return match self.storage.remove_snapshot(snapshot).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(none()),
                Err(why) => Err(Rejected::Conflict { why: crate::error_chain::chain(&why) }),
            };
        }
        self.ask_node(node, REMOVE_SNAPSHOT.of(snapshot), &()).await?.ok_or_else(none)
    }

    async fn forward(&self, to: NodeId, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Rejected> {
        let record = self.consensus.record();
        let node = record.nodes.get(&to).ok_or(Rejected::NotFound { what: "node", id: to.to_string() })?;
        let answer = self.peers.call(&node.into(), Lane::Forward, request, FOR_OPERATOR).await;
        answer.map_err(|error| {
            let why = match self.lines.drops_large_packets(to) {
                true => format!("{error}; the network path to {} drops large packets, so ask another node", node.name),
                false => error.to_string(),
            };
            match error {
                PeerError::Connect { .. } => Rejected::Unreachable { node: to, why },
                PeerError::Timeout(_) | PeerError::Broken(_) => Rejected::Unknown { why },
            }
        })
    }

    fn audit(&self) -> &dyn AuditService {
        self
    }

    fn queries(&self) -> &dyn pgstead_api::queries::QueryService {
        self
    }

    fn history(&self) -> &dyn pgstead_api::history::HistoryService {
        &self.history
    }

    fn sessions(&self) -> &dyn pgstead_api::sessions::SessionService {
        self
    }

    fn lock_outs(&self) -> Result<&dyn pgstead_api::lock_outs::LockOutService, Rejected> {
        Ok(self)
    }

    fn network(&self) -> &dyn pgstead_api::network::NetworkService {
        self
    }

    fn backups(&self) -> Result<&dyn BackupService, Rejected> {
        Ok(self)
    }

    fn certificates(&self) -> Result<&dyn CertificateService, Rejected> {
        Ok(self)
    }

    async fn metrics(&self) -> String {
        let counters = self.gateway.count_sessions().await;
        let observed = self.observed().await;
        let view = self.controller.view();
        let (record, raft) = (self.consensus.record(), self.consensus.leadership());
        let has_quorum = self.reachability.no_quorum().is_none();
        let (node, seen) = (self.consensus.node(), self.raft());
        let world = pgstead_api::view::World {
            record: &record,
            observed: observed.as_ref(),
            answering: node,
            controller: raft.leader,
            raft: &seen,
        };
        crate::reporting::metrics::render(&world, raft, has_quorum, view.as_deref(), Tick::now())
            + &crate::reporting::node_metrics::render(&world)
            + &self.history.metrics()
            + &self.usage.metrics(&record, node)
            + &self.audit.metrics()
            + &self.images.metrics(&record, node)
            + &crate::reporting::line_metrics::render(&self.lines, node)
            + &crate::reporting::gateway_metrics::render(&record, node, &counters)
    }

    fn ready(&self) -> Result<(), String> {
        let record = self.consensus.record();
        if record.deployment.is_none() {
            return Err("this node has not received the record yet".to_string());
        }
        if self.lines.way_to_controller().is_some() {
            return Err("this node cannot reach the controller, so its record is not current; the other nodes have a \
                        quorum. `pgstead network` shows the lines"
                .to_string());
        }
        match (self.reachability.no_quorum(), self.consensus.leadership().leader) {
            (Some(why), _) => Err(format!("the Raft group has no quorum: {why}")),
            (None, Some(_)) => Ok(()),
            (None, None) => Err("the Raft group has no leader that this node knows of".to_string()),
        }
    }
}

impl NodeBackend {
    /// The observations, with the reports of the wanted members only.
    pub(crate) async fn observe(&self, is_wanted: fn(&MemberReport) -> bool) -> Option<Observations> {
        self.await_first_reports().await;
        let view = self.controller.view()?;
        let now = Tick::now();
        let mut observations = Observations { at: WallTime::now(), ..Observations::default() };
        observations.controller_age_ms =
            u64::try_from(now.since(view.observed.elected).as_millis()).unwrap_or(u64::MAX);
        observations.suspicion_ms = self.policy.patience.is_none().then_some(self.policy.suspicion.as_millis() as u64);
        let record = self.consensus.record();
        let mut unreached = self.reachability.unreached();
        let mut members = Vec::new();
        for (node, seen) in &view.observed.nodes {
            let silent = now.since(seen.reported_at);
            let reports = seen.is_reporting(&self.policy, now);
            let age_ms = u64::try_from(silent.as_millis()).unwrap_or(u64::MAX);
            let unreached = unreached.remove(node).filter(|_| reports);
            if let (Some(why), Some(at)) = (&unreached, record.nodes.get(node)) {
                observations.findings.push(one_way(at, why));
            }
            let reachable = reports && unreached.is_none();
            let version = seen.report.version.clone();
            observations.nodes.insert(*node, NodeSeen { reachable, silent_ms: Some(age_ms), unreached, version });
            let shared =
                view.observed.nodes.get_shared(node).into_iter().flat_map(|seen| SharedReport::all_of(seen.clone()));
            let shared = shared.filter(|report| is_wanted(report));
            members.extend(shared.map(|report| (report.member, MemberSeen { report, age_ms, reachable })));
            if reports {
                observations.addresses.insert(*node, seen.report.addresses.clone());
            }
            observations.findings.extend(seen.report.findings.iter().cloned());
            observations.dns.extend(seen.report.dns.clone().map(|dns| (*node, dns)));
            if let Some(storage) = &seen.report.storage {
                observations.storage.insert(*node, storage.clone());
            }
        }
        observations.members = members.into_iter().collect();
        observations.findings.extend(view.findings.values().flatten().cloned());
        let voters = self.consensus.membership().voters;
        let reachable =
            voters.iter().copied().filter(|id| observations.nodes.get(id).is_some_and(|seen| seen.reachable));
        let witness = self.reachability.witness.observe(&record, &self.peers, &reachable.collect());
        if let Some((id, seen, finding)) = witness {
            observations.nodes.insert(id, seen);
            observations.findings.extend(finding);
        }
        for node in raft_membership::not_voting(&record, &voters) {
            let finding = match observations.nodes.get(&node).is_some_and(|seen| seen.reachable) {
                true => record.node_or_witness(node).map(|node| raft_membership::catching_up(&node)),
                false => record.nodes.get(&node).map(|node| raft_membership::absent(&record, node)),
            };
            observations.findings.extend(finding);
        }
        let found = [
            crate::chores::findings(self, &record, &view.observed),
            self.lines.findings(),
            pgstead_core::replay_findings(&record),
            pgstead_core::backup_findings(&record),
            pgstead_core::address_findings(&record, &view.observed, &self.policy),
            record.webhook_findings(observations.at),
            expiry::findings(&record.tokens, observations.at),
            expiry::findings_in_projects(&record.tokens, observations.at, |id| record.clusters.contains_key(&id)),
        ];
        observations.findings.extend(found.into_iter().flatten());
        let is_reachable = |node: NodeId| observations.nodes.get(&node).is_some_and(|seen| seen.reachable);
        observations.replaceable = self.replaceable(&record, &view.observed, &is_reachable);
        observations.archives = pgstead_core::reported_archives(&record, &view.observed, now);
        observations.archives.sort_by_key(|seen| seen.cluster);
        Some(observations)
    }
}

fn one_way(node: &NodeRecord, why: &str) -> Finding {
    let NodeRecord { name, host, port, .. } = node;
    let text = format!(
        "{name} sends reports, but the controller cannot reach it at {host}:{port}: {why}. Until it can, {name} \
         receives no changes and its vote does not count. Check that `host` in its node.toml is that host's \
         address, and that its daemon's port is open. If there is a finding node_too_far, follow that instead"
    );
    Finding::error(FindingCode::NodeUnreached, text).on_node(node.id)
}
