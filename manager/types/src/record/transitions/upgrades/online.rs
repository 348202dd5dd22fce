//! Records the steps that only an online upgrade has. The old cluster serves during `pg_upgrade`, and a link brings the copy up to date.
//! The link's fence takes the place of the seal.

use super::way_back::link_secret;
use crate::ids::LinkId;
use crate::links::{Link, LinkChange, LinkState, Purpose};
use crate::record::refusal::{Refusal, conflict};
use crate::record::{Aside, ClusterRecord, Record};
use crate::time::WallTime;
use crate::upgrades::{Upgrade, UpgradeChange, UpgradeStage};

type Next = Result<UpgradeStage, Refusal>;

impl ClusterRecord {
    /// Whether this is the copy of an online upgrade before the swap. It has a leader, but gateways must not route to it.
    pub fn awaits_cutover(&self) -> bool {
        self.conversion
            .as_ref()
            .is_some_and(|conversion| conversion.is_online && conversion.stage < UpgradeStage::Opening)
    }
}

impl Record {
    pub fn link_of_upgrade(&self, upgrade: &Upgrade) -> Option<&Link> {
        self.links_of(upgrade.copy?).find(|link| link.purpose == Purpose::Upgrade)
    }

    fn own_link(&self, upgrade: &Upgrade) -> Result<&Link, Refusal> {
        self.link_of_upgrade(upgrade).ok_or_else(|| conflict("the upgrade has no link"))
    }

    /// The head may hold WAL that a later leader of the old cluster lacks. The link would then skip that leader's first commits.
    pub fn check_same_old_leader(&self, upgrade: &Upgrade) -> Result<(), Refusal> {
        match self.clusters.get(&upgrade.of).is_some_and(|old| Some(old.epoch) == upgrade.old_epoch) {
            true => Ok(()),
            false => Err(conflict("the old cluster changed its leader; repeat the command")),
        }
    }

    pub(super) fn publish_old(&mut self, at: WallTime, upgrade: &mut Upgrade) -> Next {
        let old = self.old_mut(upgrade)?;
        upgrade.old_epoch = old.is_confirmed().then_some(old.epoch);
        let copy = self.copy_mut(upgrade)?;
        let (id, name) = (LinkId::from_uuid(copy.id.as_uuid()), format!("{}.online", copy.spec.name));
        let link = Link::for_upgrade(id, name, upgrade.of, copy.id, link_secret(copy), at);
        self.add_link(at, &link);
        Ok(UpgradeStage::Sealing)
    }

    pub(super) fn subscribe_copy(&mut self, at: WallTime, upgrade: &Upgrade) -> Next {
        let after = self.conversion_mut(upgrade)?.converted.as_ref().and_then(|converted| converted.old_wal_end);
        let after = after.ok_or_else(|| conflict("the head has not said where it stopped"))?;
        self.change_link(at, &LinkChange::Subscribe { id: self.own_link(upgrade)?.id, after: Some(after) })?;
        Ok(UpgradeStage::CatchingUp)
    }

    pub(super) fn begin_cutover(&mut self, at: WallTime, upgrade: &Upgrade) -> Next {
        self.change_link(at, &LinkChange::Promote { id: self.own_link(upgrade)?.id, way_back: false })?;
        Ok(UpgradeStage::CuttingOver)
    }

    /// Runs in the entries that change the link: its fence begins the pause, and its promotion swaps the clusters.
    pub(super) fn advance_cutover(&mut self, at: WallTime, link: &Link) -> Result<(), Refusal> {
        let waits = |it: &&mut Upgrade| {
            it.stage == UpgradeStage::CuttingOver && it.copy == Some(link.to) && !it.awaits_operator
        };
        let Some(upgrade) = self.upgrades.values_mut().find(waits) else { return Ok(()) };
        let operation = upgrade.operation;
        if let LinkState::Fenced { .. } = link.state {
            upgrade.paused_at.get_or_insert(at);
        }
        if link.state == LinkState::Promoted
            && let Err(refusal) = self.advance_upgrade(at, operation, |record, upgrade| record.swap_linked(at, upgrade))
        {
            return self.change_upgrade(
                at,
                operation,
                &UpgradeChange::Abandon { why: refusal.to_string(), obstacles: Vec::new() },
            );
        }
        Ok(())
    }

    /// The old cluster keeps running without clients until the link is removed. Otherwise an undo would find it fenced.
    fn swap_linked(&mut self, at: WallTime, upgrade: &Upgrade) -> Next {
        self.check_same_old_leader(upgrade)?;
        let to = self.copy_mut(upgrade)?.id;
        let old = self.old_mut(upgrade)?;
        old.revision += 1;
        old.aside = Some(Aside { to, revision: old.revision, by_upgrade: true });
        self.hand_over_place(at, upgrade)?;
        Ok(UpgradeStage::Opening)
    }

    pub(super) fn unlink_upgraded(&mut self, at: WallTime, upgrade: &Upgrade) -> Next {
        self.change_link(at, &LinkChange::Remove { id: self.own_link(upgrade)?.id })?;
        Ok(UpgradeStage::Analyzing)
    }
}
