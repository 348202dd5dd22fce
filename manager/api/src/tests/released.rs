//! Programs written for a released version must keep working: the API still accepts their requests, returns the same fields, and requires
//! no new ones. `released/` has a file for each release, generated from its docs/openapi.json:
//! `PGSTEAD_RELEASE=0.1.0=path/to/openapi.json cargo test -p pgstead-api released`.

use crate::openapi;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Views hold views, and none of them itself.
const DEPTH_MAX: usize = 8;

struct Surface<'a> {
    whole: &'a Value,
    lines: BTreeSet<String>,
}

impl Surface<'_> {
    /// Lists the API's guarantees, one per line.
    fn of(whole: &Value) -> BTreeSet<String> {
        let mut surface = Surface { whole, lines: BTreeSet::new() };
        for (path, item) in whole["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                let place = format!("{} {path}", method.to_uppercase());
                surface.operation(&place, operation);
            }
        }
        surface.lines
    }

    fn operation(&mut self, place: &str, operation: &Value) {
        self.lines.insert(place.to_string());
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let name = parameter["name"].as_str().unwrap();
            self.lines.insert(format!("{place} takes {} {name}", parameter["in"].as_str().unwrap()));
            if parameter["required"] == true {
                self.lines.insert(format!("{place} needs {name}"));
            }
        }
        let content = |of: &Value| of["content"].as_object().and_then(|kinds| kinds.values().next().cloned());
        if let Some(body) = content(&operation["requestBody"]) {
            let body = self.resolve(&body["schema"]).clone();
            for name in body["required"].as_array().into_iter().flatten() {
                self.lines.insert(format!("{place} needs {}", name.as_str().unwrap()));
            }
            self.fields(&format!("{place} takes"), "", &body, 0);
        }
        for (status, answer) in operation["responses"].as_object().unwrap() {
            if let Some(body) = content(answer).filter(|_| status.starts_with('2')) {
                self.fields(&format!("{place} answers {status}"), "", &body["schema"], 0);
            }
        }
    }

    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        if let Some(name) = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/components/schemas/")) {
            return self.resolve(&self.whole["components"]["schemas"][name]);
        }
        let any = schema["oneOf"].as_array().into_iter().flatten();
        any.into_iter().find(|one| one["type"] != "null").map_or(schema, |one| self.resolve(one))
    }

    fn fields(&mut self, place: &str, within: &str, schema: &Value, depth: usize) {
        assert!(depth < DEPTH_MAX, "{place} {within} has no end");
        let schema = self.resolve(schema).clone();
        if schema["items"].is_object() {
            return self.fields(place, &format!("{within}[]"), &schema["items"], depth);
        }
        for word in schema["enum"].as_array().into_iter().flatten().filter(|_| place.contains(" takes")) {
            self.lines.insert(format!("{place} {within} = {word}"));
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let within = if within.is_empty() { name.clone() } else { format!("{within}.{name}") };
            let kind = self.resolve(field)["type"].to_string().replace('"', "");
            self.lines.insert(format!("{place} {within}: {kind}"));
            self.fields(place, &within, field, depth + 1);
        }
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/released")
}

/// A line for each path, with what belongs to it below.
fn written(lines: &BTreeSet<String>) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

#[test]
fn what_a_release_took_and_answered_is_taken_and_answered() {
    if let Some(made) = std::env::var_os("PGSTEAD_RELEASE") {
        let made = made.into_string().unwrap();
        let (version, description) = made.split_once('=').unwrap();
        let description: Value = serde_json::from_str(&std::fs::read_to_string(description).unwrap()).unwrap();
        std::fs::write(folder().join(format!("{version}.txt")), written(&Surface::of(&description))).unwrap();
    }
    let present = Surface::of(&serde_json::to_value(openapi::description()).unwrap());
    let mut releases = 0;
    for file in std::fs::read_dir(folder()).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let released: BTreeSet<String> = text.lines().map(str::to_string).collect();
        let is_need = |line: &&String| line.contains(" needs ");
        let gone: Vec<&String> = released.difference(&present).filter(|line| !is_need(line)).collect();
        assert!(gone.is_empty(), "programs count on this: {gone:#?}");
        let operation = |line: &str| line.split(" needs ").next().map(str::to_string);
        let needed = present.difference(&released).filter(is_need);
        let needed: Vec<&String> = needed.filter(|line| released.contains(&operation(line).unwrap())).collect();
        assert!(needed.is_empty(), "programs do not say this: {needed:#?}");
        releases += 1;
    }
    assert!(releases > 0);
}

/// Released clients refuse a whole answer that has a word which they do not know. A new state therefore needs a new field.
#[test]
fn answers_have_no_new_word_in_a_released_field() {
    let description = serde_json::to_value(openapi::description()).unwrap();
    for (schema, released) in [
        ("Phase", "electing chosen promoted confirmed"),
        ("MemberState", "primary stray_primary streaming waiting starting down unresponsive"),
        ("Health", "healthy degraded writes_wait no_leader creating deleted deleting unknown"),
        ("DataState", "absent partial lost present foreign"),
    ] {
        let words = description["components"]["schemas"][schema]["enum"].as_array().unwrap();
        assert_eq!(Vec::from_iter(words.iter().map(|word| word.as_str().unwrap())).join(" "), released);
    }
}
