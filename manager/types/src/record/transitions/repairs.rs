//! Lets a change of the spec through that repairs a cluster, whatever else is under way. All of it needs the format version
//! [`crate::record::RIGHTS`].
//!
//! A spec whose commits need fewer standbys ends the operations that would block it. They may be waiting for the very standbys that it
//! gives up. A few keys may also change while a rollback or an upgrade has frozen the spec, and the replacement gets them too.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::command::ClusterChange;
use crate::record::refusal::Refusal;
use crate::record::state::cluster::ClusterRecord;
use crate::record::{RIGHTS, Record};
use crate::spec::ClusterSpec;
use crate::time::WallTime;
use crate::upgrades::UpgradeChange;

const WHY: &str = "the spec now asks for fewer synchronous standbys";

/// What a repair does to the rollback or the upgrade that has frozen its cluster's spec.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Thaw {
    /// The operation goes on. `copy` is the cluster that is to replace this one, if it exists yet.
    GoesOn {
        copy: Option<ClusterId>,
    },
    Ends,
}

/// The spec with the values of `from` for the keys that let commits go on, or give the data more room.
fn with_repairs_of(spec: &ClusterSpec, from: &ClusterSpec) -> ClusterSpec {
    let ClusterSpec { durability, sync_replicas, survive, replace_after, .. } = *from;
    let ClusterSpec { volume_size, volume_limit, volume_growth, wal_volume_size, .. } = *from;
    let spec = ClusterSpec { durability, sync_replicas, survive, replace_after, ..spec.clone() };
    ClusterSpec { volume_size, volume_limit, volume_growth, wal_volume_size, ..spec }
}

impl Record {
    /// `None` if the spec is not frozen, or the change is no repair. Also in the seconds of the swap, when clients are held anyway.
    pub(super) fn thaw_for(&self, cluster: &ClusterRecord, change: &ClusterChange) -> Option<Thaw> {
        let only_repairs =
            matches!(change, ClusterChange::UpdateSpec { spec, .. } if with_repairs_of(&cluster.spec, spec) == **spec);
        let is_repair = only_repairs || cluster.spec_with_fewer_standbys(change).is_some();
        if !is_repair || !self.has_format(RIGHTS) || cluster.seal.is_some() || cluster.aside.is_some() {
            return None;
        }
        let copy = match self.running_upgrade_of(cluster.id).filter(|upgrade| upgrade.can_be_abandoned()) {
            Some(upgrade) if upgrade.of != cluster.id || upgrade.awaits_operator => return None,
            Some(upgrade) => upgrade.copy,
            None => Some(self.pending_rollback_of(cluster.id)?.0.id),
        };
        Some(if only_repairs { Thaw::GoesOn { copy } } else { Thaw::Ends })
    }

    /// Abandons the upgrade or the rollback that is to replace the cluster.
    pub(super) fn abandon_for_repair(&mut self, at: WallTime, cluster: ClusterId) -> Result<(), Refusal> {
        let upgrade = self.running_upgrade_of(cluster).filter(|upgrade| upgrade.can_be_abandoned());
        if let Some(operation) = upgrade.map(|upgrade| upgrade.operation) {
            return self.change_upgrade(
                at,
                operation,
                &UpgradeChange::Abandon { why: WHY.into(), obstacles: Vec::new() },
            );
        }
        let Some((taker, place)) = self.pending_rollback_of(cluster) else { return Ok(()) };
        let (id, revision) = (taker.id, taker.revision);
        let abandonment = self.rollback_abandonment(taker, place.operation, WHY.into());
        self.change_cluster(at, id, revision, &abandonment)
    }

    /// Gives the replacement the repair too, so that the swap does not take it back. A kept cluster has a spec of its own.
    pub(super) fn repair_copy(&mut self, cluster: ClusterId, copy: ClusterId) {
        let Some((repaired, held)) = self.clusters.get(&cluster).zip(self.clusters.get(&copy)) else { return };
        let spec = with_repairs_of(&held.spec, &repaired.spec);
        // The fork of a rehearsal has one member, and so may not fit these values.
        if held.aside.is_none()
            && spec.check().is_ok()
            && let Some(held) = self.clusters.get_mut(&copy)
        {
            held.spec = spec;
            held.update_degraded();
            held.revision += 1;
        }
    }
}

impl ClusterRecord {
    fn spec_with_fewer_standbys<'a>(&self, change: &'a ClusterChange) -> Option<&'a ClusterSpec> {
        use ClusterChange::{ChangeMembers, ChangeSettings, UpdateSpec};
        let (UpdateSpec { spec, .. } | ChangeMembers { spec, .. } | ChangeSettings { spec, .. }) = change else {
            return None;
        };
        (spec.needed() < self.spec.needed()).then_some(&**spec)
    }

    /// Ends the restart. If the number of members changes, it also ends switchovers and moves. A leader that has begun to stop is left alone.
    pub(super) fn make_way_for_repair(&mut self, change: &ClusterChange, outcome: &mut Outcome) -> Result<(), Refusal> {
        let Some(spec) = self.spec_with_fewer_standbys(change) else { return Ok(()) };
        if self.is_sealing() || self.switchover.as_ref().is_some_and(|switchover| switchover.draining) {
            return Ok(());
        }
        let changes_members = spec.members != self.spec.members;
        if self.switchover.as_ref().is_some_and(|switchover| switchover.for_restart || changes_members) {
            self.change(&ClusterChange::EndSwitchover { failure: Some(WHY.into()) }, outcome)?;
            outcome.keep_end();
        }
        if self.restart.is_some() {
            self.end_restart(Some(WHY.into()), outcome)?;
            outcome.keep_end();
        }
        if !changes_members {
            return Ok(());
        }
        if let Some(scheduled) = self.planned.scheduled.take() {
            outcome.event(EventKind::SwitchoverCancelled, format!("the scheduled switchover was not done: {WHY}"));
            outcome.also_end.push((scheduled.operation, Some(WHY.into())));
        }
        for moving in Vec::from_iter(self.moves().copied()) {
            if self.cancel_move(moving.operation, WHY, outcome).is_err() {
                // The old member has left, or the new one leads. So the new member stays.
                self.take_moves(|held| *held == moving);
                outcome.end = Some((moving.operation, self.members.contains_key(&moving.member).then(|| WHY.into())));
            }
            outcome.keep_end();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{OperationId, VolumeId};
    use crate::record::tests::{APP, change, confirmed, member, node};
    use crate::record::{MemberRecord, OperationState};

    const BLOCKER: OperationId = OperationId::from_u128(8);

    /// Whether the blocking operation has failed, or the refusal.
    fn ask_members(record: &Record, form: u32, members: u8) -> Result<bool, String> {
        let mut record = Record { form, ..record.clone() };
        let spec = Box::new(ClusterSpec { members, ..record.clusters[&APP].spec.clone() });
        let (operation, added) = (OperationId::from_u128(9), Vec::new());
        change(&mut record, ClusterChange::ChangeMembers { operation, spec, added, consumer_password: None })
            .map(|_| matches!(record.operations[&BLOCKER].state, OperationState::Failed { .. }))
            .map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn fewer_synchronous_standbys_end_what_would_block_them_but_not_in_an_older_format() {
        let mut idle = confirmed();
        idle.nodes.insert(node(4).id, node(4));
        let like = idle.clusters[&APP].members[&member(2)].clone();
        let added = MemberRecord {
            id: member(4),
            name: "app-4".into(),
            node: node(4).id,
            volume: VolumeId::from_u128(44),
            ..like
        };
        for (blocker, cancel) in [
            (ClusterChange::RequestRestart { operation: BLOCKER }, "`pgstead cluster restart app --cancel`"),
            (
                ClusterChange::RequestSwitchover { operation: BLOCKER, to: member(2) },
                "`pgstead cluster switchover app --cancel`",
            ),
            (
                ClusterChange::MoveMember { operation: BLOCKER, member: member(2), added },
                "`pgstead member move app-2 --cancel`",
            ),
        ] {
            let mut record = idle.clone();
            change(&mut record, blocker).unwrap();
            assert_eq!(ask_members(&record, RIGHTS, 1), Ok(true), "{cancel}");
            for refused in [ask_members(&record, RIGHTS - 1, 1), ask_members(&record, RIGHTS, 2)] {
                assert!(refused.as_ref().is_err_and(|why| why.ends_with(cancel)), "{refused:?}");
            }
        }
    }
}
