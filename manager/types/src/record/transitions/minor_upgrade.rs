//! Records the phases of a minor upgrade. Members get the new version only after the rehearsal, and lose it again at any failure.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::OperationId;
use crate::record::activity::Request;
use crate::record::refusal::conflict;
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::minor_version::{MinorChange, MinorPhase, MinorUpgrade, version_numbers};
use crate::record::{OperationKind, Record, Refusal, Restart};

impl ClusterRecord {
    /// The kept version that members start from. A major upgrade outdates the pin that its fork has inherited.
    pub fn pinned_version(&self) -> Option<&str> {
        let fits = |version: &&str| version_numbers(version).is_some_and(|(major, _)| major == self.postgres_major);
        self.planned.minor.pinned.as_deref().filter(fits).filter(|_| self.spec.image.is_none())
    }

    pub(crate) fn change_minor(&mut self, change: &MinorChange, outcome: &mut Outcome) -> Result<(), Refusal> {
        match change {
            MinorChange::Begin(upgrade) => {
                self.check_free(Request::MinorUpgrade)?;
                outcome.start = Some((upgrade.operation, OperationKind::RestartCluster));
                let text = format!("Postgres {} is rehearsed on the fork {}", upgrade.to, upgrade.fork_name);
                outcome.event(EventKind::MinorUpgradeRequested, text);
                self.planned.minor.pinned.clone_from(&upgrade.fallback);
                self.planned.minor.upgrade = Some(upgrade.clone());
            }
            MinorChange::Rehearsed { operation, warnings } => {
                let upgrade = self.advance_minor(*operation, MinorPhase::Rehearsing, MinorPhase::Rehearsed)?;
                upgrade.warnings.clone_from(warnings);
            }
            MinorChange::KeepFork => self.planned.minor.rehearses = None,
            MinorChange::Restart { operation } => {
                let upgrade = self.advance_minor(*operation, MinorPhase::Rehearsed, MinorPhase::Restarting)?;
                let restart = upgrade.restart.ok_or_else(|| conflict("only a rehearsal was requested"))?;
                let image = upgrade.image.clone();
                self.planned.minor.pinned = upgrade.pin();
                if image.is_some() {
                    self.change_environment(restart, (self.spec.runtime, image), outcome);
                }
                self.request_restart(restart, outcome)?;
            }
            MinorChange::End { operation, failure } => {
                if self.planned.minor.running().is_none_or(|upgrade| upgrade.operation != *operation) {
                    return Err(conflict("that minor upgrade has ended"));
                }
                self.end_minor_upgrade(failure.clone(), outcome);
            }
            MinorChange::Pin { operation, version } => {
                self.check_active()?;
                self.check_no_minor_upgrade()?;
                (self.planned.minor.pinned, self.planned.minor.upgrade) = (version.clone(), None);
                let which = version.as_deref().unwrap_or("as installed");
                outcome.event(EventKind::MinorVersionPinned, format!("members start with Postgres {which}"));
                outcome.start = Some((*operation, OperationKind::RestartCluster));
                outcome.end = Some((*operation, None));
            }
        }
        Ok(())
    }

    pub(super) fn check_no_minor_upgrade(&self) -> Result<(), Refusal> {
        match self.planned.minor.running() {
            Some(MinorUpgrade { operation, .. }) => Err(conflict(format!(
                "a minor upgrade is under way; follow it with `pgstead operation wait {operation}`"
            ))),
            None => Ok(()),
        }
    }

    fn advance_minor(
        &mut self,
        id: OperationId,
        from: MinorPhase,
        to: MinorPhase,
    ) -> Result<&mut MinorUpgrade, Refusal> {
        let upgrade =
            self.planned.minor.upgrade.as_deref_mut().filter(|held| (held.operation, held.phase) == (id, from));
        let upgrade = upgrade.ok_or_else(|| conflict("the minor upgrade is in another phase"))?;
        upgrade.phase = to;
        Ok(upgrade)
    }

    /// Does nothing if no minor upgrade is running.
    pub(crate) fn end_minor_upgrade(&mut self, failure: Option<String>, outcome: &mut Outcome) {
        let minor = &mut self.planned.minor;
        let Some(upgrade) = minor.upgrade.as_mut().filter(|upgrade| upgrade.phase != MinorPhase::Ended) else { return };
        upgrade.phase = MinorPhase::Ended;
        if failure.is_some() {
            minor.pinned.clone_from(&upgrade.fallback);
        } else if upgrade.restart.is_some() && !upgrade.undo && upgrade.image.is_none() {
            minor.upgraded = Some((upgrade.from.clone(), upgrade.to.clone()));
        }
        // With an image, the restart itself goes back to the previous one.
        let is_cut_short =
            |restart: &mut Restart| Some(restart.operation) == upgrade.restart && upgrade.image.is_none();
        if let Some(restart) = self.restart.take_if(is_cut_short) {
            self.switchover.take_if(|switchover| switchover.for_restart);
            outcome.also_end.push((restart.operation, failure.clone()));
        }
        let result = match (&failure, upgrade.restart) {
            (None, None) => "rehearsed".to_string(),
            _ => outcome.result(failure.as_deref()),
        };
        outcome.event(EventKind::MinorUpgradeEnded, format!("Postgres {} to {}: {result}", upgrade.from, upgrade.to));
        outcome.also_end.push((upgrade.operation, failure));
    }
}

impl Record {
    /// Gives a new fork or restored cluster its source's pinned version, or the version that it is to rehearse.
    pub(super) fn inherit_minor_version(&mut self, new: &mut ClusterRecord) {
        let source = new.forked.as_ref().map(|from| from.cluster).or(new.restored.as_ref().map(|from| from.cluster));
        let Some(source) = source.and_then(|id| self.clusters.get_mut(&id)) else { return };
        let minor = &mut source.planned.minor;
        let Some(upgrade) = minor.upgrade.as_mut().filter(|upgrade| upgrade.fork == new.id) else {
            return new.planned.minor.pinned.clone_from(&minor.pinned);
        };
        (new.planned.minor.pinned, new.planned.minor.rehearses) = (upgrade.pin(), Some(upgrade.operation));
        new.spec.image = upgrade.image.clone().or(new.spec.image.take());
        if upgrade.phase == MinorPhase::Forking {
            upgrade.phase = MinorPhase::Rehearsing;
            source.revision += 1;
        }
        // The fork shares a host with a member of its source, so it must not take as much memory again.
        (new.spec.cpu, new.spec.memory, new.spec.memory_default) = (None, None, None);
        new.spec.hosts.clear();
        new.spec.settings.retain(|name, _| !["shared_buffers", "huge_pages"].contains(&name.to_lowercase().as_str()));
        if new.spec.setting("shared_preload_libraries").is_some_and(|names| names.contains("pg_cron")) {
            new.spec.settings.insert("cron.launch_active_jobs".into(), "off".into());
        }
    }
}
