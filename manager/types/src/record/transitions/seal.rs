//! Records a seal: the leader stops cleanly, and no election follows. The stop is that of a switchover from the leader to itself.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::OperationId;
use crate::position::Position;
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::following::{Seal, Successor};
use crate::record::state::leadership::{EpochReason, Leadership};
use crate::record::state::pending_requests::Switchover;

impl ClusterRecord {
    /// The start of the shutdown checkpoint after which a sealed cluster has written nothing.
    pub fn sealed_at(&self) -> Option<Position> {
        self.seal.as_ref()?.position
    }

    /// True while the leader is being stopped for a seal.
    pub fn is_sealing(&self) -> bool {
        self.seal.is_some() && self.leadership.head().is_none()
    }

    pub(crate) fn begin_seal(
        &mut self,
        operation: OperationId,
        successor: &Successor,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_free(Request::ChangeLeader)?;
        let Leadership::Confirmed { leader } = self.leadership else {
            return Err(conflict("the cluster has no confirmed leader now"));
        };
        let epoch = self.epoch;
        self.switchover =
            Some(Switchover { operation, from: leader, to: leader, epoch, draining: false, for_restart: false });
        self.seal = Some(Seal { operation, successor: successor.clone(), position: None });
        outcome.event(
            EventKind::SealRequested,
            format!("{} stops, so that a successor can take over", self.member_name(leader)),
        );
        Ok(())
    }

    pub(super) fn note_sealed(&mut self, position: Position, outcome: &mut Outcome) -> Result<(), Refusal> {
        if self.config().is_none_or(|config| config.timeline != position.timeline) {
            return Err(conflict("the shutdown checkpoint is not on the timeline of this epoch"));
        }
        let (Some(seal), Some(stop)) = (&mut self.seal, self.switchover.take_if(|stop| stop.draining)) else {
            return Err(conflict("no leader is being stopped for a seal"));
        };
        seal.position = Some(position);
        if matches!(seal.successor, Successor::Follower(_)) {
            outcome.end = Some((seal.operation, None));
        }
        // The new epoch lets a node tell this record from an older one in which the cluster has a leader.
        self.epoch = self.epoch.next();
        self.leadership = Leadership::Sealed { head: stop.from };
        self.withdraw_releases();
        outcome
            .event(EventKind::Sealed, format!("cluster {} writes no more; its WAL ends at {position}", self.spec.name));
        Ok(())
    }

    /// Drops the seal in any of its stages. The seal's operation is the caller's to end.
    pub(crate) fn unseal(&mut self, why: &str, outcome: &mut Outcome) -> Result<(), Refusal> {
        let seal = self.seal.take().ok_or_else(|| conflict(format!("cluster {} is not sealed", self.spec.name)))?;
        outcome.event(EventKind::Unsealed, format!("cluster {} takes writes again: {why}", self.spec.name));
        let has_stopped = self.switchover.take().is_none_or(|stop| stop.draining);
        if has_stopped {
            let preferred = self.leadership.head().or(self.leadership.leader());
            self.open_election(self.epoch.next(), EpochReason::Unsealed, preferred, outcome);
            self.note_shutdown_checkpoint(seal.position);
        }
        Ok(())
    }

    /// Drops a seal that has no position yet, and fails its operation.
    pub(super) fn drop_unfinished_seal(&mut self, why: &str, outcome: &mut Outcome) {
        if let Some(seal) = self.seal.take_if(|seal| seal.position.is_none()) {
            self.switchover = None;
            let why = format!("cluster {} goes on taking writes: {why}", self.spec.name);
            outcome.event(EventKind::Unsealed, why.clone());
            outcome.also_end.push((seal.operation, Some(why)));
        }
    }
}
