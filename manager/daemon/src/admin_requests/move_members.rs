//! Moves members to other nodes, on an operator's request or for a chore. The record holds each move.

use super::node_backend::NodeBackend;
use pgstead_api::backend::{Accepted, Rejected};
use pgstead_core::{Facts, PlacementRequest, obstacle_to_leaving, place, request_to_leave};
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Duty, ExtraStep, MemberRecord, Record, SAFEGUARDS, SEVERAL_MOVES, Standing,
};
use pgstead_types::{ClusterId, MemberId, NodeId, OperationId, VolumeId};
use std::collections::BTreeSet;
use uuid::Uuid;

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
                    self.check_format(SEVERAL_MOVES, "to replace several members of a cluster at once")?;
                }
                ClusterChange::ReplaceMember { .. } => {
                    self.check_format(SAFEGUARDS, "replacing a member while another operation is pending")?;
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
        let (operation, why) = (moving.operation, pgstead_types::record::CANCELLED.to_string());
        self.change(cluster, None, ClusterChange::CancelMove { operation, why }).await?;
        Ok(Accepted { operation, cluster })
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
