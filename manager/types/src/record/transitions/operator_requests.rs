//! Records operators' requests to change the leader: scheduled switchovers, the last completed switchover, and forced failovers.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{Incarnation, MemberId, OperationId};
use crate::position::Epoch;
use crate::record::activity::Request;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::leadership::{EpochReason, ForcedEpoch, ForcedLoss, Leadership};
use crate::record::state::pending_requests::{PastSwitchover, ScheduledSwitchover};
use crate::record::{OperationKind, Refusal};
use crate::time::WallTime;
use std::collections::BTreeSet;

/// The longest name, in bytes, that the requester of a forced failover may give.
pub const ASKED_BY_MAX: usize = 100;

impl ClusterRecord {
    pub(crate) fn schedule_switchover(
        &mut self,
        scheduled: &ScheduledSwitchover,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        if self.planned.scheduled.is_some() {
            return Err(conflict("a switchover is scheduled already; cancel that one first"));
        }
        if let Some(to) = scheduled.to.filter(|to| !self.members.contains_key(to)) {
            return Err(not_found("member", to));
        }
        if let Some(to) = scheduled.to.filter(|to| self.is_leaving(*to)) {
            return Err(conflict(format!("{} is leaving the cluster; choose another one", self.member_name(to))));
        }
        if self.members_surplus() > 0 {
            return Err(conflict("members are leaving the cluster; schedule the switchover when that is done"));
        }
        if scheduled.not_before >= scheduled.not_after {
            return Err(conflict("the switchover window ends before it begins"));
        }
        let whom = scheduled.to.map_or_else(|| "the closest standby".to_string(), |to| self.member_name(to));
        let message = format!("switchover to {whom} scheduled for {} to {}", scheduled.not_before, scheduled.not_after);
        outcome.event(EventKind::SwitchoverScheduled, message);
        outcome.start = Some((scheduled.operation, OperationKind::Switchover));
        self.planned.scheduled = Some(scheduled.clone());
        Ok(())
    }

    /// Drops a scheduled switchover that has not begun, and fails its operation.
    pub(crate) fn drop_scheduled(
        &mut self,
        operation: OperationId,
        kind: EventKind,
        why: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        match self.planned.scheduled.take() {
            Some(held) if held.operation == operation => {
                outcome.event(kind, format!("the scheduled switchover was not done: {why}"));
                outcome.end = Some((operation, Some(why.to_string())));
                Ok(())
            }
            _ => Err(conflict("no such switchover is scheduled (any more)")),
        }
    }

    pub(crate) fn begin_scheduled(
        &mut self,
        operation: OperationId,
        to: MemberId,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_free(Request::ChangeLeader)?;
        match self.planned.scheduled.take() {
            Some(held) if held.operation == operation && held.to.is_none_or(|asked| asked == to) => {
                if held.to.is_some() {
                    self.note_chosen(operation);
                }
                self.begin_switchover(operation, to, false, outcome)
            }
            _ => Err(conflict("no such switchover is scheduled (any more)")),
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one change")]
    pub(crate) fn force_epoch(
        &mut self,
        at: WallTime,
        epoch: Epoch,
        operation: OperationId,
        to: MemberId,
        by: &str,
        loss: &ForcedLoss,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        if !self.members.contains_key(&to) {
            return Err(not_found("member", to));
        }
        if by.len() > ASKED_BY_MAX {
            return Err(conflict(format!("the requester's name must be at most {ASKED_BY_MAX} bytes")));
        }
        self.begin_epoch(epoch, EpochReason::Forced, Some(to), outcome)?;
        let missing: Vec<String> = loss.missing.iter().map(|member| self.member_name(*member)).collect();
        let gap = match (loss.bytes, loss.known_end) {
            (Some(bytes), _) => format!("{bytes} of log at least"),
            (None, Some(end)) => format!("how much is not known; a log was seen to reach {end}"),
            (None, None) => "how much is not known".to_string(),
        };
        let message = format!(
            "{by} forced {} to lead in epoch {epoch} and accepted the loss of what only {} may have ({gap})",
            self.member_name(to),
            missing.join(", ")
        );
        outcome.event(EventKind::FailoverForced, message);
        outcome.start = Some((operation, OperationKind::ForcedFailover));
        if let Some(former) = self.forced.last_mut().filter(|former| !former.ended) {
            former.ended = true;
            outcome.also_end.push((former.operation, Some("another forced failover took its place".to_string())));
        }
        self.forced.push(ForcedEpoch {
            epoch,
            at,
            operation,
            by: by.to_string(),
            to,
            loss: loss.clone(),
            retired: BTreeSet::new(),
            ended: false,
        });
        Ok(())
    }

    /// Records the incarnations that a forced failover declares lost, when its leader is chosen.
    pub(crate) fn note_retired(&mut self, epoch: Epoch, retired: BTreeSet<Incarnation>, outcome: &mut Outcome) {
        let names: Vec<String> = retired.iter().map(|incarnation| self.member_name(incarnation.member)).collect();
        if let Some(forced) = self.forced.last_mut().filter(|forced| forced.epoch == epoch) {
            forced.retired = retired;
            if !names.is_empty() {
                let message =
                    format!("epoch {epoch} was forced: the data of {} is not the cluster's any more", names.join(", "));
                outcome.event(EventKind::DataRetired, message);
            }
        }
    }

    /// Ends the operation of a forced failover when an epoch is confirmed.
    pub(crate) fn end_forced(&mut self, leader: MemberId, outcome: &mut Outcome) {
        let name = self.member_name(leader);
        if let Some(forced) = self.forced.last_mut().filter(|forced| !forced.ended) {
            forced.ended = true;
            let failure = (forced.to != leader).then(|| format!("{name} leads instead: its log reaches further"));
            outcome.also_end.push((forced.operation, failure));
        }
    }

    /// Fails all pending requests for the cluster, because it is being deleted.
    pub(crate) fn fail_pending_requests(&mut self, why: &str, outcome: &mut Outcome) {
        self.end_minor_upgrade(Some(why.to_string()), outcome);
        if let Some(scheduled) = self.planned.scheduled.take() {
            outcome.also_end.push((scheduled.operation, Some(why.to_string())));
        }
        if let Some(restart) = self.planned.restart.take() {
            outcome.also_end.push((restart, Some(why.to_string())));
        }
        let by_hand = std::mem::take(&mut self.planned.by_hand.running).into_values();
        outcome.also_end.extend(by_hand.map(|task| (task.operation, Some(why.to_string()))));
        let moves = self.take_moves(|_| true).into_iter();
        outcome.also_end.extend(moves.map(|moving| (moving.operation, Some(why.to_string()))));
        if let Some(place) = self.takes_place.take() {
            outcome.also_end.push((place.operation, Some(why.to_string())));
        }
        if let Some(forced) = self.forced.last_mut().filter(|forced| !forced.ended) {
            forced.ended = true;
            outcome.also_end.push((forced.operation, Some(why.to_string())));
        }
    }

    pub(crate) fn note_switchover_done(&mut self, from: MemberId, to: MemberId) {
        if matches!(self.leadership, Leadership::Confirmed { leader } if leader == to) {
            self.planned.last = Some(PastSwitchover { from, to, epoch: self.epoch });
        }
    }
}
