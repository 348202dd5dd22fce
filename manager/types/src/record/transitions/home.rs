//! Records a leader's returns to its home regions and an operator's choice of another leader. Also keeps new members within `members_in`.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::activity::Request;
use crate::record::command::ClusterChange;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::home::Home;
use crate::record::{MemberRecord, OperationKind, Record};
use crate::spec::ClusterSpec;
use crate::time::WallTime;

impl ClusterRecord {
    pub(super) fn request_switchover(
        &mut self,
        operation: OperationId,
        to: MemberId,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_free(Request::ChangeLeader)?;
        self.begin_switchover(operation, to, false, outcome)?;
        outcome.start = Some((operation, OperationKind::Switchover));
        Ok(())
    }

    pub(super) fn return_home(
        &mut self,
        at: WallTime,
        operation: OperationId,
        to: MemberId,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        if self.spec.leader_regions.is_empty() || self.planned.home.suspended {
            return Err(conflict("the cluster has no leader_regions, or an operator has chosen its leader"));
        }
        outcome.event(
            EventKind::LeaderReturnsHome,
            format!("{} is in a preferred region, and is to lead", self.member_name(to)),
        );
        let home = &mut self.planned.home;
        (home.returns, home.returned_at) = (home.recent_returns(at).saturating_add(1), at);
        self.request_switchover(operation, to, outcome)
    }

    /// Builds the change that begins a switchover to a member that an operator has named.
    pub fn chosen_switchover(&self, operation: OperationId, to: MemberId) -> ClusterChange {
        match self.spec.leader_regions.is_empty() {
            true => ClusterChange::RequestSwitchover { operation, to },
            false => ClusterChange::ChooseLeader { operation, to },
        }
    }

    /// Notes that an operator has named the target of the switchover `operation`.
    pub(super) fn note_chosen(&mut self, operation: OperationId) {
        if !self.spec.leader_regions.is_empty() {
            self.planned.home.chosen_by = Some(operation);
        }
    }

    pub(super) fn resume_home(&mut self, own: Option<OperationId>, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        self.set_suspended(false, outcome);
        self.planned.home = Home::default();
        outcome.start = own.map(|operation| (operation, OperationKind::UpdateCluster));
        outcome.end = own.map(|operation| (operation, None));
        Ok(())
    }

    fn set_suspended(&mut self, suspended: bool, outcome: &mut Outcome) {
        match (std::mem::replace(&mut self.planned.home.suspended, suspended), suspended) {
            (false, true) => {
                outcome.event(EventKind::HomeSuspended, "an operator chose the leader, so it stays there".into())
            }
            (true, false) => outcome.event(EventKind::HomeResumed, "leader_regions applies again".into()),
            _ => {}
        }
    }
}

impl Record {
    /// Updates `cluster.planned.home` after a change. New `leader_regions` start without a history.
    pub(super) fn note_change_for_home(
        &self,
        before: &ClusterRecord,
        cluster: &mut ClusterRecord,
        change: &ClusterChange,
        outcome: &mut Outcome,
    ) {
        if cluster.spec.leader_regions != before.spec.leader_regions {
            cluster.planned.home = Home::default();
        }
        let (ClusterChange::EndSwitchover { failure }, Some(ended)) = (change, &before.switchover) else { return };
        let was_chosen = cluster.planned.home.chosen_by.take() == Some(ended.operation);
        let node = cluster.members.get(&ended.to).and_then(|member| self.nodes.get(&member.node));
        if let Some(node) = node.filter(|_| was_chosen && failure.is_none()) {
            cluster.set_suspended(cluster.spec.home_rank(&node.region) > 0, outcome);
        }
    }

    /// Refuses a new member in a region that `members_in` does not name. The node's region may have changed since it was placed.
    pub(super) fn check_members_in(&self, spec: &ClusterSpec, added: &[MemberRecord]) -> Result<(), Refusal> {
        let mut nodes = added.iter().filter_map(|member| self.nodes.get(&member.node));
        match nodes.find(|node| spec.members_allowed_in(&node.region) == Some(0)) {
            Some(node) => Err(conflict(format!(
                "node {} is in region {}, but members_in is {}; choose a node in one of those regions",
                node.name,
                node.region,
                spec.members_in_as_text()
            ))),
            None => Ok(()),
        }
    }
}
