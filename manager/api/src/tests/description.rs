//! The description in docs/openapi.json is that of these routes.

use crate::openapi;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

fn checked_in() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/openapi.json")
}

#[test]
fn the_checked_in_description_is_that_of_the_routes() {
    let made = openapi::generate::text();
    if std::env::var_os("PGSTEAD_BLESS").is_some() {
        std::fs::create_dir_all(checked_in().parent().unwrap()).unwrap();
        std::fs::write(checked_in(), &made).unwrap();
    }
    let kept = std::fs::read_to_string(checked_in()).unwrap_or_default();
    assert!(kept == made, "docs/openapi.json is not that of the routes; run `make bless` and read the difference");
}

#[test]
fn the_description_is_whole() {
    let json = openapi::description();
    assert!(json["openapi"].as_str().unwrap().starts_with("3.1"));
    let mut names = BTreeSet::new();
    for (path, item) in json["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let name = operation["operationId"].as_str().unwrap_or_else(|| panic!("{method} {path} has no name"));
            assert!(names.insert(name.to_string()), "{name} names two operations");
            assert!(operation["summary"].is_string(), "{name} has no summary");
        }
    }
    assert!(names.len() >= 15, "{names:?}");
    // Every reference leads somewhere.
    let text = json.to_string();
    for reference in text.split("\"#/components/schemas/").skip(1) {
        let name = reference.split('"').next().unwrap();
        assert!(json["components"]["schemas"][name].is_object(), "no schema {name}");
    }
}

#[test]
fn the_description_suits_generators_of_clients() {
    let json = openapi::description();
    for (path, item) in json["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            for (status, response) in operation["responses"].as_object().unwrap() {
                assert!(
                    response["description"].as_str().is_some_and(|text| !text.is_empty()),
                    "{method} {path} {status}"
                );
            }
        }
    }
    let schemas = &json["components"]["schemas"];
    assert!(schemas["Code"]["enum"].is_null(), "codes may be added");
    assert!(!schemas.to_string().contains("\"default\":"), "generators demand a field that has a default");
    assert_eq!(schemas["ClusterSpec"]["required"], json!(["name"]));
    let promised = schemas["ClusterSpecView"]["required"].as_array().unwrap();
    assert!(promised.contains(&json!("members")) && !promised.contains(&json!("backups")), "{promised:?}");
}

/// In both directions: a time has the format, and a field with the format holds a time.
fn check_times(schemas: &Value, schema: &Value, value: &Value, place: &str) -> usize {
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return check_times(schemas, &schemas[name], value, place);
    }
    if let Some(one) = schema["oneOf"].as_array().into_iter().flatten().find(|one| one["type"] != "null") {
        return check_times(schemas, one, value, place);
    }
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| check_times(schemas, &schema["properties"][name], field, name)).sum()
        }
        Value::Array(items) => items.iter().map(|item| check_times(schemas, &schema["items"], item, place)).sum(),
        Value::String(text) => {
            let is_time = text.parse::<jiff::Timestamp>().is_ok();
            assert_eq!(schema["format"] == "date-time", is_time, "{place}: {text}");
            usize::from(is_time)
        }
        _ => 0,
    }
}

#[tokio::test]
async fn times_in_answers_are_described_as_times() {
    let (json, api) = (openapi::description(), super::router(&crate::fake::Fake::new(1)));
    let mut times = 0;
    for (path, item) in json["paths"].as_object().unwrap() {
        let answer = super::get(&api, &super::agreement::filled(path)).await;
        let content = &item["get"]["responses"]["200"]["content"];
        // A stream is not one JSON value. Its events are those of `/v1/events`.
        if answer.status.is_success() && content["text/event-stream"].is_null() {
            let schema = &content["application/json"]["schema"];
            times += check_times(&json["components"]["schemas"], schema, &answer.json(), path);
        }
    }
    assert!(times >= 10, "{times}");
}
