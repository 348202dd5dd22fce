//! The API's own description, OpenAPI 3.1, made from the routes. The repository holds a copy for readers and generators.

use crate::app::App;
use crate::problem::Problem;
use crate::route_table::{controller_routes, local_routes};
use crate::{fixed_fields, for_generators, forms, permissions, routes};
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::header;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::{Modify, OpenApi};
use utoipa_axum::router::OpenApiRouter;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "pgstead",
        description = "Postgres clusters on local disks. Any node answers. Errors are application/problem+json with a \
                       stable `code`. A route refuses parameters and fields that it does not know. \
                       Lists are paginated with `limit` and `after`. The response header \
                       `pgstead-servers` names up to eight nodes to ask, and `pgstead-ca` holds the deployment's CAs in base64."
    ),
    components(schemas(Problem)),
    modifiers(&Token),
    security(("token" = []))
)]
struct Api;

struct Token;
impl Modify for Token {
    fn modify(&self, api: &mut utoipa::openapi::OpenApi) {
        let scheme = HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .description(Some("A token from `pgstead access create`, or from the profile that `pgstead init` writes"))
            .build();
        api.components.get_or_insert_default().add_security_scheme("token", SecurityScheme::Http(scheme));
    }
}

/// The description as an object.
pub fn description() -> serde_json::Value {
    let all: OpenApiRouter<App> = OpenApiRouter::with_openapi(Api::openapi())
        .merge(controller_routes())
        .merge(local_routes())
        .merge(routes::join::routes());
    let mut api = all.into_openapi();
    forms::describe(&mut api);
    let mut api = serde_json::to_value(api).expect("a description is plain JSON");
    fixed_fields::describe(&mut api);
    for_generators::complete(&mut api);
    permissions::describe(&mut api);
    api
}

/// The text of docs/openapi.json.
pub fn text() -> String {
    let mut text = serde_json::to_string_pretty(&description()).expect("a description is plain JSON");
    text.push('\n');
    text
}

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new().route("/v1/openapi.json", axum::routing::get(serve))
}

async fn serve() -> Response {
    ([(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(description())).into_response()
}
