//! Records imports, and the promotion of any standby cluster.

use crate::codes::EventKind;
use crate::ids::{ClusterId, OperationId};
use crate::position::Position;
use crate::record::activity::Request;
use crate::record::command::{ClusterChange, NewCluster, SourceChange};
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::following::{FollowingEnd, ServerSource, Source, StandbyStep, Successor};
use crate::record::state::sources::{Import, Promotion};
use crate::record::{MOVING, OperationKind, Record};
use crate::server_address::ServerAddress;
use crate::settings::shared_with_standbys;
use crate::time::WallTime;
use std::collections::{BTreeMap, BTreeSet};

impl Record {
    /// The import that this cluster, or a cluster that it has replaced, began with. The key is the id of the imported cluster.
    pub fn import_of(&self, cluster: ClusterId) -> Option<(ClusterId, &Import)> {
        self.imports.iter().find(|(_, import)| import.cluster == cluster).map(|(id, import)| (*id, import))
    }

    /// Whether the import's cluster streams from the source, or is being copied from it.
    pub fn is_importing(&self, import: &Import) -> bool {
        !import.promoted && self.clusters.get(&import.cluster).is_some_and(|held| held.lifecycle == Lifecycle::Active)
    }

    /// The watch on a former source passes to the cluster that takes another's place.
    pub(crate) fn hand_over_import(&mut self, from: ClusterId, to: ClusterId) {
        self.imports.values_mut().filter(|import| import.cluster == from).for_each(|import| import.cluster = to);
    }

    pub(super) fn change_source(&mut self, at: WallTime, id: ClusterId, change: &SourceChange) -> Result<(), Refusal> {
        self.check_format(MOVING)?;
        match change {
            SourceChange::BeginImport { new, import } => self.begin_import(at, new, import),
            SourceChange::UpdateImport { address, allowed_superusers } => {
                self.update_import(at, id, address, allowed_superusers)
            }
            SourceChange::ForgetImport => self.forget_import(at, id),
            SourceChange::RequestPromotion { promotion, limits } => self.request_promotion(at, id, *promotion, limits),
            SourceChange::NoteSourceReached { position } => {
                let promotion = self.promotions.get_mut(&id).ok_or_else(no_promotion)?;
                promotion.source_reached = promotion.source_reached.max(*position);
                Ok(())
            }
            SourceChange::Promote { revision, end, seal } => self.promote_standby(at, id, *revision, end, *seal),
            SourceChange::EndPromotion { operation, failure } => self.end_promotion(at, id, *operation, failure),
        }
    }

    fn begin_import(&mut self, at: WallTime, new: &NewCluster, import: &Import) -> Result<(), Refusal> {
        self.create_standby(at, new, &source_of(import), None)?;
        self.imports.insert(new.id, import.clone());
        self.note(
            at,
            EventKind::ImportBegan,
            format!("cluster {} copies {}", import.name, import.address),
            Some(new.id),
            None,
        );
        Ok(())
    }

    fn update_import(
        &mut self,
        at: WallTime,
        id: ClusterId,
        address: &ServerAddress,
        allowed: &BTreeSet<String>,
    ) -> Result<(), Refusal> {
        let held = self.imports.get(&id).filter(|import| self.is_importing(import));
        let held = held.ok_or_else(|| conflict("the cluster does not follow its source any more"))?;
        let import = Import { address: address.clone(), allowed_superusers: allowed.clone(), ..held.clone() };
        if held.address != *address {
            let revision = self.clusters.get(&id).map_or(0, |cluster| cluster.revision);
            let step = StandbyStep::Follow { source: source_of(&import) };
            self.change_cluster(at, id, revision, &ClusterChange::Standby { step })?;
        }
        self.note(at, EventKind::ImportChanged, format!("cluster {} follows {address}", import.name), Some(id), None);
        self.imports.insert(id, import);
        Ok(())
    }

    fn forget_import(&mut self, at: WallTime, id: ClusterId) -> Result<(), Refusal> {
        let import = self.imports.get(&id).ok_or_else(|| not_found("import", id))?;
        let Import { name, address, cluster, .. } = import.clone();
        let may_follow = self.clusters.get(&id).is_some_and(|held| !import.promoted && !held.lifecycle.is_deleting());
        if may_follow || self.promotions.contains_key(&id) {
            return Err(conflict(format!(
                "cluster {name} still needs its source; promote it, or delete it with --purge"
            )));
        }
        self.imports.remove(&id);
        self.note(
            at,
            EventKind::ImportFinished,
            format!("{address} is no longer the source of {name}"),
            Some(cluster),
            None,
        );
        Ok(())
    }

    fn request_promotion(
        &mut self,
        at: WallTime,
        id: ClusterId,
        mut promotion: Promotion,
        limits: &BTreeMap<String, u64>,
    ) -> Result<(), Refusal> {
        self.check_only_successor(id)?;
        let cluster = self.clusters.get_mut(&id).ok_or_else(|| not_found("cluster", id))?;
        cluster.check_promotable()?;
        let earlier = self.promotions.get(&id).copied();
        if earlier.is_some_and(|earlier| earlier.operation != promotion.operation) {
            return Err(conflict("a promotion has just begun; run the command again to wait for it"));
        }
        for (name, value) in cluster.limits_to_raise(limits) {
            cluster.spec.settings.retain(|held, _| !held.eq_ignore_ascii_case(name));
            cluster.spec.settings.insert(name.to_string(), value.to_string());
        }
        cluster.revision += 1;
        let name = cluster.spec.name.clone();
        match earlier {
            Some(earlier) => promotion.source_reached = promotion.source_reached.max(earlier.source_reached),
            None => self.start_operation(at, promotion.operation, OperationKind::PromoteCluster, id, &name),
        }
        self.promotions.insert(id, promotion);
        let loss = if promotion.accepts_data_loss { ", even if commits of its source are lost" } else { "" };
        self.note(at, EventKind::PromotionRequested, format!("cluster {name} is to be promoted{loss}"), Some(id), None);
        Ok(())
    }

    /// Two imports of one server would both take its stop for their seal.
    fn check_only_successor(&self, id: ClusterId) -> Result<(), Refusal> {
        let Some(own) = self.imports.get(&id) else { return Ok(()) };
        let mut pending =
            self.promotions.keys().filter(|other| **other != id).filter_map(|other| self.imports.get(other));
        match pending.find(|other| other.system_identifier == own.system_identifier) {
            Some(other) => Err(conflict(format!(
                "cluster {} is being promoted from the same server; cancel that first",
                other.name
            ))),
            None => Ok(()),
        }
    }

    fn promote_standby(
        &mut self,
        at: WallTime,
        id: ClusterId,
        revision: u64,
        end: &FollowingEnd,
        seal: Option<Position>,
    ) -> Result<(), Refusal> {
        let promotion = self.promotions.get(&id).ok_or_else(no_promotion)?;
        let message = match seal.filter(|seal| *seal >= promotion.source_reached) {
            Some(seal) => format!("the source has stopped at {seal}, and the cluster has all its commits"),
            None if promotion.accepts_data_loss => format!("any commits of the source after {} are lost", end.position),
            None => return Err(conflict("the source has not stopped cleanly since the promotion began")),
        };
        let step = StandbyStep::EndFollowing(end.clone());
        self.change_cluster(at, id, revision, &ClusterChange::Standby { step })?;
        self.imports.entry(id).and_modify(|import| import.promoted = true);
        self.note(at, EventKind::ClusterPromoted, message, Some(id), None);
        Ok(())
    }

    fn end_promotion(
        &mut self,
        at: WallTime,
        id: ClusterId,
        operation: OperationId,
        failure: &Option<String>,
    ) -> Result<(), Refusal> {
        self.promotions.get(&id).filter(|held| held.operation == operation).ok_or_else(no_promotion)?;
        let is_elected = |held: &ClusterRecord| held.lifecycle == Lifecycle::Active && held.following.is_none();
        if let Some(why) = failure {
            if self.clusters.get(&id).is_some_and(is_elected) {
                return Err(conflict("the cluster is promoted already; do not start its source as a primary"));
            }
            self.note(at, EventKind::PromotionAbandoned, format!("the promotion has ended: {why}"), Some(id), None);
        }
        self.promotions.remove(&id);
        self.end_operation(at, operation, failure.clone());
        Ok(())
    }
}

impl ClusterRecord {
    /// True for a standby cluster and a demoted one. Unlike a cluster in the pause of an upgrade, neither is expected to have a leader.
    pub fn serves_only_reads(&self) -> bool {
        let is_demoted = self.seal.as_ref().is_some_and(|seal| matches!(seal.successor, Successor::Follower(_)));
        self.head().is_some() && (self.following.is_some() || is_demoted)
    }

    /// Whether an operator may ask for this cluster's promotion.
    pub fn check_promotable(&self) -> Result<(), Refusal> {
        self.check_free(Request::ChangeLeader)?;
        let name = &self.spec.name;
        match self.source() {
            None => Err(conflict(format!("cluster {name} is not a standby cluster, so there is nothing to promote"))),
            Some(Source::Cluster(_)) => {
                Err(conflict(format!("cluster {name} belongs to an upgrade, which promotes it")))
            }
            Some(_) => Ok(()),
        }
    }

    /// The settings such as `max_connections` that run above the spec, because the source needs that. They would fall at the first
    /// restart after the promotion.
    pub fn limits_to_raise(&self, running: &BTreeMap<String, u64>) -> Vec<(&'static str, u64)> {
        let higher =
            |(name, asked): (&'static str, u64)| Some((name, *running.get(name).filter(|runs| **runs > asked)?));
        shared_with_standbys(&self.spec.settings).filter_map(higher).collect()
    }
}

fn source_of(import: &Import) -> Source {
    let Import { address, slot, .. } = import.clone();
    Source::Server(Box::new(ServerSource { address, slot, is_pgstead: false }))
}

fn no_promotion() -> Refusal {
    conflict("no promotion of this cluster is pending")
}
