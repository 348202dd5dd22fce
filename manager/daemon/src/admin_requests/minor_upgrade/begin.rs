//! Checks a request for a minor upgrade against the hosts' versions, and records it.

use super::hosts::Question;
use super::versions::Hosts;
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::rollback::free_name;
use pgstead_api::backend::{Accepted, Rejected};
use pgstead_api::minor_upgrade::MinorUpgradeBody;
use pgstead_types::record::minor_version::{MinorChange, MinorPhase, MinorUpgrade, MinorVersion, version_numbers};
use pgstead_types::record::{ClusterChange, ClusterRecord, Source};
use pgstead_types::{ClusterId, OperationId};
use uuid::Uuid;

fn conflict(why: String) -> Rejected {
    Rejected::Conflict { why }
}

impl NodeBackend {
    pub(crate) async fn begin_minor(&self, id: ClusterId, asked: MinorUpgradeBody) -> Result<Accepted, Rejected> {
        self.check_knows_moving("a minor upgrade").await?;
        let cluster = self.cluster(id)?;
        cluster.check_active()?;
        self.consensus.record().check_not_upgrading(id)?;
        // The same command again waits for the same upgrade.
        let is_same = |held: &&MinorUpgrade| (held.undo, held.restart.is_none()) == (asked.undo, asked.rehearse);
        if let Some(running) = cluster.planned.minor.running().filter(is_same) {
            return Ok(Accepted { operation: running.operation, cluster: id });
        }
        let operation = OperationId::from_uuid(Uuid::now_v7());
        let minor = self.plan_minor(&cluster, operation, asked).await?;
        self.change(id, None, ClusterChange::MinorVersion { minor }).await?;
        Ok(Accepted { operation, cluster: id })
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
        if cluster.head().is_some() && !matches!(cluster.source(), Some(Source::Repository(_))) {
            return Err(conflict(format!(
                "{name} takes no writes, and cannot be forked for a rehearsal; run `pgstead cluster restart {name}` instead"
            )));
        }
        let lacking = hosts
            .lacking(&from)
            .map(|names| format!("there is no copy of Postgres {from} on {names}, so --undo will not work"));
        Ok(MinorChange::Begin(Box::new(MinorUpgrade {
            operation,
            fallback: if asked.undo || asked.rehearse { pinned } else { Some(from.clone()) },
            from,
            to,
            undo: asked.undo,
            fork: ClusterId::from_uuid(Uuid::now_v7()),
            fork_name: free_name(&self.consensus.record(), name, "rehearsal")?,
            restart: (!asked.rehearse).then(|| OperationId::from_uuid(Uuid::now_v7())),
            phase: MinorPhase::Forking,
            warnings: Vec::from_iter(lacking),
        })))
    }
}
