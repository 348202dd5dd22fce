//! Checks a change of a cluster's Postgres settings on the leader's node, and finds the settings that need a restart.

use super::node_backend::NodeBackend;
use crate::member::settings_check::{CHECK_SETTINGS, SettingsAnswer, SettingsQuestion};
use crate::network::calls::{CallError, Declined};
use http::StatusCode;
use pgstead_api::backend::Rejected;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::settings::{ENVIRONMENT, Settings, apply_delay, changed};
use pgstead_types::software::{self, SoftwareUsed};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{MemberId, NodeId};
use std::collections::BTreeSet;

/// Refuses a new `recovery_min_apply_delay`. A stored spec that has one can still be changed in other ways.
pub(crate) fn refuse_apply_delay(before: &Settings, after: &Settings) -> Result<(), Rejected> {
    match apply_delay(after) {
        Some(delay) if apply_delay(before) != Some(delay) => Err(Rejected::Invalid {
            why:
                "recovery_min_apply_delay cannot be set: it would delay every standby, and commits would wait after a \
                  standby's restart. To go back in time, use a backup repository and `pgstead cluster restore --at`"
                    .to_string(),
        }),
        _ => Ok(()),
    }
}

/// Settings that Postgres refuses are wrong usage. A check that could not run is not.
fn rejection(Declined { status, why }: Declined) -> Rejected {
    if status == StatusCode::SERVICE_UNAVAILABLE { Rejected::Conflict { why } } else { Rejected::Invalid { why } }
}

impl NodeBackend {
    /// Refuses a newly preloaded library that the host of any member lacks. Postgres checks only the leader's host.
    fn check_libraries(&self, cluster: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
        let libraries = &SoftwareUsed::of_new(spec).libraries - &SoftwareUsed::of_new(&cluster.spec).libraries;
        let used = SoftwareUsed { libraries, ..SoftwareUsed::default() };
        // The leader's node has tested the same image that all members have.
        if spec.image.is_some() {
            return Ok(());
        }
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        // Look for the new libraries only in the standbys' reported lists of installed software, which may be 30 s old. The leader's host
        // needs no list, because its Postgres tests the settings directly.
        let standbys = cluster.members.values().filter(|member| Some(member.id) != cluster.leadership.leader());
        for member in standbys {
            let host = view.observed.nodes.get(&member.node).and_then(|seen| seen.report.software.as_ref());
            if let Some(lacks) = host.and_then(|host| software::named(&host.lacks(cluster.postgres_major, &used))) {
                let why = format!(
                    "the host of {} lacks {lacks}. Install the package there first; pgstead detects it within 30 s",
                    member.name
                );
                return Err(Rejected::Conflict { why });
            }
        }
        Ok(())
    }

    /// Refuses settings with which Postgres would not start on `node`, and quotes Postgres' error. If that node is unreachable or runs an
    /// older build, this node checks instead, provided that it has the same Postgres major version.
    pub(crate) async fn check_settings(
        &self,
        node: NodeId,
        member: Option<MemberId>,
        major: u16,
        spec: &ClusterSpec,
    ) -> Result<SettingsAnswer, Rejected> {
        let answer = self.ask_about_settings(node, member, major, spec).await?;
        match (spec.memory, answer.shared_memory) {
            // With shared memory above the memory limit, the kernel would throttle Postgres permanently.
            (Some(memory), Some(shared)) if shared >= memory.0 => Err(Rejected::Invalid {
                why: format!(
                    "Postgres would need {shared} of shared memory, but memory = {memory} must cover everything; \
                     lower shared_buffers, or raise the memory"
                ),
            }),
            _ => Ok(answer),
        }
    }

    fn has_reported_image(&self, node: NodeId, digest: &str) -> bool {
        let Some(view) = self.controller.view() else { return false };
        let software = view.observed.nodes.get(&node).and_then(|seen| seen.report.software.as_ref());
        software.and_then(|software| software.containers.as_ref()).is_some_and(|seen| seen.images.contains(digest))
    }

    async fn ask_about_settings(
        &self,
        node: NodeId,
        member: Option<MemberId>,
        major: u16,
        spec: &ClusterSpec,
    ) -> Result<SettingsAnswer, Rejected> {
        let question = SettingsQuestion {
            major,
            member,
            settings: spec.required_settings(),
            database: Some(spec.database.clone()),
            image: self.consensus.record().image_of(spec).cloned(),
        };
        // A new member waits for its image, which reaches the controller first.
        let is_checked_here = member.is_none()
            && question.image.as_ref().is_some_and(|image| !self.has_reported_image(node, &image.digest))
            && self.settings.has(&question);
        if node != self.consensus.node() && !is_checked_here {
            let to = self.address_of(node)?;
            match self.peers.ask(&to, CHECK_SETTINGS, &question).await {
                Ok(answer) => return Ok(answer),
                Err(CallError::Declined(declined)) if declined.status != StatusCode::NOT_FOUND => {
                    return Err(rejection(declined));
                }
                Err(CallError::Declined(_) | CallError::Line(_)) => {}
                Err(error @ CallError::Unreadable(_)) => return Err(Rejected::Internal { why: error.to_string() }),
            }
        }
        if !self.settings.has(&question) {
            return Err(Rejected::Conflict {
                why: format!(
                    "the settings cannot be checked: no node with Postgres {major} answers; try again when one does"
                ),
            });
        }
        let member = member.filter(|_| node == self.consensus.node());
        self.settings.check(&SettingsQuestion { member, ..question }).await.map_err(rejection)
    }

    /// Tests the members' own memory and settings, each on its host. A rule that applies to no member is tested on the first host,
    /// because a later member would not start with it. Returns the changed settings that need a restart.
    pub(crate) async fn check_host_rules(
        &self,
        held: Option<&ClusterRecord>,
        members: &[MemberRecord],
        major: u16,
        spec: &ClusterSpec,
    ) -> Result<BTreeSet<String>, Rejected> {
        let mut at_start = BTreeSet::new();
        if spec.hosts.is_empty() && held.is_none_or(|held| held.spec.hosts.is_empty()) {
            return Ok(at_start);
        }
        let (record, mut tested) = (self.consensus.record(), Vec::new());
        for member in members {
            let Some(node) = record.nodes.get(&member.node) else { continue };
            let (rule, was_tuned) = (node.rule_in(spec), held.is_some_and(|held| held.rule_of(member.id).is_tuned()));
            let (own, before) = (spec.with_rule(&rule), held.map(|held| held.settings_of(member.id)));
            let after = own.effective_settings();
            if (rule.is_tuned() || was_tuned) && before.as_ref() != Some(&after) {
                let known = self.check_settings(node.id, None, major, &own).await?.at_start;
                let before = before.unwrap_or_default();
                let names = changed(&before, &after).into_iter().map(|one| one.name.to_ascii_lowercase());
                at_start.extend(names.filter(|name| name.contains('.') || known.contains(name)));
            }
            tested.push(rule);
        }
        for (name, rule) in &spec.hosts {
            let is_new = held.is_none_or(|held| held.spec.hosts.get(name) != Some(rule));
            if let Some(first) = members.first().filter(|_| is_new && rule.is_tuned() && !tested.contains(rule)) {
                self.check_settings(first.node, None, major, &spec.with_rule(rule)).await?;
            }
        }
        Ok(at_start)
    }

    /// Returns the changed settings that take effect only when members are restarted.
    pub(crate) async fn settings_at_start(
        &self,
        cluster: &ClusterRecord,
        spec: &ClusterSpec,
    ) -> Result<BTreeSet<String>, Rejected> {
        refuse_apply_delay(&cluster.spec.settings, &spec.settings)?;
        // Compare the new settings with the last ones that every member has started with, so that earlier changes that still wait for a
        // restart count too.
        let before = cluster.unproven.as_ref();
        let before =
            before.map_or_else(|| cluster.spec.effective_settings(), |unproven| unproven.effective(&cluster.spec));
        let (held, after) = (cluster.spec.effective_settings(), spec.effective_settings());
        let differences = changed(&before, &after);
        let running = cluster.previous_environment().cloned().unwrap_or_else(|| cluster.spec.environment());
        let is_same_environment = cluster.spec.environment() == spec.environment();
        let environment = (!is_same_environment || running != spec.environment()).then(|| ENVIRONMENT.to_string());
        if cluster.spec.memory == spec.memory && (held == after || differences.is_empty()) && is_same_environment {
            return Ok(BTreeSet::new());
        }
        let asked = cluster.leadership.leader().or_else(|| cluster.members.keys().next().copied());
        let member = asked.and_then(|member| cluster.members.get(&member));
        let member = member.ok_or_else(|| Rejected::Conflict { why: "the cluster has no members".into() })?;
        // A session of the running member cannot load the libraries of another image.
        let running = (cluster.spec.image == spec.image).then_some(member.id);
        let answer = self.check_settings(member.node, running, cluster.postgres_major, spec).await?;
        self.check_libraries(cluster, spec)?;
        let loads_others = differences.iter().any(|one| one.name.eq_ignore_ascii_case("shared_preload_libraries"));
        let at_start = |name: &&str| {
            let name = name.to_ascii_lowercase();
            match &answer.of_libraries {
                _ if !name.contains('.') => answer.at_start.contains(&name),
                // If the running Postgres does not know a library's setting, assume that it needs a restart when the change also loads
                // other libraries: it may belong to one of them.
                Some(known) => known.get(&name).copied().unwrap_or(loads_others),
                None => true,
            }
        };
        Ok(differences.iter().map(|one| one.name).filter(at_start).map(str::to_string).chain(environment).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_could_not_run_is_not_wrong_usage() {
        assert!(matches!(rejection(Declined::unavailable("the disk is full")), Rejected::Conflict { .. }));
        assert!(matches!(rejection(Declined::from("no such setting".to_string())), Rejected::Invalid { .. }));
    }
}
