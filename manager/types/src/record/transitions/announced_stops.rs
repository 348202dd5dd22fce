//! Records that a member is about to stop by plan, so that its node runs the hook `pre-stop`.

use crate::hooks::{AnnouncedStop, StopCause};
use crate::ids::MemberId;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::member::Standing;

impl ClusterRecord {
    /// The planned change that may stop this member now, if any.
    pub fn stop_cause(&self, member: MemberId) -> Option<StopCause> {
        let held = self.members.get(&member).filter(|_| self.lifecycle == Lifecycle::Active && self.is_confirmed())?;
        if self.leadership.leader() == Some(member) {
            let switchover = self.switchover.as_ref().filter(|switchover| switchover.epoch == self.epoch)?;
            return Some(StopCause::Switchover { operation: switchover.operation });
        }
        if let Some(task) =
            self.member_operation(member).filter(|task| task.stage == crate::record::MemberStage::Waiting)
        {
            return Some(StopCause::ByHand { operation: task.operation });
        }
        match &self.restart {
            Some(restart) => Some(StopCause::Restart { operation: restart.operation, restarts: held.restarts }),
            None => (held.standing == Standing::Leaving).then_some(StopCause::Removal),
        }
    }

    /// The member's announced stop. It ends when the member is told to restart or leave, when the change is called off, and in a new epoch.
    pub fn announced_stop(&self, member: MemberId) -> Option<AnnouncedStop> {
        let stop = self.planned.stops.get(&member)?;
        (stop.epoch == self.epoch && self.stop_cause(member) == Some(stop.cause)).then_some(*stop)
    }

    pub(super) fn announce_stop(&mut self, member: MemberId) -> Result<(), Refusal> {
        let cause = self.stop_cause(member).ok_or_else(|| conflict("no planned change is about to stop the member"))?;
        self.planned.stops.insert(member, AnnouncedStop { cause, epoch: self.epoch, revision: self.revision });
        Ok(())
    }

    pub(super) fn drop_ended_stops(&mut self) {
        let members = self.planned.stops.keys();
        self.planned.stops = members.filter_map(|member| Some((*member, self.announced_stop(*member)?))).collect();
    }
}
