//! Records an upgrade's way back: the replaced cluster runs closed, and subscribes to the upgraded one. An undo is then a cutover of that
//! link. Each step here belongs to the entry that changes the link.

use crate::ids::{ClusterId, LinkId, OperationId};
use crate::links::{Link, LinkChange, LinkEnd, LinkState, Purpose, Side};
use crate::record::refusal::{Refusal, conflict};
use crate::record::{Aside, ClusterRecord, Record};
use crate::secret::Secret;
use crate::settings::library_names;
use crate::time::WallTime;
use crate::upgrades::{Obstacle, Upgrade, UpgradeAsked, UpgradeChange, UpgradeKind, UpgradeStage};
use sha2::{Digest, Sha256};

/// Any other preloaded library may have a background worker, which would run its jobs in both clusters.
const WITHOUT_JOBS: [&str; 6] =
    ["auth_delay", "auto_explain", "passwordcheck", "pg_prewarm", "pg_stat_statements", "pgaudit"];

impl Record {
    /// The link by which the cluster that `cluster` has replaced gets its writes.
    pub fn way_back_of(&self, cluster: ClusterId) -> Option<&Link> {
        self.links.values().find(|link| link.purpose == Purpose::WayBack && link.from == LinkEnd::Cluster(cluster))
    }

    pub(super) fn check_links_for_upgrade(&self, old: &ClusterRecord, asked: &UpgradeAsked) -> Result<(), Refusal> {
        let name = &old.spec.name;
        if asked.kind != UpgradeKind::Rehearsal && !asked.undoes_by_link() {
            self.check_no_links(old.id)?;
        }
        if !asked.way_back && !asked.online {
            return Ok(());
        }
        let option = if asked.online { "--online" } else { "a way back" };
        if !old.spec.logical_replication {
            return Err(conflict(format!(
                "{option} needs logical replication; run `pgstead cluster update {name} --logical-replication` first"
            )));
        }
        let mut preloaded = old.spec.setting("shared_preload_libraries").into_iter().flat_map(library_names);
        match preloaded.find(|library| !WITHOUT_JOBS.contains(&library.as_str())) {
            Some(library) => Err(conflict(format!(
                "{library} could run jobs in both clusters; stop preloading it, or do without {option}"
            ))),
            None => Ok(()),
        }
    }

    /// Holds the copy's clients until its slots exist. A rehearsal only publishes, so its link has no other side.
    pub(super) fn begin_way_back(&mut self, at: WallTime, upgrade: &Upgrade) -> Result<(), Refusal> {
        self.conversion_mut(upgrade)?.awaits_way_back = true;
        let copy = self.copy_mut(upgrade)?;
        let secret = link_secret(copy);
        // No name of an operator's link has a dot.
        let (id, name) = (LinkId::from_uuid(copy.id.as_uuid()), format!("{}.way-back", copy.spec.name));
        let to = if upgrade.is_rehearsing() { copy.id } else { upgrade.of };
        let link = Link::new(id, name, Purpose::WayBack, LinkEnd::Cluster(copy.id), to, secret, at);
        self.add_link(at, &link);
        Ok(())
    }

    /// Changes a link, together with the upgrade and the clusters that wait for it.
    pub(in crate::record) fn change_link_and_upgrade(
        &mut self,
        at: WallTime,
        change: &LinkChange,
    ) -> Result<(), Refusal> {
        let Some(before) = self.links.get(&change.link()).filter(|link| !link.purpose.copies()).cloned() else {
            return self.change_link(at, change);
        };
        self.all_or_nothing(|record| {
            record.change_link(at, change)?;
            match (record.links.get(&before.id).cloned(), before.cluster_on(Side::From)) {
                (None, _) => record.stop_replaced_side(at, &before),
                (Some(link), Some(from)) if link.purpose == Purpose::WayBack => match before.state {
                    LinkState::Publishing => record.end_publishing(at, &link, from),
                    _ => record.advance_undo(at, &link, from),
                },
                (Some(link), _) => record.advance_cutover(at, &link),
            }
        })
    }

    /// A replaced cluster runs only for its link.
    fn stop_replaced_side(&mut self, at: WallTime, link: &Link) -> Result<(), Refusal> {
        let runs_aside =
            |held: &ClusterRecord| held.check_active().is_ok() && held.aside.is_some_and(|aside| aside.by_upgrade);
        let replaced = link.clusters().find(|id| self.clusters.get(id).is_some_and(runs_aside));
        replaced.map_or(Ok(()), |id| self.stop_and_keep(at, id, "its link was removed"))
    }

    /// Lets the clients in. A failure is not retried, because a later slot would miss their first commits.
    fn end_publishing(&mut self, at: WallTime, link: &Link, from: ClusterId) -> Result<(), Refusal> {
        if let Some(copy) = self.clusters.get_mut(&from)
            && let Some(conversion) = &mut copy.conversion
        {
            conversion.awaits_way_back = false;
            copy.revision += 1;
        }
        let aside = self.clusters.get(&link.to).filter(|kept| kept.is_kept_by_upgrade()).and_then(|kept| kept.aside);
        match link.state {
            LinkState::Removing { .. } => return Ok(()),
            LinkState::Published if aside.is_some() => {
                self.start_kept(link.to)?;
                if let Some(kept) = self.clusters.get_mut(&link.to) {
                    kept.aside = aside;
                }
                return self.change_link(at, &LinkChange::Subscribe { id: link.id, after: None });
            }
            _ => self.change_link(at, &LinkChange::Remove { id: link.id })?,
        }
        let running = self.upgrades.values_mut().find(|upgrade| upgrade.is_running() && upgrade.copy == Some(from));
        let (Some(why), Some(upgrade)) = (&link.failure, running) else { return Ok(()) };
        if !upgrade.is_rehearsing() {
            upgrade
                .survey
                .get_or_insert_default()
                .to_do
                .push(format!("do without the way back, which has failed: {why}"));
            return Ok(());
        }
        let obstacles = why.lines().map(|line| Obstacle::new(line, "correct that, or leave out --way-back")).collect();
        let operation = upgrade.operation;
        self.change_upgrade(
            at,
            operation,
            &UpgradeChange::Abandon { why: "the way back cannot be set up".into(), obstacles },
        )
    }

    pub(super) fn begin_undo_by_link(&mut self, at: WallTime, upgrade: &mut Upgrade) -> Result<UpgradeStage, Refusal> {
        let link = self.way_back_of(upgrade.of).cloned().ok_or_else(|| conflict("the way back was removed"))?;
        self.change_link(at, &LinkChange::Promote { id: link.id, way_back: false })?;
        upgrade.copy = Some(link.to);
        Ok(UpgradeStage::Stopping)
    }

    fn advance_undo(&mut self, at: WallTime, link: &Link, from: ClusterId) -> Result<(), Refusal> {
        let waits =
            |it: &&mut Upgrade| it.of == from && it.asked.undoes_by_link() && it.stage == UpgradeStage::Stopping;
        let Some(undo) = self.upgrades.values_mut().find(waits).filter(|undo| !undo.awaits_operator) else {
            return Ok(());
        };
        let operation = undo.operation;
        let why = match (link.state, link.writer) {
            (LinkState::Preparing { .. }, _) | (LinkState::Opening, Side::To) => return Ok(()),
            (LinkState::Fenced { .. }, _) => {
                undo.paused_at.get_or_insert(at);
                return Ok(());
            }
            (LinkState::Promoted, _) => {
                match self.advance_upgrade(at, operation, |record, undo| record.swap_by_link(at, undo)) {
                    Ok(()) => return Ok(()),
                    Err(refusal) => refusal.to_string(),
                }
            }
            _ => link.failure.clone().unwrap_or_else(|| "the way back was removed".to_string()),
        };
        self.change_upgrade(at, operation, &UpgradeChange::Abandon { why, obstacles: Vec::new() })
    }

    /// The link's fence keeps clients out of the replaced cluster, until its leader holds them.
    fn swap_by_link(&mut self, at: WallTime, undo: &Upgrade) -> Result<UpgradeStage, Refusal> {
        let place = self.place_of_old(undo, OperationId::from_u128(0))?;
        let kept = self.copy_mut(undo)?;
        kept.takes_place = Some(place);
        let to = kept.id;
        let old = self.old_mut(undo)?;
        old.revision += 1;
        old.aside = Some(Aside { to, revision: old.revision, by_upgrade: true });
        self.hand_over_place(at, undo)?;
        Ok(UpgradeStage::Opening)
    }

    /// Lifts the fence at the end of an undo. Before the swap that is safe too, because the kept cluster has admitted no client.
    pub(super) fn release_way_back(&mut self, at: WallTime, undo: &Upgrade) -> Result<(), Refusal> {
        let Some(&Link { id, revision, state, writer, .. }) = self.way_back_of(undo.of) else { return Ok(()) };
        match state {
            LinkState::Preparing { .. } | LinkState::Fenced { .. } => {
                self.change_link(at, &LinkChange::Fail { id, revision, why: "the undo was abandoned".into() })
            }
            _ if writer == Side::To => self.change_link(at, &LinkChange::Remove { id }),
            _ => Ok(()),
        }
    }
}

/// The secret of the link that an upgrade creates for its copy. Every node must compute the same one.
pub(super) fn link_secret(copy: &ClusterRecord) -> Secret {
    let hash = Sha256::digest(format!("way back {} {}", copy.id, copy.secrets.ca_key_pem.expose()));
    Secret::new(hash.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}
