//! `/v1/clusters/{cluster}/queries` and `statements`: the running queries of a member, cancelling one, and the top statements.

use super::noted_reads::{Read, note_read};
use crate::app::App;
use crate::extract::{Asked, AskedBoth, Params, find_cluster, find_member};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{CancelCheckView, ChangedView, MemberRef, QueriesView, StatementsView, explain_obstacle};
use axum::Json;
use axum::extract::State;
use http::request::Parts;
use pgstead_types::queries::{CancelAsked, CancelOutcome, StatementsSeen};
use pgstead_types::record::MemberRecord;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::text::shell_word;
use serde::{Deserialize, Serialize};

const LIBRARY: &str = "pg_stat_statements";

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct MemberParams {
    /// The member, by name or id; the leader if absent.
    member: Option<String>,
}

/// Names the backend that a cancel is for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CancelParams {
    /// The backend's `started_at`, as `listQueries` gives it. A later backend may have the same pid.
    #[param(required = true, value_type = String)]
    pub started: Option<String>,
    /// The backend's `query_started_at`. The request is refused if the backend has begun another statement.
    pub query_started: Option<String>,
    /// The member, by name or id; the leader if absent.
    pub member: Option<String>,
    /// End the backend instead of cancelling its statement.
    #[serde(default)]
    pub end: bool,
}

/// The member that a request names, or the leader, and its cluster's spec.
fn member_of(app: &App, cluster: &str, member: Option<&str>) -> Result<(MemberRecord, ClusterSpec), Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, cluster)?;
    let no_leader = || Problem::new(Code::Conflict, format!("{} has no leader now; name a member", cluster.spec.name));
    let member = match member {
        Some(name) => find_member(cluster, name)?,
        None => cluster.leader().or(cluster.head()).ok_or_else(no_leader)?,
    };
    Ok((member.clone(), cluster.spec.clone()))
}

/// The member that a request names, for a read of its queries. The audit gets the read.
async fn member_to_read(
    app: &App,
    parts: &Parts,
    (cluster, member): (&str, Option<&str>),
    read: Read,
) -> Result<(MemberRecord, ClusterSpec), Problem> {
    let found = member_of(app, cluster, member)?;
    let cluster = find_cluster(&app.record(), cluster)?.id;
    note_read(app, parts, cluster, read).await;
    Ok(found)
}

fn reference(member: &MemberRecord) -> MemberRef {
    MemberRef { id: member.id, name: member.name.clone() }
}

/// The queries that run, are blocked, or are idle in a transaction. pgstead's own sessions are left out.
#[route(get, path = "/v1/clusters/{cluster}/queries", tag = "clusters", operation_id = "listQueries",
    params(("cluster" = String, Path, description = "Name or id"), MemberParams), responses(
    (status = 200, body = QueriesView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list_queries(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(params): Params<MemberParams>,
    parts: Parts,
) -> Result<Json<QueriesView>, Problem> {
    let (member, _) = member_to_read(&app, &parts, (&asked, params.member.as_deref()), Read::RunningQueries).await?;
    let seen = app.queries().list_queries(&member).await?;
    Ok(Json(QueriesView::new(reference(&member), &seen)))
}

fn no_backend(member: &MemberRecord, pid: &str) -> Problem {
    let pid: String = pid.chars().take(20).collect();
    let why = format!(
        "{} has no query with the pid {pid:?} and this start; it may have ended. `pgstead queries` lists the present ones",
        member.name
    );
    Problem::new(Code::NotFound, why)
}

fn read_cancel(member: &MemberRecord, pid: &str, params: &CancelParams) -> Result<CancelAsked, Problem> {
    let pid = pid.parse().map_err(|_| no_backend(member, pid))?;
    let time = |name: &str, text: Option<&str>| {
        let time = text.and_then(|text| text.parse::<jiff::Timestamp>().ok());
        let why = format!("{name} is missing or not a time; expected the {name}_at that the list of queries gives");
        time.map(|time| time.as_microsecond()).ok_or_else(|| Problem::new(Code::Malformed, why))
    };
    Ok(CancelAsked {
        pid,
        started_us: time("started", params.started.as_deref())?,
        query_started_us: params.query_started.as_deref().map(|text| time("query_started", Some(text))).transpose()?,
        ends_backend: params.end,
    })
}

fn check_outcome(member: &MemberRecord, pid: u32, outcome: CancelOutcome) -> Result<(), Problem> {
    let why = match outcome {
        CancelOutcome::Signalled => return Ok(()),
        CancelOutcome::Gone => return Err(no_backend(member, &pid.to_string())),
        CancelOutcome::OtherQuery => format!("backend {pid} has begun another statement; list the queries again"),
        CancelOutcome::Refused(obstacle) => {
            format!("query {pid} cannot be cancelled: {}. End its backend instead (--end)", explain_obstacle(obstacle))
        }
    };
    Err(Problem::new(Code::Conflict, why))
}

/// Shows the query that `cancelQuery` would hit, and why it would be refused. Changes nothing.
#[route(get, path = "/v1/clusters/{cluster}/queries/{pid}/check", tag = "clusters", operation_id = "checkCancel",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("pid" = String, Path, description = "The backend's process id"),
        CancelParams,
    ), responses(
    (status = 200, body = CancelCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check_cancel(
    State(app): State<App>,
    AskedBoth(cluster, pid): AskedBoth,
    Params(params): Params<CancelParams>,
    parts: Parts,
) -> Result<Json<CancelCheckView>, Problem> {
    let (member, _) = member_to_read(&app, &parts, (&cluster, params.member.as_deref()), Read::RunningQueries).await?;
    let asked = read_cancel(&member, &pid, &params)?;
    let seen = app.queries().list_queries(&member).await?;
    let backend = seen.backends.iter().find(|backend| asked.judge(backend) != CancelOutcome::Gone);
    let query = QueriesView::new(reference(&member), &seen).queries.into_iter().find(|query| query.pid == asked.pid);
    let (backend, query) = backend.zip(query).ok_or_else(|| no_backend(&member, &pid))?;
    let effect = match (asked.ends_backend, backend.wait.as_deref()) {
        (true, Some("SyncRep")) => {
            "The client loses its connection. Its commit becomes visible on this member, and the client is not told that it succeeded."
        }
        (true, _) => {
            "The client loses its connection. Its open transaction is rolled back, and its locks are released."
        }
        (false, _) => "The statement fails with the error 57014. The client stays connected.",
    };
    let refused = check_outcome(&member, asked.pid, asked.judge(backend)).err().map(|problem| problem.detail);
    Ok(Json(CancelCheckView { member: reference(&member), query, refused, effect: effect.to_string() }))
}

/// Cancels a query, or ends its backend.
///
/// A cancel is refused if it could make Postgres report success for a commit that no standby has.
#[route(delete, path = "/v1/clusters/{cluster}/queries/{pid}", tag = "clusters", operation_id = "cancelQuery",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("pid" = String, Path, description = "The backend's process id"),
        CancelParams,
    ), responses(
    (status = 200, body = ChangedView),
))]
async fn cancel_query(
    State(app): State<App>,
    AskedBoth(cluster, pid): AskedBoth,
    Params(params): Params<CancelParams>,
) -> Result<Json<ChangedView>, Problem> {
    let (member, _) = member_of(&app, &cluster, params.member.as_deref())?;
    let asked = read_cancel(&member, &pid, &params)?;
    check_outcome(&member, asked.pid, app.queries().cancel_query(&member, asked).await?)?;
    Ok(Json(ChangedView { changed: true, altered: false, warnings: Vec::new() }))
}

/// The statements with the most execution time, from `pg_stat_statements`.
#[route(get, path = "/v1/clusters/{cluster}/statements", tag = "clusters", operation_id = "listStatements",
    params(("cluster" = String, Path, description = "Name or id"), MemberParams), responses(
    (status = 200, body = StatementsView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list_statements(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(params): Params<MemberParams>,
    parts: Parts,
) -> Result<Json<StatementsView>, Problem> {
    let (member, spec) = member_to_read(&app, &parts, (&asked, params.member.as_deref()), Read::TopStatements).await?;
    let (why, command) = match app.queries().top_statements(&member).await? {
        StatementsSeen::Listed { since_us, total_ms, statements } => {
            return Ok(Json(StatementsView::listed(reference(&member), since_us, total_ms, &statements)));
        }
        StatementsSeen::NotLoaded => how_to_load(&spec),
        StatementsSeen::NotInstalled => (
            format!("The database postgres lacks the extension {LIBRARY}. The first request to the leader creates it."),
            format!("pgstead queries {} --top", spec.name),
        ),
    };
    let (unavailable, command) = (Some(why), Some(command));
    Ok(Json(StatementsView {
        member: reference(&member),
        reset_at: None,
        statements: Vec::new(),
        unavailable,
        command,
    }))
}

/// The reason and the command for a member that has not loaded the library. The command keeps the other libraries.
fn how_to_load(spec: &ClusterSpec) -> (String, String) {
    let (name, libraries) = (&spec.name, spec.setting("shared_preload_libraries").unwrap_or_default().trim());
    if libraries.contains(LIBRARY) || spec.tuned().iter().any(|one| one.value == LIBRARY && !spec.overrides(one)) {
        return (
            format!("{LIBRARY} is loaded at the member's next restart, if its host or image has that library."),
            format!("pgstead cluster restart {name}"),
        );
    }
    let comma = if libraries.is_empty() { "" } else { "," };
    let setting = shell_word(&format!("shared_preload_libraries={libraries}{comma}{LIBRARY}"));
    let why = format!("{LIBRARY} is not loaded. Loading it restarts the members, one at a time.");
    (why, format!("pgstead cluster update {name} --set {setting} --restart now"))
}
