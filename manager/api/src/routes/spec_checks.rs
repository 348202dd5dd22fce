//! The checks and the differences of a new or changed spec. A request, its dry run and a plan share them, so that the three agree.
//! The backend adds the checks that need the nodes.

use super::{client_warnings, gateway_warnings, room_warnings};
use crate::app::App;
use crate::apply::secrets::{HIDDEN, is_secret};
use crate::caller::Caller;
use crate::problem::{Code, Problem};
use crate::schema::ToSchema;
use crate::view::SessionView;
use pgstead_types::access::privileged;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::settings::ENVIRONMENT;
use pgstead_types::spec::{ClusterSpec, Durability, HostRule, LABEL_PREFIX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// One thing that would change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub struct DifferenceView {
    /// A field of the spec, or `settings.` and the name of a Postgres setting.
    pub name: String,
    /// `null` is the default.
    pub before: Option<String>,
    pub after: Option<String>,
    /// It takes effect only when members are restarted.
    pub needs_restart: bool,
    /// `before` is not in the spec: pgstead derives it from the memory size.
    #[serde(default)]
    pub before_is_derived: bool,
    /// The same for `after`.
    #[serde(default)]
    pub after_is_derived: bool,
}

/// What a change would do. Empty if the cluster already matches the request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UpdateCheckView {
    pub differences: Vec<DifferenceView>,
    /// The open sessions that the new rules for clients refuse. The change ends them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_sessions: Vec<SessionView>,
    /// For example, rules that match no client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Checks the spec of a new cluster, or the changed spec of `held`. Returns false if `held` already has this spec.
pub(super) fn check(caller: &Caller, held: Option<&ClusterRecord>, spec: &ClusterSpec) -> Result<bool, Problem> {
    held.map_or(Ok(()), ClusterRecord::check_active).map_err(crate::backend::Rejected::from)?;
    let before = held.map(|held| &held.spec);
    if before.is_some_and(|before| is_same_spec(before, spec)) {
        return Ok(false);
    }
    spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
    // Every viewer sees the rules for hosts.
    let mut of_hosts = spec.hosts.values().flat_map(|rule| &rule.settings);
    if let Some((name, _)) = of_hosts.find(|(name, value)| is_secret(name, value)) {
        let why =
            format!("hosts: the setting {name} looks like a secret; set it for the whole cluster, where it is hidden");
        return Err(Problem::new(Code::Invalid, why));
    }
    // A stored schedule is always accepted again.
    if before.is_none_or(|before| before.backups != spec.backups) {
        spec.backups.check_new().map_err(|why| Problem::new(Code::Invalid, why))?;
    }
    // A dry run starts Postgres with the settings, so it needs the same role as the change.
    caller.check_admin_for(privileged::in_spec(before, spec))?;
    Ok(true)
}

/// Postgres ignores the case of the names of settings.
fn is_same_spec(one: &ClusterSpec, other: &ClusterSpec) -> bool {
    let in_lower_case = |spec: &ClusterSpec| {
        let settings = spec.settings.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone())).collect();
        ClusterSpec { settings, ..spec.clone() }
    };
    in_lower_case(one) == in_lower_case(other)
}

/// The warnings that follow from the record, for the spec of a new cluster or the changed spec of `held`.
pub(super) fn warnings(record: &Record, held: Option<&ClusterRecord>, spec: &ClusterSpec) -> Vec<String> {
    let before = held.map(|held| &held.spec);
    let mut all = gateway_warnings::of_change(record, before, spec);
    let has_same_roles = |before: &ClusterSpec| {
        (&before.hosts, before.members, before.durability) == (&spec.hosts, spec.members, spec.durability)
    };
    if spec.hosts.is_empty() || before.is_some_and(has_same_roles) {
        return all;
    }
    for label in spec.hosts.keys().filter_map(|name| name.strip_prefix(LABEL_PREFIX)) {
        if !record.nodes.values().any(|node| node.labels.contains(label)) {
            all.push(format!("no host has the label {label}, so its rule has no effect yet"));
        }
    }
    // The hosts of new members are not known yet, so every host counts then.
    let placed = held.filter(|held| held.spec.members == spec.members);
    let (mut leading, mut acknowledging) = (0, 0);
    for node in record.nodes.values() {
        if placed.is_none_or(|held| held.full_members().any(|member| member.node == node.id)) {
            let rule = HostRule::of(&spec.hosts, &node.name, &node.labels);
            leading += usize::from(rule.may_lead());
            acknowledging += usize::from(rule.may_acknowledge());
        }
    }
    if spec.members > 1 && leading == 1 {
        all.push("only one member may lead with these rules, so there is no failover if its host is lost".to_string());
    } else if spec.members > 2 && acknowledging == 2 && spec.durability == Durability::Strict {
        all.push(
            "only two members acknowledge with these rules, which is too few for a failover: the new leader would \
             have no standby. Add a member, or use leads=false instead"
                .to_string(),
        );
    }
    all
}

/// The effects of a checked change.
pub(super) async fn effects(
    app: &App,
    held: &ClusterRecord,
    spec: &ClusterSpec,
    at_start: &BTreeSet<String>,
) -> Result<UpdateCheckView, Problem> {
    let (ended_sessions, mut warnings) = client_warnings::of_change(app, held.id, &held.spec, spec).await?;
    warnings.extend(self::warnings(&app.record(), Some(held), spec));
    warnings.extend(room_warnings::of_plan(app.as_ref(), Some(held), spec));
    let mut differences = differences(&held.spec, spec, at_start);
    // It raises `wal_level`, which is no setting of the spec.
    for one in differences.iter_mut().filter(|one| one.name == "logical_replication") {
        one.needs_restart = spec.logical_replication;
    }
    Ok(UpdateCheckView { differences, ended_sessions, warnings })
}

/// Secrets are hidden, because pipelines log the differences. `at_start` is the backend's answer to a check of the change.
pub(super) fn differences(
    before: &ClusterSpec,
    after: &ClusterSpec,
    at_start: &BTreeSet<String>,
) -> Vec<DifferenceView> {
    let needs_restart = |name: &str| match name {
        "runtime" | "image" => at_start.contains(ENVIRONMENT),
        own if own.starts_with("hosts.") => match own.split_once(".settings.") {
            Some((_, setting)) => at_start.contains(&setting.to_ascii_lowercase()),
            None => own.ends_with(".memory") && at_start.contains("shared_buffers"),
        },
        other => other.strip_prefix("settings.").is_some_and(|name| at_start.contains(name)),
    };
    let specs = (before, after);
    let is_derived = |spec: &ClusterSpec, fields: &Map<String, Value>, name: &String| {
        fields.contains_key(name) && name.strip_prefix("settings.").is_some_and(|name| spec.setting(name).is_none())
    };
    let (before, after): (Map<String, Value>, Map<String, Value>) = (fields(before), fields(after));
    let said = |fields: &Map<String, Value>, name: &String| match fields.get(name) {
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some(text.clone()),
        Some(other) => Some(other.to_string()),
    };
    let mut names: Vec<&String> = before.keys().chain(after.keys()).collect();
    names.sort();
    names.dedup();
    let each = names.into_iter().map(|name| DifferenceView {
        name: name.clone(),
        before: said(&before, name),
        after: said(&after, name),
        needs_restart: needs_restart(name),
        before_is_derived: is_derived(specs.0, &before, name),
        after_is_derived: is_derived(specs.1, &after, name),
    });
    let hidden = |mut one: DifferenceView| {
        let setting = one.name.strip_prefix("settings.");
        for value in [&mut one.before, &mut one.after].into_iter().flatten() {
            if setting.is_some_and(|setting| is_secret(setting, value)) {
                *value = HIDDEN.to_string();
            }
        }
        one
    };
    each.filter(|one| (&one.before, one.before_is_derived) != (&one.after, one.after_is_derived)).map(hidden).collect()
}

/// The spec's values by name. Each setting, role and database has an entry of its own, and so has each key of the larger tables.
fn fields(spec: &ClusterSpec) -> Map<String, Value> {
    let Value::Object(mut fields) = json!(spec) else { return Map::new() };
    // An image changes the runtime without the key.
    fields.insert("runtime".into(), spec.environment().runtime.as_str().into());
    for (table, keys) in [
        ("settings", json!(spec.effective_settings())),
        ("clients", json!(spec.clients.in_words())),
        ("autoscale", json!(spec.autoscale.in_words())),
        ("gateway", json!(spec.gateway.in_words())),
        ("log", json!(spec.log.in_words())),
        ("hosts", json!(pgstead_types::spec::host_rule_keys(&spec.hosts))),
        ("roles", json!(spec.roles)),
        ("databases", json!(spec.databases)),
    ] {
        fields.remove(table);
        let keys = keys.as_object().into_iter().flatten();
        fields.extend(keys.map(|(key, value)| (format!("{table}.{key}"), value.clone())));
    }
    fields
}
