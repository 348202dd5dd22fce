//! Serves the API's own description, OpenAPI 3.1. It is the file `docs/openapi.json`, which a unit test makes from the routes.

#[cfg(test)]
mod for_generators;
#[cfg(test)]
mod forms;
#[cfg(test)]
pub(crate) mod generate;

use crate::app::App;
pub use crate::inputs::TEXT;
use axum::response::{IntoResponse, Response};
use http::header;

/// The description as an object.
pub fn description() -> serde_json::Value {
    serde_json::from_slice(TEXT.as_bytes()).expect("the unit tests read the same text")
}

pub(crate) fn routes() -> axum::Router<App> {
    axum::Router::new().route("/v1/openapi.json", axum::routing::get(serve))
}

async fn serve() -> Response {
    ([(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"), (header::CONTENT_TYPE, "application/json")], TEXT).into_response()
}
