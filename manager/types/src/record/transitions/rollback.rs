//! Records a rollback: a fork or a restore replaces a cluster, and takes over its name, gateway ports and snapshot schedule.
//! The replaced cluster is kept aside with all its data, and rejects clients.
//!
//! There are three steps. The new cluster is recorded, and the name for the old one is reserved. When the new cluster matches its spec, the
//! old one is set aside. Only when the old leader is seen to reject clients do the name and the ports change hands.

use super::create::Origin;
use super::outcome::Outcome;
use super::quotas::Admission;
use super::rights::with_rights_of;
use crate::codes::EventKind;
use crate::ids::{ClusterId, OperationId};
use crate::record::index::Key;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::pending_requests::{Aside, TakesPlace};
use crate::record::{ClusterChange, NewCluster, OperationKind, RIGHTS, Record, Refusal};
use crate::spec::{ClusterSpec, check_name};
use crate::spec_values::snapshot_schedule::SnapshotSchedule;
use crate::time::WallTime;

/// How many numbered names are tried for a cluster that the operator has not named.
const NAMES_MAX: usize = 1000;
/// How many characters of a cluster's name are kept in a generated name, so that the suffix fits.
const NAME_KEPT: usize = 26;

impl Record {
    /// True if the record has a pending rollback, a cluster that is kept aside, or the operation of a rollback.
    pub fn has_rollback_state(&self) -> bool {
        self.paired_clusters().any(|cluster| cluster.takes_place.is_some() || cluster.aside.is_some())
            || self.operations.values().any(|operation| operation.kind == OperationKind::RollBackCluster)
    }

    /// True if some cluster is about to replace another in a rollback.
    pub fn has_pending_rollbacks(&self) -> bool {
        self.paired_clusters().any(|cluster| cluster.takes_place.is_some())
    }

    /// The cluster that is about to replace `cluster` in a rollback.
    pub fn pending_rollback_of(&self, cluster: ClusterId) -> Option<(&ClusterRecord, &TakesPlace)> {
        let takes = |held: &TakesPlace| held.of == cluster;
        self.paired_clusters().find_map(|held| Some((held, held.takes_place.as_ref().filter(|place| takes(place))?)))
    }

    /// True if a cluster has this name, or a pending rollback has reserved it.
    pub fn has_name(&self, name: &str) -> bool {
        let is_kept_as = |held: &ClusterRecord| held.takes_place.as_ref().is_some_and(|place| place.kept_as == name);
        self.cluster_named(name).is_some() || self.paired_clusters().any(is_kept_as)
    }

    /// An unused name such as `app-kept` or `app-kept-2`.
    pub fn free_name(&self, of: &str, suffix: &str) -> Result<String, Refusal> {
        let of: String = of.chars().take(NAME_KEPT).collect();
        let of = of.trim_end_matches('-');
        let numbered = (2..NAMES_MAX).map(|n| format!("{of}-{suffix}-{n}"));
        let free = std::iter::once(format!("{of}-{suffix}")).chain(numbered).find(|name| !self.has_name(name));
        free.ok_or_else(|| conflict(format!("all names such as {of}-{suffix} are taken; delete some clusters")))
    }

    /// The newest cluster that `cluster` has replaced in a rollback, and that is still kept.
    pub fn kept_aside_by(&self, cluster: ClusterId) -> Option<&ClusterRecord> {
        // Ids are v7 UUIDs, which sort by time, so the last one is the newest.
        let kept = |held: &&ClusterRecord| held.aside.is_some_and(|aside| aside.to == cluster);
        self.paired_clusters().rev().filter(|held| held.lifecycle == Lifecycle::Active).find(kept)
    }

    pub(crate) fn begin_rollback(
        &mut self,
        at: WallTime,
        new: &NewCluster,
        origin: Origin<'_>,
        takes_place: &TakesPlace,
    ) -> Result<(), Refusal> {
        let of = self.clusters.get(&takes_place.of).ok_or_else(|| not_found("cluster", takes_place.of))?;
        let name = of.spec.name.clone();
        self.add_replacement(at, new, origin, takes_place)?;
        let when = match origin {
            Origin::Fork(forked) => forked.taken.to_string(),
            Origin::Backup(restored) => restored.moment.to_string(),
        };
        self.start_operation(at, takes_place.operation, OperationKind::RollBackCluster, takes_place.of, &name);
        let message = format!("cluster {name} goes back to what it was at {when}, as {}", new.spec.name);
        self.note(at, EventKind::RollbackRequested, message, Some(takes_place.of), None);
        Ok(())
    }

    /// Adds the cluster that is to replace another one, in a rollback or an upgrade.
    pub(crate) fn add_replacement(
        &mut self,
        at: WallTime,
        new: &NewCluster,
        origin: Origin<'_>,
        takes_place: &TakesPlace,
    ) -> Result<(), Refusal> {
        let of = self.clusters.get(&takes_place.of).ok_or_else(|| not_found("cluster", takes_place.of))?;
        let from = match origin {
            Origin::Fork(forked) => forked.cluster,
            Origin::Backup(restored) => restored.cluster,
        };
        let source = self.clusters.get(&from).and_then(|source| source.aside);
        if from != of.id && source.is_none_or(|aside| aside.to != of.id) {
            return Err(conflict(
                "a cluster's replacement must be created from that cluster's data, or from a cluster that it \
                 replaced",
            ));
        }
        self.check_can_be_replaced(of)?;
        if of.following.is_some() {
            return Err(conflict(format!("cluster {} is a standby cluster; promote it first", of.spec.name)));
        }
        of.check_no_followers()?;
        self.check_no_links(of.id)?;
        let copied = ClusterSpec { name: of.spec.name.clone(), snapshots: of.spec.snapshots, ..new.spec.clone() };
        let copied = ClusterSpec {
            settings: of.spec.settings.clone(),
            memory: of.spec.memory,
            tuning: of.spec.tuning,
            ..copied
        };
        if copied != of.spec || new.secrets != of.secrets {
            return Err(conflict(format!("cluster {} was changed meanwhile; try again", of.spec.name)));
        }
        self.check_kept_as(&takes_place.kept_as)?;
        if takes_place.kept_as == new.spec.name {
            return Err(conflict("both clusters would share one name"));
        }
        self.add_cluster(at, new, Some(origin), Admission::Replacement)?;
        if let Some(made) = self.clusters.get_mut(&new.id) {
            made.takes_place = Some(takes_place.clone());
        }
        self.extend_scopes(takes_place.of, new.id);
        Ok(())
    }

    /// Checks a change of one cluster against rollbacks that involve other clusters.
    pub(crate) fn check_against_rollbacks(
        &self,
        cluster: &ClusterRecord,
        change: &ClusterChange,
    ) -> Result<(), Refusal> {
        let name = &cluster.spec.name;
        match change {
            // A replacement would take writes in spite of the seal.
            ClusterChange::Handover { .. } => self.check_can_be_replaced(cluster),
            ClusterChange::SetAside { to } => match self.pending_rollback_of(cluster.id) {
                Some((replacement, _)) if replacement.id == *to => Ok(()),
                _ => Err(conflict(format!("cluster {to} does not take the place of {name}"))),
            },
            ClusterChange::TakeBackPlace { kept_as, .. } => {
                let Some(aside) = cluster.aside else {
                    return Err(conflict(format!("cluster {name} is not kept aside")));
                };
                let to = self.clusters.get(&aside.to).ok_or_else(|| not_found("cluster", aside.to))?;
                to.check_active()?;
                self.check_can_be_replaced(to)?;
                to.check_no_followers()?;
                self.check_no_links(to.id)?;
                self.check_kept_as(kept_as)
            }
            // During a rollback the spec and passwords must not change, because the replacement cluster was created from them.
            ClusterChange::UpdateSpec { .. }
            | ClusterChange::ChangeMembers { .. }
            | ClusterChange::ChangeSettings { .. }
            | ClusterChange::ChangePassword { .. }
            | ClusterChange::RequestDelete { .. }
            | ClusterChange::DeleteForNow { .. } => match self.pending_rollback_of(cluster.id) {
                Some((replacement, _)) => Err(conflict(format!(
                    "cluster {} is about to take the place of {name}; wait for that, or cancel it (`pgstead cluster \
                     rollback {name} --cancel`)",
                    replacement.spec.name
                ))),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    pub(crate) fn check_can_be_replaced(&self, of: &ClusterRecord) -> Result<(), Refusal> {
        self.check_not_upgrading(of.id)?;
        of.check_active()?;
        let name = &of.spec.name;
        if let Some((replacement, _)) = self.pending_rollback_of(of.id) {
            return Err(conflict(format!(
                "cluster {} is already about to take the place of {name}",
                replacement.spec.name
            )));
        }
        if of.aside.is_some() {
            return Err(conflict(format!("cluster {name} is kept aside; its place is taken already")));
        }
        match &of.takes_place {
            Some(_) => Err(conflict(format!("cluster {name} is about to replace another cluster"))),
            None => Ok(()),
        }
    }

    fn check_kept_as(&self, name: &str) -> Result<(), Refusal> {
        check_name("cluster name", name).map_err(|error| conflict(error.to_string()))?;
        match self.has_name(name) {
            true => Err(Refusal::Exists { what: "cluster".into(), name: name.to_string() }),
            false => Ok(()),
        }
    }

    /// The spec that `new` gets when it takes the name of `old`.
    pub fn spec_after_swap(&self, old: &ClusterRecord, new: &ClusterRecord) -> ClusterSpec {
        let mut spec = ClusterSpec { name: old.spec.name.clone(), snapshots: old.spec.snapshots, ..new.spec.clone() };
        if self.has_format(RIGHTS) {
            spec = with_rights_of(spec, &old.spec);
        }
        hand_over_consent(&old.spec, &mut spec);
        align_with_ports(&mut spec, old.ports.read_write);
        spec
    }

    /// Completes a rollback: the cluster that was set aside hands its name, gateway ports and passwords to its replacement.
    pub(crate) fn complete_rollback(
        &mut self,
        at: WallTime,
        cluster: ClusterId,
        revision: u64,
        of_revision: u64,
    ) -> Result<(), Refusal> {
        let stale = |held: &ClusterRecord, expected: u64| match held.revision == expected {
            true => Ok(()),
            false => Err(Refusal::StaleRevision { expected, found: held.revision }),
        };
        let mut new = self.clusters.get(&cluster).cloned().ok_or_else(|| not_found("cluster", cluster))?;
        stale(&new, revision)?;
        new.check_active()?;
        let Some(place) = new.takes_place.take() else {
            return Err(conflict(format!("cluster {} is not replacing any cluster", new.spec.name)));
        };
        let mut old = self.clusters.get(&place.of).cloned().ok_or_else(|| not_found("cluster", place.of))?;
        stale(&old, of_revision)?;
        if old.aside.is_none_or(|aside| aside.to != new.id) {
            return Err(conflict(format!("cluster {} is not set aside yet", old.spec.name)));
        }
        let (name, spec) = (old.spec.name.clone(), self.spec_after_swap(&old, &new));
        old.rename(&place.kept_as);
        new.rename(&name);
        std::mem::swap(&mut old.ports.read_write, &mut new.ports.read_write);
        std::mem::swap(&mut old.ports.read_only, &mut new.ports.read_only);
        new.spec = spec;
        old.spec.snapshots = SnapshotSchedule::Off;
        if self.has_format(RIGHTS) {
            new.lock_out_roles_dropped_by(&old)?;
        }
        new.take_passwords_of(&old)?;
        self.hand_over_trust(&mut old, &mut new);
        self.hand_over_former_nodes(&old, &mut new);
        align_with_ports(&mut old.spec, old.ports.read_write);
        new.aside = None;
        // A pause belongs to the name.
        std::mem::swap(&mut old.planned.pause, &mut new.planned.pause);
        new.planned.paused_with_deployment = old.planned.paused_with_deployment;
        old.revision += 1;
        new.revision += 1;
        let message = format!("cluster {name} is another one now; what it was is kept as {}", place.kept_as);
        let differing = if self.has_format(RIGHTS) { new.keys_differing_from(&old) } else { Vec::new() };
        for held in [old, new] {
            self.clusters.insert(held.id, held);
        }
        self.extend_scopes(place.of, cluster);
        self.hand_over_import(place.of, cluster);
        self.end_operation(at, place.operation, None);
        self.note(at, EventKind::PlaceTaken, message, Some(cluster), None);
        if !differing.is_empty() {
            let message = format!("cluster {name} has its earlier values again for: {}", differing.join(", "));
            self.note(at, EventKind::SpecChanged, message, Some(cluster), None);
        }
        Ok(())
    }

    /// When a replacement is deleted or its rollback is cancelled, lets the clusters that it set aside accept clients again, under their
    /// current names.
    pub(crate) fn reopen_replaced_clusters(&mut self, at: WallTime, change: &ClusterChange, before: &ClusterRecord) {
        let only = match change {
            ClusterChange::RequestDelete { .. } => None,
            ClusterChange::CancelPlace { .. } | ClusterChange::AbandonRollback { .. } => {
                Some(before.takes_place.as_ref().map(|place| place.of))
            }
            _ => return,
        };
        let mut reopened = Vec::new();
        for id in self.cluster_ids_with(Key::Paired) {
            let Some(held) = self.clusters.get_mut(&id).filter(|held| !held.lifecycle.is_deleting()) else { continue };
            let meant = only.is_none_or(|only| only == Some(held.id));
            let Some(aside) = held.aside.filter(|aside| meant && aside.to == before.id) else { continue };
            held.revision += 1;
            // Rollbacks can form a chain: B replaced A, and C replaced B. If B is deleted, C counts as the replacement of A.
            match (&before.aside, only) {
                (Some(next), None) => held.aside = Some(Aside { to: next.to, ..aside }),
                _ => {
                    held.aside = None;
                    reopened.extend((!aside.by_upgrade).then(|| (held.id, held.spec.name.clone())));
                }
            }
        }
        for (id, name) in reopened {
            self.note(at, EventKind::ClusterReopened, format!("cluster {name} takes clients again"), Some(id), None);
        }
    }
}

impl ClusterRecord {
    pub(crate) fn set_aside(&mut self, to: ClusterId, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        if self.aside.is_some() {
            return Err(conflict(format!("cluster {} is set aside already", self.spec.name)));
        }
        self.aside = Some(Aside { to, revision: self.revision + 1, by_upgrade: false });
        outcome.event(EventKind::ClusterSetAside, format!("cluster {} takes no clients", self.spec.name));
        Ok(())
    }

    pub(crate) fn undo_rollback(
        &mut self,
        operation: OperationId,
        kept_as: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        let Some(aside) = self.aside.filter(|_| self.takes_place.is_none()) else {
            return Err(conflict(format!("cluster {} is already about to take its place back", self.spec.name)));
        };
        self.takes_place = Some(TakesPlace { operation, of: aside.to, kept_as: kept_as.to_string() });
        outcome.start = Some((operation, OperationKind::RollBackCluster));
        outcome.event(EventKind::RollbackRequested, format!("cluster {} is to take its place back", self.spec.name));
        Ok(())
    }

    pub(crate) fn cancel_rollback(
        &mut self,
        operation: OperationId,
        why: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        match self.takes_place.take_if(|place| place.operation == operation) {
            Some(place) => {
                outcome.end = Some((place.operation, Some(why.to_string())));
                outcome
                    .event(EventKind::RollbackEnded, format!("cluster {} takes nobody's place: {why}", self.spec.name));
                Ok(())
            }
            None => Err(conflict("that operation has ended; check the cluster before you try again")),
        }
    }

    fn rename(&mut self, to: &str) {
        let from = std::mem::replace(&mut self.spec.name, to.to_string());
        for member in self.members.values_mut().chain(self.departed.values_mut().map(|departed| &mut departed.member)) {
            if let Some(number) = member.name.strip_prefix(&from).and_then(|rest| rest.strip_prefix('-')) {
                member.name = format!("{to}-{number}");
            }
        }
    }
}

/// A backup may come from a cluster with the other kind of ports.
fn align_with_ports(spec: &mut ClusterSpec, read_write_port: u16) {
    spec.gateway.own_ports = read_write_port != 0;
    spec.gateway.shared_port |= !spec.gateway.own_ports;
}

/// The consent to the shared port and to edges follows the name when a rollback is undone. A cluster with other rules for clients gains
/// no consent, because those rules may have relied on a firewall.
fn hand_over_consent(from: &ClusterSpec, to: &mut ClusterSpec) {
    let has_same_rules = from.clients == to.clients;
    to.gateway.shared_port = from.gateway.shared_port && (to.gateway.shared_port || has_same_rules);
    to.gateway.edges = from.gateway.edges && (to.gateway.edges || has_same_rules);
}

#[cfg(test)]
mod tests;
