//! The checks of a new or changed spec that need the nodes. A request, its dry run and a plan share them.

use super::client_rules;
use super::new_cluster::passwords_for;
use super::node_backend::NodeBackend;
use super::settings_change::refuse_apply_delay;
use pgstead_api::backend::{Rejected, RuntimeConsent};
use pgstead_core::{PlacementRequest, place};
use pgstead_types::record::{ClusterChange, ClusterRecord, NewCluster, Record, Refusal, SETTINGS_CHANGE, SITES};
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::{ClusterSpec, Tuning};
use pgstead_types::{ClusterId, NodeId, OperationId};
use std::collections::BTreeSet;

/// A request to change a cluster's spec.
pub(crate) struct UpdateAsked<'a> {
    pub operation: OperationId,
    pub spec: &'a ClusterSpec,
    pub restart: Option<RestartWhen>,
    pub consent: RuntimeConsent,
}

impl<'a> UpdateAsked<'a> {
    pub fn dry(spec: &'a ClusterSpec, consent: RuntimeConsent) -> Self {
        Self { operation: OperationId::from_uuid(uuid::Uuid::now_v7()), spec, restart: None, consent }
    }
}

impl NodeBackend {
    /// Chooses the tuning of an empty cluster whose spec names none. It gets none while a host runs an older build.
    pub(crate) async fn with_tuning(&self, spec: ClusterSpec) -> ClusterSpec {
        let chosen = self.ensure_format(SITES, "").await.is_ok().then_some(Tuning::Ssd);
        ClusterSpec { tuning: spec.tuning.or(chosen), ..spec }
    }

    /// Places an empty cluster and tests its settings. `check_project` decides whether its project admits it.
    pub(crate) async fn checked_cluster(
        &self,
        spec: ClusterSpec,
        check_project: fn(&Record, &ClusterSpec) -> Result<(), Refusal>,
    ) -> Result<NewCluster, Rejected> {
        self.checked_cluster_on(None, spec, check_project).await
    }

    /// With a `node`, the cluster's first member is placed there.
    pub(crate) async fn checked_cluster_on(
        &self,
        node: Option<NodeId>,
        spec: ClusterSpec,
        check_project: fn(&Record, &ClusterSpec) -> Result<(), Refusal>,
    ) -> Result<NewCluster, Rejected> {
        refuse_apply_delay(&Default::default(), &spec.settings)?;
        self.await_nodes(|record, facts| place(record, facts, &spec, PlacementRequest::New).refused.is_none()).await;
        self.try_begin_format().await;
        let mut new = self.draft_cluster(spec, PlacementRequest::New, check_project)?;
        if let Some(node) = node {
            self.check_fits_on(node, &new.spec, PlacementRequest::New)?;
            new.members[0].node = node;
        }
        // Test whether Postgres starts with a new cluster's settings and memory only if the user gave some. The test takes a second, and
        // pgstead's own defaults need no test.
        let asks = new.spec.memory.or(new.spec.memory_default).is_some() || !new.spec.settings.is_empty();
        new.spec.memory_default = new.spec.memory_default.or_else(|| self.default_memory(&new));
        if asks {
            self.check_settings(new.members[0].node, None, new.postgres_major, &new.spec).await?;
        }
        self.check_host_rules(None, &new.members, new.postgres_major, &new.spec).await?;
        Ok(new)
    }

    /// Checks the hard rules of placement for a node that the request has chosen itself.
    pub(crate) fn check_fits_on(
        &self,
        node: NodeId,
        spec: &ClusterSpec,
        request: PlacementRequest<'_>,
    ) -> Result<(), Rejected> {
        let record = self.consensus.record();
        let placed = place(&record, &self.facts()?, spec, request);
        let Some(against) = placed.judgement.of(node).and_then(|judged| judged.against.as_ref()) else { return Ok(()) };
        let name = record.nodes.get(&node).map_or("?", |held| held.name.as_str());
        Err(Rejected::Conflict { why: format!("node {name} can accept no member of this cluster: {against}") })
    }

    /// The one list of checks for an update, its dry run and a plan. Returns the entry for the record, and the changed settings that need
    /// a restart.
    pub(crate) async fn checked_update(
        &self,
        cluster: ClusterId,
        UpdateAsked { operation, spec, restart, consent }: UpdateAsked<'_>,
        check_quotas: fn(&Self, &ClusterRecord, &ClusterSpec) -> Result<(), Rejected>,
    ) -> Result<(ClusterChange, BTreeSet<String>), Rejected> {
        self.try_begin_format().await;
        let held = self.cluster(cluster)?;
        self.check_supported(spec)?;
        check_quotas(self, &held, spec)?;
        client_rules::check_spec(spec, held.secrets.trust.stage)?;
        self.check_spread(&held, spec)?;
        self.check_room_for(&held, spec)?;
        self.check_runtime_change(&held, spec, consent).await?;
        let mut at_start = self.settings_at_start(&held, spec).await?;
        let members = Vec::from_iter(held.members.values().cloned());
        at_start.extend(self.check_host_rules(Some(&held), &members, held.postgres_major, spec).await?);
        self.check_extensions(&held, spec)?;
        let added = self.placed_more(cluster, spec).await?;
        let added = (spec.members != held.spec.members || !added.is_empty()).then_some(added);
        let consumer_password = spec.logical_replication.then(crate::pki::random_secret);
        let spec = Box::new(spec.clone());
        let change = match added {
            _ if spec.changes_settings_of(&held.spec) => {
                self.check_format(SETTINGS_CHANGE, "to change the settings of a running cluster")?;
                let (restart, passwords) = (restart.filter(|_| !at_start.is_empty()), passwords_for(&spec));
                ClusterChange::ChangeSettings { operation, spec, added, consumer_password, restart, passwords }
            }
            None => ClusterChange::UpdateSpec { operation, spec, consumer_password },
            Some(added) => ClusterChange::ChangeMembers { operation, spec, added, consumer_password },
        };
        Ok((change, at_start))
    }

    /// A plan reports the refusal of `Record::check_project` separately, because the same file may change the project first.
    pub(crate) async fn check_planned(
        &self,
        cluster: Option<ClusterId>,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        let Some(cluster) = cluster else {
            self.checked_cluster(self.with_tuning(spec.clone()).await, |_, _| Ok(())).await?;
            return Ok(BTreeSet::new());
        };
        let checked = self.checked_update(cluster, UpdateAsked::dry(spec, consent), |backend, held, spec| {
            let is_admitted = backend.consensus.record().check_project(Some(held), spec).is_ok();
            if is_admitted { backend.check_quotas(held, spec) } else { Ok(()) }
        });
        Ok(checked.await?.1)
    }
}
