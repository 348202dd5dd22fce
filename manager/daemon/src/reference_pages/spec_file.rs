//! `spec-file.md`: every key that a cluster's spec accepts, with the type, default and text of the API's description.

use super::fields::keys;
use super::page::{Page, table_head, table_row};
use pgstead_api::SpecChange;
use pgstead_types::spec::ClusterSpec;
use serde_json::{Value, json};

fn type_name(schema: &Value) -> &str {
    // In the API's JSON schema, an optional key of the spec has the type `[TYPE, "null"]`, and a nested struct has only a `$ref` and no
    // type.
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("array") => "list",
        Some("object") | None => "table",
        Some(name) => name,
    }
}

/// Splits the description of a key of the spec into its meaning and its default value. The default is the last sentence, if that has the
/// form ``Default `VALUE`.`` or `Default NUMBER.`.
fn split_default(description: &str) -> (&str, Option<&str>) {
    let split = description.strip_suffix('.').and_then(|text| text.rsplit_once(" Default "));
    match split {
        Some((meaning, value)) if value.starts_with('`') || value.parse::<u64>().is_ok() => {
            (meaning, Some(value.trim_matches('`')))
        }
        _ => (description, None),
    }
}

/// Checks a hand-written default in the API's description: a spec that sets the key to that value must equal a spec that omits the key.
fn assert_is_default(key: &str, value: &Value) {
    let stated: ClusterSpec = serde_json::from_value(json!({ "name": "app", key: value })).unwrap();
    let omitted: ClusterSpec = serde_json::from_value(json!({ "name": "app" })).unwrap();
    assert_eq!(stated, omitted, "the API's description gives {key} the default {value}");
}

/// One row for each key of the struct at `path` inside a spec. `schema` describes that struct.
fn rows(path: &[&str], schema: &Value) -> Vec<String> {
    let row = |key: &String| {
        let field = &schema["properties"][key];
        let name = [path, &[key.as_str()]].concat().join(".");
        let Some(description) = field["description"].as_str() else {
            panic!("the key {name} needs a doc comment in the API's schema of a spec")
        };
        let description = description.replace('\n', " ");
        let (meaning, default) = split_default(&description);
        let default = default.map(|text| match type_name(field) {
            "string" => json!(text),
            _ => serde_json::from_str(text).unwrap(),
        });
        if let Some(value) = default.as_ref().filter(|_| path.is_empty()) {
            assert_is_default(key, value);
        }
        let default = default.map(|value| format!("`{value}`")).unwrap_or_default();
        table_row(&[&format!("`{name}`"), type_name(field), &default, meaning])
    };
    keys::<ClusterSpec>(path).iter().map(row).collect()
}

#[test]
fn the_spec_file_page_has_every_key() {
    let description = pgstead_api::openapi::description();
    let schemas = &description["components"]["schemas"];
    let mut page = Page::read("spec-file.md");

    let table = [
        table_head(&["key", "type", "default", "meaning"]),
        rows(&[], &schemas["ClusterSpec"]),
        rows(&["io_limits"], &schemas["IoLimits"]),
        rows(&["autoscale"], &schemas["Autoscale"]),
        rows(&["log"], &schemas["LogSpec"]),
        rows(&["tls"], &schemas["TlsSpec"]),
        rows(&["gateway"], &schemas["GatewaySpec"]),
        rows(&["roles", "NAME"], &schemas["RoleSpec"]),
        rows(&["databases", "NAME"], &schemas["DatabaseSpec"]),
        rows(&["hosts", "NAME"], &schemas["HostRule"]),
        rows(&["clients"], &schemas["ClientRules"]),
        rows(&["clients", "allow", "N"], &schemas["ClientRule"]),
        rows(&["clients", "ldap"], &schemas["LdapDirectory"]),
    ];
    page.set_block("keys", &table.concat());

    let changeable = keys::<SpecChange>(&[]);
    let fixed = keys::<ClusterSpec>(&[]).into_iter().filter(|key| !changeable.contains(key));
    let fixed: Vec<String> = fixed.map(|key| format!("`{key}`")).collect();
    page.set_block(
        "fixed keys",
        &[format!(
            "`cluster update` cannot change these keys: {}. `cluster upgrade` changes `postgres`.",
            fixed.join(", ")
        )],
    );
    page.assert_current();
}

#[test]
fn the_example_of_the_spec_file_page_is_a_valid_spec() {
    let page = Page::read("spec-file.md");
    let example = page.text().split("```").find_map(|piece| piece.strip_prefix("toml\n")).unwrap();
    let mut fields: serde_json::Map<String, Value> = toml::from_str(example).unwrap();
    pgstead_cli::flatten_settings(&mut fields).unwrap();
    serde_json::from_value::<ClusterSpec>(Value::Object(fields)).unwrap().check().unwrap();
}
