//! Checks a request for a minor upgrade against the hosts' versions or the new image, and records it.

use super::hosts::Question;
use super::versions::Hosts;
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::rollback::free_name;
use pgstead_api::backend::{Accepted, Rejected, RuntimeConsent};
use pgstead_api::minor_upgrade::MinorUpgradeBody;
use pgstead_types::record::minor_version::{MinorChange, MinorPhase, MinorUpgrade, MinorVersion, version_numbers};
use pgstead_types::record::{ClusterChange, ClusterRecord, MOVING, Source};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, OperationId};
use uuid::Uuid;

fn conflict(why: String) -> Rejected {
    Rejected::Conflict { why }
}

fn check_can_fork(cluster: &ClusterRecord, instead: &str) -> Result<(), Rejected> {
    if cluster.head().is_none() || matches!(cluster.source(), Some(Source::Repository(_))) {
        return Ok(());
    }
    let name = &cluster.spec.name;
    Err(conflict(format!("{name} takes no writes, and cannot be forked for a rehearsal; run `{instead}` instead")))
}

/// Returns the names of the cluster's present image and of the new one.
fn images_of<'a>(spec: &'a ClusterSpec, asked: &'a MinorUpgradeBody) -> Result<(&'a str, &'a str), String> {
    let name = &spec.name;
    match (spec.image.as_deref(), asked.image.as_deref()) {
        (None, _) => Err(format!(
            "{name} runs from its hosts' packages; leave out --image, or give it an image with `pgstead cluster update {name} --image`"
        )),
        _ if asked.undo => Err(format!(
            "{name} runs from an image, so no copy is kept for --undo; name the earlier image with --minor --image"
        )),
        (Some(present), None) => Err(format!("{name} runs from image {present}; name the new image with --image")),
        (Some(present), Some(new)) if present == new => {
            Err(format!("{name} has image {new} already; nothing was done"))
        }
        (Some(present), Some(new)) => Ok((present, new)),
    }
}

impl NodeBackend {
    pub(crate) async fn begin_minor(&self, id: ClusterId, asked: MinorUpgradeBody) -> Result<Accepted, Rejected> {
        self.ensure_format(MOVING, "a minor upgrade").await?;
        let cluster = self.cluster(id)?;
        cluster.check_active()?;
        self.consensus.record().check_not_upgrading(id)?;
        // The same command again waits for the same upgrade.
        let is_same = |held: &&MinorUpgrade| {
            (held.undo, held.restart.is_none(), &held.image) == (asked.undo, asked.rehearse, &asked.image)
        };
        if let Some(running) = cluster.planned.minor.running().filter(is_same) {
            return Ok(Accepted { operation: running.operation, cluster: id });
        }
        let operation = OperationId::from_uuid(Uuid::now_v7());
        let minor = match cluster.spec.image.is_some() || asked.image.is_some() {
            true => self.plan_minor_with_image(&cluster, operation, asked).await?,
            false => self.plan_minor(&cluster, operation, asked).await?,
        };
        self.change(id, None, ClusterChange::MinorVersion { minor }).await?;
        Ok(Accepted { operation, cluster: id })
    }

    /// The hosts' packages do not matter here, and the earlier image takes the place of a kept copy.
    async fn plan_minor_with_image(
        &self,
        cluster: &ClusterRecord,
        operation: OperationId,
        asked: MinorUpgradeBody,
    ) -> Result<MinorChange, Rejected> {
        let (record, name) = (self.consensus.record(), &cluster.spec.name);
        let (present, new) = images_of(&cluster.spec, &asked).map_err(conflict)?;
        let spec = ClusterSpec { image: Some(new.to_string()), ..cluster.spec.clone() };
        record.check_image(&spec, Some(cluster.postgres_major))?;
        let (from, to) = (record.image(present)?.version.clone(), record.image(new)?.version.clone());
        let update = format!("pgstead cluster update {name} --image {new} --restart now");
        if from == to {
            return Err(conflict(format!("image {new} has Postgres {to}, as {present} has; run `{update}` instead")));
        }
        if cluster.previous_environment().is_some() {
            return Err(conflict(format!(
                "a change of the runtime or image of {name} waits for a restart; run `pgstead cluster restart {name}` first"
            )));
        }
        check_can_fork(cluster, &update)?;
        let consent = RuntimeConsent { collation_change: asked.allow_collation_change, ..RuntimeConsent::default() };
        self.check_runtime_change(cluster, &spec, consent).await?;
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        if pgstead_core::running_versions(cluster, &view.observed, &self.policy).len() < cluster.members.len() {
            return Err(conflict(format!(
                "not every member of {name} is running; `pgstead cluster show {name}` says why"
            )));
        }
        Ok(MinorChange::Begin(Box::new(MinorUpgrade {
            operation,
            fallback: None,
            from,
            to,
            image: spec.image,
            undo: false,
            fork: ClusterId::from_uuid(Uuid::now_v7()),
            fork_name: free_name(&self.consensus.record(), name, "rehearsal")?,
            restart: (!asked.rehearse).then(|| OperationId::from_uuid(Uuid::now_v7())),
            phase: MinorPhase::Forking,
            warnings: Vec::new(),
        })))
    }

    async fn hosts_of(&self, cluster: &ClusterRecord) -> Result<Hosts, Rejected> {
        let (record, question) = (self.consensus.record(), Question::Versions { major: cluster.postgres_major });
        let mut hosts = Hosts(Default::default());
        for node in cluster.members.values().filter_map(|member| record.nodes.get(&member.node)) {
            let versions = self.ask_host(node.id, question).await.map_err(|why| {
                conflict(format!(
                    "{} does not say which versions it has ({why}); repair or replace that host first",
                    node.name
                ))
            })?;
            hosts.0.insert(node.name.clone(), versions);
        }
        Ok(hosts)
    }

    async fn plan_minor(
        &self,
        cluster: &ClusterRecord,
        operation: OperationId,
        asked: MinorUpgradeBody,
    ) -> Result<MinorChange, Rejected> {
        let (hosts, name) = (self.hosts_of(cluster).await?, &cluster.spec.name);
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let running = pgstead_core::running_versions(cluster, &view.observed, &self.policy);
        let pinned = cluster.pinned_version().map(str::to_string);
        let minor = MinorVersion { pinned: pinned.clone(), ..cluster.planned.minor.clone() };
        let to = if asked.undo { hosts.previous(&minor, &running) } else { hosts.installed() }.map_err(conflict)?;
        if !asked.undo && running.len() < cluster.members.len() {
            return Err(conflict(format!(
                "not every member of {name} is running; `pgstead cluster show {name}` says why. If the installed \
                 Postgres does not start, --undo returns to the previous one"
            )));
        }
        let from = running.iter().filter(|version| **version != to).min_by_key(|version| version_numbers(version));
        let Some(from) = from.cloned() else {
            return match asked.rehearse {
                true => Err(conflict(format!(
                    "no member of {name} runs another Postgres than {to}; install the new packages first"
                ))),
                false => Ok(MinorChange::Pin { operation, version: asked.undo.then_some(to) }),
            };
        };
        check_can_fork(cluster, &format!("pgstead cluster restart {name}"))?;
        let lacking = hosts
            .lacking(&from)
            .map(|names| format!("there is no copy of Postgres {from} on {names}, so --undo will not work"));
        Ok(MinorChange::Begin(Box::new(MinorUpgrade {
            operation,
            fallback: if asked.undo || asked.rehearse { pinned } else { Some(from.clone()) },
            from,
            to,
            image: None,
            undo: asked.undo,
            fork: ClusterId::from_uuid(Uuid::now_v7()),
            fork_name: free_name(&self.consensus.record(), name, "rehearsal")?,
            restart: (!asked.rehearse).then(|| OperationId::from_uuid(Uuid::now_v7())),
            phase: MinorPhase::Forking,
            warnings: Vec::from_iter(lacking),
        })))
    }
}
