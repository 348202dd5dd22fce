//! `/v1/operations`: long work, and waiting for its end.

use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, Params};
use crate::forward::{Hop, ask, ends_here, relay_for};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::OperationView;
use crate::wait::{check_wait, until};
use crate::waiting::{Waiter, WaitsFor};
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use pgstead_types::OperationId;
use serde::Deserialize;

/// Running operations, and finished operations that are still retained.
#[route(get, path = "/v1/operations", tag = "operations", operation_id = "listOperations", params(PageParams), responses(
    (status = 200, body = Page<OperationView>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<OperationView>>, Problem> {
    let record = app.record();
    let all =
        record.operations.iter().filter(|(_, held)| caller.sees(held.cluster)).map(|(id, operation)| (*id, operation));
    cut(&page, all, |operation| OperationView::new(&record, operation)).map(Json)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ShowParams {
    /// How long to wait for the operation to end before responding, such as `30s`; up to 60s.
    wait: Option<String>,
}

/// One operation. With `wait`, responds when the operation ends or the wait times out.
#[route(get, path = "/v1/operations/{operation}", tag = "operations", operation_id = "getOperation",
    params(("operation" = String, Path, description = "Id"), ShowParams), responses(
    (status = 200, body = OperationView),
))]
async fn show(
    State(app): State<App>,
    caller: Caller,
    waiter: Waiter,
    Asked(asked): Asked,
    Params(params): Params<ShowParams>,
    request: Request,
) -> Result<Response, Problem> {
    let wait = check_wait(params.wait.as_deref())?;
    let id: OperationId =
        asked.parse().map_err(|error: pgstead_types::ids::BadId| Problem::new(Code::Malformed, error.to_string()))?;
    let _slot = (!wait.is_zero()).then(|| waiter.take_slot(WaitsFor::Operation, &caller)).transpose()?;
    // The operation may be too new for this node's copy of the record, and a node that misses the controller never sees its end.
    let (is_known, relay) = (app.record().operations.contains_key(&id), relay_for(&*app, &request));
    if !is_known || relay.is_some() {
        match ask_controller(&app, relay, request).await {
            Some(answer) => return Ok(answer),
            None if !is_known => return Err(Problem::not_found("operation", &asked)),
            None => {}
        }
    }
    let look = |record: &pgstead_types::record::Record| {
        let caller = caller.at(record);
        record
            .operations
            .get(&id)
            .filter(|held| caller.sees(held.cluster))
            .map(|operation| OperationView::new(record, operation))
    };
    let ended = |view: &Option<OperationView>| view.as_ref().is_none_or(OperationView::ended);
    match until(&*app, wait, look, ended).await {
        Some(view) => Ok(Json(view).into_response()),
        None => Err(Problem::not_found("operation", &asked)),
    }
}

async fn ask_controller(app: &App, relay: Option<Hop>, request: Request) -> Option<Response> {
    let hop = relay.or(app.controller().filter(|controller| *controller != app.node()).map(Hop::Controller))?;
    if ends_here(&request) {
        return None;
    }
    let (parts, _) = request.into_parts();
    let answer = ask(&**app, hop, http::Request::from_parts(parts, Bytes::new())).await.ok()?;
    (!answer.status().is_server_error()).then(|| answer.map(Body::from))
}
