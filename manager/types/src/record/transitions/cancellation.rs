//! Finds the change that cancels an operation, or says why it is too late. Moves, major upgrades and promotions have their own.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::activity::LEADER_STOPS;
use crate::record::command::ClusterChange;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::leadership::{EpochReason, Leadership};
use crate::record::state::minor_version::{MinorChange, MinorPhase};
use crate::record::{CANCELLED, OperationKind, RIGHTS, Record};

/// The operations that one change of their cluster cancels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cancellable {
    /// The running restart, or else the planned one.
    Restart,
    /// The running switchover, or else the scheduled one.
    Switchover,
    ForcedFailover,
    MinorUpgrade,
    /// The restart, stop, start or rebuild of this member.
    Member(MemberId),
}

impl Record {
    /// The operation, and the change that cancels it. Propose it only at this revision of the cluster, because the next one may be past
    /// the point of no return.
    pub fn cancellation(
        &self,
        cluster: &ClusterRecord,
        what: Cancellable,
    ) -> Result<(OperationId, ClusterChange), Refusal> {
        match what {
            Cancellable::Restart => cluster.restart_cancellation(),
            Cancellable::Switchover => cluster.switchover_cancellation(),
            Cancellable::MinorUpgrade => cluster.minor_cancellation(),
            Cancellable::Member(_) if cluster.members.len() == 1 => cluster.restart_cancellation(),
            Cancellable::Member(member) => {
                let none = || conflict(format!("no operation of {} is under way", cluster.member_name(member)));
                let crate::record::MemberOperation { operation, stage, .. } =
                    cluster.member_operation(member).ok_or_else(none)?;
                if matches!(stage, crate::record::MemberStage::Held { released: Some(_), .. }) {
                    return Err(conflict(
                        "its volume is being deleted, which cannot be taken back; the copy begins when that is done",
                    ));
                }
                Ok((
                    operation,
                    ClusterChange::ByHand { member, step: crate::record::ByHandStep::End { failure: cancelled() } },
                ))
            }
            Cancellable::ForcedFailover => {
                let operation = cluster.undecided_force()?;
                self.check_format(RIGHTS)?;
                Ok((operation, ClusterChange::CancelForcedFailover { operation }))
            }
        }
    }

    /// The change of `taker` that abandons its rollback, and lets the old cluster admit clients again. It deletes a cluster that was made
    /// for the rollback. A cluster that an earlier rollback has kept aside stays so.
    pub fn rollback_abandonment(&self, taker: &ClusterRecord, operation: OperationId, why: String) -> ClusterChange {
        match taker.aside {
            Some(_) => ClusterChange::CancelPlace { operation, why },
            None if self.has_format(RIGHTS) => ClusterChange::AbandonRollback { operation, why },
            None => ClusterChange::RequestDelete { operation: OperationId::from_u128(taker.id.as_uuid().as_u128()) },
        }
    }

    /// Deleting a cluster again cancels its undelete, which may wait for a lost member. This needs the format version [`RIGHTS`].
    pub(super) fn cancel_undelete(&self, cluster: &mut ClusterRecord, change: &ClusterChange, outcome: &mut Outcome) {
        let is_undelete = |id: &mut OperationId| {
            self.operations.get(&*id).is_some_and(|operation| operation.kind == OperationKind::UndeleteCluster)
        };
        if matches!(change, ClusterChange::DeleteForNow { .. }) {
            outcome.also_end.extend(cluster.creating.take_if(is_undelete).map(|id| (id, cancelled())));
        }
    }
}

fn cancelled() -> Option<String> {
    Some(CANCELLED.to_string())
}

impl ClusterRecord {
    /// Every build knows these changes. A restart that ended without its switchover would leave that switchover open for ever.
    pub fn restart_cancellation(&self) -> Result<(OperationId, ClusterChange), Refusal> {
        let failure = cancelled();
        match (&self.restart, self.switchover.as_ref().filter(|switchover| switchover.for_restart)) {
            (Some(_), Some(switchover)) if switchover.draining => Err(too_late()),
            (Some(restart), Some(_)) => Ok((restart.operation, ClusterChange::EndSwitchover { failure })),
            (Some(restart), None) => Ok((restart.operation, ClusterChange::EndRestart { failure })),
            (None, _) => match self.planned.restart {
                Some(planned) => Ok((planned, ClusterChange::CancelPlannedRestart)),
                None => Err(conflict("no restart is under way or planned")),
            },
        }
    }

    /// This also cancels a demotion whose leader still runs.
    fn switchover_cancellation(&self) -> Result<(OperationId, ClusterChange), Refusal> {
        let own = self.switchover.as_ref().filter(|it| !it.for_restart && !self.is_sealed_for_upgrade());
        match (own, &self.planned.scheduled) {
            (Some(switchover), _) if switchover.draining => Err(too_late()),
            (Some(switchover), _) => Ok((switchover.operation, ClusterChange::EndSwitchover { failure: cancelled() })),
            (None, Some(scheduled)) => {
                Ok((scheduled.operation, ClusterChange::CancelSwitchover { operation: scheduled.operation }))
            }
            (None, None) if self.switchover.is_some() => Err(conflict(format!(
                "this switchover is a step of another operation; {}",
                crate::record::Activity::Switchover.way_out(self)
            ))),
            (None, None) => Err(conflict("no switchover is scheduled or under way")),
        }
    }

    fn minor_cancellation(&self) -> Result<(OperationId, ClusterChange), Refusal> {
        let name = &self.spec.name;
        let upgrade = self.planned.minor.running();
        let upgrade = upgrade.ok_or_else(|| conflict(format!("no upgrade of {name} is under way")))?;
        let operation = upgrade.operation;
        if upgrade.phase != MinorPhase::Restarting {
            let minor = MinorChange::End { operation, failure: cancelled() };
            return Ok((operation, ClusterChange::MinorVersion { minor }));
        }
        if self.restart.as_ref().map(|restart| restart.operation) != upgrade.restart {
            return Err(conflict(format!(
                "the restart is over, and the upgrade ends by itself when the last member has started; `pgstead cluster upgrade \
                 {name} --minor --undo` goes back then"
            )));
        }
        // The upgrade ends with the failure of its restart.
        Ok((operation, self.restart_cancellation()?.1))
    }

    /// The operation of a forced failover that has given up no data yet.
    fn undecided_force(&self) -> Result<OperationId, Refusal> {
        let forced = self.forced.last().filter(|forced| !forced.ended);
        let forced = forced.ok_or_else(|| conflict("no forced failover is under way"))?;
        match self.leadership {
            Leadership::Electing { reason: EpochReason::Forced, .. } => Ok(forced.operation),
            _ => Err(conflict(
                "the forced election is over, which cannot be taken back; the failover ends by itself when a leader serves, usually \
                 within seconds",
            )),
        }
    }

    /// The epoch stays open, because members may have promised it. No commit is given up in it any more.
    pub(super) fn cancel_forced(&mut self, operation: OperationId, outcome: &mut Outcome) -> Result<(), Refusal> {
        if self.undecided_force()? != operation {
            return Err(conflict("another forced failover has taken its place"));
        }
        self.forced.pop();
        self.leadership = Leadership::Electing { reason: EpochReason::NodeLost, preferred: None };
        let message =
            format!("the forced failover was cancelled; epoch {} waits for an election that loses nothing", self.epoch);
        outcome.event(EventKind::FailoverCancelled, message);
        outcome.end = Some((operation, cancelled()));
        Ok(())
    }
}

fn too_late() -> Refusal {
    conflict(LEADER_STOPS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::Epoch;
    use crate::record::tests::{APP, change, choice, confirmed, member};
    use crate::record::{Deleted, ForcedLoss};
    use crate::time::WallTime;
    use std::time::Duration;

    const OPERATION: OperationId = OperationId::from_u128(8);

    fn after(changes: Vec<ClusterChange>) -> Record {
        let mut record = Record { form: RIGHTS, ..confirmed() };
        record.clusters.get_mut(&APP).unwrap().creating = None;
        changes.into_iter().for_each(|one| _ = change(&mut record, one).unwrap());
        record
    }

    fn cancel(mut record: Record, what: Cancellable) -> Result<Record, String> {
        let (operation, cancel) = record.cancellation(&record.clusters[&APP], what).map_err(|why| why.to_string())?;
        change(&mut record, cancel).unwrap();
        assert!(operation == OPERATION && record.operations[&OPERATION].state.is_cancelled());
        Ok(record)
    }

    fn last_event(record: &Record) -> &str {
        &record.events.back().unwrap().message
    }

    #[test]
    fn a_restart_and_a_switchover_can_be_cancelled_until_the_leader_stops() {
        let restart = ClusterChange::RequestRestart { operation: OPERATION };
        let switchover = ClusterChange::RequestSwitchover { operation: OPERATION, to: member(2) };
        let of_leader = vec![restart.clone(), ClusterChange::RestartLeader { to: member(2) }];
        assert!(
            cancel(after(of_leader.clone()), Cancellable::Switchover).unwrap_err().contains("restart app --cancel")
        );
        let older = Record { form: RIGHTS - 1, ..after(vec![restart.clone()]) };
        assert_eq!(last_event(&cancel(older, Cancellable::Restart).unwrap()), "restart: failed: it was cancelled");
        assert_eq!(last_event(&cancel(after(vec![restart]), Cancellable::Restart).unwrap()), "restart: cancelled");
        for (changes, what) in [(of_leader, Cancellable::Restart), (vec![switchover], Cancellable::Switchover)] {
            let mut record = after(changes);
            let cancelled = cancel(record.clone(), what).unwrap();
            let app = &cancelled.clusters[&APP];
            assert!(
                app.restart.is_none() && app.switchover.is_none() && last_event(&cancelled).ends_with(": cancelled")
            );
            change(&mut record, ClusterChange::DrainLeader).unwrap();
            assert!(cancel(record, what).unwrap_err().contains("cannot be taken back"));
        }
    }

    #[test]
    fn a_forced_failover_can_be_cancelled_until_its_leader_is_chosen() {
        let (at, by, loss) = (WallTime(0), "ann".to_string(), ForcedLoss::default());
        let force = ClusterChange::ForceEpoch { at, epoch: Epoch(5), operation: OPERATION, to: member(2), by, loss };
        let mut cancelled = cancel(after(vec![force.clone()]), Cancellable::ForcedFailover).unwrap();
        assert_eq!((cancelled.clusters[&APP].epoch, cancelled.clusters[&APP].forced.len()), (Epoch(5), 0));
        let mut alone = choice(5, 2, &[], 9);
        if let ClusterChange::Choose { sync_set, .. } = &mut alone {
            sync_set.needed = 0;
        }
        assert!(change(&mut cancelled, alone.clone()).is_err(), "the consent to commit without a standby is gone");
        let chosen = after(vec![force.clone(), alone]);
        assert!(cancel(chosen, Cancellable::ForcedFailover).unwrap_err().contains("cannot be taken back"));
        assert!(cancel(Record { form: RIGHTS - 1, ..after(vec![force]) }, Cancellable::ForcedFailover).is_err());
    }

    #[test]
    fn a_deletion_cancels_an_undelete_but_not_in_an_older_format() {
        let delete = |number: u128| ClusterChange::DeleteForNow {
            operation: OperationId::from_u128(number),
            deleted: Deleted::new(OperationId::from_u128(number + 1), WallTime(0), Duration::from_secs(1)),
        };
        let mut record = after(vec![delete(20), ClusterChange::Undelete { operation: OPERATION }]);
        assert!(change(&mut Record { form: RIGHTS - 1, ..record.clone() }, delete(30)).is_err());
        change(&mut record, delete(30)).unwrap();
        assert!(record.operations[&OPERATION].state.is_cancelled() && record.clusters[&APP].deleted().is_some());
    }
}
