//! Whole specs: `GET /v1/specs` for an export, `PUT /v1/clusters/{cluster}` to create or replace one, and its plan.

use super::client_warnings;
use super::spec_checks::{self, DifferenceView, UpdateCheckView};
use crate::app::App;
use crate::apply::kept::{drifted, kept};
use crate::apply::losses::{losses, of_existing};
use crate::apply::secrets;
use crate::apply::wanted::{spec_sha256, wanted};
use crate::backend::{Rejected, RuntimeConsent};
use crate::caller::Caller;
use crate::extract::{Asked, Body, Params, find_cluster};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::{IntoParams, ToSchema};
use crate::spec_change::SpecChange;
use crate::spec_limits::check_spec_size;
use crate::view::{SessionView, UnchangedView};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use pgstead_types::access::tokens::Role;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked};
use pgstead_types::record::{ClusterRecord, Record, Refusal};
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, FindingCode, OperationId, Severity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How often a request is tried again after the controller has changed the cluster's revision.
const TRIES: usize = 10;

/// A cluster's spec in the form that `putCluster` accepts without a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExportedView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    /// It names the major version, and has `<secret>` for each setting that looks like a secret.
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// The cluster was restored from a backup, which no file can ask for.
    #[serde(default)]
    pub restored: bool,
}

/// The effect that `putCluster` would have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlanView {
    pub name: String,
    /// `create`, `update` or `none`.
    #[schema(value_type = String)]
    pub action: PlanAction,
    /// Identifies the present spec, or is `none` for a new cluster. Pass it to `putCluster`.
    pub spec_sha256: String,
    /// For a new cluster, the differences from a spec with every default.
    pub differences: Vec<DifferenceView>,
    /// The parts of the change that need `allow_loss`.
    pub losses: Vec<String>,
    /// The open sessions that the new rules for clients refuse. The change ends them.
    pub ended_sessions: Vec<SessionView>,
    pub warnings: Vec<String>,
    /// The roles, databases and extensions that leave the spec, and stay in Postgres.
    #[serde(default)]
    pub kept: Vec<String>,
    /// The parts of the present spec that Postgres refuses.
    #[serde(default)]
    pub refused: Vec<String>,
    /// The roles of the present spec that have other options or more rights in Postgres.
    #[serde(default)]
    pub drifted: Vec<String>,
    /// The parts of the present spec that wait for a restart.
    #[serde(default)]
    pub waiting: Vec<String>,
    /// The secret settings whose values in the request were not compared, because the caller's role is below `owner`.
    #[serde(default)]
    pub not_compared: Vec<String>,
    /// Why the project would refuse the spec now: it does not exist, or has no room. Another change may make room first.
    pub project_refusal: Option<String>,
    /// An earlier creation or change of the cluster that has not finished.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub operation: Option<OperationId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanAction {
    Create,
    Update,
    #[default]
    None,
}

/// The conditions of a `putCluster`.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PutParams {
    /// The `spec_sha256` of a plan. The request fails with 412 if the spec has changed since.
    pub spec_sha256: Option<String>,
    /// Accept the `losses` of the plan.
    #[serde(default)]
    pub allow_loss: bool,
    /// When to restart members for settings that need it: `now` or `in_window`. If absent, they wait for the next restart.
    #[param(value_type = Option<String>, pattern = "^(now|in_window)$")]
    pub restart: Option<RestartWhen>,
}

/// The accepted risks of a change of runtime or image. A plan needs them too, because it makes the same checks.
#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ConsentParams {
    /// Accept an image with another C library or ICU. Indexes on text must be rebuilt afterwards.
    #[serde(default)]
    allow_collation_change: bool,
    /// Accept that a change to `container` cuts subscriptions and foreign servers whose hosts are not in `egress`.
    #[serde(default)]
    allow_cut_connections: bool,
}

impl From<ConsentParams> for RuntimeConsent {
    fn from(params: ConsentParams) -> Self {
        Self { collation_change: params.allow_collation_change, cut_connections: params.allow_cut_connections }
    }
}

/// The specs of all clusters, except deleted ones, restore drills, and those that a rollback prepares or keeps aside.
#[route(get, path = "/v1/specs", tag = "clusters", operation_id = "listSpecs", params(PageParams), responses(
    (status = 200, body = Page<ExportedView>),
))]
async fn list_specs(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<ExportedView>>, Problem> {
    let record = app.record();
    let is_declared = |cluster: &&ClusterRecord| {
        // Until a rollback is complete, the cluster that it replaces still has the name.
        let is_kept_aside = cluster.aside.is_some() && record.pending_rollback_of(cluster.id).is_none();
        cluster.check_active().is_ok() && !cluster.is_drill() && !is_kept_aside && cluster.takes_place.is_none()
    };
    let all = record.clusters.values().filter(is_declared).filter(|cluster| caller.sees(cluster.id));
    let view = |cluster: &ClusterRecord| {
        let spec = ClusterSpec { postgres: Some(cluster.postgres_major), memory_default: None, ..cluster.spec.clone() };
        ExportedView {
            id: cluster.id,
            spec: crate::view::without_default_tuning(secrets::hidden(spec)),
            restored: cluster.restored.is_some(),
        }
    };
    cut(&page, all.map(|cluster| (cluster.id, cluster)), view).map(Json)
}

/// A request that has passed every check that needs only the record.
struct Checked {
    held: Option<ClusterRecord>,
    spec: ClusterSpec,
    not_compared: Vec<String>,
}

impl Checked {
    fn new(record: &Record, caller: &Caller, name: &str, mut asked: ClusterSpec) -> Result<Self, Problem> {
        let invalid = |why: String| Problem::new(Code::Invalid, why);
        let held = find_cluster(record, name).ok();
        // The cluster may have been created or removed since the scope was checked.
        if !held.map_or(caller.may_create(), |held| caller.at(record).sees(held.id)) {
            return Err(Problem::not_found("cluster", name));
        }
        if asked.name != held.map_or(name, |held| held.spec.name.as_str()) {
            return Err(invalid("the spec and the path name different clusters; expected the same name".into()));
        }
        caller.fill_project(&mut asked)?;
        let hides = held.filter(|_| caller.role < Role::Owner);
        let not_compared = hides.map(|held| secrets::drop_guesses(&mut asked, &held.spec)).unwrap_or_default();
        match held {
            Some(held) => {
                let removed = held.spec.settings.keys().map(|name| (name.clone(), None));
                let given = asked.settings.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
                let (settings, roles) = (removed.chain(given).collect(), Some(asked.roles.clone()));
                SpecChange { settings, roles, ..SpecChange::default() }.check_size(&held.spec).map_err(invalid)?;
            }
            None => check_spec_size(&asked).map_err(invalid)?,
        }
        let spec = wanted(asked, held)?;
        spec_checks::check(caller, held, &spec)?;
        Ok(Self { held: held.cloned(), spec, not_compared })
    }

    /// A role or a database that the spec names for the first time may exist already, so Postgres is asked.
    async fn losses(&self, app: &App) -> Vec<String> {
        let Some(held) = &self.held else { return Vec::new() };
        let (before, after) = (&held.spec, &self.spec);
        let (mut roles, mut databases) = (Some(Vec::new()), Some(Vec::new()));
        if after.roles.keys().any(|name| !before.roles.contains_key(name)) {
            let answer = app.objects(held.id, ObjectsAsked::ListRoles).await;
            roles = if let Ok(ObjectsAnswer::Roles(all)) = answer { Some(all) } else { None };
        }
        if after.databases.iter().any(|(name, new)| new.owner.is_some() && !before.databases.contains_key(name)) {
            let answer = app.objects(held.id, ObjectsAsked::ListDatabases).await;
            databases = if let Ok(ObjectsAnswer::Databases(all)) = answer { Some(all) } else { None };
        }
        let mut all = losses(before, after);
        all.extend(of_existing(before, after, roles.as_deref(), databases.as_deref()));
        all
    }

    /// A change that waits for the maintenance window is left out, because a caller would wait for days.
    fn pending(&self) -> Option<OperationId> {
        let held = self.held.as_ref()?;
        held.updating.filter(|operation| held.planned.restart != Some(*operation)).or(held.creating)
    }

    fn warnings(&self, record: &Record) -> Vec<String> {
        spec_checks::warnings(record, self.held.as_ref(), &self.spec)
    }
}

/// Shows what `putCluster` would do, or why it would be refused, and changes nothing.
///
/// Below the role owner, the plan takes each secret setting to keep its present value.
#[route(post, path = "/v1/clusters/{cluster}/plan", tag = "clusters", operation_id = "planCluster",
    params(("cluster" = String, Path, description = "The name in the spec, or the id"), ConsentParams), request_body = crate::schema::SpecSchema, responses(
    (status = 200, body = PlanView),
))]
async fn plan_cluster(
    State(app): State<App>,
    caller: Caller,
    Asked(name): Asked,
    Params(consent): Params<ConsentParams>,
    Body(asked): Body<ClusterSpec>,
) -> Result<Json<PlanView>, Problem> {
    let record = app.record();
    let checked = Checked::new(&record, &caller, &name, asked)?;
    let (held, spec) = (checked.held.as_ref(), &checked.spec);
    let (name, operation) = (spec.name.clone(), checked.pending());
    let (spec_sha256, not_compared) = (spec_sha256(held, caller.role), checked.not_compared.clone());
    let mut plan = PlanView { name, spec_sha256, not_compared, operation, ..PlanView::default() };
    if held.is_some_and(|held| held.spec == *spec) {
        let observed = app.observed().await.unwrap_or_default();
        let cluster = held.map(|held| held.id);
        let of_members =
            observed.members.iter().filter(|(id, _)| held.is_some_and(|held| held.members.contains_key(id)));
        let findings = observed.findings.iter().filter(|finding| finding.cluster == cluster);
        for finding in findings.chain(of_members.flat_map(|(_, seen)| &seen.report.findings)) {
            match finding.code {
                FindingCode::ObjectsRefused | FindingCode::SettingsRefused => {
                    plan.refused.push(finding.message.clone())
                }
                // A newer minor version on a member's host is no part of the spec.
                FindingCode::RestartNeeded if finding.member.is_some() && finding.severity == Severity::Info => {}
                FindingCode::RestartNeeded => plan.waiting.push(finding.message.clone()),
                _ => {}
            }
        }
        // The question would wake a sleeping cluster.
        if let Some(held) = held.filter(|held| held.is_confirmed() && !spec.roles.is_empty() && operation.is_none()) {
            plan.drifted = match app.objects(held.id, ObjectsAsked::ListRoles).await {
                Ok(ObjectsAnswer::Roles(roles)) => drifted(spec, &roles),
                _ => vec!["its roles are not compared, because the leader did not answer; try again".to_string()],
            };
        }
        return Ok(Json(plan));
    }
    plan.project_refusal = record.check_project(held, spec).err().map(|refusal| refusal.to_string());
    // `apply` may change the project first, and waits for an earlier operation. Otherwise the plan is the update's dry run.
    let at_start = match held.filter(|_| plan.project_refusal.is_none() && operation.is_none()) {
        Some(held) => app.check_update(held.id, spec, consent.into()).await,
        None => app.check_plan(held.map(|held| held.id), spec, consent.into()).await,
    };
    let at_start = at_start.map_err(|rejected| without_secret(rejected.into(), held, &caller))?;
    match held {
        Some(held) => {
            let UpdateCheckView { differences, ended_sessions, warnings } =
                spec_checks::effects(&app, held, spec, &at_start).await?;
            plan = PlanView { action: PlanAction::Update, differences, ended_sessions, warnings, ..plan };
        }
        None => {
            plan.differences = spec_checks::differences(&ClusterSpec::named(&spec.name), spec, &BTreeSet::new());
            (plan.action, plan.warnings) = (PlanAction::Create, client_warnings::of_table(&spec.clients));
            plan.warnings.extend(checked.warnings(&record));
            plan.warnings.extend(super::room_warnings::of_plan(&*app, None, spec));
        }
    }
    plan.losses = checked.losses(&app).await;
    plan.kept = held.map(|held| kept(&held.spec, spec)).unwrap_or_default();
    Ok(Json(plan))
}

/// Postgres quotes a value that it refuses, also one that the request has only kept.
fn without_secret(problem: Problem, held: Option<&ClusterRecord>, caller: &Caller) -> Problem {
    let held = held.filter(|_| caller.role < Role::Owner);
    let Some(name) = held.and_then(|held| secrets::named_in(&problem.detail, &held.spec)) else { return problem };
    let why =
        format!("the change is refused because of the secret setting {name}; plan with an owner's token to see why");
    Problem::new(problem.code, why)
}

/// Creates a cluster, or replaces its spec. An absent key gets its default.
///
/// A request that changes nothing succeeds with status 200. A change that gives up data, protection or isolation, or that widens access,
/// needs `allow_loss`.
#[route(put, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "putCluster",
    params(("cluster" = String, Path, description = "The name in the spec, or the id"), PutParams, ConsentParams),
    request_body = crate::schema::SpecSchema, responses(
    (status = 200, body = UnchangedView, description = "The spec already matches"),
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn put_cluster(
    State(app): State<App>,
    caller: Caller,
    Asked(name): Asked,
    Params(params): Params<PutParams>,
    Params(consent): Params<ConsentParams>,
    Body(asked): Body<ClusterSpec>,
) -> Result<Response, Problem> {
    for _ in 0..TRIES {
        let record = app.record();
        let checked = Checked::new(&record, &caller, &name, asked.clone())?;
        let (held, spec) = (checked.held.as_ref(), &checked.spec);
        if let Some(held) = held.filter(|held| held.spec == *spec) {
            let unchanged = UnchangedView { changed: false, cluster: held.id, operation: checked.pending() };
            return Ok(Json(unchanged).into_response());
        }
        if params.spec_sha256.as_ref().is_some_and(|planned| *planned != spec_sha256(held, caller.role)) {
            let why = format!(
                "cluster {} has changed since the plan was made; this change was not made. Plan again",
                spec.name
            );
            return Err(Problem::new(Code::RevisionChanged, why));
        }
        let lost = checked.losses(&app).await;
        if !lost.is_empty() && !params.allow_loss {
            let why = format!("the change of {} needs allow_loss, and was not made. {}", spec.name, lost.join("; "));
            return Err(Problem::new(Code::Conflict, why));
        }
        let mut warnings = checked.warnings(&record);
        warnings.extend(client_warnings::of_table(&spec.clients));
        // The record takes the spec only at the revision at which it was checked.
        let answer = match held {
            Some(held) => {
                app.update_cluster(held.id, spec.clone(), params.restart, Some(held.revision), consent.into()).await
            }
            None => app.create_cluster(spec.clone()).await,
        };
        match answer {
            Err(Rejected::Refused(Refusal::StaleRevision { .. })) => {}
            Err(Rejected::Refused(Refusal::Exists { .. })) if app.record().cluster_named(&spec.name).is_some() => {}
            answer => return Ok(super::room_warnings::accepted(&*app, answer?, warnings)),
        }
    }
    let why = "the cluster changed during every attempt to record this request; nothing was done, try again";
    Err(Problem::new(Code::Conflict, why))
}
