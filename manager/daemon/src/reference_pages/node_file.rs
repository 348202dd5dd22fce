//! `node-file.md`: every key of `node.toml`. Keys, types and defaults come from the code. The meanings are written in the page, so
//! blessing gives a new key a row with an empty meaning, and the test fails until that cell is filled in.

use super::fields::{expected_type, keys};
use super::page::{Page, table_head, table_row};
use crate::host::config::NodeConfig;
use crate::host::pool_config::PoolConfig;
use crate::host::uid_range::UidRange;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The keys of `node.toml` that are TOML tables. Each has its own section in `node-file.md`.
const TOML_TABLES: [&str; 10] = ["vm", "reserve", "hooks", "pool", "dns", "ports", "timing", "gateway", "api", "mesh"];

fn type_name(expected: &str) -> &'static str {
    match expected {
        // serde's errors describe an enum as "string or map". In `node.toml` it is written as a string.
        "a string" | "string or map" => "string",
        "path string" => "path",
        "IP address" => "IP address",
        "socket address" => "address and port",
        "a boolean" => "boolean",
        "a sequence" => "list",
        "u8" | "u16" | "u32" | "u64" | "usize" => "integer",
        "f64" => "number",
        cpus if cpus.starts_with("a number") => "number",
        rate if rate.contains("in quotes") => "string",
        other => panic!("node-file.md has no name for the type {other:?}; a new TOML table needs a section"),
    }
}

/// Generates the table for one section of `node.toml`, and returns the keys that the page does not explain. `defaults` is that section as
/// parsed from only its `required` keys.
fn set_table<T: Serialize + DeserializeOwned>(
    page: &mut Page,
    block: &str,
    defaults: &T,
    required: &Value,
) -> Vec<String> {
    let mut defaults = json!(defaults);
    if block == "node" {
        // `pgstead` does not write this default, because an older version refuses the key.
        defaults["uid_range"] = json!(UidRange::default());
    }
    let mut lines = table_head(&["key", "type", "default", "meaning"]);
    let mut undocumented = Vec::new();
    for key in keys::<T>(&[]).iter().map(String::as_str).filter(|key| !TOML_TABLES.contains(key)) {
        let default = match &defaults[key] {
            _ if required.get(key).is_some() => "required".to_string(),
            Value::Null => String::new(),
            Value::Array(items) if items.is_empty() => String::new(),
            value => format!("`{value}`"),
        };
        let name = format!("`{key}`");
        let row = page.block(block).lines().find(|line| line.starts_with(&format!("| {name} |")));
        let meaning = row.and_then(|row| row.split('|').nth(4)).unwrap_or_default().trim();
        if meaning.is_empty() {
            undocumented.push(format!("{block}: {key}"));
        }
        lines.push(table_row(&[&name, type_name(&expected_type::<T>(key)), &default, meaning]));
    }
    page.set_block(block, &lines);
    undocumented
}

#[test]
fn the_node_file_page_has_every_key() {
    let node_keys = json!({ "name": "db1", "host": "10.0.1.11", "data_dir": "/var/lib/pgstead" });
    let pool_keys = json!({ "name": "nvme", "driver": "lvm" });
    let node: NodeConfig = serde_json::from_value(node_keys.clone()).unwrap();
    let pool: PoolConfig = serde_json::from_value(pool_keys.clone()).unwrap();
    let mut page = Page::read("node-file.md");
    let undocumented = [
        set_table(&mut page, "node", &node, &node_keys),
        set_table(&mut page, "reserve", &node.reserve, &Value::Null),
        set_table(&mut page, "pool", &pool, &pool_keys),
        set_table(&mut page, "ports", &node.ports, &Value::Null),
        set_table(&mut page, "timing", &node.timing, &Value::Null),
        set_table(&mut page, "dns", &node.dns, &Value::Null),
        set_table(&mut page, "gateway", &node.gateway, &Value::Null),
        set_table(&mut page, "api", &node.api, &Value::Null),
        set_table(&mut page, "hooks", &node.hooks, &Value::Null),
        set_table(&mut page, "vm", &node.vm, &Value::Null),
        set_table(&mut page, "mesh", &crate::host::mesh_config::MeshConfig::default(), &Value::Null),
    ]
    .concat();
    page.assert_current();
    assert!(undocumented.is_empty(), "write the meaning of these keys into node-file.md: {undocumented:?}");
}
