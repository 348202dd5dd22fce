//! Makes the description from the routes and their types. Only unit tests compile it, and `make bless` writes its result.

use super::{for_generators, forms};
use crate::problem::Problem;
use crate::routes::ROUTES;
use serde_json::{Value, json};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::{Modify, OpenApi};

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

/// The text that `docs/openapi.json` must have.
pub(crate) fn text() -> String {
    let mut api = Api::openapi();
    for route in ROUTES {
        api.merge((route.handler.describe)());
    }
    forms::describe(&mut api);
    let mut api = serde_json::to_value(api).expect("a description is plain JSON");
    describe_fixed_fields(&mut api);
    for_generators::complete(&mut api);
    serde_json::to_string_pretty(&api).expect("a description is plain JSON") + "\n"
}

/// Adds the fields that only a spec has to the description of a change.
fn describe_fixed_fields(api: &mut Value) {
    let schemas = &mut api["components"]["schemas"];
    // A restore changes the spec of a backup, and does not take these fields.
    schemas["SpecOverrides"] = schemas["SpecChange"].clone();
    let choices = schemas.pointer_mut("/RestoreBody/properties/spec/oneOf").and_then(Value::as_array_mut);
    for reference in choices.into_iter().flatten().filter_map(|choice| choice.get_mut("$ref")) {
        *reference = "#/components/schemas/SpecOverrides".into();
    }
    let text = "Cannot be changed. If it is given, it must have its present value.";
    for (name, field) in schemas["ClusterSpec"]["properties"].as_object().cloned().unwrap_or_default() {
        let change = &mut schemas["SpecChange"]["properties"][name];
        if change.is_null() {
            *change = json!({ "type": field["type"], "description": text });
        }
    }
}
