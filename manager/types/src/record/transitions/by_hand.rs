//! Records the restart, stop, start or rebuild of one member. A member stops for good, or loses its volume, only while no election and no
//! commit counts on it.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::by_hand::{ByHandStep, MemberAction, MemberOperation, MemberStage};
use crate::record::state::cluster::ClusterRecord;
use crate::record::{CANCELLED, ClusterChange, OperationKind};

impl ClusterRecord {
    /// The member's running operation. A hold ends with its epoch.
    pub fn member_operation(&self, member: MemberId) -> Option<MemberOperation> {
        let held = *self.planned.by_hand.running.get(&member)?;
        let is_outdated = matches!(held.stage, MemberStage::Held { epoch, .. } if epoch != self.epoch);
        Some(if is_outdated { MemberOperation { stage: MemberStage::Waiting, ..held } } else { held })
    }

    /// Whether an operator has stopped the member. It neither promises nor is replaced.
    pub fn is_stopped(&self, member: MemberId) -> bool {
        self.planned.by_hand.stopped.contains(&member)
    }

    /// Whether the member's host is in maintenance or shuts down.
    pub fn is_away(&self, member: MemberId) -> bool {
        self.planned.by_hand.away.contains(&member)
    }

    /// Whether the member's Postgres must not run: it is stopped, gets checksums, or its volume is about to be deleted.
    pub fn stays_down(&self, member: MemberId) -> bool {
        self.is_stopped(member)
            || self.member_operation(member).is_some_and(|it| matches!(it.stage, MemberStage::Held { .. }))
    }

    /// Whether the member is down by plan, or will be soon. It leaves the sync set if commits can do without it, and takes over from no leader.
    pub fn withdraws(&self, member: MemberId) -> bool {
        let is_to_stop = |it: MemberOperation| {
            matches!(it.action, MemberAction::Stop | MemberAction::Rebuild | MemberAction::Checksums)
                && it.stage != MemberStage::Begun
        };
        self.is_stopped(member) || self.is_away(member) || self.member_operation(member).is_some_and(is_to_stop)
    }

    /// Whether the daemon process `session` may delete the member's volume for a rebuild.
    pub fn may_delete_volume(&self, member: MemberId, session: u64) -> bool {
        let released = MemberStage::Held { epoch: self.epoch, released: Some(session) };
        self.is_confirmed() && self.member_operation(member).is_some_and(|it| it.stage == released)
    }

    /// Whether the member is held down for `pg_checksums`.
    pub fn awaits_checksums(&self, member: MemberId) -> bool {
        self.member_operation(member)
            .is_some_and(|it| it.action == MemberAction::Checksums && matches!(it.stage, MemberStage::Held { .. }))
    }

    /// Whether the member leads, or an election or a commit may count on it.
    pub fn counts_on(&self, member: MemberId) -> bool {
        !self.is_confirmed()
            || self.configs.iter().any(|config| {
                config.leader.member == member
                    || config.target.is_some()
                    || config.sync_set.members.iter().any(|one| one.member == member)
            })
    }

    /// The change that begins an operator's action. The only member of a cluster restarts as in a rolling restart.
    pub fn by_hand(&self, operation: OperationId, member: MemberId, action: MemberAction) -> ClusterChange {
        match action {
            MemberAction::Restart if self.members.len() == 1 => ClusterChange::RequestRestart { operation },
            _ => ClusterChange::ByHand { member, step: ByHandStep::Request { operation, action } },
        }
    }

    pub(super) fn take_by_hand_step(
        &mut self,
        member: MemberId,
        step: &ByHandStep,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let name = self.members.get(&member).ok_or_else(|| not_found("member", member))?.name.clone();
        let mut task = match step {
            ByHandStep::Request { operation, action } => {
                return self.request_by_hand(*operation, member, *action, outcome);
            }
            ByHandStep::SetAway { away } => {
                let all = &mut self.planned.by_hand.away;
                let is_new = if *away { all.insert(member) } else { all.remove(&member) };
                return if is_new { Ok(()) } else { Err(conflict("the record says that already")) };
            }
            _ => {
                self.member_operation(member).ok_or_else(|| conflict(format!("no operation of {name} is under way")))?
            }
        };
        let is_spared = !self.counts_on(member);
        match (step, task.action, task.stage) {
            (ByHandStep::End { failure }, ..) => return self.end_by_hand(member, failure.as_deref(), outcome),
            (ByHandStep::HandOver { to }, _, MemberStage::Waiting)
                if !task.handed_over && self.leadership.leader() == Some(member) =>
            {
                self.request_switchover(task.switchover(), *to, outcome)?;
                task.handed_over = true;
            }
            (ByHandStep::Hold, MemberAction::Rebuild | MemberAction::Checksums, MemberStage::Waiting) if is_spared => {
                task.stage = MemberStage::Held { epoch: self.epoch, released: None };
            }
            (ByHandStep::Release { session }, MemberAction::Rebuild, MemberStage::Held { epoch, .. }) if is_spared => {
                task.stage = MemberStage::Held { epoch, released: Some(*session) };
            }
            (ByHandStep::Retreat, _, MemberStage::Held { .. }) => task.stage = MemberStage::Waiting,
            (ByHandStep::Begin, MemberAction::Restart, MemberStage::Waiting)
                if self.leadership.leader() != Some(member) =>
            {
                // A leader has restarted in its switchover.
                self.members.entry(member).and_modify(|held| held.restarts += u32::from(!task.handed_over));
                task.stage = MemberStage::Begun;
            }
            (ByHandStep::Begin, MemberAction::Stop, MemberStage::Waiting) if is_spared => {
                self.planned.by_hand.stopped.insert(member);
                task.stage = MemberStage::Begun;
            }
            (ByHandStep::Begin, MemberAction::Rebuild, MemberStage::Waiting | MemberStage::Held { .. })
            | (ByHandStep::Begin, MemberAction::Checksums, MemberStage::Held { .. }) => {
                self.planned.by_hand.stopped.remove(&member);
                task.stage = MemberStage::Begun;
            }
            _ => return Err(conflict(format!("the {} of {name} cannot take that step now", task.action.noun()))),
        }
        self.planned.by_hand.running.insert(member, task);
        Ok(())
    }

    fn request_by_hand(
        &mut self,
        operation: OperationId,
        member: MemberId,
        action: MemberAction,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        let (name, cluster) = (self.member_name(member), self.spec.name.clone());
        let running = self.member_operation(member).map(|task| task.action);
        match action {
            // A start is a repair, so nothing blocks it.
            MemberAction::Start if running == Some(MemberAction::Stop) => {
                self.end_by_hand(member, Some(CANCELLED), outcome)?
            }
            MemberAction::Start if running.is_some() => self.check_free(Request::ByHand)?,
            MemberAction::Start if self.is_stopped(member) => _ = self.planned.by_hand.stopped.remove(&member),
            MemberAction::Start => {
                return Err(conflict(format!(
                    "{name} is not stopped; if it is down, `pgstead cluster show {cluster}` says why"
                )));
            }
            MemberAction::Restart | MemberAction::Stop | MemberAction::Checksums if self.is_stopped(member) => {
                return Err(conflict(format!("{name} is stopped; `pgstead member start {name}` starts it")));
            }
            _ if self.members.len() == 1 => {
                return Err(conflict(format!(
                    "{name} is the only member, and has the only copy of the data; add one first with `pgstead cluster update \
                     {cluster} --members 2`"
                )));
            }
            _ if self.is_leaving(member) || self.is_moved(member) => {
                return Err(conflict(format!(
                    "{name} is leaving the cluster, or is part of a move; wait for that to finish"
                )));
            }
            _ => self.check_free(Request::ByHand)?,
        }
        let stage = if action == MemberAction::Start { MemberStage::Begun } else { MemberStage::Waiting };
        self.planned.by_hand.running.insert(member, MemberOperation { operation, action, handed_over: false, stage });
        outcome.start = Some((operation, OperationKind::Member(action)));
        outcome.event_of(member, EventKind::MemberOperationRequested, format!("{} of {name} requested", action.noun()));
        Ok(())
    }

    /// A cancelled stop lets the member run again. The switchover of its hand-over ends too, unless the leader has begun to stop.
    fn end_by_hand(&mut self, member: MemberId, failure: Option<&str>, outcome: &mut Outcome) -> Result<(), Refusal> {
        let Some(task) = self.planned.by_hand.running.remove(&member) else { return Ok(()) };
        if task.action == MemberAction::Stop && failure == Some(CANCELLED) {
            self.planned.by_hand.stopped.remove(&member);
        }
        let text = format!("{} of {}: {}", task.action.noun(), self.member_name(member), outcome.result(failure));
        let failure = failure.map(str::to_string);
        if self.switchover.as_ref().is_some_and(|held| held.operation == task.switchover() && !held.draining) {
            self.change(&ClusterChange::EndSwitchover { failure: failure.clone() }, outcome)?;
        }
        outcome.keep_end();
        outcome.event_of(member, EventKind::MemberOperationEnded, text);
        outcome.end = Some((task.operation, failure));
        Ok(())
    }

    /// Runs after every change. A member that has left the cluster takes its operation and its marks along.
    pub(super) fn settle_by_hand(&mut self, outcome: &mut Outcome) {
        // Only the decisions for a cluster with a leader carry these operations on.
        let has_leader = self.leadership.head().is_none() && self.check_active().is_ok();
        let (members, by_hand) = (&self.members, &mut self.planned.by_hand);
        by_hand.stopped.retain(|member| members.contains_key(member));
        by_hand.away.retain(|member| members.contains_key(member));
        for (member, task) in std::mem::take(&mut by_hand.running) {
            let is_done =
                task.stage == MemberStage::Begun && matches!(task.action, MemberAction::Start | MemberAction::Stop);
            match (members.contains_key(&member), has_leader) {
                (true, true) => _ = by_hand.running.insert(member, task),
                (true, false) => {
                    let failure = (!is_done).then(|| "the cluster was deleted or demoted meanwhile".to_string());
                    outcome.also_end.push((task.operation, failure));
                }
                (false, _) => {
                    outcome.also_end.push((task.operation, Some("the member has left the cluster".to_string())))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::Epoch;
    use crate::record::tests::{APP, begin, change, confirmed, first_incarnation, member};
    use crate::record::{Applied, Cancellable, OPERATOR, Record};

    const OPERATION: OperationId = OperationId::from_u128(8);

    fn step(record: &mut Record, number: u128, step: ByHandStep) -> Result<Applied, Refusal> {
        change(record, ClusterChange::ByHand { member: member(number), step })
    }

    fn asked(number: u128, action: MemberAction) -> Record {
        let mut record = Record { form: OPERATOR, ..confirmed() };
        record.clusters.get_mut(&APP).unwrap().creating = None;
        step(&mut record, number, ByHandStep::Request { operation: OPERATION, action }).unwrap();
        record
    }

    fn leave_set(record: &mut Record, number: u128) {
        record.clusters.get_mut(&APP).unwrap().configs[0].sync_set.members.remove(&first_incarnation(number));
    }

    #[test]
    fn a_volume_is_released_only_outside_the_sync_set_and_for_one_daemon_and_epoch() {
        assert!(step(&mut asked(1, MemberAction::Rebuild), 1, ByHandStep::Hold).is_err(), "it leads");
        let mut record = asked(2, MemberAction::Rebuild);
        assert!(step(&mut record, 2, ByHandStep::Hold).is_err(), "it counts");
        leave_set(&mut record, 2);
        assert!(step(&mut record, 2, ByHandStep::Release { session: 7 }).is_err(), "it is not held");
        step(&mut record, 2, ByHandStep::Hold).unwrap();
        step(&mut record, 2, ByHandStep::Release { session: 7 }).unwrap();
        assert_eq!([7, 8].map(|session| record.clusters[&APP].may_delete_volume(member(2), session)), [true, false]);
        change(&mut record, begin(2)).unwrap();
        let app = &record.clusters[&APP];
        assert!(app.epoch == Epoch(2) && !app.may_delete_volume(member(2), 7) && !app.stays_down(member(2)));
    }

    #[test]
    fn a_hold_for_checksums_releases_no_volume_and_ends_with_its_epoch() {
        let mut record = asked(2, MemberAction::Checksums);
        assert!(step(&mut record, 2, ByHandStep::Hold).is_err(), "it counts");
        leave_set(&mut record, 2);
        step(&mut record, 2, ByHandStep::Hold).unwrap();
        assert!(record.clusters[&APP].awaits_checksums(member(2)));
        assert!(step(&mut record, 2, ByHandStep::Release { session: 7 }).is_err());
        change(&mut record, begin(2)).unwrap();
        assert!(!record.clusters[&APP].stays_down(member(2)));
    }

    #[test]
    fn a_start_needs_no_leader_and_a_stopped_member_blocks_a_restart() {
        let mut record = asked(2, MemberAction::Stop);
        assert!(step(&mut record, 2, ByHandStep::Begin).is_err(), "it counts");
        let other = ByHandStep::Request { operation: OperationId::from_u128(9), action: MemberAction::Stop };
        assert!(step(&mut record, 3, other).unwrap_err().to_string().contains("`pgstead member stop app-2 --cancel`"));
        leave_set(&mut record, 2);
        step(&mut record, 2, ByHandStep::Begin).unwrap();
        step(&mut record, 2, ByHandStep::End { failure: None }).unwrap();
        let restart = ClusterChange::RequestRestart { operation: OperationId::from_u128(9) };
        assert!(change(&mut record, restart).unwrap_err().to_string().contains("`pgstead member start app-2`"));
        change(&mut record, begin(2)).unwrap();
        let start = ByHandStep::Request { operation: OperationId::from_u128(10), action: MemberAction::Start };
        assert!(step(&mut record, 3, start.clone()).is_err() && step(&mut record, 2, start).is_ok());
        assert!(!record.clusters[&APP].is_stopped(member(2)));
    }

    #[test]
    fn a_released_volume_cannot_be_kept_and_a_demotion_ends_the_operation() {
        let mut record = asked(2, MemberAction::Rebuild);
        leave_set(&mut record, 2);
        step(&mut record, 2, ByHandStep::Hold).unwrap();
        step(&mut record, 2, ByHandStep::Release { session: 7 }).unwrap();
        assert!(record.cancellation(&record.clusters[&APP], Cancellable::Member(member(2))).is_err());
        record.clusters.get_mut(&APP).unwrap().leadership = crate::record::Leadership::Sealed { head: member(1) };
        step(&mut record, 3, ByHandStep::SetAway { away: true }).unwrap();
        assert!(record.clusters[&APP].member_operation(member(2)).is_none());
        assert!(matches!(record.operations[&OPERATION].state, crate::record::OperationState::Failed { .. }));
    }

    #[test]
    fn a_cancellation_also_ends_the_hand_over() {
        let mut record = asked(1, MemberAction::Stop);
        step(&mut record, 1, ByHandStep::HandOver { to: member(2) }).unwrap();
        let (_, cancel) = record.cancellation(&record.clusters[&APP], Cancellable::Member(member(1))).unwrap();
        change(&mut record, cancel).unwrap();
        assert_eq!(record.operations.values().filter(|held| held.state.is_cancelled()).count(), 2);
        assert!(record.clusters[&APP].switchover.is_none() && record.clusters[&APP].planned.by_hand.is_unused());
    }
}
