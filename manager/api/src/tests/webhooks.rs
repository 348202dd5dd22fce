//! The routes of webhooks: their scopes, their secrets, and replays. The fake node sends nothing.

use super::audit::{ask, caused};
use super::{get, router, send_as};
use crate::Backend;
use crate::fake::{APP, Fake, TOKEN};
use pgstead_types::access::tokens::{Role, Scope};
use serde_json::{Value, json};

const URL: &str = "https://hooks.example/hunter2?key=hunter2";

#[tokio::test]
async fn only_the_answer_that_makes_a_secret_has_it_and_none_has_the_url() {
    let fake = Fake::new(1);
    let (api, token) = (router(&fake), fake.add_token("ci", Role::Owner, Scope::Deployment, None));
    let mut secrets = vec!["hunter2".to_string()];
    for (line, body) in [
        ("POST /v1/webhooks", json!({ "name": "pager", "url": URL })),
        ("POST /v1/webhooks/pager/rotate", json!({ "url": "https://new.example/hunter2" })),
    ] {
        let key = [("idempotency-key", &line[5..])];
        let issued = ask(&api, &token, line, &body, &key).await;
        assert!(issued.status.is_success() && !issued.text.contains("hunter2"), "{}", issued.text);
        secrets.push(issued.json()["secret"].as_str().unwrap().to_string());
        assert_eq!(ask(&api, &token, line, &body, &key).await.problem(), "already_done");
    }
    assert!(secrets[1].starts_with("whsec_") && secrets[1] != secrets[2]);
    let tested = send_as(&api, &token, "POST", "/v1/webhooks/pager/test", &Value::Null).await;
    assert_eq!(tested.json()["delivered"], true);
    let listed = get(&api, "/v1/webhooks").await;
    let view = &listed.json()["items"][0];
    assert_eq!((&view["origin"], &view["made_by"]), (&json!("https://new.example"), &json!("ci")));
    assert!(view["old_secret_expires_at"].is_string());
    let mistaken = send_as(&api, &token, "POST", &format!("/v1/webhooks/{}/test", secrets[2]), &Value::Null).await;
    let kept = serde_json::to_string(&fake.record().retries).unwrap();
    let shown = [listed.text, mistaken.text, get(&api, "/v1/events").await.text, kept].concat();
    assert!(secrets.iter().all(|secret| !shown.contains(secret)), "{shown}");
    let events = caused(&fake, "ci").join("\n");
    for kind in ["webhook_added", "webhook_rotated", "action_done: test webhook pager"] {
        assert!(events.contains(kind), "{events}");
    }
}

#[tokio::test]
async fn a_token_manages_only_webhooks_within_its_scope_and_its_revocation_removes_them() {
    let fake = Fake::new(1);
    fake.create_cluster(pgstead_types::spec::ClusterSpec::named("other")).await.unwrap();
    let (api, token) = (router(&fake), fake.add_token("ci", Role::Owner, Scope::Cluster { ids: [APP].into() }, None));
    for (token, body, status) in [
        (TOKEN, json!({ "name": "pager", "url": URL }), 201),
        (token.as_str(), json!({ "name": "own", "url": URL, "cluster": "app", "kinds": ["leader_confirmed"] }), 201),
        (token.as_str(), json!({ "name": "own", "url": URL }), 409),
        (token.as_str(), json!({ "name": "x", "url": URL, "cluster": "other" }), 404),
        (token.as_str(), json!({ "name": "x", "url": URL, "private": true }), 403),
        (token.as_str(), json!({ "name": "x", "url": URL, "kinds": ["Leader Confirmed"] }), 422),
        (token.as_str(), json!({ "name": "x", "url": "hunter2" }), 422),
    ] {
        let answer = send_as(&api, token, "POST", "/v1/webhooks", &body).await;
        assert!(answer.status == status && !answer.text.contains("hunter2"), "{body}: {}", answer.text);
    }
    let listed = send_as(&api, &token, "GET", "/v1/webhooks", &Value::Null).await.json();
    assert_eq!((listed["items"].as_array().unwrap().len(), &listed["items"][0]["name"]), (1, &json!("own")));
    for (method, end) in [("POST", "/test"), ("POST", "/rotate"), ("POST", "/replay"), ("DELETE", "")] {
        let answer = send_as(&api, &token, method, &format!("/v1/webhooks/pager{end}"), &Value::Null).await;
        assert_eq!(answer.problem(), "not_found", "{end}");
    }
    let revoked = send_as(&api, TOKEN, "DELETE", "/v1/access-tokens/ci", &Value::Null).await;
    assert_eq!(revoked.json()["webhooks"], json!(["own"]));
    assert_eq!(send_as(&api, TOKEN, "DELETE", "/v1/webhooks/pager", &Value::Null).await.status, 204);
    assert!(fake.record().webhooks.is_empty());
}

#[tokio::test]
async fn a_replay_begins_at_a_number_at_a_time_or_now() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let added = send_as(&api, TOKEN, "POST", "/v1/webhooks", &json!({ "name": "pager", "url": URL })).await;
    let start = added.json()["webhook"]["next_event"].as_u64().unwrap();
    let replay = async |body: Value| send_as(&api, TOKEN, "POST", "/v1/webhooks/pager/replay", &body).await;
    // All events before `webhook_added` are years old.
    for (body, next) in [
        (json!({ "after": "now" }), start),
        (json!({ "after": "2" }), 3),
        (Value::Null, 3),
        (json!({ "since": "1h" }), start - 1),
    ] {
        assert_eq!(replay(body.clone()).await.json()["next_event"], next, "{body}");
    }
    for body in [json!({ "after": "9999" }), json!({ "since": "soon" }), json!({ "after": "1", "since": "1h" })] {
        assert_eq!(replay(body).await.problem(), "invalid");
    }
}

#[tokio::test]
async fn a_test_that_is_not_delivered_is_audited_as_failed() {
    let fake = Fake::new(1);
    let (api, token) = (router(&fake), fake.add_token("ci", Role::Owner, Scope::Deployment, None));
    let body = json!({ "name": "pager", "url": "https://hooks.example/down" });
    assert!(send_as(&api, &token, "POST", "/v1/webhooks", &body).await.status.is_success());
    send_as(&api, &token, "POST", "/v1/webhooks/pager/test", &Value::Null).await;
    let events = caused(&fake, "ci").join("\n");
    assert!(events.contains("action_failed: test webhook pager"), "{events}");
}
