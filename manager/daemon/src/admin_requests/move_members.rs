//! Moves members to other nodes, on an operator's request or because their node is draining or lost. The record holds each move and each
//! drain. The current controller starts the moves that a drain needs.

use super::in_progress::drains::Key;
use super::leader_changes::AskedBy;
use super::node_backend::NodeBackend;
use pgstead_api::backend::{Accepted, Rejected, SwitchoverAsked};
use pgstead_core::{
    Evacuation, Facts, PlacementRequest, evacuation_reason, is_being_copied, may_leave, obstacle_to_leaving, place,
    request_to_leave,
};
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Duty, ExtraStep, MemberRecord, NodeRecord, Record, SAFEGUARDS, SEVERAL_MOVES,
    Standing,
};
use pgstead_types::{ClusterId, MemberId, NodeId, OperationId, Tick, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

/// How often the controller checks draining and lost nodes for members to move.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most moves away from one node at a time. Each move copies all of a cluster's data from its leader.
const MOVES_MAX: usize = 2;
/// The pause after an attempt to move a member, for each cluster of the deployment. A placement reads all clusters, and after the loss of
/// a zone thousands of members are due at once.
const PAUSE_PER_CLUSTER: Duration = Duration::from_micros(5);

impl NodeBackend {
    pub(crate) async fn begin_move(
        &self,
        cluster: ClusterId,
        member: MemberId,
        to: Option<NodeId>,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        if let Some(accepted) = self.try_take_over(cluster, member, to, revision).await? {
            return Ok(accepted);
        }
        let instead = |record: &Record, facts: &Facts, cluster: &ClusterRecord| {
            place(record, facts, &cluster.spec, PlacementRequest::Replacement { cluster, member, to })
        };
        self.await_nodes(|record, facts| {
            let held = record.clusters.get(&cluster);
            held.is_none_or(|held| instead(record, facts, held).refused.is_none())
        })
        .await;
        let record = self.consensus.record();
        let held =
            record.clusters.get(&cluster).ok_or(Rejected::NotFound { what: "cluster", id: cluster.to_string() })?;
        let old = held.members.get(&member).ok_or(Rejected::NotFound { what: "member", id: member.to_string() })?;
        if held.spec.members == 1 {
            return Err(Rejected::Conflict { why: single(held) });
        }
        let placed = instead(&record, &self.facts()?, held).nodes();
        let (nodes, _) = placed.map_err(|error| Rejected::Conflict { why: error.to_string() })?;
        self.check_may_move(held, old)?;
        let operation = OperationId::from_uuid(Uuid::now_v7());
        for added in new_members(held, nodes) {
            let change = held.move_entry(operation, member, added);
            match change {
                ClusterChange::AlsoMoveMember { .. } => {
                    self.check_known(SEVERAL_MOVES, "to replace several members of a cluster at once")?;
                }
                ClusterChange::ReplaceMember { .. } => {
                    self.check_known(SAFEGUARDS, "replacing a member while another operation is pending")?;
                }
                _ => {}
            }
            self.change(cluster, revision, change).await?;
        }
        Ok(Accepted { operation, cluster })
    }

    /// Begins a move without a copy, if an extra standby can replace the member. A reader does so only if its node is named, or if no node
    /// is free.
    async fn try_take_over(
        &self,
        cluster: ClusterId,
        member: MemberId,
        to: Option<NodeId>,
        revision: Option<u64>,
    ) -> Result<Option<Accepted>, Rejected> {
        let (record, held) = (self.consensus.record(), self.cluster(cluster)?);
        let Some(old) = held.members.get(&member).filter(|_| !held.extras.duties.is_empty()) else { return Ok(None) };
        self.await_first_reports().await;
        let (facts, copy) = (self.facts()?, PlacementRequest::Replacement { cluster: &held, member, to });
        let best = self.successors(&record, &held, old).into_iter().find(|extra| match to {
            Some(node) => extra.node == node,
            None => held.duty(extra.id) == Duty::Warm || place(&record, &facts, &held.spec, copy).refused.is_some(),
        });
        let Some(by) = best.map(|extra| extra.id) else { return Ok(None) };
        self.check_may_move(&held, old)?;
        let operation = OperationId::from_uuid(Uuid::now_v7());
        self.change(cluster, revision, ClusterChange::Extra { step: ExtraStep::TakeOver { operation, member, by } })
            .await?;
        Ok(Some(Accepted { operation, cluster }))
    }

    pub(super) fn successors<'a>(
        &self,
        record: &Record,
        cluster: &'a ClusterRecord,
        member: &MemberRecord,
    ) -> Vec<&'a MemberRecord> {
        let view = self.controller.view();
        view.map(|view| pgstead_core::successors(record, cluster, member, &view.observed, &self.policy))
            .unwrap_or_default()
    }

    fn check_may_move(&self, cluster: &ClusterRecord, member: &MemberRecord) -> Result<(), Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        cluster.check_free(request_to_leave(cluster, member, &view.observed, &self.policy))?;
        match obstacle_to_leaving(cluster, member, &view.observed, &self.policy) {
            Some(why) => Err(Rejected::Conflict { why: format!("{} cannot move now: {why}", member.name) }),
            None => Ok(()),
        }
    }

    /// Cancels a move. If `member` is given, only the move of that member is cancelled.
    pub(crate) async fn take_back_move(
        &self,
        cluster: ClusterId,
        member: Option<MemberId>,
    ) -> Result<Accepted, Rejected> {
        let held = self.cluster(cluster)?;
        let name = |id: MemberId| held.members.get(&id).map_or("another member", |member| member.name.as_str());
        let Some(first) = held.moving else {
            return Err(Rejected::Conflict { why: "no member is being moved".into() });
        };
        let asked = held.moves().find(|moving| member.is_none_or(|member| member == moving.member));
        let Some(moving) = asked else {
            return Err(Rejected::Conflict {
                why: format!("the member being moved is {}, not the one you named", name(first.member)),
            });
        };
        let (operation, why) = (moving.operation, "it was cancelled".to_string());
        self.change(cluster, None, ClusterChange::CancelMove { operation, why }).await?;
        Ok(Accepted { operation, cluster })
    }

    /// Moves members off draining and lost nodes until `stop`. It acts only while this node is the controller.
    pub async fn drain(self, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = self.drain_all() => {}
            }
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    async fn drain_all(&self) {
        let record = self.consensus.record();
        let leaving = self.leaving(&record);
        self.draining.retain(|key| {
            leaving.contains_key(&key.node)
                && record.clusters.get(&key.cluster).is_some_and(|held| held.member_on(key.node).is_some())
        });
        for node in leaving.into_keys() {
            let clusters: Vec<ClusterId> = record.clusters_on(node).map(|(cluster, _)| cluster.id).collect();
            for cluster in clusters {
                self.drain_member(node, cluster).await;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Starts to take one member off a draining or lost node, by a move or, for a leader, a switchover. It reads the record afresh, because
    /// handling the node's previous member may have taken a while.
    async fn drain_member(&self, node: NodeId, cluster: ClusterId) {
        let record = self.consensus.record();
        let (Some(view), Some(cluster)) = (self.controller.view(), record.clusters.get(&cluster)) else { return };
        let why = record.nodes.get(&node).and_then(|node| evacuation_reason(node, &view.observed, &self.policy));
        let (Some(why), Some(member)) = (why, cluster.member_on(node)) else { return };
        let leads = cluster.leadership.leader() == Some(member.id);
        let key = Key { node, cluster: cluster.id, leads };
        if !may_leave(cluster, member, why, &view.observed, &self.policy) {
            self.draining.is_not_due(key);
            self.copy_early(&record, cluster, member).await;
            return;
        }
        drop(view);
        if self.draining.waits_still(key, Tick::now()) {
            return;
        }
        let copied = record.clusters_on(node).filter(|(cluster, member)| is_being_copied(cluster, member));
        let has_warm =
            self.successors(&record, cluster, member).iter().any(|extra| cluster.duty(extra.id) == Duty::Warm);
        if copied.count() >= MOVES_MAX && !has_warm {
            self.draining.is_not_due(key);
            return;
        }
        let revision = Some(cluster.revision);
        let begun = match leads && cluster.spec.members > 1 {
            true => self.hand_over(&record, cluster, member).await,
            false => self.begin_move(cluster.id, member.id, None, revision).await,
        };
        match begun {
            Ok(_) => {
                let (cluster, member) = (&cluster.spec.name, &member.name);
                tracing::info!(%cluster, %member, ?why, leads, "it has to leave its node");
                self.draining.begun(key, Tick::now());
            }
            Err(why) => self.draining.refused(key, why.to_string(), Tick::now()),
        }
        tokio::time::sleep(PAUSE_PER_CLUSTER * u32::try_from(record.clusters.len()).unwrap_or(0)).await;
    }

    /// Starts a switchover to a member whose node is reachable and still accepts members.
    async fn hand_over(
        &self,
        record: &Record,
        cluster: &ClusterRecord,
        leader: &MemberRecord,
    ) -> Result<Accepted, Rejected> {
        let facts = self.facts()?;
        let stays = |node: &NodeId| {
            facts.is_reachable(*node) && record.nodes.get(node).is_some_and(|node| node.service.is_open())
        };
        let others = cluster.full_members().filter(|member| member.id != leader.id && stays(&member.node));
        let mut others: Vec<&MemberRecord> = others.collect();
        others.sort_by_key(|member| record.nodes.get(&member.node).map(|node| cluster.spec.home_rank(&node.region)));
        let mut refused = None;
        for member in others {
            let asked = SwitchoverAsked { to: Some(member.id), when: None, overrule: false };
            match self.begin_switchover(cluster.id, asked, AskedBy::Drain, Some(cluster.revision)).await {
                Err(why) => refused = Some(why),
                begun => return begun,
            }
        }
        let none = || Rejected::Conflict {
            why: "it leads, and no other member is on a reachable node that accepts members; bring a node back, or \
                 uncordon one"
                .into(),
        };
        Err(refused.unwrap_or_else(none))
    }

    /// Returns the nodes that members must leave, each with the reason. The result is empty unless this node is the controller.
    fn leaving(&self, record: &Record) -> BTreeMap<NodeId, Evacuation> {
        let Some(view) = self.controller.view() else { return BTreeMap::new() };
        let why = |node: &NodeRecord| Some((node.id, evacuation_reason(node, &view.observed, &self.policy)?));
        record.nodes.values().filter_map(why).collect()
    }
}

fn single(cluster: &ClusterRecord) -> String {
    let name = &cluster.spec.name;
    format!(
        "{name} has one member, which cannot be replaced while it leads; add a second (`pgstead cluster update \
         {name} --members 2`), and go back to one member when that one leads"
    )
}

/// Creates a member record for each node. Each member's name gets the lowest unused number.
pub(crate) fn new_members(cluster: &ClusterRecord, nodes: Vec<NodeId>) -> Vec<MemberRecord> {
    let departed = cluster.departed.values().map(|departed| &departed.member);
    let taken: BTreeSet<&str> = cluster.members.values().chain(departed).map(|member| member.name.as_str()).collect();
    let free = (1u32..).map(|n| format!("{}-{n}", cluster.spec.name)).filter(|name| !taken.contains(name.as_str()));
    let member = |(node, name)| MemberRecord {
        id: MemberId::from_uuid(Uuid::now_v7()),
        name,
        node,
        volume: VolumeId::from_uuid(Uuid::now_v7()),
        incarnation: 1,
        restarts: 0,
        standing: Standing::Joining,
    };
    nodes.into_iter().zip(free).map(member).collect()
}
