//! A host's part in minor upgrades: it keeps copies of Postgres, lists them, and checks the fork of a rehearsal.

use crate::admin_requests::node_backend::{NodeBackend, earlier_version, internal, node_of};
use crate::error_chain::chain;
use crate::network::calls::{Call, FOR_OPERATOR};
use crate::tasks;
use pgstead_api::backend::Rejected;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::slots::{ALLOWED_PLUGINS, allows_plugin};
use pgstead_types::upgrades::UpgradeStage;
use pgstead_types::{ClusterId, MemberId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

pub const ASK: Call<Question, Value> = Call::new("/internal/minor-versions", FOR_OPERATOR);
/// A look at an unchanged installation reads the times of four files.
const LOOK_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    Versions { major: u16 },
    Check(MemberId),
    AllowedPlugins(MemberId),
}

/// Whether an import or a major upgrade still needs the disk. The copy of an installation takes a thousand syncs, so it comes afterwards.
fn is_arriving(cluster: &ClusterRecord) -> bool {
    let serves_from = |is_rehearsal| if is_rehearsal { UpgradeStage::Ended } else { UpgradeStage::Analyzing };
    cluster.conversion.as_ref().is_some_and(|conversion| conversion.stage < serves_from(conversion.is_rehearsal))
        || (cluster.creating.is_some() && cluster.following.is_some())
}

impl NodeBackend {
    pub(crate) async fn ask_host<T: DeserializeOwned>(&self, node: NodeId, question: Question) -> Result<T, Rejected> {
        let answer = match node == self.consensus.node() {
            true => self.answer_minor(question).await.map_err(|why| Rejected::Conflict { why })?,
            false => self.ask_node(node, ASK, &question).await?.ok_or_else(earlier_version)?,
        };
        pgstead_types::json::from_value(&answer).map_err(internal)
    }

    /// Checks the fork of a rehearsal, and returns warnings. A fork has no slots, so the plugins are those of its source.
    pub(crate) async fn check_rehearsal(&self, fork: ClusterId, member: MemberId) -> Result<Vec<String>, Rejected> {
        let host = node_of(&self.cluster(fork)?, member)?;
        let mut warnings: Vec<String> = self.ask_host(host, Question::Check(member)).await?;
        let (record, view) = (self.consensus.record(), self.controller.view().ok_or(Rejected::NotController)?);
        let rehearses = |it: &&ClusterRecord| it.planned.minor.running().is_some_and(|upgrade| upgrade.fork == fork);
        let source = record.clusters.values().find(rehearses);
        let seen = source.and_then(ClusterRecord::leader).and_then(|leader| {
            let reports = &view.observed.nodes.get(&leader.node)?.report.members;
            reports.iter().find(|report| report.member == leader.id)?.slots.as_ref()
        });
        let plugins =
            BTreeSet::from_iter(seen.iter().flat_map(|seen| &seen.slots).filter_map(|slot| slot.plugin.clone()));
        if !plugins.is_empty()
            && let Some(list) = self.ask_host::<Option<String>>(host, Question::AllowedPlugins(member)).await?
        {
            let refused = Vec::from_iter(plugins.into_iter().filter(|plugin| !allows_plugin(&list, plugin))).join(", ");
            warnings.extend((!refused.is_empty()).then(|| {
                format!(
                    "this version refuses the consumers of slots with the plugin {refused}. When all members run it, set \
                     {ALLOWED_PLUGINS} to \"{list}, {refused}\""
                )
            }));
        }
        Ok(warnings)
    }

    pub async fn answer_minor(&self, question: Question) -> Result<Value, String> {
        match question {
            Question::Versions { major } => {
                let kept = self.kept_postgres.clone();
                tasks::spawn_blocking(move || json!(kept.versions(major))).await.map_err(|error| chain(&error))
            }
            Question::AllowedPlugins(member) => {
                self.instances.get(member)?.allowed_plugins().await.map(|list| json!(list)).map_err(|why| chain(&why))
            }
            Question::Check(member) => match self.instances.get(member)?.check_version_fits().await {
                Ok(warnings) => Ok(json!(warnings)),
                Err((database, error)) => Err(format!("in database {database:?}: {}", chain(&error))),
            },
        }
    }

    /// Keeps a copy of each installed version that this node's members use, until `stop`.
    pub async fn keep_postgres_copies(self, mut stop: watch::Receiver<bool>) {
        let (mut watched, node, mut last_failure) = (self.consensus.watch_record(), self.consensus.node(), None);
        let majors = |record: &Record| -> BTreeSet<u16> {
            let from_packages = record.clusters_on(node).filter(|(cluster, _)| cluster.spec.image.is_none());
            from_packages
                .filter(|(cluster, _)| !is_arriving(cluster))
                .map(|(cluster, _)| cluster.postgres_major)
                .collect()
        };
        loop {
            let (record, kept) = (watched.get(), self.kept_postgres.clone());
            let needed = record.clusters.values().flat_map(|cluster| cluster.planned.minor.needed()).cloned().collect();
            let (used, copied) = (majors(&record), majors(&record));
            let copy =
                move || copied.iter().map(|major| kept.ensure_copy(*major, &needed).err()).fold(None, Option::or);
            let failure = tasks::spawn_blocking(copy).await.ok().flatten().map(|why| format!("{why:#}"));
            if let Some(error) = failure.as_ref().filter(|_| failure != last_failure) {
                tracing::warn!(%error, "cannot keep a copy of Postgres, so a minor upgrade could not be undone");
            }
            last_failure = failure;
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = watched.wait_until(|next| majors(next) != used) => if changed.is_err() { return },
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
        }
    }
}
