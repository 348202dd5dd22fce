//! Checks and begins a physical import. The source is changed only after every check has passed.

use super::running::{describe, future_settings};
use crate::admin_requests::node_backend::{NodeBackend, earlier_version};
use crate::member::settings_check::{CHECK_SOURCE, SourceQuestion, SourceVerdict};
use pgstead_api::backend::Rejected;
use pgstead_api::imports::{ImportBody, ImportObstacleView, ImportService, ImportView};
use pgstead_cli::adoption::compare;
use pgstead_core::{ImportPlan, plan_import};
use pgstead_replication::import::{drop_roles, ensure_roles, read_facts};
use pgstead_replication::remote::{Remote, RemoteError};
use pgstead_types::record::{Import, MOVING, NewCluster, Record, SourceChange};
use pgstead_types::source_facts::SourceFacts;
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::{ClusterId, NodeId, software};

/// The result of all checks.
pub(super) struct Examined {
    facts: SourceFacts,
    plan: ImportPlan,
    import: Import,
    /// `None` if the cluster cannot be placed, or already follows this source.
    new: Option<NewCluster>,
}

impl Examined {
    pub(super) fn view(&self) -> ImportView {
        let obstacles = self.plan.obstacles.iter().cloned();
        ImportView {
            source: self.import.address.to_string(),
            version: self.facts.version.clone(),
            size_bytes: self.facts.size.0,
            slot: self.import.slot.clone(),
            spec: pgstead_api::hidden_spec(self.plan.spec.clone()),
            obstacles: obstacles.map(|one| ImportObstacleView { problem: one.problem, remedy: one.remedy }).collect(),
            notes: self.plan.notes.clone(),
            operation: None,
        }
    }
}

impl NodeBackend {
    /// With `adopting`, the cluster begins with one member, on that node.
    pub(super) async fn begin_physical_import(
        &self,
        asked: &ImportBody,
        adopting: Option<NodeId>,
    ) -> Result<ImportView, Rejected> {
        let examined = self.examine_import(asked, adopting).await?;
        let (view, Examined { facts, import, new, .. }) = (examined.view(), examined);
        if !view.obstacles.is_empty() {
            let all: Vec<String> =
                view.obstacles.iter().map(|one| format!("{} ({})", one.problem, one.remedy)).collect();
            return Err(Rejected::Conflict { why: format!("nothing was imported: {}", all.join("; ")) });
        }
        let Some(mut new) = new else {
            let Import { cluster, address, allowed_superusers, .. } = import;
            self.change_source(cluster, SourceChange::UpdateImport { address: address.into(), allowed_superusers })
                .await?;
            return Ok(ImportView { operation: self.cluster(cluster)?.creating, ..view });
        };
        // The source's roles keep their passwords. The superuser's is not recorded as the owner's, because owners' tokens can read that.
        new.secrets.owner_password = Default::default();
        new.secrets.roles.known.retain(|role, _| !facts.roles.contains(role));
        let primary = Remote::connect_to_primary(&import.address).await.map_err(unusable)?;
        ensure_roles(&primary, facts.major).await.map_err(unusable)?;
        let (id, operation) = (new.id, Some(new.operation));
        let recorded =
            self.change_source(id, SourceChange::BeginImport { new: new.into(), import: import.into() }).await;
        let is_in_use =
            self.consensus.record().imports.values().any(|held| held.system_identifier == facts.system_identifier);
        if matches!(recorded, Err(Rejected::Refused(_)))
            && !is_in_use
            && let Err(error) = drop_roles(&primary).await
        {
            tracing::warn!(%error, "the roles of a refused import stay on its source");
        }
        recorded.map(|()| ImportView { operation, ..view })
    }

    pub(super) async fn examine_import(
        &self,
        asked: &ImportBody,
        adopting: Option<NodeId>,
    ) -> Result<Examined, Rejected> {
        self.ensure_format(MOVING, "an import").await?;
        let primary = Remote::connect_to_primary(&asked.source).await.map_err(unusable)?;
        let facts = read_facts(&asked.source, &primary).await.map_err(unusable)?;
        if !facts.tablespaces.is_empty() {
            self.ensure_format(pgstead_types::record::OPERATOR, "a source with tablespaces").await?;
        }
        let (record, name) = (self.consensus.record(), &asked.spec.name);
        let mut import = Import {
            cluster: ClusterId::from_u128(0),
            name: name.clone(),
            address: asked.source.with_database("postgres"),
            slot: slot_name(&record, name),
            system_identifier: facts.system_identifier.clone(),
            allowed_superusers: asked.allow_superusers.clone(),
            promoted: false,
        };
        let mut plan = plan_import(asked.spec.clone(), &asked.source, &facts, &import.allowed_superusers, &import.slot);
        for earlier in record.imports.values().filter(|held| held.system_identifier == facts.system_identifier) {
            match record.clusters.get(&earlier.cluster).filter(|held| !held.lifecycle.is_deleting()) {
                Some(held) if earlier.name == *name && record.is_importing(earlier) => {
                    import.cluster = held.id;
                    import.allowed_superusers.retain(|role| facts.roles.contains(role));
                    import.allowed_superusers.extend(earlier.allowed_superusers.iter().cloned());
                    let notes = vec![format!(
                        "{name} already follows this server; only the address and the allowed superusers change"
                    )];
                    let mut plan = ImportPlan { spec: held.spec.clone(), obstacles: Vec::new(), notes };
                    if let Some(node) = adopting {
                        plan.notes.clear();
                        self.check_nodes(&mut plan, &facts, &import, &[node], false).await?;
                    }
                    return Ok(Examined { facts, plan, import, new: None });
                }
                Some(_) => {}
                None => plan.refuse(
                    format!("the deleted import {} is still being removed from this server", earlier.name),
                    format!("try again shortly, or run `pgstead cluster import {} --finish`", earlier.name),
                ),
            }
        }
        if adopting.is_some() {
            plan_first_member(&mut plan, &facts);
        }
        let new = self.place_import(&mut plan, &facts, &import, adopting).await?;
        // An adoption compares on each host. An import only reports, because its source stays as it is until the promotion.
        if let Some(new) = new.as_ref().filter(|_| adopting.is_none()) {
            let before = describe(&primary).await.map_err(unusable)?;
            let found = compare(&before, &future_settings(&new.spec), &new.spec.clients);
            plan.notes
                .extend(found.iter().map(|one| format!("difference {}: {} ({})", one.name, one.problem, one.remedy)));
        }
        import.cluster = new.as_ref().map_or(import.cluster, |new| new.id);
        Ok(Examined { facts, plan, import, new })
    }

    /// Chooses the nodes, and adds their obstacles to the plan.
    async fn place_import(
        &self,
        plan: &mut ImportPlan,
        facts: &SourceFacts,
        import: &Import,
        adopting: Option<NodeId>,
    ) -> Result<Option<NewCluster>, Rejected> {
        if facts.system_identifier.is_empty() {
            return Ok(None);
        }
        let new = match self
            .checked_cluster_on(adopting, plan.spec.clone(), |record, spec| record.check_project(None, spec))
            .await
        {
            // An adopted server stays on its host, so pgstead derives no other settings from that host's memory.
            Ok(new) if adopting.is_some() => {
                NewCluster { spec: ClusterSpec { memory_default: plan.spec.memory_default, ..new.spec }, ..new }
            }
            Ok(new) => new,
            Err(why @ (Rejected::Invalid { .. } | Rejected::BadSpec(_))) => {
                plan.refuse(why.to_string(), "override the source's setting with --set");
                return Ok(None);
            }
            Err(why @ (Rejected::Refused(_) | Rejected::Conflict { .. })) => {
                plan.refuse(why.to_string(), "change the hosts, or the cluster's name or options");
                return Ok(None);
            }
            Err(other) => return Err(other),
        };
        let nodes = Vec::from_iter(new.members.iter().map(|member| member.node));
        self.check_nodes(plan, facts, import, &nodes, adopting.is_none()).await?;
        Ok(Some(new))
    }

    async fn check_nodes(
        &self,
        plan: &mut ImportPlan,
        facts: &SourceFacts,
        import: &Import,
        nodes: &[NodeId],
        copies: bool,
    ) -> Result<(), Rejected> {
        let (major, address, collations) = (facts.major, import.address.clone(), facts.collations.clone());
        let question =
            SourceQuestion { major, address, collations, image: self.consensus.record().image_of(&plan.spec).cloned() };
        let asked = nodes.iter().map(|node| self.ask_about_source(*node, &question));
        let verdicts = futures::future::join_all(asked).await;
        for (node, verdict) in nodes.iter().zip(verdicts) {
            self.add_node_obstacles(plan, facts, *node, verdict?, copies);
        }
        Ok(())
    }

    async fn ask_about_source(&self, node: NodeId, question: &SourceQuestion) -> Result<SourceVerdict, Rejected> {
        if node == self.consensus.node() {
            return self.settings.check_source(question).await.map_err(|why| Rejected::Conflict { why });
        }
        self.ask_node(node, CHECK_SOURCE, question).await?.ok_or_else(earlier_version)
    }

    fn add_node_obstacles(
        &self,
        plan: &mut ImportPlan,
        facts: &SourceFacts,
        node: NodeId,
        verdict: SourceVerdict,
        copies: bool,
    ) {
        let (record, view) = (self.consensus.record(), self.controller.view());
        let name = record.nodes.get(&node).map_or("a node", |held| held.name.as_str());
        if let Some(why) = verdict.replication_failure {
            let remedy = "open the firewall, and add a line for the database replication to the source's pg_hba.conf";
            plan.refuse(format!("{name} cannot stream from the source: {why}"), remedy);
        }
        match verdict.architecture {
            // The BSDs and macOS have other names, and POWER adds its byte order.
            Some(own)
                if facts.architecture.replace("amd64", "x86_64").replace("arm64", "aarch64").starts_with(&own) => {}
            Some(own) => {
                let problem =
                    format!("{name} has a processor of the kind {own}, and the source's is \"{}\"", facts.architecture);
                plan.refuse(problem, "cordon the hosts of that kind, or use --logical; some indexes and types are stored differently on the two");
            }
            None => plan.refuse(format!("{name} cannot test the source's collations"), "upgrade pgstead there"),
        }
        for collation in std::collections::BTreeSet::from_iter(verdict.other_collations) {
            let remedy = "use hosts with that locale and the source's glibc and ICU; --logical needs only the locale";
            plan.refuse(format!("on {name}, the collation {collation}"), remedy);
        }
        let Some(seen) = view.as_ref().and_then(|view| view.observed.nodes.get(&node)) else { return };
        let lacking = seen
            .report
            .software
            .as_ref()
            .map(|installed| record.lacks(&plan.spec, installed, facts.major, &facts.software));
        if let Some(lacking) = software::named(&lacking.unwrap_or_default()) {
            plan.refuse(format!("{name} lacks {lacking}"), "install it there, or drop it on the source");
        }
        let pool =
            seen.report.storage.as_ref().and_then(|storage| storage.pool_for(plan.spec.storage_class.as_deref()));
        let room = pool.map(|pool| pool.free).into_iter().chain(plan.spec.volume_size.map(|size| size.0)).min();
        if let Some(room) = room.filter(|room| copies && *room < facts.size) {
            let remedy = "extend its pool, or raise --volume-size";
            plan.refuse(format!("{name} has room for {room}, and the source has {}", facts.size), remedy);
        }
    }
}

/// An adoption tells Patroni of the slot, translates `pg_hba.conf`, and leaves the pages as they are.
fn plan_first_member(plan: &mut ImportPlan, facts: &SourceFacts) {
    plan.spec = with_members(plan.spec.clone(), 1);
    plan.notes.retain(|note| {
        !["Patroni drops", "pg_hba.conf", "the source has no data checksums", "these logical slots"]
            .iter()
            .any(|of_copy| note.starts_with(of_copy))
    });
    if !facts.has_checksums {
        plan.notes.push("the data has no checksums, and is taken as it is; `pgstead member checksums MEMBER` turns them on afterwards".to_string());
    }
}

/// In an adoption, a commit cannot wait for more standbys than have been adopted so far.
pub(super) fn with_members(spec: ClusterSpec, members: u8) -> ClusterSpec {
    let sync_replicas = spec.sync_replicas.filter(|_| members > 1 && spec.durability != Durability::Asynchronous);
    ClusterSpec { members, sync_replicas: sync_replicas.map(|asked| asked.min(members - 1)), ..spec }
}

/// The name is known before the import, so that Patroni can be told. It differs between deployments.
fn slot_name(record: &Record, cluster: &str) -> String {
    let deployment = record.deployment.as_ref().map_or(0, |deployment| deployment.id.as_uuid().as_u128());
    format!("pgstead_{}_{:06x}", cluster.replace('-', "_"), deployment & 0xff_ffff)
}

fn unusable(error: RemoteError) -> Rejected {
    Rejected::Conflict { why: format!("the source cannot be used: {error}") }
}
