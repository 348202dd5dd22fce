//! Pauses a cluster or the whole deployment, and resumes it.

use crate::app::App;
use crate::audit::context::will_answer;
use crate::extract::{Asked, OptionalBody, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{PauseBody, PauseView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::record::{Command, Pause, PauseChange};
use pgstead_types::{ClusterId, WallTime};
use std::time::Duration;

/// A pause that somebody forgets must not cost the next failover.
const SECONDS_DEFAULT: u64 = 3600;
const SECONDS_MAX: u64 = 30 * 24 * 3600;

/// Pauses a cluster, or gives its pause another end.
///
/// pgstead then begins no failover, replacement, scaling, sleep or scheduled work. Backups, gateways and requests go on.
#[route(put, path = "/v1/clusters/{cluster}/pause", tag = "clusters", operation_id = "pauseCluster",
    params(("cluster" = String, Path, description = "Name or id")), request_body = Option<PauseBody>, responses(
    (status = 200, body = PauseView),
))]
async fn pause_cluster(
    State(app): State<App>,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<PauseBody>,
) -> Result<Json<PauseView>, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    begin(&app, Some(cluster), body).await
}

/// Ends a cluster's pause, and takes the cluster out of the deployment's pause.
#[route(delete, path = "/v1/clusters/{cluster}/pause", tag = "clusters", operation_id = "resumeCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "The cluster is not paused"),
))]
async fn resume_cluster(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    end(&app, Some(cluster)).await
}

/// Pauses all clusters, also those that are created meanwhile.
#[route(put, path = "/v1/pause", tag = "clusters", operation_id = "pauseDeployment", request_body = Option<PauseBody>, responses(
    (status = 200, body = PauseView),
))]
async fn pause_all(
    State(app): State<App>,
    OptionalBody(body): OptionalBody<PauseBody>,
) -> Result<Json<PauseView>, Problem> {
    begin(&app, None, body).await
}

/// Ends the deployment's pause. The clusters' own pauses go on.
#[route(delete, path = "/v1/pause", tag = "clusters", operation_id = "resumeDeployment", responses(
    (status = 204, description = "The deployment is not paused"),
))]
async fn resume_all(State(app): State<App>) -> Result<StatusCode, Problem> {
    end(&app, None).await
}

async fn begin(app: &App, cluster: Option<ClusterId>, body: PauseBody) -> Result<Json<PauseView>, Problem> {
    let (at, invalid) = (WallTime::now(), |why: &str| Problem::new(Code::Invalid, why));
    let record = app.record();
    let before = cluster.map_or(record.pause.as_ref(), |id| record.clusters.get(&id)?.planned.pause.as_ref());
    let until = match (body.indefinitely, body.for_seconds) {
        (true, None) => None,
        (true, Some(_)) => return Err(invalid("a pause has a length or is indefinite; give only one of the two")),
        // Somebody may rely on the present end, so only a given length shortens a pause.
        (false, None) => {
            let usual = at.plus(Duration::from_secs(SECONDS_DEFAULT));
            before.map_or(Some(usual), |before| before.until.map(|until| until.max(usual)))
        }
        (false, Some(seconds @ 1..=SECONDS_MAX)) => Some(at.plus(Duration::from_secs(seconds))),
        (false, Some(_)) => {
            return Err(invalid("a pause lasts from 1 s to 30 days; for a longer one, pause indefinitely"));
        }
    };
    let reason = body.reason.map(|reason| reason.trim().to_string()).filter(|reason| !reason.is_empty());
    let is_bad =
        |reason: &String| reason.chars().count() > Pause::REASON_CHARS_MAX || reason.contains(char::is_control);
    if reason.as_ref().is_some_and(is_bad) {
        return Err(invalid(&format!("the reason must be one line of at most {} characters", Pause::REASON_CHARS_MAX)));
    }
    let view = PauseView::new(&Pause::begun(before, at, until, reason.clone()), cluster.is_none());
    will_answer(200, &view);
    app.record_command(Command::Pause { at, cluster, change: PauseChange::Begin { until, reason } }).await?;
    Ok(Json(view))
}

async fn end(app: &App, cluster: Option<ClusterId>) -> Result<StatusCode, Problem> {
    app.record_command(Command::Pause { at: WallTime::now(), cluster, change: PauseChange::Resume }).await?;
    Ok(StatusCode::NO_CONTENT)
}
