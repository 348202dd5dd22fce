//! Records changes of Postgres settings, and restarts. The previous settings are kept until every member has started with the new ones, so
//! that the record can revert to them if a member fails to start.

use super::outcome::Outcome;
use super::update_spec::note_keys;
use crate::codes::EventKind;
use crate::ids::{MemberId, NodeId, OperationId};
use crate::position::Bytes;
use crate::record::activity::Request;
use crate::record::refusal::conflict;
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::pending_requests::{Restart, Unproven};
use crate::record::{MemberRecord, OperationKind, Record, Refusal};
use crate::secret::Secret;
use crate::settings::{RestartWhen, changed};
use crate::spec::objects::Roles;
use crate::spec::{ClusterSpec, Tuning, host_rule_keys};
use crate::spec_values::memory::MemorySize;
use std::collections::BTreeMap;

/// The most characters of a setting's value that an event shows.
const VALUE_SHOWN_MAX: usize = 60;
/// The most settings that one event lists.
const SETTINGS_SHOWN_MAX: usize = 20;

/// The parts of a request to change Postgres settings.
pub(crate) struct SettingsAsked<'a> {
    pub spec: &'a ClusterSpec,
    pub added: Option<&'a [MemberRecord]>,
    pub consumer_password: Option<&'a Secret>,
    pub restart: Option<RestartWhen>,
    pub passwords: &'a BTreeMap<String, Secret>,
}

/// Records an event for each role whose limits at the gateways have changed.
fn note_role_limits(before: &Roles, after: &Roles, outcome: &mut Outcome) {
    let names = before.keys().chain(after.keys().filter(|name| !before.contains_key(*name)));
    let limits =
        |name: &String| [before, after].map(|roles| roles.get(name).map(|role| role.limits()).unwrap_or_default());
    let changed = names.map(|name| (name, limits(name))).filter(|(_, [old, new])| old != new);
    for (name, [old, new]) in changed.take(SETTINGS_SHOWN_MAX) {
        note_keys(&format!("roles.{name}"), &old.in_words(), &new.in_words(), outcome);
    }
}

impl ClusterRecord {
    pub(crate) fn change_settings(
        &mut self,
        operation: OperationId,
        asked: &SettingsAsked<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let spec = asked.spec;
        self.check_active()?;
        spec.check().map_err(|error| conflict(error.to_string()))?;
        let same_environment = (self.spec.runtime, &self.spec.image) == (spec.runtime, &spec.image);
        if !same_environment {
            self.check_no_minor_upgrade()?;
        }
        self.change_environment(operation, (spec.runtime, spec.image.clone()), outcome);
        let hosts = self.replace_host_rules(&spec.hosts);
        note_keys("hosts", &host_rule_keys(&hosts), &host_rule_keys(&spec.hosts), outcome);
        let before = std::mem::replace(&mut self.spec.settings, spec.settings.clone());
        let memory = std::mem::replace(&mut self.spec.memory, spec.memory);
        let tuning = std::mem::replace(&mut self.spec.tuning, spec.tuning);
        let differences = changed(&before, &spec.settings);
        let window = std::mem::replace(&mut self.spec.maintenance_window, spec.maintenance_window.clone());
        let log = std::mem::replace(&mut self.spec.log, spec.log.clone());
        note_keys("log", &log.in_words(), &spec.log.in_words(), outcome);
        let objects = (self.spec.roles.clone(), self.spec.databases.clone());
        self.spec.roles.clone_from(&spec.roles);
        self.spec.databases.clone_from(&spec.databases);
        let same_objects = (&objects.0, &objects.1) == (&spec.roles, &spec.databases);
        if differences.is_empty()
            && memory == self.spec.memory
            && tuning == self.spec.tuning
            && window == self.spec.maintenance_window
            && log == self.spec.log
            && hosts == spec.hosts
            && same_objects
            && same_environment
        {
            return Err(conflict("settings, roles and databases already match the request; nothing was changed"));
        }
        if !same_objects {
            self.note_objects(asked.passwords, outcome);
            note_role_limits(&objects.0, &spec.roles, outcome);
        }
        let value = |value: Option<&str>| match value {
            Some(text) => text.chars().flat_map(char::escape_default).take(VALUE_SHOWN_MAX).collect(),
            None => "the default".to_string(),
        };
        let said = differences.iter().take(SETTINGS_SHOWN_MAX);
        let said: Vec<String> = said
            .map(|one| {
                // A command may hold a secret.
                let is_command = crate::spec::archive::is_command(one.name);
                let [after, before] = [one.after, one.before]
                    .map(|text| value(text.map(|text| if is_command { "a command" } else { text })));
                format!("{} = {after} (was {before})", one.name)
            })
            .collect();
        let more = match differences.len().saturating_sub(SETTINGS_SHOWN_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        if !differences.is_empty() {
            outcome.event(EventKind::SettingsChanged, format!("{}{more}", said.join(", ")));
        }
        if *spec == self.spec {
            self.supersede_update(operation, outcome);
        } else {
            if asked.restart.is_some() && spec.members != self.spec.members {
                return Err(conflict(
                    "members can be restarted only when there are as many as requested; change the number of \
                     members first, then the settings",
                ));
            }
            self.update_spec(operation, spec, asked.added, asked.consumer_password, outcome)?;
        }
        if memory != self.spec.memory {
            let said =
                |memory: Option<MemorySize>| memory.map_or_else(|| "not set".to_string(), |memory| memory.to_string());
            outcome.event(
                EventKind::SettingsChanged,
                format!("memory = {} (was {})", said(self.spec.memory), said(memory)),
            );
        }
        if tuning != self.spec.tuning {
            let [now, was] = [self.spec.tuning, tuning].map(|tuning| tuning.map_or("not set", Tuning::as_str));
            outcome.event(EventKind::SettingsChanged, format!("tuning = {now} (was {was})"));
        }
        if before != self.spec.settings || memory != self.spec.memory || tuning != self.spec.tuning {
            let revision = self.revision + 1;
            self.unproven.get_or_insert(Unproven { before, memory, tuning, revision, environment: None }).revision =
                revision;
        }
        match asked.restart {
            Some(RestartWhen::Now) => self.begin_restart(operation)?,
            Some(RestartWhen::InWindow) => self.plan_restart(operation)?,
            None => {}
        }
        Ok(())
    }

    /// Records passwords for the spec's roles that have none yet. A role that already exists in Postgres keeps its password, and the
    /// difference is reported.
    fn note_objects(&mut self, passwords: &BTreeMap<String, Secret>, outcome: &mut Outcome) {
        for (role, asked) in &self.spec.roles {
            let known = *role == self.spec.owner || self.secrets.roles.known.contains_key(role);
            if let (false, true, Some(password)) = (known, asked.logs_in(), passwords.get(role)) {
                self.secrets.roles.known.insert(role.clone(), password.clone());
            }
        }
        let names = |names: Vec<&String>| match names.is_empty() {
            true => "none".to_string(),
            false => names.into_iter().take(SETTINGS_SHOWN_MAX).cloned().collect::<Vec<_>>().join(", "),
        };
        let (roles, databases) = (names(self.spec.roles.keys().collect()), names(self.spec.databases.keys().collect()));
        outcome.event(EventKind::ObjectsChanged, format!("the spec asks for roles: {roles}; databases: {databases}"));
    }

    /// Restores the previous settings for all members, because one member failed to start with the new ones.
    pub(crate) fn revert_settings(
        &mut self,
        member: MemberId,
        why: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let unproven = self.unproven.as_ref().ok_or_else(|| conflict("every member runs with the current settings"))?;
        let before = unproven.former(&self.spec);
        let before = before.with_rule(&self.differing.former(member).cloned().unwrap_or_default()).effective_settings();
        let names: Vec<String> =
            changed(&before, &self.settings_of(member)).iter().map(|one| one.name.to_string()).collect();
        let name = self.member_name(member);
        let why = format!(
            "{name} does not start with the new settings, and the ones before are back ({}): {why}",
            names.join(", ")
        );
        self.go_back(why, outcome)
    }

    /// Restores the previous settings, and fails the operations that wait for the new ones.
    pub(super) fn go_back(&mut self, why: String, outcome: &mut Outcome) -> Result<(), Refusal> {
        if let Some(unproven) = self.unproven.take() {
            self.spec = unproven.former(&self.spec);
        }
        self.revert_host_rules();
        self.spec.align_autoscaled_memory();
        outcome.event(EventKind::SettingsReverted, why.clone());
        if let Some(planned) = self.planned.restart.take() {
            outcome.also_end.push((planned, Some(why.clone())));
        }
        if let Some(updating) = self.updating.take() {
            outcome.also_end.push((updating, Some(why.clone())));
        }
        // Drop the switchover that served to restart the leader. If the leader was stopped for it, the leader has since returned or handed
        // over, so nothing is left to do.
        self.switchover.take_if(|switchover| switchover.for_restart);
        if self.restart.is_some() { self.end_restart(Some(why), outcome) } else { Ok(()) }
    }

    /// Forgets the previous settings, because every member runs with those of `revision`.
    pub(crate) fn settle_settings(&mut self, revision: u64) -> Result<(), Refusal> {
        match self.unproven.take() {
            Some(unproven) if unproven.revision == revision => Ok(()),
            _ => Err(conflict("the settings have changed since, or have been settled")),
        }
    }

    /// Begins a rolling restart of all members, standbys first. The caller has already started `operation`.
    pub(crate) fn begin_restart(&mut self, operation: OperationId) -> Result<(), Refusal> {
        self.check_free(Request::Restart)?;
        self.restart = Some(Restart {
            operation,
            // An early copy may copy for hours, and goes again if its member is back.
            remaining: self.members.keys().copied().filter(|id| !self.extras.early_copies.contains_key(id)).collect(),
            current: None,
            leader_restarted_in: None,
        });
        Ok(())
    }

    /// Schedules a restart of all members for the next maintenance window.
    pub(crate) fn plan_restart(&mut self, operation: OperationId) -> Result<(), Refusal> {
        self.check_active()?;
        if self.spec.maintenance_window.is_none() {
            return Err(conflict(
                "the cluster has no maintenance window; restart it now, or set one with `pgstead cluster update --maintenance-window`",
            ));
        }
        if self.planned.restart.is_some_and(|planned| planned != operation) {
            return Err(conflict("a restart in the next maintenance window is planned already"));
        }
        self.planned.restart = Some(operation);
        Ok(())
    }

    pub(crate) fn request_restart(&mut self, operation: OperationId, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.begin_restart(operation)?;
        outcome.start = Some((operation, OperationKind::RestartCluster));
        outcome.event(EventKind::RestartRequested, "restart of every member requested".to_string());
        Ok(())
    }

    /// Begins the planned restart, because the maintenance window is open.
    pub(crate) fn begin_planned_restart(
        &mut self,
        operation: OperationId,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        if self.planned.restart != Some(operation) {
            return Err(conflict("no such restart is planned (any more)"));
        }
        self.begin_restart(operation)?;
        self.planned.restart = None;
        outcome.event(
            EventKind::RestartRequested,
            "the maintenance window is open: every member is restarted".to_string(),
        );
        Ok(())
    }
}

impl ClusterRecord {
    /// The memory limit for members. During a change it is the larger of the old and new sizes, because a member may still run with either.
    pub fn memory_limit(&self) -> Option<MemorySize> {
        let before = self.unproven.as_ref().map_or(self.spec.memory, |unproven| unproven.memory);
        self.spec.memory.zip(before).map(|(asked, before)| asked.max(before))
    }
}

impl Record {
    /// The sum of the memory sizes of all clusters that have a member on `node`.
    pub fn memory_assigned_on(&self, node: NodeId) -> Bytes {
        let all = self.clusters_on(node).filter_map(|(cluster, member)| {
            cluster.rule_of(member.id).memory.or(cluster.spec.memory).or(cluster.spec.memory_default)
        });
        Bytes(all.fold(0, |sum, MemorySize(Bytes(memory))| sum.saturating_add(memory)))
    }

    /// True if the record has unproven settings, a planned restart or role passwords, which an older build would drop.
    pub fn has_settings_changing(&self) -> bool {
        self.clusters.values().any(|cluster| {
            let taken = cluster.forked.as_ref().is_some_and(|forked| forked.verifiers.is_some());
            cluster.unproven.is_some()
                || cluster.planned.restart.is_some()
                || taken
                || !cluster.secrets.roles.are_none()
        })
    }
}
