//! Records the swap of the two clusters, in an upgrade and in its undo. The replaced cluster stops, so that it consumes no publisher's slot
//! and runs no jobs.

use crate::ids::{ClusterId, Incarnation, OperationId};
use crate::position::{Epoch, Position};
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::transitions::outcome::Outcome;
use crate::record::{Aside, ClusterChange, Deleted, EpochReason, KEEP_MAX, Lifecycle, Record, SyncSet, TakesPlace};
use crate::time::WallTime;
use crate::upgrades::{Upgrade, UpgradeStage};
use std::collections::BTreeSet;

impl Record {
    pub(super) fn take_upgraded_place(
        &mut self,
        at: WallTime,
        upgrade: &Upgrade,
        epoch: Epoch,
        start: Position,
        standbys: &BTreeSet<Incarnation>,
    ) -> Result<UpgradeStage, Refusal> {
        let conversion = self.conversion_mut(upgrade)?.clone();
        let copy = self.copy_mut(upgrade)?;
        let head = copy.members.get(&conversion.head).ok_or_else(|| not_found("member", conversion.head))?;
        let choice = ClusterChange::Choose {
            epoch,
            leader: head.current(),
            timeline: copy.last_timeline.next(),
            start,
            sync_set: SyncSet {
                members: standbys.clone(),
                needed: if upgrade.is_online() { 0 } else { copy.spec.needed() },
            },
            rebuild: Vec::new(),
            possible_loss: None,
        };
        let (id, revision) = (copy.id, copy.revision);
        self.change_cluster(at, id, revision, &choice)?;
        if upgrade.is_online() {
            return Ok(UpgradeStage::CatchingUp);
        }
        if !upgrade.is_rehearsing() {
            if conversion.seal.is_none() || self.standing_seal(upgrade) != conversion.seal {
                return Err(conflict("the old cluster's seal no longer stands"));
            }
            self.stop_replaced(at, upgrade, id)?;
            self.hand_over_place(at, upgrade)?;
        }
        if upgrade.asked.way_back {
            self.begin_way_back(at, upgrade)?;
        }
        Ok(UpgradeStage::Opening)
    }

    pub(super) fn begin_undo(&mut self, at: WallTime, upgrade: &mut Upgrade) -> Result<UpgradeStage, Refusal> {
        if upgrade.asked.way_back {
            return self.begin_undo_by_link(at, upgrade);
        }
        let old = self.old_mut(upgrade)?.clone();
        let kept = self.kept_for_undo(&old)?.id;
        (upgrade.copy, upgrade.paused_at) = (Some(kept), Some(at));
        self.stop_replaced(at, upgrade, kept)?;
        Ok(UpgradeStage::Stopping)
    }

    pub(super) fn swap_back(
        &mut self,
        at: WallTime,
        upgrade: &Upgrade,
        revision: u64,
    ) -> Result<UpgradeStage, Refusal> {
        let found = self.old_mut(upgrade)?.revision;
        if found != revision {
            return Err(Refusal::StaleRevision { expected: revision, found });
        }
        // The handover ends the operation that it names. The undo's own operation must last until clients are admitted.
        let place = self.place_of_old(upgrade, OperationId::from_u128(0))?;
        let kept = self.copy_mut(upgrade)?;
        kept.takes_place = Some(place);
        let kept = kept.id;
        self.start_kept(kept)?;
        self.hand_over_place(at, upgrade)?;
        Ok(UpgradeStage::Opening)
    }

    /// Reserves a name such as `app-15` for the cluster that is replaced.
    pub(super) fn place_of_old(&self, upgrade: &Upgrade, operation: OperationId) -> Result<TakesPlace, Refusal> {
        let old = self.clusters.get(&upgrade.of).ok_or_else(|| not_found("cluster", upgrade.of))?;
        let kept_as = self.free_name(&old.spec.name, &upgrade.from_major.to_string())?;
        Ok(TakesPlace { operation, of: old.id, kept_as })
    }

    pub(super) fn hand_over_place(&mut self, at: WallTime, upgrade: &Upgrade) -> Result<(), Refusal> {
        let of_revision = self.old_mut(upgrade)?.revision;
        let copy = self.copy_mut(upgrade)?;
        let (id, revision) = (copy.id, copy.revision);
        self.complete_rollback(at, id, revision, of_revision)
    }

    fn stop_replaced(&mut self, at: WallTime, upgrade: &Upgrade, by: ClusterId) -> Result<(), Refusal> {
        self.stop_and_keep(at, upgrade.of, "an upgrade or its undo has replaced the cluster")?;
        let old = self.old_mut(upgrade)?;
        old.aside = Some(Aside { to: by, revision: old.revision, by_upgrade: true });
        // The stop replaces the seal. The election waits until an undo starts the members.
        if old.seal.take().is_some() {
            old.open_election(old.epoch.next(), EpochReason::Unsealed, None, &mut Outcome::default());
        }
        Ok(())
    }

    /// Stops a cluster and keeps its volumes, as a reversible deletion does. Its running operations fail.
    pub(super) fn stop_and_keep(&mut self, at: WallTime, id: ClusterId, why: &str) -> Result<(), Refusal> {
        let cluster = self.clusters.get_mut(&id).ok_or_else(|| not_found("cluster", id))?;
        let mut outcome = Outcome::default();
        cluster.fail_pending_requests(why, &mut outcome);
        let stops = [cluster.switchover.take().map(|it| it.operation), cluster.restart.take().map(|it| it.operation)];
        let running = stops.into_iter().chain([cluster.creating.take(), cluster.updating.take()]).flatten();
        cluster.lifecycle = Lifecycle::Deleted(Deleted::new(removal_of(id), at, KEEP_MAX));
        cluster.revision += 1;
        for operation in running.chain(outcome.also_end.into_iter().map(|(operation, _)| operation)) {
            self.end_operation(at, operation, Some(why.to_string()));
        }
        Ok(())
    }

    /// Starts a kept cluster with an election, which finds all of its acknowledged commits.
    pub(super) fn start_kept(&mut self, id: ClusterId) -> Result<(), Refusal> {
        let kept = self.clusters.get_mut(&id).filter(|kept| kept.is_kept_by_upgrade());
        let kept = kept.ok_or_else(|| conflict("the cluster is not kept any more"))?;
        (kept.lifecycle, kept.aside) = (Lifecycle::Active, None);
        kept.revision += 1;
        let last_leader = kept.configs.last().map(|config| config.leader.member);
        kept.begin_epoch(kept.epoch.next(), EpochReason::Undeleted, last_leader, &mut Outcome::default())
    }
}

/// The operation that removes a cluster's volumes. It happens only once, so the cluster's own id can name it.
pub(super) fn removal_of(cluster: ClusterId) -> OperationId {
    OperationId::from_u128(cluster.as_uuid().as_u128())
}
