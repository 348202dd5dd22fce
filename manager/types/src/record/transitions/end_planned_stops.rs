//! Ends restarts early: when an operator cancels one, and when a change of the spec is to let commits go on.

use super::outcome::Outcome;
use crate::ids::OperationId;
use crate::record::command::ClusterChange;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;

impl ClusterRecord {
    /// The operation of the running restart, or else of the planned one, and the change that cancels it. Every build knows these changes.
    /// Propose it only at this revision: a restart that ended without its switchover would leave that switchover open for ever.
    pub fn restart_cancellation(&self) -> Result<(OperationId, ClusterChange), Refusal> {
        let failure = Some("it was cancelled".to_string());
        match (&self.restart, self.switchover.as_ref().filter(|switchover| switchover.for_restart)) {
            (Some(_), Some(switchover)) if switchover.draining => Err(conflict(
                "the leader is stopping for its restart, which cannot be taken back; try again when a leader serves",
            )),
            (Some(restart), Some(_)) => Ok((restart.operation, ClusterChange::EndSwitchover { failure })),
            (Some(restart), None) => Ok((restart.operation, ClusterChange::EndRestart { failure })),
            (None, _) => match self.planned.restart {
                Some(planned) => Ok((planned, ClusterChange::CancelPlannedRestart)),
                None => Err(conflict("no restart is under way or planned")),
            },
        }
    }

    /// A spec whose commits need fewer standbys is a repair, so it ends the operations that would block it. They may be waiting for the
    /// very standbys that it gives up. This needs the format version [`crate::record::RIGHTS`].
    pub(super) fn make_way_for_repair(&mut self, change: &ClusterChange, outcome: &mut Outcome) {
        use ClusterChange::{ChangeMembers, ChangeSettings, UpdateSpec};
        let (UpdateSpec { spec, .. } | ChangeMembers { spec, .. } | ChangeSettings { spec, .. }) = change else {
            return;
        };
        if spec.needed() >= self.spec.needed() || self.switchover.is_some() {
            return;
        }
        let why = "the spec now asks for fewer synchronous standbys";
        if let Some(restart) = self.restart.take() {
            outcome.event("restart_ended", format!("restart: failed: {why}"));
            outcome.also_end.push((restart.operation, Some(why.to_string())));
        }
        if let Some(scheduled) = self.planned.scheduled.take_if(|_| spec.members != self.spec.members) {
            outcome.event("switchover_cancelled", format!("the scheduled switchover was not done: {why}"));
            outcome.also_end.push((scheduled.operation, Some(why.to_string())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::{APP, change, confirmed, member};
    use crate::record::{OperationState, RIGHTS, Record};
    use crate::spec::ClusterSpec;

    const RESTART: OperationId = OperationId::from_u128(8);

    fn restarting() -> Record {
        let mut record = confirmed();
        change(&mut record, ClusterChange::RequestRestart { operation: RESTART }).unwrap();
        record
    }

    fn has_failed(record: &Record) -> bool {
        let app = &record.clusters[&APP];
        let is_failed = matches!(record.operations[&RESTART].state, OperationState::Failed { .. });
        is_failed && app.restart.is_none() && app.switchover.is_none()
    }

    #[test]
    fn a_restart_can_be_cancelled_until_the_leader_stops() {
        let mut switching = restarting();
        change(&mut switching, ClusterChange::RestartLeader { to: member(2) }).unwrap();
        let mut stopping = switching.clone();
        change(&mut stopping, ClusterChange::DrainLeader).unwrap();
        assert!(stopping.clusters[&APP].restart_cancellation().is_err());
        for mut record in [restarting(), switching] {
            let (operation, cancel) = record.clusters[&APP].restart_cancellation().unwrap();
            change(&mut record, cancel).unwrap();
            assert!(operation == RESTART && has_failed(&record));
        }
    }

    #[test]
    fn fewer_synchronous_standbys_end_a_restart_but_not_in_an_older_format() {
        let ask = |form: u32, members: u8| {
            let mut record = Record { form, ..restarting() };
            let spec = Box::new(ClusterSpec { members, ..record.clusters[&APP].spec.clone() });
            let (operation, added) = (OperationId::from_u128(9), Vec::new());
            change(&mut record, ClusterChange::ChangeMembers { operation, spec, added, consumer_password: None })
                .map(|_| has_failed(&record))
                .map_err(|refusal| refusal.to_string())
        };
        assert_eq!(ask(RIGHTS, 1), Ok(true));
        let refusal =
            "a restart is under way; wait for it to end, or cancel it with `pgstead cluster restart app --cancel`";
        assert_eq!([ask(RIGHTS - 1, 1), ask(RIGHTS, 2)], [Err(refusal.to_string()), Err(refusal.to_string())]);
    }
}
