//! `/v1/patience`: how long a leader's host may be silent before the leader is replaced.

use crate::app::App;
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{PatienceBody, PatienceView, parse_wait};
use axum::Json;
use axum::extract::State;
use pgstead_types::WallTime;
use pgstead_types::patience::{Choice, PatienceChange};
use pgstead_types::record::Command;

/// The patience with a silent host, and the pauses that hosts have had.
#[route(get, path = "/v1/patience", tag = "nodes", operation_id = "getPatience", responses(
    (status = 200, body = PatienceView),
))]
async fn show(State(app): State<App>) -> Json<PatienceView> {
    let suspicion_ms = app.observed().await.and_then(|observed| observed.suspicion_ms);
    Json(PatienceView::new(&app.record(), suspicion_ms, WallTime::now()))
}

/// Chooses the patience for all hosts. It applies at once, and replaces `suspicion_ms`.
///
/// The lease grows with it, so an asynchronous cluster's failover waits longer too.
#[route(put, path = "/v1/patience", tag = "nodes", operation_id = "setPatience", request_body = PatienceBody, responses(
    (status = 200, body = PatienceView),
))]
async fn choose(State(app): State<App>, Body(body): Body<PatienceBody>) -> Result<Json<PatienceView>, Problem> {
    let wait = parse_wait(&body.wait).map_err(|why| Problem::new(Code::Invalid, why))?;
    let change = PatienceChange::Choose { choice: Choice { wait, fixed: body.fixed } };
    app.record_command(Command::Patience { at: WallTime::now(), change }).await?;
    Ok(Json(PatienceView::new(&app.record(), None, WallTime::now())))
}
