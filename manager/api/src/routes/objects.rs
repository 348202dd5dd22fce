//! `/v1/clusters/{cluster}/roles`, `databases` and `extensions`: lists, creates and drops these objects directly on the leader.
//! A spec can also declare them.

use super::listed_roles::listed_roles;
use super::noted_grants::Before;
use super::role_limits::{LimitsChange, nullable};
use crate::app::App;
use crate::audit::context::will_answer;
use crate::audit::sender::requester;
use crate::backend::PasswordAsked;
use crate::caller::Caller;
use crate::extract::{Asked, AskedBoth, Body, OptionalBody, Params, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::{IntoParams, ToSchema};
use crate::view::{ChangedView, DatabaseView, ExtensionView, PasswordView, RoleView};
use axum::Json;
use axum::extract::State;
use http::request::Parts;
use pgstead_types::access::audit::{DeferredEvent, Requester};
use pgstead_types::access::privileged;
use pgstead_types::objects::{DatabaseSpec, ObjectsAnswer, ObjectsAsked, RoleSpec};
use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::CONSUMER_ROLE;
use pgstead_types::spec::gateway::PoolMode;
use pgstead_types::trust::lock_out::Fingerprint;
use pgstead_types::{ClusterId, Secret, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Postgres takes no longer one at a login.
const PASSWORD_BYTES_MAX: usize = 1000;

fn cluster_of(app: &App, asked: &str) -> Result<ClusterRecord, Problem> {
    find_cluster(&app.record(), asked).cloned()
}

fn unexpected() -> Problem {
    Problem::new(Code::Internal, "the leader's node gave an unexpected answer; do all hosts run the same version?")
}

async fn change(app: &App, cluster: &str, asked: ObjectsAsked) -> Result<Json<ChangedView>, Problem> {
    let cluster = cluster_of(app, cluster)?.id;
    let before = Before::read(app, cluster, &asked).await;
    let answer = app.objects(cluster, asked).await;
    // A command that fails may have granted a part.
    if let Some(before) = before.filter(|_| !matches!(answer, Ok(ObjectsAnswer::Done { changed: false }))) {
        before.note_changes(app).await;
    }
    match answer? {
        ObjectsAnswer::Done { changed } => Ok(Json(ChangedView { changed, altered: false, warnings: Vec::new() })),
        ObjectsAnswer::Altered => Ok(Json(ChangedView { changed: true, altered: true, warnings: Vec::new() })),
        _ => Err(unexpected()),
    }
}

fn checked_password(password: Secret) -> Result<Secret, Problem> {
    match (1..=PASSWORD_BYTES_MAX).contains(&password.expose().len()) {
        true => Ok(password),
        false => Err(Problem::new(Code::Invalid, format!("a password must be 1 to {PASSWORD_BYTES_MAX} bytes long"))),
    }
}

/// Connection strings and password files cannot hold a line break or a NUL.
fn checked_new_password(password: Secret) -> Result<Secret, Problem> {
    match password.expose().chars().any(char::is_control) {
        true => Err(Problem::new(Code::Invalid, "a password must not have a line break or another control character")),
        false => checked_password(password),
    }
}

/// All roles except the internal roles of Postgres and pgstead.
#[route(get, path = "/v1/clusters/{cluster}/roles", tag = "objects", operation_id = "listRoles",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = Vec<RoleView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list_roles(State(app): State<App>, Asked(asked): Asked) -> Result<Json<Vec<RoleView>>, Problem> {
    let cluster = cluster_of(&app, &asked)?;
    let ObjectsAnswer::Roles(all) = app.objects(cluster.id, ObjectsAsked::ListRoles).await? else {
        return Err(unexpected());
    };
    let observed = app.observed().await;
    let leader = cluster.leadership.leader();
    let report = observed.as_ref().and_then(|observed| observed.members.get(&leader?));
    let others = report.and_then(|seen| seen.report.objects.clone()).unwrap_or_default().other_passwords;
    Ok(Json(all.into_iter().map(|seen| RoleView::new(&cluster, seen, &others)).collect()))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRole {
    pub name: String,
    /// Whether the role can log in; `true` if absent. `getConnection` returns its password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<bool>,
    /// Roles that it becomes a member of, such as `pg_read_all_data`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub member_of: BTreeSet<String>,
    /// Maximum number of concurrent sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u16>,
    /// Whether the role may create databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub createdb: Option<bool>,
    /// `session` or `transaction`. Like the next two fields, it adds the role to the cluster's spec, and `null` removes the value.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pool: Option<Option<PoolMode>>,
    /// The most shared backends of this role per gateway and database.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub pool_size: Option<Option<u32>>,
    /// The most transactions that the role may start per second at each gateway.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub transactions_per_second: Option<Option<u32>>,
    /// If absent, pgstead generates the password of a new role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub password: Option<Secret>,
}

/// Creates a role. An existing role gets the options that the request names, and keeps all others.
#[route(post, path = "/v1/clusters/{cluster}/roles", tag = "objects", operation_id = "createRole",
    params(("cluster" = String, Path, description = "Name or id")), request_body = CreateRole, responses(
    (status = 200, body = ChangedView),
))]
async fn create_role(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    parts: Parts,
    Body(body): Body<CreateRole>,
) -> Result<Json<ChangedView>, Problem> {
    let CreateRole {
        name,
        login,
        member_of,
        connection_limit,
        createdb,
        pool,
        pool_size,
        transactions_per_second,
        password,
    } = body;
    crate::spec_limits::check_member_of(member_of.len()).map_err(|why| Problem::new(Code::Invalid, why))?;
    caller.check_admin_for(privileged::in_memberships(&member_of))?;
    let role = RoleSpec { login, member_of, connection_limit, createdb, ..RoleSpec::default() };
    if password.is_some() && !role.logs_in() {
        return Err(Problem::new(Code::Invalid, "a role that cannot log in has no password; leave out one of the two"));
    }
    let password = password.map(checked_new_password).transpose()?;
    let limits = LimitsChange { pool, pool_size, transactions_per_second };
    if !role.logs_in()
        && (pool.flatten().is_some() || pool_size.flatten().or(transactions_per_second.flatten()).is_some())
    {
        let why = "a role that cannot log in has no sessions to pool or limit; set the limits on the roles that log in";
        return Err(Problem::new(Code::Invalid, why));
    }
    limits.check(&app, &asked, &name).await?;
    if let Some(known) = &password {
        mark_if_exposed(&app, requester(&parts), cluster_of(&app, &asked)?.id, &name, known).await;
    }
    let warning = role.host_access_warning(&name);
    let mut changed = change(&app, &asked, ObjectsAsked::CreateRole { name: name.clone(), role, password }).await?;
    changed.warnings.extend(warning);
    if let Some(warnings) = limits.ensure(&app, &asked, &name).await? {
        changed.altered |= !changed.changed;
        changed.changed = true;
        changed.warnings.extend(warnings);
    }
    Ok(changed)
}

/// Marks a password that an exposed token supplies. Call it before the change, which may be recorded although its answer is lost.
async fn mark_if_exposed(app: &App, by: Requester, cluster: ClusterId, role: &str, password: &Secret) {
    if by.token.is_some_and(|token| app.record().is_token_exposed(token)) {
        let (role, mark) = (pgstead_types::text::shortened(role), Fingerprint::of(password.expose()));
        app.audit().defer_event(DeferredEvent::password_exposed(WallTime::now(), cluster, &role, by, mark)).await;
    }
}

/// Drops a role that owns nothing.
#[route(delete, path = "/v1/clusters/{cluster}/roles/{role}", tag = "objects", operation_id = "dropRole",
    params(("cluster" = String, Path, description = "Name or id"), ("role" = String, Path, description = "Its name")),
    responses(
    (status = 200, body = ChangedView),
))]
async fn drop_role(State(app): State<App>, AskedBoth(asked, name): AskedBoth) -> Result<Json<ChangedView>, Problem> {
    change(&app, &asked, ObjectsAsked::DropRole { name }).await
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordBody {
    /// The role's current password, to record one that was set with SQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub present: Option<Secret>,
    /// The role's new password. If both fields are absent, a new password is generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub new: Option<Secret>,
}

/// Gives a role a new password, or records its current one.
///
/// Open sessions continue. `getConnection` returns the password.
#[route(post, path = "/v1/clusters/{cluster}/roles/{role}/password", tag = "objects", operation_id = "changePassword",
    params(("cluster" = String, Path, description = "Name or id"), ("role" = String, Path, description = "Its name")),
    request_body = Option<PasswordBody>, responses(
    (status = 200, body = PasswordView),
))]
async fn change_password(
    State(app): State<App>,
    AskedBoth(asked, role): AskedBoth,
    parts: Parts,
    OptionalBody(body): OptionalBody<PasswordBody>,
) -> Result<Json<PasswordView>, Problem> {
    let cluster = cluster_of(&app, &asked)?;
    let password = match (body.present, body.new) {
        (Some(_), Some(_)) => return Err(Problem::new(Code::Invalid, "expected either present or new, not both")),
        (Some(present), None) => PasswordAsked::TakeOver(checked_password(present)?),
        // Every role can read a digest of that password, in the comment on the role.
        (None, Some(_)) if role == CONSUMER_ROLE => {
            return Err(Problem::new(
                Code::Invalid,
                format!("pgstead generates the password of {role}; rotate it instead"),
            ));
        }
        (None, Some(new)) => PasswordAsked::Set(checked_new_password(new)?),
        (None, None) => PasswordAsked::Rotate,
    };
    if let PasswordAsked::Set(known) | PasswordAsked::TakeOver(known) = &password {
        mark_if_exposed(&app, requester(&parts), cluster.id, &role, known).await;
    }
    let exposed_reader = app.record().has_exposed_reader(cluster.id, WallTime::now());
    will_answer(200, &PasswordView { role: role.clone(), in_effect: false, expired: false, exposed_reader });
    let in_effect = app.change_password(cluster.id, role.clone(), password).await?;
    let listed = listed_roles(&app, cluster.id).await.unwrap_or_default();
    let expired = listed.iter().any(|one| one.name == role && one.expired);
    Ok(Json(PasswordView { role, in_effect, expired, exposed_reader }))
}

/// All databases except templates.
#[route(get, path = "/v1/clusters/{cluster}/databases", tag = "objects", operation_id = "listDatabases",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = Vec<DatabaseView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list_databases(State(app): State<App>, Asked(asked): Asked) -> Result<Json<Vec<DatabaseView>>, Problem> {
    let cluster = cluster_of(&app, &asked)?;
    match app.objects(cluster.id, ObjectsAsked::ListDatabases).await? {
        ObjectsAnswer::Databases(all) => {
            Ok(Json(all.into_iter().map(|seen| DatabaseView::new(&cluster, seen)).collect()))
        }
        _ => Err(unexpected()),
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateDatabase {
    pub name: String,
    /// A role; the cluster's owner if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Extensions to create in the database.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub extensions: BTreeSet<String>,
    /// Such as `en_US.UTF-8`. If both this and `encoding` are absent, the database gets the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locale: Option<String>,
    /// Such as `LATIN1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

/// Creates a database. An existing database gets the owner and the extensions that the request names.
#[route(post, path = "/v1/clusters/{cluster}/databases", tag = "objects", operation_id = "createDatabase",
    params(("cluster" = String, Path, description = "Name or id")), request_body = CreateDatabase, responses(
    (status = 200, body = ChangedView),
))]
async fn create_database(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<CreateDatabase>,
) -> Result<Json<ChangedView>, Problem> {
    let CreateDatabase { name, owner, extensions, locale, encoding } = body;
    caller.check_admin_for(privileged::in_extensions(&extensions))?;
    let database = DatabaseSpec { owner, extensions, locale, encoding };
    change(&app, &asked, ObjectsAsked::CreateDatabase { name, database }).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DropDatabase {
    /// Terminates the database's sessions. Otherwise a database that is in use cannot be dropped.
    force: Option<bool>,
}

/// Drops a database with all its data.
#[route(delete, path = "/v1/clusters/{cluster}/databases/{database}", tag = "objects", operation_id = "dropDatabase",
    params(("cluster" = String, Path, description = "Name or id"), ("database" = String, Path, description = "Its name"),
        DropDatabase),
    responses(
    (status = 200, body = ChangedView),
))]
async fn drop_database(
    State(app): State<App>,
    AskedBoth(asked, name): AskedBoth,
    Params(params): Params<DropDatabase>,
) -> Result<Json<ChangedView>, Problem> {
    change(&app, &asked, ObjectsAsked::DropDatabase { name, force: params.force.unwrap_or_default() }).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct InDatabase {
    /// Only extensions of this database.
    database: Option<String>,
}

/// Extensions of all databases, or of one.
#[route(get, path = "/v1/clusters/{cluster}/extensions", tag = "objects", operation_id = "listExtensions",
    params(("cluster" = String, Path, description = "Name or id"), InDatabase), responses(
    (status = 200, body = Vec<ExtensionView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list_extensions(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(InDatabase { database }): Params<InDatabase>,
) -> Result<Json<Vec<ExtensionView>>, Problem> {
    let cluster = cluster_of(&app, &asked)?;
    match app.objects(cluster.id, ObjectsAsked::ListExtensions { database }).await? {
        ObjectsAnswer::Extensions(all) => Ok(Json(all.into_iter().map(ExtensionView::from).collect())),
        _ => Err(unexpected()),
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateExtension {
    pub name: String,
    /// The cluster's own database if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
}

/// Creates an extension and its dependencies in a database. Refused if any member's host lacks the extension.
#[route(post, path = "/v1/clusters/{cluster}/extensions", tag = "objects", operation_id = "createExtension",
    params(("cluster" = String, Path, description = "Name or id")), request_body = CreateExtension, responses(
    (status = 200, body = ChangedView),
))]
async fn create_extension(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(CreateExtension { name, database }): Body<CreateExtension>,
) -> Result<Json<ChangedView>, Problem> {
    let database = database.map_or_else(|| cluster_of(&app, &asked).map(|cluster| cluster.spec.database), Ok)?;
    caller.check_admin_for(privileged::in_extensions([&name]))?;
    change(&app, &asked, ObjectsAsked::CreateExtension { name, database }).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DropExtension {
    /// The database to drop it from; the cluster's own if absent.
    database: Option<String>,
    /// Also drops the objects that depend on it.
    cascade: Option<bool>,
}

/// Drops an extension from a database.
#[route(delete, path = "/v1/clusters/{cluster}/extensions/{extension}", tag = "objects", operation_id = "dropExtension",
    params(("cluster" = String, Path, description = "Name or id"), ("extension" = String, Path, description = "Its name"),
        DropExtension),
    responses(
    (status = 200, body = ChangedView),
))]
async fn drop_extension(
    State(app): State<App>,
    AskedBoth(asked, name): AskedBoth,
    Params(DropExtension { database, cascade }): Params<DropExtension>,
) -> Result<Json<ChangedView>, Problem> {
    let database = database.map_or_else(|| cluster_of(&app, &asked).map(|cluster| cluster.spec.database), Ok)?;
    change(&app, &asked, ObjectsAsked::DropExtension { name, database, cascade: cascade.unwrap_or_default() }).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct UpdateExtension {
    /// The database to update it in; the cluster's own if absent.
    database: Option<String>,
}

/// Updates an extension to the version that the leader's host has. Refused if any member's host lacks that version.
#[route(post, path = "/v1/clusters/{cluster}/extensions/{extension}/update", tag = "objects", operation_id = "updateExtension",
    params(("cluster" = String, Path, description = "Name or id"), ("extension" = String, Path, description = "Its name"),
        UpdateExtension),
    responses(
    (status = 200, body = ChangedView),
))]
async fn update_extension(
    State(app): State<App>,
    caller: Caller,
    AskedBoth(asked, name): AskedBoth,
    Params(UpdateExtension { database }): Params<UpdateExtension>,
) -> Result<Json<ChangedView>, Problem> {
    let database = database.map_or_else(|| cluster_of(&app, &asked).map(|cluster| cluster.spec.database), Ok)?;
    caller.check_admin_for(privileged::in_extensions([&name]))?;
    change(&app, &asked, ObjectsAsked::UpdateExtension { name, database }).await
}
