//! Finds a cluster's upgrades, and refuses the requests that conflict with one.

use crate::ids::ClusterId;
use crate::maintenance_window::Window;
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict};
use crate::record::{ClusterChange, ClusterRecord, MOVING, Record, StandbyStep, Successor};
use crate::time::WallTime;
use crate::upgrades::{Upgrade, UpgradeAsked, UpgradeKind, UpgradeStage};

impl ClusterRecord {
    /// Whether the leader is being stopped, or has stopped, for an upgrade.
    pub fn is_sealed_for_upgrade(&self) -> bool {
        self.seal.as_ref().is_some_and(|seal| matches!(seal.successor, Successor::Cluster(_)))
    }

    /// Whether an upgrade alone decides about this cluster, which is sealed or being converted.
    pub fn is_held_by_upgrade(&self) -> bool {
        (self.is_sealed_for_upgrade() && !self.is_sealing())
            || self.conversion.as_ref().is_some_and(|conversion| conversion.holds_cluster())
    }

    /// Whether an upgrade or its undo has replaced this cluster. It is stopped and kept like a deleted cluster.
    pub fn is_kept_by_upgrade(&self) -> bool {
        self.deleted().is_some() && self.aside.is_some_and(|aside| aside.by_upgrade)
    }
}

impl Record {
    pub fn running_upgrades(&self) -> impl Iterator<Item = &Upgrade> {
        self.upgrades.values().filter(|upgrade| upgrade.is_running())
    }

    /// The running upgrade in which `cluster` is the old cluster or the copy.
    pub fn running_upgrade_of(&self, cluster: ClusterId) -> Option<&Upgrade> {
        self.running_upgrades().find(|upgrade| upgrade.involves(cluster))
    }

    pub fn last_upgrade_of(&self, cluster: ClusterId) -> Option<&Upgrade> {
        // Ids are v7 UUIDs, which sort by time.
        self.running_upgrade_of(cluster).or_else(|| self.upgrades.values().rfind(|upgrade| upgrade.involves(cluster)))
    }

    /// The cluster to which an undo of `cluster` goes back.
    pub fn kept_for_undo(&self, cluster: &ClusterRecord) -> Result<&ClusterRecord, Refusal> {
        let replaced = self.paired_clusters().filter(|held| held.aside.is_some_and(|aside| aside.to == cluster.id));
        if let Some(running) =
            self.way_back_of(cluster.id).and_then(|link| replaced.clone().find(|held| held.id == link.to))
        {
            return Ok(running);
        }
        let kept = replaced.filter(|held| held.is_kept_by_upgrade());
        let name = &cluster.spec.name;
        kept.max_by_key(|held| held.deleted().map(|deleted| deleted.until))
            .ok_or_else(|| conflict(format!("no cluster is kept from an upgrade of {name}; there is nothing to undo")))
    }

    /// The position at which the old cluster is sealed for this upgrade.
    pub fn standing_seal(&self, upgrade: &Upgrade) -> Option<crate::position::Position> {
        self.clusters.get(&upgrade.of)?.seal.as_ref().filter(|seal| seal.operation == upgrade.operation)?.position
    }

    /// The start of the maintenance window for which the upgrade must wait. `None` if it may pause now.
    pub fn upgrade_window_opens(&self, upgrade: &Upgrade, now: WallTime) -> Option<WallTime> {
        let old = self.clusters.get(&upgrade.of).filter(|_| upgrade.asked.in_window)?;
        let window: Window = old.spec.maintenance_window.as_ref()?.parse().ok()?;
        Some(window.next(now).0).filter(|opens| *opens > now)
    }

    /// Whether an upgrade may stop the writes now. One that has waited for the maintenance window also waits for the end of a pause.
    pub fn is_upgrade_due(&self, upgrade: &Upgrade, now: WallTime) -> bool {
        let is_paused = self.clusters.get(&upgrade.of).is_some_and(|old| !old.may_act_unasked());
        !(upgrade.asked.in_window && is_paused) && self.upgrade_window_opens(upgrade, now).is_none()
    }

    /// Refuses a request with the first reason that the record shows.
    pub fn check_upgrade(&self, old: &ClusterRecord, asked: &UpgradeAsked) -> Result<(), Refusal> {
        let (name, from, to) = (&old.spec.name, old.postgres_major, asked.to_major);
        let is_undo = asked.kind == UpgradeKind::Undo;
        self.check_format(MOVING)?;
        if let Some(running) = self.running_upgrade_of(old.id).filter(|it| !is_undo || it.can_be_abandoned()) {
            return Err(self.busy_with(running));
        }
        self.check_can_be_replaced(old)?;
        old.check_free(if is_undo { Request::UndoUpgrade } else { Request::MajorUpgrade })?;
        self.check_links_for_upgrade(old, asked)?;
        if asked.kind != UpgradeKind::Rehearsal {
            self.check_nothing_is_cut(old)?;
        }
        if is_undo {
            return self.check_installed(self.kept_for_undo(old)?, to);
        }
        if to <= from {
            return Err(conflict(format!("cluster {name} runs Postgres {from}; expected a newer version, not {to}")));
        }
        if asked.in_window && old.spec.maintenance_window.is_none() {
            return Err(conflict(format!(
                "cluster {name} has no maintenance window; set one with `pgstead cluster update {name} --maintenance-window`"
            )));
        }
        self.check_installed(old, to)
    }

    /// `pg_upgrade` runs both versions in one root directory, so both come from images or both from the host.
    pub(super) fn check_upgrade_image(
        &self,
        old: &ClusterRecord,
        asked: &UpgradeAsked,
        image: Option<&str>,
    ) -> Result<(), Refusal> {
        let (name, to) = (&old.spec.name, asked.to_major);
        match (&old.spec.image, image) {
            (_, None) if asked.kind == UpgradeKind::Undo => Ok(()),
            (_, Some(_)) if asked.kind == UpgradeKind::Undo => Err(conflict("an undo takes no image")),
            _ if old.previous_environment().is_some() => Err(conflict(format!(
                "a change of the runtime or image of {name} waits for a restart; run `pgstead cluster restart {name}` first"
            ))),
            (None, None) => Ok(()),
            (Some(_), None) => {
                Err(conflict(format!("cluster {name} runs from an image; name one with Postgres {to} in --image")))
            }
            (None, Some(_)) => Err(conflict(format!(
                "cluster {name} runs from its hosts' packages; give it an image of Postgres {} first, with \
                 `pgstead cluster update {name} --image`",
                old.postgres_major
            ))),
            (Some(_), Some(image)) => match self.image(image)?.major {
                major if major == to => Ok(()),
                major => Err(conflict(format!("image {image} has Postgres {major}; expected {to}"))),
            },
        }
    }

    fn check_installed(&self, cluster: &ClusterRecord, major: u16) -> Result<(), Refusal> {
        if cluster.spec.image.is_some() {
            return Ok(());
        }
        let nodes = cluster.members.values().filter_map(|member| self.nodes.get(&member.node));
        let lacking: Vec<&str> =
            nodes.filter(|node| !node.postgres_majors.contains(&major)).map(|node| &*node.name).collect();
        match lacking.join(", ") {
            names if names.is_empty() => Ok(()),
            names => Err(conflict(format!(
                "Postgres {major} is missing on {names}; install it there, and restart the daemon"
            ))),
        }
    }

    /// Refuses to replace a cluster on which other clusters or servers depend. WAL cannot be followed across an upgrade.
    pub fn check_nothing_is_cut(&self, old: &ClusterRecord) -> Result<(), Refusal> {
        old.check_no_followers()
    }

    /// Checks a change of one cluster against its upgrade. The copy was made from the old cluster's spec, so both specs are frozen.
    pub(in crate::record) fn check_against_upgrades(
        &self,
        cluster: &ClusterRecord,
        change: &ClusterChange,
    ) -> Result<(), Refusal> {
        use ClusterChange::*;
        // A stopped cluster would keep its link's fence, and an undo would then admit no client.
        if let (DeleteForNow { .. }, Some(_), Some(link)) = (change, cluster.aside, self.links_of(cluster.id).next()) {
            return Err(conflict(format!("`pgstead link remove {}` stops and keeps this cluster", link.name)));
        }
        let successor = cluster.aside.and_then(|aside| self.clusters.get(&aside.to));
        if let (Undelete { .. }, true, Some(successor)) = (change, cluster.is_kept_by_upgrade(), successor) {
            let (name, by) = (&cluster.spec.name, &successor.spec.name);
            return Err(conflict(format!(
                "{name} must stay stopped beside {by}, or both would run the same subscriptions and jobs; \
                 `pgstead cluster upgrade {by} --undo` swaps them"
            )));
        }
        let Some(running) = self.running_upgrade_of(cluster.id).filter(|it| it.can_be_abandoned()) else {
            return Ok(());
        };
        let conflicts = match change {
            UpdateSpec { .. } | ChangeMembers { .. } | ChangeSettings { .. } | ChangePassword { .. } => true,
            RequestDelete { .. } | DeleteForNow { .. } | CancelPlace { .. } | AbandonRollback { .. } => true,
            Standby { step } => !matches!(
                step,
                StandbyStep::NoteCopied { .. } | StandbyStep::ChangeHead { .. } | StandbyStep::NoteSealed { .. }
            ),
            // Only the entry `TakePlace` may give the copy its first leader.
            BeginEpoch { .. } | ForceEpoch { .. } | Choose { .. } => {
                running.of != cluster.id
                    && !running.is_rehearsing()
                    && !(running.is_online() && running.stage > UpgradeStage::Converted)
            }
            _ => false,
        };
        if conflicts { Err(self.busy_with(running)) } else { Ok(()) }
    }

    /// Refuses another way of replacing or promoting a cluster during its upgrade.
    pub fn check_not_upgrading(&self, cluster: ClusterId) -> Result<(), Refusal> {
        let running = self.running_upgrade_of(cluster).filter(|running| running.can_be_abandoned());
        running.map_or(Ok(()), |running| Err(self.busy_with(running)))
    }

    fn busy_with(&self, upgrade: &Upgrade) -> Refusal {
        match self.clusters.get(&upgrade.of).filter(|_| upgrade.can_be_abandoned()).map(|old| &old.spec.name) {
            Some(name) => conflict(format!(
                "an upgrade of {name} is under way; wait for it, or cancel it (`pgstead cluster upgrade {name} --cancel`)"
            )),
            None => {
                conflict(format!("the last upgrade has not ended; run `pgstead operation wait {}`", upgrade.operation))
            }
        }
    }
}
