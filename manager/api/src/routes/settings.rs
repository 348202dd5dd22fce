//! What a change of a cluster's spec would do, and restarts that wait for the maintenance window.

use super::{accepted, client_warnings, gateway_warnings};
use crate::app::App;
use crate::apply::secrets::{HIDDEN, is_secret};
use crate::caller::Caller;
use crate::extract::{Asked, Body, find_cluster};
use crate::fixed_fields::read_change;
use crate::problem::{Code, Problem};
use crate::routing::{Route, route, routes};
use crate::schema::ToSchema;
use crate::view::SessionView;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::access::privileged;
use pgstead_types::settings::{ENVIRONMENT, RestartWhen};
use pgstead_types::spec::ClusterSpec;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

pub(super) fn routes() -> Vec<Route> {
    routes![check_update, plan_restart, cancel_restart]
}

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

/// Shows what a change of the spec would do, or why it would be refused, and changes nothing.
#[route(post, path = "/v1/clusters/{cluster}/check-update", tag = "clusters", operation_id = "checkUpdate",
    params(("cluster" = String, Path, description = "Name or id")), request_body = crate::spec_change::SpecChange, responses(
    (status = 200, body = UpdateCheckView),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check_update(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<Map<String, Value>>,
) -> Result<Json<UpdateCheckView>, Problem> {
    let (cluster, before) = {
        let record = app.record();
        let held = find_cluster(&record, &asked)?;
        (held.id, held.spec.clone())
    };
    let change = read_change(body, &before)?;
    change.check_schedule(&before).map_err(|why| Problem::new(Code::Invalid, why))?;
    let after = change.apply_to(before.clone());
    after.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
    // The check starts Postgres with these settings, so it needs the same role as the change.
    caller.check_admin_for(privileged::in_spec(Some(&before), &after))?;
    let at_start = app.check_update(cluster, &after, change.consent()).await?;
    let mut differences = differences(&before, &after)?;
    for difference in &mut differences {
        difference.needs_restart = needs_restart(&difference.name, &at_start);
    }
    let (ended_sessions, mut warnings) = client_warnings::of_change(&app, cluster, &before, &after).await?;
    warnings.extend(gateway_warnings::of_change(&app.record(), Some(&before), &after));
    Ok(Json(UpdateCheckView { differences, ended_sessions, warnings }))
}

/// `at_start` is the backend's answer to a check of the change.
pub(super) fn needs_restart(difference: &str, at_start: &BTreeSet<String>) -> bool {
    match difference {
        "runtime" | "image" => at_start.contains(ENVIRONMENT),
        other => other.strip_prefix("settings.").is_some_and(|name| at_start.contains(name)),
    }
}

/// Secrets are hidden, because pipelines log the differences.
pub(super) fn differences(before: &ClusterSpec, after: &ClusterSpec) -> Result<Vec<DifferenceView>, Problem> {
    let fields = |spec: &ClusterSpec| match serde_json::to_value(spec) {
        Ok(Value::Object(mut fields)) => {
            fields.remove("settings");
            // An image changes the runtime without the key.
            fields.insert("runtime".into(), spec.environment().runtime.as_str().into());
            fields.remove("clients");
            fields
                .extend(spec.clients.in_words().into_iter().map(|(key, text)| (format!("clients.{key}"), text.into())));
            fields.remove("autoscale");
            fields.extend(
                spec.autoscale.in_words().into_iter().map(|(key, text)| (format!("autoscale.{key}"), text.into())),
            );
            fields.remove("gateway");
            fields
                .extend(spec.gateway.in_words().into_iter().map(|(key, text)| (format!("gateway.{key}"), text.into())));
            let settings = spec.effective_settings().into_iter();
            fields.extend(settings.map(|(name, value)| (format!("settings.{name}"), value.into())));
            Ok(fields)
        }
        _ => Err(Problem::new(Code::Internal, "a spec must be an object")),
    };
    let specs = (before, after);
    let is_derived = |spec: &ClusterSpec, fields: &Map<String, Value>, name: &String| {
        fields.contains_key(name) && name.strip_prefix("settings.").is_some_and(|name| spec.setting(name).is_none())
    };
    let (before, after): (Map<String, Value>, Map<String, Value>) = (fields(before)?, fields(after)?);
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
        needs_restart: false,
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
    Ok(each
        .filter(|one| (&one.before, one.before_is_derived) != (&one.after, one.after_is_derived))
        .map(hidden)
        .collect())
}

/// Restarts every member in the next maintenance window, standbys first, one at a time.
///
/// The operation ends when all members have restarted.
#[route(post, path = "/v1/clusters/{cluster}/restart/planned", tag = "clusters", operation_id = "planRestart",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn plan_restart(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(accepted(app.restart_cluster(cluster, RestartWhen::InWindow, None).await?))
}

/// Cancels the running restart, or else the one that is waiting for the maintenance window.
///
/// A member that is being restarted still starts again. Refused while the leader is stopping.
#[route(delete, path = "/v1/clusters/{cluster}/restart/planned", tag = "clusters", operation_id = "cancelRestart",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn cancel_restart(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(accepted(app.cancel_restart(cluster).await?))
}
