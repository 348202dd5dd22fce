//! Other Postgres settings for a cluster: checked on the leader's node, and what a restart is needed for.

use super::context::NodeBackend;
use crate::member::settings_check::{SettingsAnswer, SettingsQuestion};
use pgstead_api::backend::Rejected;
use pgstead_types::record::ClusterRecord;
use pgstead_types::settings::{RestartWhen, Settings, changed};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{MemberId, NodeId};
use std::collections::BTreeSet;

impl NodeBackend {
    /// Refuses settings with which Postgres would not start on that node, with Postgres' own words. A node of an earlier build, or one that
    /// is away, is not asked: this one answers for it, if it has that Postgres.
    pub(crate) async fn check_settings(
        &self,
        node: NodeId,
        member: Option<MemberId>,
        major: u16,
        spec: &ClusterSpec,
    ) -> Result<SettingsAnswer, Rejected> {
        let answer = self.ask_about_settings(node, member, major, &spec.effective_settings()).await?;
        match (spec.memory, answer.shared_memory) {
            // The kernel would hold it below that for good, and it would crawl.
            (Some(memory), Some(shared)) if shared >= memory.0 => Err(Rejected::Invalid {
                why: format!(
                    "Postgres would need {shared} of shared memory, but memory = {memory} must cover everything; \
                     lower shared_buffers, or raise the memory"
                ),
            }),
            _ => Ok(answer),
        }
    }

    async fn ask_about_settings(
        &self,
        node: NodeId,
        member: Option<MemberId>,
        major: u16,
        settings: &Settings,
    ) -> Result<SettingsAnswer, Rejected> {
        let invalid = |why: String| Rejected::Invalid { why };
        let question = SettingsQuestion { major, member, settings: settings.clone() };
        if node != self.consensus.node() {
            let body = serde_json::to_vec(&question).map_err(|error| Rejected::Internal { why: error.to_string() })?;
            match self.ask_node(node, "/internal/settings", body).await {
                Ok(Some(answer)) => {
                    return serde_json::from_slice(&answer)
                        .map_err(|error| Rejected::Internal { why: error.to_string() });
                }
                Err(Rejected::Conflict { why }) => return Err(invalid(why)),
                Ok(None) | Err(Rejected::Unreachable { .. } | Rejected::Unknown { .. }) => {}
                Err(other) => return Err(other),
            }
        }
        if !self.settings.has(major) {
            return Err(Rejected::Conflict {
                why: format!(
                    "the settings cannot be checked: no node with Postgres {major} answers; try again when one does"
                ),
            });
        }
        self.settings.check(&SettingsQuestion { member: None, ..question }).await.map_err(invalid)
    }

    /// Of the settings that the spec would change, those that take effect only when members are restarted.
    pub(crate) async fn settings_at_start(
        &self,
        cluster: &ClusterRecord,
        spec: &ClusterSpec,
    ) -> Result<BTreeSet<String>, Rejected> {
        // What changed before and still waits is changed as well.
        let before = cluster.unproven.as_ref();
        let before =
            before.map_or_else(|| cluster.spec.effective_settings(), |unproven| unproven.effective(&cluster.spec));
        let (held, after) = (cluster.spec.effective_settings(), spec.effective_settings());
        let differences = changed(&before, &after);
        if cluster.spec.memory == spec.memory && (held == after || differences.is_empty()) {
            return Ok(BTreeSet::new());
        }
        let asked = cluster.leadership.leader().or_else(|| cluster.members.keys().next().copied());
        let member = asked.and_then(|member| cluster.members.get(&member));
        let member = member.ok_or_else(|| Rejected::Conflict { why: "the cluster has no members".into() })?;
        let answer = self.check_settings(member.node, Some(member.id), cluster.postgres_major, spec).await?;
        // What a library says of its own settings only a running Postgres knows.
        let at_start = |name: &&str| answer.at_start.contains(&name.to_ascii_lowercase()) || name.contains('.');
        Ok(differences.iter().map(|one| one.name).filter(at_start).map(str::to_string).collect())
    }

    /// Whether members are to be restarted: not for settings that take effect without.
    pub(crate) async fn checked_settings(
        &self,
        cluster: &ClusterRecord,
        spec: &ClusterSpec,
        restart: Option<RestartWhen>,
    ) -> Result<Option<RestartWhen>, Rejected> {
        let at_start = self.settings_at_start(cluster, spec).await?;
        Ok(restart.filter(|_| !at_start.is_empty()))
    }
}
