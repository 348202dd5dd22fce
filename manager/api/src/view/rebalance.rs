//! A plan of rebalancing as the API shows it.

use super::world::{cluster_ref, member_ref};
use super::{ClusterRef, MemberRef, NodeRef};
use crate::schema::ToSchema;
use pgstead_types::rebalance::{RebalancePlan, RebalanceStep, Relief, ShareChange};
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};

/// The steps that would take load off the busy nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RebalanceView {
    pub steps: Vec<RebalanceStepView>,
    /// Why nodes stay busy, and why members stay on them. At most 100.
    pub notes: Vec<String>,
}

/// One switchover or move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RebalanceStepView {
    pub action: RebalanceAction,
    pub cluster: ClusterRef,
    /// The standby that becomes the leader, or that moves.
    pub member: MemberRef,
    pub from: ShareChangeView,
    pub to: ShareChangeView,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RebalanceAction {
    Switchover,
    Move,
}

/// A node's dominant share before a step, and as expected after it. It leaves out reserved memory where that does not count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShareChangeView {
    pub node: NodeRef,
    pub before_percent: u64,
    pub after_percent: u64,
}

impl RebalanceView {
    pub(crate) fn new(record: &Record, plan: RebalancePlan) -> Self {
        let share = |ShareChange { node, before_percent, after_percent }| {
            let node = NodeRef { id: node, name: record.nodes.get(&node)?.name.clone() };
            Some(ShareChangeView { node, before_percent, after_percent })
        };
        let step = |step: &RebalanceStep| {
            let (action, member) = match step.action {
                Relief::SwitchOver(member) => (RebalanceAction::Switchover, member),
                Relief::Move(member) => (RebalanceAction::Move, member),
            };
            let cluster = record.clusters.get(&step.cluster)?;
            let member = member_ref(cluster.members.get(&member)?);
            Some(RebalanceStepView {
                action,
                cluster: cluster_ref(cluster),
                member,
                from: share(step.from)?,
                to: share(step.to)?,
            })
        };
        Self { steps: plan.steps.iter().filter_map(step).collect(), notes: plan.notes }
    }
}
