//! Decides the steps of an online upgrade that concern its link. `upgrade` decides all others.

use super::rollback::{check_accepts_no_clients, is_complete};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::Bytes;
use pgstead_types::links::{Link, LinkState};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::slots::{SlotKind, SlotSeen};
use pgstead_types::upgrades::{Obstacle, Upgrade, UpgradeChange, UpgradeStage};

/// The cutover waits only briefly for the subscription, so it begins once the slots retain less WAL than this. A slot that has caught up
/// still retains the last half minute.
const RETAINED_MAX: Bytes = Bytes(1 << 30);

pub(super) struct Online<'a> {
    pub record: &'a Record,
    pub upgrade: &'a Upgrade,
    pub copy: &'a ClusterRecord,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
}

impl Online<'_> {
    /// For the stages from `Sealing` until the swap. Abandoning deletes the copy, and the link then lifts its fence.
    pub fn check_can_go_on(&self) -> Result<(), UpgradeChange> {
        let abandon = |why: &str, obstacles| UpgradeChange::Abandon { why: why.to_string(), obstacles };
        self.record.check_same_old_leader(self.upgrade).map_err(|refusal| abandon(&refusal.to_string(), Vec::new()))?;
        match self.link() {
            Some(Link { failure: Some(why), .. }) => {
                let obstacle = Obstacle::new(why, "remove that cause and repeat the command, or leave out --online");
                Err(abandon("logical replication to the new version failed", vec![obstacle]))
            }
            None if self.upgrade.stage > UpgradeStage::Sealing => Err(abandon("its link was removed", Vec::new())),
            _ if self.old_slots().any(|slot| slot.lost) => {
                let remedy = "raise max_slot_wal_keep_size, or upgrade at a quieter time";
                Err(abandon(
                    "its slot was lost",
                    vec![Obstacle::new("the old leader has removed WAL that the copy needs", remedy)],
                ))
            }
            _ => Ok(()),
        }
    }

    pub fn link(&self) -> Option<&Link> {
        self.record.link_of_upgrade(self.upgrade)
    }

    pub fn is_unsubscribed(&self) -> bool {
        self.link().is_some_and(|link| link.state == LinkState::Published)
    }

    /// The old leader's logical slots. Any slot that is not the link's would have been an obstacle.
    fn old_slots(&self) -> impl Iterator<Item = &SlotSeen> {
        let old = self.record.clusters.get(&self.upgrade.of);
        let seen = old.and_then(|old| self.observed.fresh(old, old.leader()?.id, self.policy)?.slots.as_ref());
        seen.into_iter().flat_map(|seen| &seen.slots).filter(|slot| slot.kind == SlotKind::Logical)
    }

    /// The head may stop once it has everything that the link's slots do not hold.
    pub fn convert(&self) -> Option<UpgradeChange> {
        let head = self.observed.fresh(self.copy, self.copy.conversion.as_ref()?.head, self.policy)?.as_standby()?;
        (head.replayed >= self.link()?.slot_position?).then_some(UpgradeChange::Convert { slots: Vec::new() })
    }

    /// Commits must be as safe in the copy as in the old cluster, so it needs its standbys and its first backups.
    pub fn cut_over(&self) -> Option<UpgradeChange> {
        let archives = &self.observed.nodes.get(&self.copy.leader()?.node)?.report.backups.archives;
        let has_backup = |repository: &String| {
            archives
                .iter()
                .any(|seen| seen.cluster == self.copy.id && seen.repository == *repository && seen.restorable.is_some())
        };
        let is_ready = self.link()?.state == LinkState::Following
            && self.old_slots().all(|slot| slot.retained <= Some(RETAINED_MAX))
            && is_complete(self.copy, self.observed, self.policy).is_ok()
            && self.copy.spec.repositories.iter().all(has_backup)
            && self.record.is_upgrade_due(self.upgrade, self.observed.wall);
        is_ready.then_some(UpgradeChange::CutOver)
    }

    /// The link's removal lifts the old cluster's fence, so its `pg_hba.conf` must keep clients out by then.
    pub fn unlink(&self) -> Option<UpgradeChange> {
        let old = self.record.clusters.get(&self.upgrade.of)?;
        let is_closed = check_accepts_no_clients(old, old.aside?, self.observed, self.policy).is_ok();
        (is_closed && self.link()?.state == LinkState::Promoted).then_some(UpgradeChange::Unlink)
    }
}
