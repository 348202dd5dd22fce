//! The checks of a new or changed spec that need the nodes. A request and its dry run share them.

use super::client_rules;
use super::node_backend::NodeBackend;
use super::settings_change::refuse_apply_delay;
use pgstead_api::backend::{Rejected, RuntimeConsent};
use pgstead_core::{PlacementRequest, place};
use pgstead_types::ClusterId;
use pgstead_types::record::{ClusterRecord, NewCluster, Record, Refusal, SETTINGS_CHANGE};
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeSet;

impl NodeBackend {
    /// Places an empty cluster and tests its settings. `check_project` decides whether its project admits it.
    pub(crate) async fn checked_cluster(
        &self,
        spec: ClusterSpec,
        check_project: fn(&Record, &ClusterSpec) -> Result<(), Refusal>,
    ) -> Result<NewCluster, Rejected> {
        refuse_apply_delay(&Default::default(), &spec.settings)?;
        self.await_nodes(|record, facts| place(record, facts, &spec, PlacementRequest::New).refused.is_none()).await;
        self.try_begin_format().await;
        let mut new = self.draft_cluster(spec, PlacementRequest::New, check_project)?;
        // Test whether Postgres starts with a new cluster's settings and memory only if the user gave some. The test takes a second, and
        // pgstead's own defaults need no test.
        let asks = new.spec.memory.or(new.spec.memory_default).is_some() || !new.spec.settings.is_empty();
        new.spec.memory_default = new.spec.memory_default.or_else(|| self.default_memory(&new));
        if new.spec.memory.is_some() || !new.spec.roles.is_empty() || !new.spec.databases.is_empty() {
            self.check_known(SETTINGS_CHANGE, "a cluster with memory, roles or databases in its spec")?;
        }
        if asks {
            self.check_settings(new.members[0].node, None, new.postgres_major, &new.spec).await?;
        }
        Ok(new)
    }

    /// Checks a change, except against quotas. Returns the changed settings that need a restart.
    pub(crate) async fn check_change(
        &self,
        held: &ClusterRecord,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        self.check_extensions(held, spec)?;
        self.try_begin_format().await;
        self.check_supported(spec)?;
        client_rules::check_spec(spec, held.secrets.trust.stage)?;
        self.check_spread(held, spec)?;
        self.check_room_for(held, spec)?;
        self.check_runtime_change(held, spec, consent).await?;
        self.settings_at_start(held, spec).await
    }

    /// A plan reports the refusal of `Record::check_project` separately, because the same file may change the project first.
    pub(crate) async fn check_planned(
        &self,
        cluster: Option<ClusterId>,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        let Some(cluster) = cluster else {
            self.checked_cluster(spec.clone(), |_, _| Ok(())).await?;
            return Ok(BTreeSet::new());
        };
        let held = self.cluster(cluster)?;
        if self.consensus.record().check_project(Some(&held), spec).is_ok() {
            self.check_quotas(&held, spec)?;
        }
        self.placed_more(cluster, spec).await?;
        self.check_change(&held, spec, consent).await
    }
}
