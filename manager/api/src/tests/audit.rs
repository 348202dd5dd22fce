//! Every change, password read and refusal leaves an event that names its sender.

use super::agreement::{filled, right_body};
use super::{Answer, get, router, send};
use crate::fake::{APP, Fake, PASSWORD, node};
use crate::origin::{FORWARDED, Origin};
use crate::routing::Effect;
use crate::{Backend, openapi, route_for};
use axum::body::Body;
use axum::{Extension, Router};
use http::{Request, StatusCode, header};
use pgstead_types::NodeId;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::ACCESS;
use serde_json::{Value, json};
use std::sync::Arc;

/// A controller whose record has the audit, and the text of its admin token `ci`.
pub(super) fn audited() -> (Arc<Fake>, String) {
    let fake = Fake::new(1);
    let token = fake.add_token("ci", Role::Admin, Scope::Deployment, None);
    (fake, token)
}

/// `line` is a method and a path.
pub(super) async fn ask(api: &Router, token: &str, line: &str, body: &Value, headers: &[(&str, &str)]) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    send(api, request.body(Body::from(body.to_string())).unwrap()).await
}

/// The kinds and messages of the events that a token has caused.
pub(super) fn caused(fake: &Fake, name: &str) -> Vec<String> {
    let record = fake.record();
    let own = record.events.iter().filter(|event| event.by.as_ref().is_some_and(|by| by.name == name));
    own.map(|event| format!("{}: {}", event.kind, event.message)).collect()
}

/// The body with which an operation changes something in the fake node.
fn changing_body(operation: &str) -> Value {
    match operation {
        "createCluster" => json!({ "name": "new", "members": 1 }),
        "updateCluster" => json!({ "settings": { "work_mem": "8MB" } }),
        "putCluster" => json!({ "name": "app", "settings": { "work_mem": "8MB" } }),
        "setNodeService" => json!({ "service": "cordoned" }),
        "createAccessToken" => json!({ "name": "other", "role": "viewer" }),
        "putProject" => json!({ "clusters": 5 }),
        "createRole" => json!({ "name": "etl", "password": "hunter2" }),
        "changePassword" => json!({ "new": "hunter2" }),
        other => right_body(other),
    }
}

#[tokio::test]
async fn each_changing_route_names_its_sender_and_takes_effect_once() {
    let mut succeeded = Vec::new();
    for (path, item) in openapi::description()["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let (name, method) = (operation["operationId"].as_str().unwrap(), method.to_uppercase());
            let effect = route_for(&method, path).unwrap().effect;
            let takes_key = operation["parameters"].to_string().contains("idempotency-key");
            assert_eq!(takes_key, effect != Effect::Nothing && !["join", "finishLogin"].contains(&name), "{name}");
            if !takes_key {
                continue;
            }
            let (fake, token) = audited();
            fake.add_token("old", Role::Viewer, Scope::Deployment, None);
            let path = filled(&path.replace("access-tokens/{token}", "access-tokens/old"));
            let (api, line, body) = (router(&fake), format!("{method} {path}"), changing_body(name));
            // A feature that is off already stays so without an event.
            if let Some(feature) = name.strip_prefix("disable") {
                let earlier = fake.add_token("earlier", Role::Admin, Scope::Deployment, None);
                let on =
                    ask(&api, &earlier, &format!("PUT {path}"), &changing_body(&format!("enable{feature}")), &[]).await;
                assert!(on.status.is_success(), "{name}: {}", on.text);
            }
            if path.ends_with("/pause") {
                fake.apply(&pgstead_types::record::Command::BeginOperator { at: pgstead_types::WallTime(0) }).unwrap();
                let earlier = fake.add_token("earlier", Role::Admin, Scope::Deployment, None);
                let paused = ask(&api, &earlier, &format!("PUT {path}"), &body, &[]).await;
                assert!(paused.status.is_success(), "{name}: {}", paused.text);
            }
            if name == "wakeCluster" {
                let earlier = fake.add_token("earlier", Role::Admin, Scope::Deployment, None);
                let slept = ask(&api, &earlier, &line.replace("/wake", "/sleep"), &body, &[]).await;
                assert!(slept.status.is_success(), "{name}: {}", slept.text);
            }
            let first = ask(&api, &token, &line, &body, &[("idempotency-key", "k")]).await;
            let events = caused(&fake, "ci");
            assert!(!events.concat().contains("hunter2"), "{name}: {events:?}");
            if effect != Effect::Recorded {
                // An image has its own event between the intent and the result.
                let count = if name == "addImage" { 3 } else { 2 };
                assert!(events.len() == count && events[0].starts_with("action_began"), "{name}: {events:?}");
            }
            if first.status.is_success() {
                // The fake node records no join token.
                assert!(!events.is_empty() || name == "createToken", "{name} leaves no event");
                let recorded = fake.record();
                let again = ask(&api, &token, &line, &body, &[("idempotency-key", "k")]).await;
                assert!(fake.record() == recorded, "{name} ran again");
                match name {
                    "createToken" | "createAccessToken" | "rotateAccessToken" | "addWebhook" | "addFollower" => {
                        assert_eq!(again.problem(), "already_done")
                    }
                    _ => assert_eq!((again.status, again.text), (first.status, first.text), "{name}"),
                }
                let kept = serde_json::to_string(&recorded.retries).unwrap();
                assert!(["hunter2", "join-me", "pgs_"].iter().all(|secret| !kept.contains(secret)), "{name}: {kept}");
                succeeded.push(name.to_string());
            }
        }
    }
    assert!(succeeded.len() >= 20, "{succeeded:?}");
}

#[tokio::test]
async fn an_action_outside_the_record_needs_its_intent_recorded_and_gets_its_result() {
    let (fake, token) = audited();
    let (api, drop) = (router(&fake), "DELETE /v1/clusters/app/databases/shop?force=true");
    fake.state().made.insert(("database", "shop".into()));
    fake.state().raft.no_quorum = Some("two voters are down".into());
    assert_eq!(ask(&api, &token, drop, &Value::Null, &[]).await.problem(), "no_controller");
    assert_eq!(fake.state().made.len(), 1, "the database was dropped without a trace");
    fake.state().raft.no_quorum = None;
    ask(&api, &token, drop, &Value::Null, &[]).await;
    ask(&api, &token, "POST /v1/clusters/app/roles", &json!({ "name": "pg_own" }), &[]).await;
    ask(&api, &token, "POST /v1/clusters/app/check-update", &json!({}), &[]).await;
    assert_eq!(
        caused(&fake, "ci"),
        [
            "action_began: drop database shop in app (force=true): requested",
            "action_done: drop database shop in app (force=true): done",
            "action_began: create or alter role pg_own in app: requested",
            "action_failed: create or alter role pg_own in app: failed (invalid)",
        ]
    );
}

#[tokio::test]
async fn only_a_node_may_vouch_for_the_address_of_a_client() {
    let (fake, token) = audited();
    let from = |host: u8, node: Option<NodeId>| Extension(Origin { address: Some([10, 0, 0, host].into()), node });
    let last_address = || fake.record().events.back().unwrap().by.clone().unwrap().address.unwrap().to_string();
    let (line, claim) = ("DELETE /v1/clusters/app/roles/etl", format!("{} 192.0.2.1", node(2)));
    for (origin, expected) in [(from(7, None), "10.0.0.7"), (from(8, Some(node(77))), "10.0.0.8")] {
        ask(&router(&fake).layer(origin), &token, line, &Value::Null, &[(FORWARDED.as_str(), &claim)]).await;
        assert_eq!(last_address(), expected);
    }
    // The founding token is the only one that the second fake node knows.
    let second = Fake::new(2);
    second.state().peers.insert(node(1), router(&fake).layer(from(2, Some(node(2)))));
    let api = router(&second).layer(from(9, None));
    let answer = ask(&api, crate::fake::TOKEN, line, &Value::Null, &[("x-request-id", "deploy 17")]).await;
    assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
    let by = get(&router(&fake), "/v1/events?by=admin").await.json()["events"][0]["by"].clone();
    assert_eq!((&by["address"], &by["request_id"]), (&json!("10.0.0.9"), &json!("deploy17")), "{by}");
}

#[tokio::test]
async fn reads_and_refusals_make_one_event_and_unknown_tokens_are_only_counted() {
    let (fake, token) = audited();
    let viewer = fake.add_token("dash", Role::Viewer, Scope::Deployment, None);
    let (api, read, before) = (router(&fake), "GET /v1/clusters/app/connection", fake.record().next_event);
    for _ in 0..3 {
        assert_eq!(ask(&api, &token, read, &Value::Null, &[]).await.json()["password"], PASSWORD);
        assert_eq!(ask(&api, &viewer, read, &Value::Null, &[]).await.problem(), "forbidden");
        assert_eq!(ask(&api, "wrong", read, &Value::Null, &[]).await.problem(), "unauthorized");
    }
    assert_eq!(caused(&fake, "ci"), ["password_read: the password of role app was read"]);
    let refusals = caused(&fake, "dash").concat();
    assert!(refusals.starts_with("request_refused: GET /v1/clusters/app/connection was refused"), "{refusals}");
    let record = fake.record();
    assert_eq!((record.next_event - before, record.events.back().unwrap().cluster), (2, Some(APP)));
    assert_eq!(fake.state().unknown_tokens, 3);
}

#[tokio::test]
async fn while_an_older_build_may_run_no_entry_has_a_sender_or_a_key() {
    let fake = Fake::new(1);
    let api = router(&fake);
    for line in
        ["POST /v1/clusters/app/restart", "DELETE /v1/clusters/app/roles/etl", "GET /v1/clusters/app/connection"]
    {
        let answer = ask(&api, crate::fake::TOKEN, line, &Value::Null, &[("idempotency-key", "k")]).await;
        assert!(answer.status.is_success() && !answer.headers.contains_key("pgstead-idempotency"), "{}", answer.text);
    }
    assert!(!fake.record().has_format(ACCESS));
}

#[tokio::test]
async fn a_token_in_the_place_of_a_name_reaches_no_event() {
    let (fake, secret) = audited();
    let api = router(&fake);
    for (name, role, line, body) in [
        ("a", Role::Viewer, format!("DELETE /v1/access-tokens/{secret}"), Value::Null),
        ("b", Role::Owner, format!("DELETE /v1/tokens/pgstead1_{}", &secret[37..]), Value::Null),
        ("c", Role::Owner, format!("GET /v1/clusters/{secret}/backups"), Value::Null),
        ("d", Role::Admin, format!("DELETE /v1/snapshots/{}", &secret[37..]), Value::Null),
        ("e", Role::Admin, "POST /v1/clusters/app/roles".to_string(), json!({ "name": secret })),
    ] {
        ask(&api, &fake.add_token(name, role, Scope::Deployment, None), &line, &body, &[]).await;
        let events = caused(&fake, name).concat();
        assert!(events.contains("<secret>") && !events.contains(&secret[37..53]), "{name}: {events}");
    }
}
