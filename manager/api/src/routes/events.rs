//! `/v1/events`: what happened, in one sequence, to be followed by long polls.

use crate::app::App;
use crate::extract::{Params, find_cluster};
use crate::page::check_limit;
use crate::problem::Problem;
use crate::view::EventsView;
use crate::wait::{check_wait, until};
use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new().routes(routes!(list))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct EventParams {
    /// Only events after this sequence number. If absent, the list starts at the oldest retained event.
    after: Option<u64>,
    /// Maximum number of items, 1 to 1000; 100 if absent.
    limit: Option<usize>,
    /// Only events of this cluster, by name or id.
    cluster: Option<String>,
    /// How long to wait if there is no event yet, such as `30s`; up to 60s.
    wait: Option<String>,
}

/// Events in order. `missed` counts the requested events that are no longer retained.
#[utoipa::path(get, path = "/v1/events", tag = "events", operation_id = "listEvents", params(EventParams), responses(
    (status = 200, body = EventsView),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>, Params(params): Params<EventParams>) -> Result<Json<EventsView>, Problem> {
    let wait = check_wait(params.wait.as_deref())?;
    let limit = check_limit(params.limit)?;
    let cluster = match params.cluster.as_deref() {
        None => None,
        // A deleted cluster's events are still there, by its id.
        Some(asked) => match asked.parse() {
            Ok(id) => Some(id),
            Err(_) => Some(find_cluster(&app.record(), asked)?.id),
        },
    };
    let view = until(
        &*app,
        wait,
        |record| EventsView::new(record, params.after, limit, cluster),
        |view| !view.events.is_empty() || view.missed > 0,
    )
    .await;
    Ok(Json(view))
}
