//! Begins and ends table recoveries. A cancel and the permission to commit exclude each other here, so a cancelled recovery changes nothing.

use super::create::Origin;
use crate::backups::{Objects, Wanted};
use crate::codes::EventKind;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::event_data::EventData;
use crate::record::state::table_recovery::{Recovers, RecoveryStage, RecoveryStep, TableRecovery};
use crate::record::{
    CANCELLED, ClusterChange, ClusterRecord, NewCluster, OperationKind, Record, Refusal, Request, Restored,
};
use crate::{ClusterId, OperationId, WallTime};

const MAY_BE_COMMITTED: &str = "The load may have been committed; look in the cluster before you repeat the recovery";

const DONE: &str = "is done";

fn describe_undo(wanted: &Wanted, outcome: &str) -> String {
    format!("the undo of {wanted} {outcome}")
}

impl ClusterRecord {
    pub fn running_recovery(&self) -> Option<&TableRecovery> {
        let recovery = self.planned.recovery.as_deref();
        recovery.filter(|held| matches!(held.stage, RecoveryStage::Loading | RecoveryStage::Committing { .. }))
    }

    /// The last recovery, from its end until its login is dropped.
    pub fn recovery_to_clean_up(&self) -> Option<&TableRecovery> {
        self.planned.recovery.as_deref().filter(|held| held.stage == RecoveryStage::Ended)
    }

    /// `Some` for the temporary copy of a table recovery.
    pub fn recovers(&self) -> Option<&Recovers> {
        self.restored.as_ref()?.recovers.as_deref()
    }
}

impl Record {
    /// The running recovery for which `copy` is restored.
    pub fn recovery_with(&self, copy: &ClusterRecord) -> Option<&TableRecovery> {
        self.clusters.get(&copy.recovers()?.into)?.running_recovery().filter(|recovery| recovery.copy == copy.id)
    }

    /// When the accident of `wanted` was last undone, as far as the events reach. A dry run replaces the cluster's last recovery.
    pub fn undone_at(&self, into: ClusterId, wanted: &Wanted) -> Option<WallTime> {
        let message = describe_undo(wanted, DONE);
        self.events.iter().rfind(|event| event.cluster == Some(into) && event.message == message).map(|event| event.at)
    }

    pub fn check_can_recover(&self, into: &ClusterRecord) -> Result<(), Refusal> {
        into.check_free(Request::RecoverTables)?;
        self.check_not_upgrading(into.id)?;
        match self.obstacle_to(into, Request::RecoverTables) {
            Some(activity) => Err(conflict(format!("{}; wait for it to end", activity.in_words()))),
            None => Ok(()),
        }
    }

    pub(super) fn begin_recovery(
        &mut self,
        at: WallTime,
        copy: &NewCluster,
        restored: &Restored,
        asked: &Recovers,
    ) -> Result<(), Refusal> {
        let into = self.clusters.get(&asked.into).ok_or_else(|| not_found("cluster", asked.into))?;
        self.check_can_recover(into)?;
        if into.recovery_to_clean_up().is_some() {
            return Err(conflict("the last table recovery is not cleaned up yet; try again"));
        }
        asked.wanted.check().map_err(conflict)?;
        if !restored.drill {
            return Err(conflict("the copy of a table recovery must never serve"));
        }
        let name = into.spec.name.clone();
        self.create_cluster(at, copy, Some(Origin::Backup(restored)))?;
        self.start_operation(at, asked.operation, OperationKind::RecoverTables, asked.into, &name);
        let (stage, moment) = (RecoveryStage::Loading, restored.moment);
        self.put_recovery(TableRecovery { asked: asked.clone(), copy: copy.id, moment, stage, report: None });
        Ok(())
    }

    pub(super) fn take_recovery_step(
        &mut self,
        at: WallTime,
        id: ClusterId,
        operation: OperationId,
        step: &RecoveryStep,
    ) -> Result<(), Refusal> {
        let into = self.clusters.get(&id).ok_or_else(|| not_found("cluster", id))?;
        let held = if *step == RecoveryStep::CleanUp { into.recovery_to_clean_up() } else { into.running_recovery() };
        let running = held.filter(|held| held.asked.operation == operation);
        let mut recovery = running.ok_or_else(|| conflict("that table recovery has ended"))?.clone();
        match (step, recovery.stage.clone()) {
            (RecoveryStep::Commit { proof, .. }, RecoveryStage::Committing { proof: held }) if *proof == held => {}
            (RecoveryStep::Commit { proof, report }, RecoveryStage::Loading) if !recovery.asked.dry_run => {
                if into.aside.is_some() || into.seal.is_some() {
                    return Err(conflict("another cluster has taken this one's place"));
                }
                recovery.stage = RecoveryStage::Committing { proof: proof.clone() };
                recovery.report = Some(report.clone());
            }
            (RecoveryStep::Commit { .. }, _) => return Err(conflict("this load may not be committed")),
            (RecoveryStep::Repeat { proof }, stage) => {
                if stage == (RecoveryStage::Committing { proof: proof.clone() }) {
                    recovery.stage = RecoveryStage::Loading;
                }
            }
            (RecoveryStep::Cancel, RecoveryStage::Loading) => {
                return self.end_recovery(at, recovery, Some(CANCELLED.to_string()));
            }
            (RecoveryStep::Cancel, _) => {
                return Err(conflict(format!(
                    "the tables are being committed, which cannot be taken back; run `pgstead operation wait {operation}`"
                )));
            }
            (RecoveryStep::CleanUp, _) => recovery.stage = RecoveryStage::CleanedUp,
            (RecoveryStep::End { failure, report }, stage) => {
                recovery.report = report.clone().or(recovery.report.take());
                let is_open = stage != RecoveryStage::Loading;
                let warned = |why: String| if is_open { format!("{why}. {MAY_BE_COMMITTED}") } else { why };
                return self.end_recovery(at, recovery, failure.clone().map(warned));
            }
        }
        self.put_recovery(recovery);
        Ok(())
    }

    /// Ends a recovery whose copy or whose cluster an operator has deleted.
    pub(super) fn end_recovery_of_deleted(&mut self, at: WallTime, id: ClusterId) -> Result<(), Refusal> {
        let Some(deleted) = self.clusters.get(&id).filter(|held| held.lifecycle.is_deleting()) else { return Ok(()) };
        let failure = Some(format!("cluster {} was deleted", deleted.spec.name));
        match self.recovery_with(deleted).or(deleted.running_recovery()).map(|recovery| &recovery.asked) {
            Some(&Recovers { into, operation, .. }) => {
                self.take_recovery_step(at, into, operation, &RecoveryStep::End { failure, report: None })
            }
            None => Ok(()),
        }
    }

    fn end_recovery(&mut self, at: WallTime, recovery: TableRecovery, failure: Option<String>) -> Result<(), Refusal> {
        let copy = self.clusters.get(&recovery.copy).filter(|copy| copy.restoring().is_some());
        if let Some((creating, revision)) = copy.map(|copy| (copy.creating, copy.revision)) {
            if let Some(creating) = creating {
                self.end_operation(at, creating, failure.clone());
            }
            // The copy is deleted only once, so its own id can name that operation.
            let operation = OperationId::from_u128(recovery.copy.as_uuid().as_u128());
            self.change_cluster(at, recovery.copy, revision, &ClusterChange::RequestDelete { operation })?;
        }
        let Recovers { operation, into, wanted, dry_run } = &recovery.asked;
        self.end_operation(at, *operation, failure.clone());
        if !*dry_run {
            let outcome = failure.as_ref().map_or_else(|| DONE.to_string(), |why| format!("failed: {why}"));
            let message = match wanted.objects {
                Objects::Accident(_) => describe_undo(wanted, &outcome),
                _ => format!("the recovery of {wanted} as it was at {} {outcome}", recovery.moment),
            };
            let data = EventData { succeeded: Some(failure.is_none()), ..EventData::default() };
            self.note_with(at, EventKind::TableRecoveryEnded, message, Some(*into), None, data);
        }
        self.put_recovery(TableRecovery { stage: RecoveryStage::Ended, ..recovery });
        Ok(())
    }

    fn put_recovery(&mut self, recovery: TableRecovery) {
        if let Some(into) = self.clusters.get_mut(&recovery.asked.into) {
            into.planned.recovery = Some(Box::new(recovery));
            into.revision += 1;
        }
    }
}
