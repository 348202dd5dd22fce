//! The input and the result of each of the agent's decisions about a member.

use crate::action::Action;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::{DataSeen, MemberReport};
use pgstead_types::{Epoch, Finding, FindingCode, Incarnation, Timeline, Trouble};
use std::collections::BTreeSet;

/// The agent's decision for a member: at most one action, and findings for the operator.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Next {
    pub action: Option<Action>,
    pub findings: Vec<Finding>,
}

impl Next {
    pub(crate) fn wait() -> Self {
        Self::default()
    }
    pub(crate) fn act(action: Action) -> Self {
        Self { action: Some(action), findings: Vec::new() }
    }
    pub(crate) fn refuse(finding: Finding) -> Self {
        Self { action: None, findings: vec![finding] }
    }
}

/// The input of a decision: the cluster's record, the member's entry in it, and the member's observed state.
pub(crate) struct MemberContext<'a> {
    pub cluster: &'a ClusterRecord,
    pub member: &'a MemberRecord,
    pub seen: &'a MemberReport,
    /// The new members that copy their data from this standby.
    pub copiers: &'a BTreeSet<Incarnation>,
}

impl MemberContext<'_> {
    pub fn epoch(&self) -> Epoch {
        self.cluster.epoch
    }
    /// Whether this is the cluster's only member, which commits without a standby.
    pub fn is_alone(&self) -> bool {
        self.cluster.members.len() == 1
    }
    /// Whether the member's Postgres accepts connections but has not answered for a long time.
    pub fn hangs(&self) -> bool {
        self.seen.troubles.iter().any(|trouble| matches!(trouble, Trouble::Hung { .. }))
    }
    /// Whether the member's data started as a snapshot of another cluster's standby.
    pub fn is_seeded(&self) -> bool {
        self.cluster.seed_of(self.member).is_some()
    }
    /// Whether the member has yet to adopt its seed. A member with data of its own has promised at least one epoch.
    pub fn awaits_adoption(&self) -> bool {
        self.is_seeded() && self.seen.promised == Epoch(0)
    }
    /// Whether `timeline` is the leader's timeline or one of its ancestors.
    pub fn is_in_leader_history(&self, timeline: Timeline) -> bool {
        let Some(own) = self.cluster.config().map(|config| config.timeline) else { return false };
        timeline == own || self.cluster.ancestry(own).iter().any(|(parent, _)| *parent == timeline)
    }
    pub fn finding(&self, finding: Finding) -> Finding {
        finding.on_cluster(self.cluster.id).on_member(self.member.id).on_node(self.member.node)
    }
}

/// Whether a member that has lost its data may get a new copy, which it may once the record has given it a new incarnation.
pub(crate) fn may_replace_lost_data(context: &MemberContext<'_>) -> bool {
    match &context.seen.data {
        DataSeen::Lost { incarnation } => context.member.incarnation > incarnation.number,
        _ => false,
    }
}

pub(crate) fn data_lost(context: &MemberContext<'_>) -> Next {
    Next::refuse(context.finding(Finding::error(
        FindingCode::DataLost,
        format!(
            "the data of {} was on this node and is gone; it waits until the record gives it a new incarnation",
            context.member.name
        ),
    )))
}
