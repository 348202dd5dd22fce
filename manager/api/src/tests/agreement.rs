//! Checks that the server accepts each value that the OpenAPI description allows, and refuses each that it forbids.
//! It varies one field or parameter at a time, in an otherwise valid request.

use super::{request, router, send};
use crate::fake::Fake;
use crate::openapi;
use crate::percent::encode;
use axum::body::Body;
use http::{StatusCode, header};
use proptest::strategy::{Strategy, ValueTree};
use proptest::string::string_regex;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

/// Texts of each form.
const SAMPLES: usize = 16;
const ID: &str = "01930000-0000-7000-8000-000000000000";

/// Fields whose validity depends on another field or on uniqueness, which no pattern can express. They may be refused.
const TIED: &[&str] = &[
    "createCluster.sync_replicas",
    "createCluster.maintenance_window",
    "createCluster.snapshots",
    "createCluster.placement_weights",
    "putCluster.name",
    "putCluster.sync_replicas",
    "putCluster.maintenance_window",
    "putCluster.snapshots",
    "putCluster.placement_weights",
    "planCluster.name",
    "planCluster.sync_replicas",
    "planCluster.maintenance_window",
    "planCluster.snapshots",
    "planCluster.placement_weights",
    "findLosses.rows_min",
    "updateCluster.postgres",
    "checkUpdate.postgres",
    "updateCluster.members",
    "updateCluster.sync_replicas",
    "updateCluster.regions",
    "updateCluster.zones_min",
    "updateCluster.survive",
    "updateCluster.snapshots",
    "updateCluster.placement_weights",
    "updateCluster.volume_size",
    "updateCluster.wal_volume_size",
    "updateCluster.maintenance_window",
    "checkUpdate.members",
    "checkUpdate.sync_replicas",
    "checkUpdate.zones_min",
    "checkUpdate.survive",
    "checkUpdate.snapshots",
    "checkUpdate.placement_weights",
    "checkUpdate.volume_size",
    "checkUpdate.wal_volume_size",
    "checkUpdate.maintenance_window",
    "importCluster.spec",
    "importCluster.source",
    "checkImport.spec",
    "checkImport.source",
    "adoptServer.spec",
    "adoptServer.source",
    "checkAdoption.spec",
    "checkAdoption.source",
    "promoteCluster.source_stopped_at",
    "importLogically.spec",
    "checkLogicalImport.spec",
    "createCluster.gateway.own_ports",
    "updateCluster.gateway.own_ports",
    "putCluster.gateway.own_ports",
    "checkUpdate.gateway.own_ports",
    "planCluster.gateway.own_ports",
    "addImage.reference",
    "enableBalancer.health_port",
    "enableBalancer.host_port",
    "addPorts.first",
    "addPorts.last",
    "restoreCluster.delay_s",
    "recoverTables.again",
    "recoverTables.backup",
    "recoverTables.before_drop",
    "recoverTables.before_transaction",
    "recoverTables.schema",
    "recoverTables.transaction",
    "addRepository.virtual_hosted",
    "previewRepository.virtual_hosted",
    "restoreCluster.spec.placement_weights",
    "rollBackCluster.snapshot",
    "rollBackCluster.undo",
    "upgradeCluster.to",
    "upgradeCluster.undo",
    "explainPlacement.leader_regions",
    "explainPlacement.members_in",
    "explainPlacement.zones_min",
    "explainPlacement.placement_weights",
];

fn follower_credentials() -> Value {
    let pem = "-----BEGIN SAMPLE-----";
    json!({ "follower": "dr", "cluster": "app", "hosts": ["db.example"], "port": 6001, "ca_pem": pem, "certificate_pem": pem,
        "key_pem": pem, "postgres": 15, "database": "app", "owner": "app", "owner_password": "secret", "settings": {},
        "logical_replication": false })
}

/// A body that is right, for the fields that are added to it.
pub(super) fn right_body(operation: &str) -> Value {
    match operation {
        "createCluster" => json!({ "name": "new", "members": 7, "settings": { "max_wal_size": "32MB" } }),
        "putCluster" | "planCluster" => json!({ "name": "app", "members": 7, "settings": { "max_wal_size": "32MB" } }),
        "addRepository" | "previewRepository" => {
            json!({ "name": "near", "url": "/mnt/backups", "recovery_key": "none" })
        }
        "importCluster" | "checkImport" => json!({ "spec": { "name": "new" },
            "source": { "hosts": [{ "host": "old.example", "port": 5432 }], "user": "admin", "database": "app" } }),
        "adoptServer" | "checkAdoption" => {
            json!({ "spec": { "name": "new" }, "source": right_body("importCluster")["source"], "node": "n1" })
        }
        "createAccessToken" => json!({ "name": "ci", "role": "viewer" }),
        "addImage" => json!({ "name": "gis", "reference": "registry.example/postgis:17" }),
        "uploadImagePart" => json!({ "size_bytes": 10, "offset_bytes": 0, "data_base64": "" }),
        "addWebhook" => json!({ "name": "pager", "url": "https://hooks.example/in" }),
        "createRestorePoint" | "createProject" | "forkCluster" => json!({ "name": "new" }),
        "forceFailover" => json!({ "to": "app-2", "accept_data_loss": true, "by": "me" }),
        "addFollower" => json!({ "name": "dr" }),
        "demoteCluster" => json!({ "to": "dr" }),
        "followSource" => json!({ "credentials": follower_credentials() }),
        "createStandbyCluster" => json!({ "spec": { "name": "dr" }, "credentials": follower_credentials() }),
        "enableSso" => json!({ "issuer": "https://id.example", "client_id": "pgstead" }),
        "setPatience" => json!({ "wait": "3s" }),
        "mapGroup" => json!({ "role": "viewer" }),
        "finishLogin" => json!({ "secret": "begun" }),
        "enableDns" => json!({ "domain": "pg.internal" }),
        "putAddress" => json!({ "address": "192.0.2.10", "kind": "anycast" }),
        "putReplay" => json!({ "cluster": "app", "port": 8080, "backends": { "local": ["10.0.1.21:3000"] } }),
        "addPorts" => json!({ "first": 20000, "last": 25999 }),
        "limitKeepers" => json!({ "max": 5 }),
        "enableSharedPort" => json!({ "port": 5432 }),
        "createExtension" => json!({ "name": "hstore" }),
        "createLink" => json!({ "name": "app-eu", "from": "app", "to": "eu" }),
        "changeLinkSource" => json!({ "source": right_body("importLogically")["source"] }),
        "importLogically" | "checkLogicalImport" => json!({ "spec": { "name": "new" },
            "source": { "hosts": [{ "host": "db.example", "port": 5432 }], "user": "app", "database": "app" } }),
        "createRole" | "createDatabase" => json!({ "name": "shop" }),
        "stepCa" | "stepClusterCa" => json!({ "step": "rotate" }),
        "setCertificate" => json!({ "chain_pem": "chain", "key_pem": "key" }),
        "moveMember" => json!({ "member": "app-2" }),
        "recoverTables" => json!({ "schema": "public", "before_drop": true }),
        "rollBackCluster" => json!({ "undo": true }),
        "upgradeCluster" => json!({ "to": 17 }),
        "trashCluster" => json!({ "keep": "24h" }),
        "setNodeService" => json!({ "service": "open" }),
        "join" => json!({ "token": "join-me", "name": "n4", "host": "h", "port": 7480, "region": "r", "zone": "z",
            "postgres_majors": [15], "pools": ["default"], "csr_pem": "csr" }),
        _ => json!({}),
    }
}

struct Described {
    whole: Value,
    texts: std::cell::RefCell<TestRunner>,
}

impl Described {
    fn new() -> Self {
        let whole = openapi::description();
        Self { whole, texts: TestRunner::deterministic().into() }
    }

    /// Follows a reference, and passes over that there may be none.
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        if let Some(name) = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/components/schemas/")) {
            return self.resolve(&self.whole["components"]["schemas"][name]);
        }
        let any = schema["oneOf"].as_array().into_iter().flatten();
        any.into_iter().find(|one| one["type"] != "null").map_or(schema, |one| self.resolve(one))
    }

    fn allowed(&self, schema: &Value) -> Vec<Value> {
        let schema = self.resolve(schema);
        if let Some(all) = schema["enum"].as_array() {
            return all.clone();
        }
        let types = schema["type"].as_array().cloned().unwrap_or_else(|| vec![schema["type"].clone()]);
        types.iter().flat_map(|kind| self.allowed_of(kind.as_str().unwrap_or_default(), schema)).collect()
    }

    fn allowed_of(&self, kind: &str, schema: &Value) -> Vec<Value> {
        let number = |key: &str| schema[key].as_u64();
        match kind {
            "null" => vec![Value::Null],
            "boolean" => vec![true.into(), false.into()],
            "number" => ["minimum", "maximum"].into_iter().filter_map(|key| schema.get(key).cloned()).collect(),
            "integer" => {
                let least = number("minimum").unwrap_or(0);
                [Some(least), Some(least + 1), number("maximum")].into_iter().flatten().map(Value::from).collect()
            }
            "string" => match (schema["pattern"].as_str(), schema["format"].as_str(), number("maxLength")) {
                (Some(pattern), ..) => {
                    let whole = string_regex(pattern.trim_start_matches('^').trim_end_matches('$')).unwrap();
                    let text = || whole.new_tree(&mut self.texts.borrow_mut()).unwrap().current();
                    (0..SAMPLES).map(|_| text().into()).collect()
                }
                (None, Some("uuid"), _) => vec![ID.into()],
                (None, None, Some(most)) => vec!["x".repeat(usize::try_from(most).unwrap()).into()],
                // Names of existing things and free text have no examples to generate.
                _ => Vec::new(),
            },
            "array" => {
                let mut lists = vec![json!([])];
                lists.extend(self.allowed(&schema["items"]).into_iter().map(|item| json!([item])));
                lists
            }
            "object" => {
                let fields = schema["properties"].as_object().into_iter().flatten();
                fields
                    .flat_map(|(name, field)| self.allowed(field).into_iter().map(move |value| json!({ name: value })))
                    .collect()
            }
            other => panic!("values of type {other:?} are not made here: {schema}"),
        }
    }

    /// Values just outside the schema's limits.
    fn forbidden(&self, schema: &Value) -> Vec<Value> {
        let schema = self.resolve(schema);
        // A table of counts takes any name, but no text as a count.
        let has_counts = schema["additionalProperties"]["type"] == "integer";
        let mut all = vec![json!({ "nonsense": if has_counts { json!("one") } else { json!(1) } })];
        if schema["pattern"].is_string() || schema["enum"].is_array() || schema["format"] == "uuid" {
            all.extend([json!("\u{1}"), json!("")]);
        }
        if let Some(most) = schema["maximum"].as_u64() {
            all.push((most + 1).into());
        }
        match schema["minimum"].as_u64() {
            Some(0) => all.push(json!(-1)),
            Some(least) => all.push((least - 1).into()),
            None => {}
        }
        all
    }
}

/// `{cluster}` and the like in a path, by something that is there.
pub(super) fn filled(path: &str) -> String {
    let path = path.replace("{cluster}", "app").replace("{node}", "n2").replace("{repository}", "near");
    let path = path.replace("{role}", "app").replace("{database}", "shop").replace("{extension}", "hstore");
    let path = path
        .replace("{address}", "db")
        .replace("{member}", "app-2")
        .replace("{import}", "app")
        .replace("{link}", "app-eu")
        .replace("{follower}", "dr")
        .replace("{group}", "dba")
        .replace("{replay}", "web")
        .replace("{image}", "gis")
        .replace("{upload}", &"0a".repeat(16))
        .replace("{webhook}", "pager")
        .replace("{project}", "default");
    path.replace("{token}", ID).replace("{operation}", ID).replace("{snapshot}", ID).replace("{volume}", ID)
}

fn refused_for_its_form(status: StatusCode) -> bool {
    matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE | StatusCode::UNPROCESSABLE_ENTITY)
}

#[tokio::test]
async fn bodies_are_taken_as_they_are_described() {
    let described = Described::new();
    let mut faults = Vec::new();
    for (path, item) in described.whole["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let schema = described.resolve(&operation["requestBody"]["content"]["application/json"]["schema"]);
            let Some(fields) = schema["properties"].as_object() else { continue };
            let name = operation["operationId"].as_str().unwrap();
            let api = router(&Fake::new(1));
            let ask = async |field: &str, value: &Value| {
                let mut body = right_body(name);
                body[field] = value.clone();
                let asked =
                    request(&method.to_uppercase(), &filled(path)).header(header::CONTENT_TYPE, "application/json");
                send(&api, asked.body(Body::from(body.to_string())).unwrap()).await
            };
            for (field, schema) in fields {
                for value in described.forbidden(schema) {
                    let answer = ask(field, &value).await;
                    if !answer.status.is_client_error() {
                        faults.push(format!("{name}: {field} = {value} is forbidden, and taken"));
                    }
                }
                for value in described.allowed(schema) {
                    let answer = ask(field, &value).await;
                    let inner = value.as_object().and_then(|inner| inner.keys().next()).map_or("", String::as_str);
                    let places = [format!("{name}.{field}"), format!("{name}.{field}.{inner}")];
                    if refused_for_its_form(answer.status) && !places.iter().any(|place| TIED.contains(&place.as_str()))
                    {
                        faults.push(format!("{name}: {field} = {value} is allowed, and refused: {}", answer.detail()));
                    }
                }
            }
            if ask("nonsense", &json!(1)).await.status != StatusCode::UNPROCESSABLE_ENTITY
                || schema["additionalProperties"] != false
            {
                faults.push(format!("{name}: unknown fields are described as taken, or taken"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test]
async fn parameters_are_taken_as_they_are_described() {
    let described = Described::new();
    let mut faults = Vec::new();
    for (path, item) in described.whole["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let name = operation["operationId"].as_str().unwrap();
            let api = router(&Fake::new(1));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let key = parameter["name"].as_str().unwrap();
                let ask = async |value: &Value| {
                    let text = value.as_str().map_or_else(|| value.to_string(), str::to_string);
                    let asked = match parameter["in"].as_str().unwrap() {
                        "query" => {
                            request(&method.to_uppercase(), &format!("{}?{key}={}", filled(path), encode(&text)))
                        }
                        "header" => {
                            request(&method.to_uppercase(), &filled(path)).header(key, text.replace('\u{1}', "x y"))
                        }
                        _ => request(&method.to_uppercase(), &path.replace(&format!("{{{key}}}"), &encode(&text))),
                    };
                    let asked = asked.header(header::CONTENT_TYPE, "application/json");
                    send(&api, asked.body(Body::from(right_body(name).to_string())).unwrap()).await
                };
                for value in described.forbidden(&parameter["schema"]) {
                    // Skip objects: written as text in a parameter, they would be a valid string.
                    let answer = if value.is_object() { continue } else { ask(&value).await };
                    if !answer.status.is_client_error() {
                        faults.push(format!("{name}: {key}={value} is forbidden, and taken"));
                    }
                }
                for value in described.allowed(&parameter["schema"]).iter().filter(|value| !value.is_null()) {
                    let answer = ask(value).await;
                    if refused_for_its_form(answer.status) && !TIED.contains(&format!("{name}.{key}").as_str()) {
                        faults.push(format!("{name}: {key}={value} is allowed, and refused: {}", answer.detail()));
                    }
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
