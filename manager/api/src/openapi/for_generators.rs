//! Completes the API's description for the programs that generate clients from it. Each rule covers every route and schema, so a new
//! route needs no entry here. `forms` has the patterns of requests.

use crate::retry_headers::{KEY, KEY_BYTES_MAX};
use crate::routes::ROUTES;
use crate::routing::Reach;
use http::StatusCode;
use pgstead_types::spec::ClusterSpec;
use serde_json::{Value, json};

/// Fields that hold a time in RFC 3339, besides those whose names end in `_at` or `_until`. Any other one declares its format.
const TIMES: [&str; 5] = ["at", "until", "moment", "not_before", "not_after"];

pub(crate) fn complete(api: &mut Value) {
    let operations = values_of(&mut api["paths"]).flat_map(values_of);
    for operation in operations {
        describe_responses(operation);
        describe_page_cursor(operation);
    }
    describe_tokens(&mut api["paths"]);
    let schemas = &mut api["components"]["schemas"];
    open_codes(&mut schemas["Code"]);
    for (name, schema) in schemas.as_object_mut().into_iter().flatten() {
        // Requests take times in other forms too. `forms` describes them.
        let is_answer = schema["additionalProperties"] != false || name == "SwitchoverBody";
        visit_fields(schema, &mut |name, field| {
            move_default_to_text(field);
            if is_answer {
                mark_time(name, field);
            }
        });
    }
    split_spec(schemas);
}

fn values_of(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(|object| object.values_mut())
}

/// Also visits the schemas that are written in place, such as the items of a page.
fn visit_fields(schema: &mut Value, visit: &mut impl FnMut(&str, &mut Value)) {
    for (name, field) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        visit(name, field);
        visit_fields(field, visit);
    }
    if let Some(items) = schema.get_mut("items") {
        visit_fields(items, visit);
    }
}

/// OpenAPI requires a description of every response.
fn describe_responses(operation: &mut Value) {
    for (status, response) in operation["responses"].as_object_mut().into_iter().flatten() {
        let text = match status.as_str() {
            "202" => "The operation has started",
            "4XX" => "The request was refused",
            "5XX" => "The request failed, or its outcome is unknown",
            other => other.parse::<StatusCode>().ok().and_then(|code| code.canonical_reason()).unwrap_or(other),
        };
        if response["description"].as_str().is_none_or(str::is_empty) {
            response["description"] = text.into();
        }
    }
}

/// Every route that takes an access token names its lowest role. If it changes something, it takes an `Idempotency-Key`.
fn describe_tokens(paths: &mut Value) {
    let header = json!({
        "name": KEY.to_string(),
        "in": "header",
        "required": false,
        "description": "Makes the request safe to repeat. A repetition with the same key and token gets the first answer. Use a new UUID \
                        for each request.",
        "schema": { "type": "string", "pattern": format!("^[!-~]{{1,{KEY_BYTES_MAX}}}$") },
    });
    for route in ROUTES.iter().filter(|route| route.reach != Reach::NoToken) {
        let operation = &mut paths[route.path][route.method.to_lowercase()];
        if route.changes() {
            let mut parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
            parameters.push(header.clone());
            operation["parameters"] = parameters.into();
        }
        operation["x-pgstead-role"] = route.role.as_str().into();
    }
}

/// Pages are ordered by id. The cursor of events has the same name, but is a number.
fn describe_page_cursor(operation: &mut Value) {
    for parameter in operation.get_mut("parameters").and_then(Value::as_array_mut).into_iter().flatten() {
        if parameter["name"] == "after" && is_text(&parameter["schema"]) {
            parameter["schema"]["format"] = "uuid".into();
        }
    }
}

/// A client that was generated from a closed list would fail on a newer code.
fn open_codes(schema: &mut Value) {
    if let Some(known) = schema.as_object_mut().and_then(|schema| schema.remove("enum")) {
        schema["examples"] = known;
    }
}

/// Generators take a field with a `default` for one that is always present, and then demand it in requests.
fn move_default_to_text(field: &mut Value) {
    let Some(default) = field.as_object_mut().and_then(|field| field.remove("default")) else { return };
    let text = field["description"].as_str().unwrap_or_default();
    if !text.contains("Default ") {
        let default = default.as_str().map_or_else(|| default.to_string(), str::to_string);
        field["description"] = format!("{text} Default `{default}`.").trim_start().into();
    }
}

fn mark_time(name: &str, field: &mut Value) {
    let is_time = TIMES.contains(&name) || name.ends_with("_at") || name.ends_with("_until");
    if is_time && is_text(field) && field["format"].is_null() {
        field["format"] = "date-time".into();
    }
}

fn is_text(schema: &Value) -> bool {
    schema["type"] == "string" || schema["type"] == json!(["string", "null"])
}

/// A request needs only a name. An answer has a fixed set of fields, omits the others at their defaults, and may gain new ones.
fn split_spec(schemas: &mut Value) {
    let least = serde_json::to_value(ClusterSpec::named("app")).unwrap_or_default();
    let mut view = schemas["ClusterSpec"].clone();
    view["description"] = "A cluster's spec in an answer. An absent field has its default value.".into();
    view["required"] = least.as_object().into_iter().flat_map(|fields| fields.keys().cloned()).collect();
    if let Some(view) = view.as_object_mut() {
        view.remove("additionalProperties");
    }
    schemas["ClusterSpecView"] = view;
    schemas["ClusterView"]["properties"]["spec"]["$ref"] = "#/components/schemas/ClusterSpecView".into();
}
