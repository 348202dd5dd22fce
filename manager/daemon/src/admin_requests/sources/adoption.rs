//! The record's part of an adoption: an import that grows by one member for each old server, and its end when the servers go back
//! (`docs/decisions/0144-adoption-in-place.md`).

use super::import::with_members;
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::spec_checks::UpdateAsked;
use pgstead_api::backend::Rejected;
use pgstead_api::imports::{AdoptionBody, GivenBackView, ImportBody, ImportObstacleView, ImportService, ImportView};
use pgstead_core::{PlacementRequest, replayed_by};
use pgstead_types::record::{
    CANCELLED, ClusterChange, ClusterRecord, Command, Deleted, HandoverStep, SITES, SourceChange,
};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, NodeId, OperationId, Tick, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// The successor in the seal of a cluster that is given back.
const SUCCESSOR: &str = "former-servers";
/// The time for giving back the other hosts' data directories.
const KEEP: Duration = Duration::from_hours(7 * 24);
/// A request waits this long for the seal. The standbys then get as long again for the last WAL.
const PATIENCE: Duration = Duration::from_secs(15);
const AGAIN: Duration = Duration::from_millis(50);

impl NodeBackend {
    pub(super) async fn examine_adoption(&self, asked: &AdoptionBody) -> Result<ImportView, Rejected> {
        let node = self.adopting_node(asked).await?;
        let mut view = self.examine_import(&import_of(asked), Some(node)).await?.view();
        let Some(cluster) = self.adopting_cluster(asked).filter(|_| view.obstacles.is_empty()) else { return Ok(view) };
        let has_member = cluster.members.values().any(|member| member.node == node);
        let mut checked = if has_member { Ok(()) } else { self.added_member(&cluster, asked, node).await.map(drop) };
        if asked.moves_writes && checked.is_ok() {
            checked = self.check_cutover(&without_member_on(cluster, node)).await;
        }
        match checked {
            Ok(()) => {}
            Err(why @ (Rejected::Refused(_) | Rejected::Conflict { .. } | Rejected::BadSpec(_))) => {
                let remedy = "correct that, and run the command again".to_string();
                view.obstacles.push(ImportObstacleView { problem: why.to_string(), remedy });
            }
            Err(other) => return Err(other),
        }
        Ok(view)
    }

    pub(super) async fn add_adopted_member(&self, asked: &AdoptionBody) -> Result<(), Rejected> {
        let node = self.adopting_node(asked).await?;
        let Some(cluster) = self.adopting_cluster(asked) else {
            return self.begin_physical_import(&import_of(asked), Some(node)).await.map(drop);
        };
        if cluster.members.values().any(|member| member.node == node) {
            return Ok(());
        }
        let change = self.added_member(&cluster, asked, node).await?;
        self.change(cluster.id, Some(cluster.revision), change).await
    }

    /// A daemon of an earlier build would copy the data instead of waiting for the directory, or would lose its slots.
    async fn adopting_node(&self, asked: &AdoptionBody) -> Result<NodeId, Rejected> {
        self.ensure_format(SITES, "an adoption").await?;
        let found = self.consensus.record().node_named(&asked.node).map(|node| node.id);
        found.ok_or_else(|| Rejected::NotFound { what: "node", id: asked.node.clone() })
    }

    fn adopting_cluster(&self, asked: &AdoptionBody) -> Option<ClusterRecord> {
        let record = self.consensus.record();
        record.cluster_named(&asked.spec.name).filter(|cluster| record.imports.contains_key(&cluster.id)).cloned()
    }

    /// The change that adds a member on `node`, with that host's rules.
    async fn added_member(
        &self,
        cluster: &ClusterRecord,
        asked: &AdoptionBody,
        node: NodeId,
    ) -> Result<ClusterChange, Rejected> {
        let mut spec = ClusterSpec { sync_replicas: asked.spec.sync_replicas, ..cluster.spec.clone() };
        spec.hosts.extend(asked.spec.hosts.clone());
        let spec = with_members(spec, cluster.spec.members.saturating_add(1));
        self.check_fits_on(node, &spec, PlacementRequest::More { cluster, count: 1 })?;
        let update = UpdateAsked::dry(&spec, Default::default());
        let (mut change, _) = self.checked_update(cluster.id, update, Self::check_quotas).await?;
        if let ClusterChange::ChangeMembers { added, .. } | ClusterChange::ChangeSettings { added: Some(added), .. } =
            &mut change
        {
            added.iter_mut().for_each(|member| member.node = node);
        }
        self.consensus.record().try_change(cluster, &change)?;
        Ok(change)
    }

    /// Each entry names the revision that it was decided on, so a cluster that is promoted meanwhile is not deleted without a seal.
    pub(super) async fn stop_for_former_servers(&self, id: ClusterId) -> Result<GivenBackView, Rejected> {
        let began = Tick::now();
        loop {
            let (cluster, waited) = (self.cluster(id)?, Tick::now().since(began));
            let (name, operation) = (&cluster.spec.name, OperationId::from_uuid(Uuid::now_v7()));
            let (sealed_at, follows) = (cluster.sealed_at(), cluster.following.is_some());
            let is_sealed = sealed_at.is_some() && cluster.demoted_to() == Some(SUCCESSOR);
            let promotion = self.consensus.record().promotions.get(&id).copied();
            let is_adopting = follows && cluster.history.is_empty();
            let recorded = if cluster.deleted().is_some() && (is_sealed || is_adopting) {
                return Ok(GivenBackView { sealed_at });
            } else if cluster.deleted().is_some() {
                return Err(conflict(format!("{name} was deleted while it took writes; undelete it first")));
            } else if !is_sealed && !is_adopting && cluster.head().is_some() {
                return Err(conflict(format!(
                    "{name} has handed its writes to another successor; get them back first"
                )));
            } else if let Some(promotion) = promotion.filter(|_| follows) {
                let failure = Some(CANCELLED.to_string());
                self.change_source(id, SourceChange::EndPromotion { operation: promotion.operation, failure }).await
            } else if !is_sealed && !follows && cluster.seal.is_none() {
                let step = HandoverStep::Demote { operation, to: SUCCESSOR.to_string(), successor: None };
                self.change(id, Some(cluster.revision), ClusterChange::Handover { step }).await
            } else if cluster.is_sealing() || (is_sealed && waited < 2 * PATIENCE && self.awaits_seal(&cluster)) {
                Err(conflict(format!("the leader of {name} is still stopping; run the command again")))
            } else if let Some(operation) = cluster.creating.or(cluster.updating) {
                let failure = Some("the servers are given back".to_string());
                self.propose(Command::EndOperation { at: WallTime::now(), operation, failure }).await.map(drop)
            } else {
                let deleted = Deleted::new(operation, WallTime::now(), KEEP);
                self.change(id, Some(cluster.revision), ClusterChange::DeleteForNow { operation, deleted }).await
            };
            match recorded {
                Ok(()) => {}
                Err(why) if waited >= PATIENCE && (!is_sealed || waited >= 2 * PATIENCE) => return Err(why),
                Err(_) => tokio::time::sleep(AGAIN).await,
            }
        }
    }

    /// Whether some member has yet to replay the seal. Only a member that has it can be the first to take writes again.
    fn awaits_seal(&self, cluster: &ClusterRecord) -> bool {
        let Some(view) = self.controller.view() else { return true };
        cluster.members.keys().any(|id| replayed_by(cluster, &view.observed, &self.policy, *id) <= cluster.sealed_at())
    }
}

/// The source's WAL senders must suffice for the whole cluster, which has a member for each host.
fn import_of(asked: &AdoptionBody) -> ImportBody {
    let mut import = asked.as_import();
    import.spec = with_members(import.spec, u8::try_from(asked.source.hosts.len()).unwrap_or(u8::MAX));
    import
}

/// The primary's own member, if it is recorded already, has no data before the primary stops.
fn without_member_on(mut cluster: ClusterRecord, node: NodeId) -> ClusterRecord {
    cluster.members.retain(|_, member| member.node != node);
    cluster.spec = with_members(cluster.spec.clone(), u8::try_from(cluster.members.len()).unwrap_or(u8::MAX));
    cluster
}

fn conflict(why: String) -> Rejected {
    Rejected::Conflict { why }
}
