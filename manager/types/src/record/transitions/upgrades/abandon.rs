//! Records the end of an upgrade that does not happen. One entry deletes the copy and reopens the old cluster.

use super::swap::removal_of;
use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::refusal::{Refusal, conflict};
use crate::record::{ClusterChange, RIGHTS, Record, StandbyStep};
use crate::time::WallTime;
use crate::upgrades::{Obstacle, Upgrade, UpgradeKind, UpgradeStage};

impl Record {
    pub(super) fn abandon_upgrade(
        &mut self,
        at: WallTime,
        upgrade: &mut Upgrade,
        why: &str,
        obstacles: &[Obstacle],
    ) -> Result<UpgradeStage, Refusal> {
        match upgrade.copy {
            _ if !upgrade.can_be_abandoned() => {
                // After the swap, only the deletion of the upgraded cluster ends the upgrade early.
                if self.copy_mut(upgrade).is_ok_and(|copy| copy.check_active().is_ok()) {
                    return Err(conflict("the clusters are swapped already; only --undo goes back now"));
                }
            }
            _ if upgrade.asked.undoes_by_link() => self.release_way_back(at, upgrade)?,
            _ if upgrade.asked.kind == UpgradeKind::Undo => self.start_kept(upgrade.of)?,
            Some(copy) if upgrade.awaits_operator => {
                upgrade.copy = None;
                self.stop_and_keep(at, copy, why)?;
            }
            _ => self.delete_upgrade_copy(at, upgrade)?,
        }
        if self
            .old_mut(upgrade)
            .is_ok_and(|old| old.seal.as_ref().is_some_and(|seal| seal.operation == upgrade.operation))
        {
            self.step_old(at, upgrade, StandbyStep::Unseal { why: "its upgrade was abandoned".to_string() })?;
        }
        (upgrade.failure, upgrade.obstacles) = (Some(why.to_string()), obstacles.to_vec());
        let message = format!("the change to Postgres {} was abandoned: {why}", upgrade.asked.to_major);
        self.note(at, EventKind::UpgradeAbandoned, message, Some(upgrade.of), None);
        Ok(UpgradeStage::Ended)
    }

    pub(super) fn rehearse_again(
        &mut self,
        at: WallTime,
        upgrade: &mut Upgrade,
        fork: ClusterId,
        why: Option<&str>,
    ) -> Result<UpgradeStage, Refusal> {
        if !upgrade.is_rehearsing() || upgrade.copy != Some(fork) {
            return Err(conflict("that rehearsal has ended"));
        }
        // An older voter makes no such event, and all voters must number their events alike.
        if let Some(why) = why.filter(|_| self.has_format(RIGHTS)) {
            let message = format!("the rehearsal for Postgres {} begins again: {why}", upgrade.asked.to_major);
            self.note(at, EventKind::UpgradeRehearsalRestarted, message, Some(upgrade.of), None);
        }
        self.delete_upgrade_copy(at, upgrade)?;
        (upgrade.restarts, upgrade.paused_at, upgrade.pause_ms) = (upgrade.restarts.saturating_add(1), None, None);
        Ok(UpgradeStage::Forking)
    }

    pub(super) fn delete_upgrade_copy(&mut self, at: WallTime, upgrade: &mut Upgrade) -> Result<(), Refusal> {
        let copy = upgrade.copy.take().and_then(|id| self.clusters.get(&id));
        let Some(copy) = copy.filter(|copy| !copy.lifecycle.is_deleting()) else { return Ok(()) };
        let deletion = ClusterChange::RequestDelete { operation: removal_of(copy.id) };
        self.change_cluster(at, copy.id, copy.revision, &deletion)
    }

    /// A recovered record may lack the swap, and the copy may then have commits of its own. So only a person abandons such an upgrade, and
    /// the copy's volumes stay.
    pub(in crate::record) fn halt_upgrades(&mut self) {
        self.upgrades.values_mut().for_each(|upgrade| upgrade.awaits_operator = upgrade.can_be_abandoned());
    }
}
