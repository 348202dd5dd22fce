//! Records a major upgrade. Exactly one of two entries ends its pause: `TakePlace` stops the old cluster for good, and `Abandon` deletes a
//! copy that was never promoted. So exactly one cluster serves afterwards, and it has every acknowledged commit.

mod abandon;
mod checks;
mod online;
mod stages;
mod swap;
mod way_back;

use crate::codes::EventKind;
use crate::ids::{ClusterId, OperationId};
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::{ClusterRecord, Forked, NewCluster, OperationKind, Record};
use crate::time::WallTime;
use crate::upgrades::{Upgrade, UpgradeAsked, UpgradeChange, UpgradeKind, UpgradeStage};

impl Record {
    pub(super) fn change_upgrade(
        &mut self,
        at: WallTime,
        operation: OperationId,
        change: &UpgradeChange,
    ) -> Result<(), Refusal> {
        use {UpgradeChange as Change, UpgradeStage as Stage};
        if let Change::Request { of, asked, image } = change {
            return self.all_or_nothing(|record| record.request_upgrade(at, operation, *of, *asked, image.clone()));
        }
        self.advance_upgrade(at, operation, |record, upgrade| match (upgrade.stage, change) {
            (_, Change::Abandon { why, obstacles }) => record.abandon_upgrade(at, upgrade, why, obstacles),
            _ if upgrade.awaits_operator => Err(conflict("the upgrade cannot go on after a recovery of the quorum")),
            (_, Change::RehearseAgain { fork, why }) => record.rehearse_again(at, upgrade, *fork, why.as_deref()),
            (Stage::Following | Stage::Preparing, Change::Prepare { head }) => record.prepare_upgrade(upgrade, *head),
            (Stage::Preparing, Change::Seal { survey }) => record.seal_for_upgrade(at, upgrade, survey),
            (Stage::Sealing, Change::Convert { .. }) if upgrade.is_online() => Ok(Stage::Sealed),
            (Stage::Sealing, Change::Convert { slots }) => record.order_conversion(at, upgrade, slots),
            (Stage::Sealed, Change::NoteConverted { converted }) => record.note_converted(upgrade, converted),
            (Stage::Converted, Change::TakePlace { epoch, start, standbys }) => {
                record.take_upgraded_place(at, upgrade, *epoch, *start, standbys)
            }
            (Stage::Stopping, Change::SwapBack { revision }) => record.swap_back(at, upgrade, *revision),
            (Stage::CatchingUp, Change::Subscribe) => record.subscribe_copy(at, upgrade),
            (Stage::CatchingUp, Change::CutOver) => record.begin_cutover(at, upgrade),
            (Stage::Analyzing, Change::Unlink) => record.unlink_upgraded(at, upgrade),
            (Stage::Opening, Change::NoteOpen) if upgrade.asked.undoes_by_link() => {
                record.release_way_back(at, upgrade).map(|()| record.note_upgrade_open(at, upgrade))
            }
            (Stage::Opening, Change::NoteOpen) => Ok(record.note_upgrade_open(at, upgrade)),
            (Stage::Analyzing, Change::Finish { sent, obstacles }) => {
                record.finish_upgrade(at, upgrade, sent, obstacles)
            }
            _ => Err(conflict("the upgrade is at another stage")),
        })
    }

    pub(super) fn fork_for_upgrade(
        &mut self,
        at: WallTime,
        operation: OperationId,
        new: &NewCluster,
        forked: &Forked,
    ) -> Result<(), Refusal> {
        self.advance_upgrade(at, operation, |record, upgrade| record.add_upgrade_copy(at, upgrade, new, forked))
    }

    /// A step changes two clusters and may be refused halfway, so it works on a copy of the record.
    pub(super) fn all_or_nothing(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut next = self.clone();
        change(&mut next)?;
        *self = next;
        Ok(())
    }

    /// Runs a step that returns the next stage. The upgrade is out of the record meanwhile, so that its locks do not refuse its own changes.
    fn advance_upgrade(
        &mut self,
        at: WallTime,
        operation: OperationId,
        step: impl FnOnce(&mut Self, &mut Upgrade) -> Result<UpgradeStage, Refusal>,
    ) -> Result<(), Refusal> {
        self.all_or_nothing(|record| {
            let running = record.upgrades.remove(&operation).filter(Upgrade::is_running);
            let mut upgrade = running.ok_or_else(|| conflict("that upgrade has ended"))?;
            let stage = step(record, &mut upgrade)?;
            record.enter_upgrade_stage(at, upgrade, stage);
            Ok(())
        })
    }

    fn enter_upgrade_stage(&mut self, at: WallTime, upgrade: Upgrade, stage: UpgradeStage) {
        if upgrade.asked.kind != UpgradeKind::Undo
            && let Ok(copy) = self.copy_mut(&upgrade)
            && let Some(conversion) = &mut copy.conversion
        {
            conversion.stage = stage;
            copy.revision += 1;
        }
        if stage == UpgradeStage::Ended {
            self.end_operation(at, upgrade.operation, upgrade.failure.clone());
        }
        self.upgrades.insert(upgrade.operation, Upgrade { stage, stage_began_at: at, ..upgrade });
    }

    fn request_upgrade(
        &mut self,
        at: WallTime,
        operation: OperationId,
        of: ClusterId,
        asked: UpgradeAsked,
        image: Option<String>,
    ) -> Result<(), Refusal> {
        let old = self.clusters.get(&of).ok_or_else(|| not_found("cluster", of))?;
        old.spec.check_not_in_vm("a major upgrade")?;
        self.check_upgrade_image(old, &asked, image.as_deref())?;
        self.check_upgrade(old, &asked)?;
        let (name, to) = (old.spec.name.clone(), asked.to_major);
        let mut upgrade = Upgrade { image, ..Upgrade::requested(at, operation, of, old.postgres_major, asked) };
        // An undo does not wait for an upgraded cluster that fails to open, or for its `ANALYZE`.
        if let Some(overtaken) = self.running_upgrade_of(of).cloned() {
            self.enter_upgrade_stage(at, overtaken, UpgradeStage::Ended);
        }
        self.upgrades.retain(|_, held| held.of != of && self.clusters.keys().any(|id| held.involves(*id)));
        self.start_operation(at, operation, OperationKind::UpgradeCluster, of, &name);
        let message = match asked.kind {
            UpgradeKind::Rehearsal => format!("the upgrade of cluster {name} to Postgres {to} is to be rehearsed"),
            UpgradeKind::Upgrade => format!("cluster {name} is to be upgraded to Postgres {to}"),
            UpgradeKind::Undo => format!("cluster {name} is to go back to Postgres {to}"),
        };
        self.note(at, EventKind::UpgradeRequested, message, Some(of), None);
        let stage = if asked.kind == UpgradeKind::Undo { self.begin_undo(at, &mut upgrade)? } else { upgrade.stage };
        self.enter_upgrade_stage(at, upgrade, stage);
        Ok(())
    }

    fn old_mut(&mut self, upgrade: &Upgrade) -> Result<&mut ClusterRecord, Refusal> {
        self.clusters.get_mut(&upgrade.of).ok_or_else(|| not_found("cluster", upgrade.of))
    }

    fn copy_mut(&mut self, upgrade: &Upgrade) -> Result<&mut ClusterRecord, Refusal> {
        upgrade.copy.and_then(|id| self.clusters.get_mut(&id)).ok_or_else(|| conflict("the upgrade has no copy"))
    }
}

#[cfg(test)]
mod tests;
