//! `/v1/clusters/{cluster}/sessions`: the sessions at all gateways, the forecast for a planned change, and ending one session.

use super::client_warnings;
use crate::app::App;
use crate::extract::{Asked, AskedBoth, Params, find_cluster, find_member};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{ChangedView, GatewaySessionsView};
use axum::Json;
use axum::extract::State;
use pgstead_types::MemberId;
use pgstead_types::record::ClusterRecord;
use pgstead_types::text::counted;
use pgstead_types::trust::cluster::TrustStage;
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SessionParams {
    /// List only the sessions that a switchover to this member would end; by name or id.
    ended_by_switchover_to: Option<String>,
    /// List only the sessions that a restart of all members would end.
    #[serde(default)]
    ended_by_restart: bool,
}

/// The members whose sessions must move for the change that the request names.
fn stopping(cluster: &ClusterRecord, params: &SessionParams) -> Result<Option<BTreeSet<MemberId>>, Problem> {
    match (&params.ended_by_switchover_to, params.ended_by_restart) {
        (Some(_), true) => {
            Err(Problem::new(Code::Invalid, "the request names a switchover and a restart; expected one of them"))
        }
        (Some(to), false) => {
            Ok(Some(cluster.leadership.leader().into_iter().chain([find_member(cluster, to)?.id]).collect()))
        }
        (None, true) => Ok(Some(cluster.members.keys().copied().collect())),
        (None, false) => Ok(None),
    }
}

/// The sessions at all gateways: their mode, and why they are pinned or cannot move.
#[route(get, path = "/v1/clusters/{cluster}/sessions", tag = "clusters", operation_id = "listSessions",
    params(("cluster" = String, Path, description = "Name or id"), SessionParams), responses(
    (status = 200, body = GatewaySessionsView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list_sessions(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(params): Params<SessionParams>,
) -> Result<Json<GatewaySessionsView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let stopping = stopping(cluster, &params)?;
    let (all, direct) =
        tokio::join!(app.sessions().list_sessions(cluster.id), of_direct(&app, cluster, stopping.as_ref()));
    let mut view = GatewaySessionsView::new(&record, cluster, all, stopping.as_ref());
    view.warnings.extend(direct);
    Ok(Json(view))
}

/// Warns of the sessions that bypass the gateways, and so cannot leave their member.
async fn of_direct(app: &App, cluster: &ClusterRecord, stopping: Option<&BTreeSet<MemberId>>) -> Option<String> {
    // Before this stage a member cannot tell a gateway's sessions from others.
    let stopping = stopping.filter(|_| cluster.secrets.trust.stage == TrustStage::NodeKeys)?;
    let (all, _) = client_warnings::sessions(app, cluster.id).await.ok()?;
    let lists = stopping.iter().filter_map(|id| all.listed.get(&cluster.members.get(id)?.name));
    let count = lists.flatten().filter(|session| session.gateway.is_none()).count();
    let name = &cluster.spec.name;
    (count > 0).then(|| {
        let sessions = counted(count, "session", "sessions");
        format!("{sessions} on the members' port cannot move either; `pgstead cluster clients {name}` lists them")
    })
}

/// Ends one session. Its open transaction is rolled back, and the client gets the error 57P01.
#[route(delete, path = "/v1/clusters/{cluster}/sessions/{session}", tag = "clusters", operation_id = "endSession",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("session" = String, Path, description = "Its id, as `listSessions` gives it"),
    ), responses(
    (status = 200, body = ChangedView),
))]
async fn end_session(
    State(app): State<App>,
    AskedBoth(asked, session): AskedBoth,
) -> Result<Json<ChangedView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?.id;
    let found =
        session.rsplit_once('-').and_then(|(node, id)| Some((record.node_named(node)?.id, id.parse::<u32>().ok()?)));
    match found {
        Some((node, id)) if app.sessions().end_session(cluster, node, id).await? => {
            Ok(Json(ChangedView { changed: true, altered: false, warnings: Vec::new() }))
        }
        _ => Err(Problem::not_found("session", &session)),
    }
}
