//! A token's life through the API: creation, expiry, rotation and revocation, also with a long poll open.

use super::{get, post, request, router, send, send_as};
use crate::Backend;
use crate::fake::{APP, Fake, TOKEN, node};
use axum::body::Body;
use futures::FutureExt;
use http::StatusCode;
use pgstead_types::WallTime;
use pgstead_types::access::tokens::{Presented, Role, Scope};
use serde_json::{Value, json};
use std::time::Duration;

const DAY: i64 = 24 * 3600 * 1000;

fn days_of(token: &Value) -> i64 {
    let time = |field: &str| WallTime::parse(token[field].as_str().unwrap()).unwrap().0;
    (time("expires_at") - time("created_at") + DAY / 2) / DAY
}

fn secret(issued: &Value) -> &str {
    issued["secret"].as_str().unwrap_or_else(|| panic!("{issued}"))
}

#[tokio::test]
async fn a_token_lasts_ninety_days_or_as_long_as_its_maker_and_its_secret_is_not_kept() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let create = async |by: &str, body: Value| send_as(&api, by, "POST", "/v1/access-tokens", &body).await;
    let usual = create(TOKEN, json!({ "name": "usual", "role": "viewer" })).await.json();
    assert_eq!(days_of(&usual["token"]), 90);
    assert_eq!(Vec::from_iter(secret(&usual).split('_').map(str::len)), [3, 32, 64]);
    assert!(!serde_json::to_string(&*fake.record()).unwrap().contains(&secret(&usual)[37..]));

    let ci = create(TOKEN, json!({ "name": "ci", "role": "owner", "cluster": "app", "ttl": "30d" })).await.json();
    let child = create(secret(&ci), json!({ "name": "child", "role": "viewer", "cluster": "app" })).await.json();
    assert_eq!(child["token"]["expires_at"], ci["token"]["expires_at"]);
    for body in [
        json!({ "name": "x", "role": "admin" }),
        json!({ "name": "x", "role": "viewer" }),
        json!({ "name": "x", "role": "viewer", "cluster": "app", "ttl": "31d" }),
        json!({ "name": "x", "role": "viewer", "cluster": "app", "ttl": "never" }),
    ] {
        assert_eq!(create(secret(&ci), body.clone()).await.problem(), "forbidden", "{body}");
    }
    for (body, code) in [
        (json!({ "name": "ci", "role": "viewer" }), "exists"),
        (json!({ "name": "admin", "role": "viewer" }), "exists"),
        (json!({ "name": "x", "role": "admin", "cluster": "app" }), "invalid"),
        (json!({ "name": "x", "role": "viewer", "ttl": "0s" }), "invalid"),
    ] {
        assert_eq!(create(TOKEN, body.clone()).await.problem(), code, "{body}");
    }
    let listed = send_as(&api, secret(&ci), "GET", "/v1/access-tokens", &Value::Null).await.json();
    assert_eq!(Vec::from_iter(listed["items"].as_array().unwrap().iter().map(|one| &one["name"])), ["ci", "child"]);
    assert_eq!(
        send_as(&api, secret(&ci), "DELETE", "/v1/access-tokens/usual", &Value::Null).await.problem(),
        "not_found"
    );
    let pasted = send_as(&api, TOKEN, "DELETE", &format!("/v1/access-tokens/{}", secret(&ci)), &Value::Null).await;
    assert!(pasted.problem() == "invalid" && !pasted.text.contains("pgs_"), "{}", pasted.text);
}

#[tokio::test]
async fn rotation_replaces_the_secret_of_the_first_token_and_renews_an_expired_one() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let expired = fake.add_token("old", Role::Viewer, Scope::Deployment, Some(WallTime(7 * DAY)));
    let whoami = async |token: &str| send_as(&api, token, "GET", "/v1/whoami", &Value::Null).await;
    assert!(whoami(&expired).await.detail().contains("token old expired"));
    let renewed = post(&api, "/v1/access-tokens/old/rotate", "{}").await.json();
    assert_eq!(days_of(&whoami(secret(&renewed)).await.json()), 7);

    let admin = post(&api, "/v1/access-tokens/admin/rotate", "{}").await.json();
    assert_eq!(whoami(TOKEN).await.problem(), "unauthorized");
    let own = whoami(secret(&admin)).await.json();
    assert_eq!((&own["name"], &own["expires_at"]), (&json!("admin"), &Value::Null));
    assert_eq!(whoami(secret(&renewed)).await.status, StatusCode::OK, "descendants stay");
}

#[tokio::test]
async fn a_revocation_ends_an_open_long_poll_and_says_what_is_left_to_do() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let token = fake.add_token("ci", Role::Owner, Scope::Cluster { ids: [APP].into() }, None);
    let operation =
        post(&api, "/v1/clusters/app/restart", "{}").await.json()["operation"].as_str().unwrap().to_string();
    assert_eq!(send_as(&api, &token, "GET", "/v1/clusters/app/connection", &Value::Null).await.status, StatusCode::OK);
    fake.state().observed.as_mut().unwrap().nodes.get_mut(&node(3)).unwrap().reachable = false;

    let path = format!("/v1/operations/{operation}?wait=60s");
    let mut poll = Box::pin(send_as(&api, &token, "GET", &path, &Value::Null));
    assert!(poll.as_mut().now_or_never().is_none(), "the poll is not open");
    let revoked = send(&api, request("DELETE", "/v1/access-tokens/ci").body(Body::empty()).unwrap()).await.json();
    let ended = poll.now_or_never().expect("the poll is still open");
    assert!(ended.problem() == "unauthorized" && ended.detail().contains("ci was revoked"), "{}", ended.text);
    assert_eq!(revoked["tokens"], json!(["ci"]));
    assert_eq!(revoked["unconfirmed_nodes"][0]["name"], "n3");
    assert_eq!(revoked["passwords_read"][0]["cluster"]["name"], "app", "{revoked}");
}

#[tokio::test]
async fn a_long_poll_ends_when_its_token_expires() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let operation =
        post(&api, "/v1/clusters/app/restart", "{}").await.json()["operation"].as_str().unwrap().to_string();
    let end = WallTime::now().plus(Duration::from_millis(300));
    let token = fake.add_token("brief", Role::Viewer, Scope::Deployment, Some(end));
    let answer = send_as(&api, &token, "GET", &format!("/v1/operations/{operation}?wait=60s"), &Value::Null).await;
    assert!(
        answer.detail().contains("expired") && WallTime::now() < end.plus(Duration::from_secs(30)),
        "{}",
        answer.text
    );
}

#[tokio::test]
async fn each_refusal_of_a_known_token_reaches_the_audit() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let nowhere = Scope::Cluster { ids: Default::default() };
    let extension = json!({ "name": "dblink" });
    for (name, role, scope, end) in [
        ("expired", Role::Owner, Scope::Deployment, Some(WallTime(1))),
        ("low", Role::Viewer, Scope::Deployment, None),
        ("outside", Role::Owner, nowhere, None),
        ("privileged", Role::Owner, Scope::Deployment, None),
    ] {
        let token = fake.add_token(name, role, scope, end);
        send_as(&api, &token, "POST", "/v1/clusters/app/extensions", &extension).await;
        let (record, id) = (fake.record(), Presented::of(&token).id);
        let mut refusals = record.events.iter().filter(|event| event.kind == "request_refused");
        assert!(refusals.any(|event| event.by.as_ref().is_some_and(|by| by.token == Some(id))), "{name}");
    }
}

#[tokio::test]
async fn a_join_token_is_listed_until_it_is_revoked() {
    use pgstead_types::record::{Command, JoinToken};
    let fake = Fake::new(1);
    let api = router(&fake);
    let (id, expires_at) = (pgstead_types::TokenId::from_u128(8), WallTime::now().plus(Duration::from_secs(600)));
    let token = JoinToken { id, secret_sha256: "hash".into(), expires_at, used_by: None };
    fake.apply(&Command::AddJoinToken { at: WallTime(0), token }).unwrap();
    let listed = get(&api, "/v1/tokens").await.json();
    assert_eq!(listed["items"], json!([{ "id": id, "expires_at": expires_at.to_string(), "made_by": "admin" }]));
    for status in [StatusCode::NO_CONTENT, StatusCode::NOT_FOUND] {
        assert_eq!(send_as(&api, TOKEN, "DELETE", &format!("/v1/tokens/{id}"), &Value::Null).await.status, status);
    }
    assert_eq!(get(&api, "/v1/tokens").await.json()["items"], json!([]));
}

#[tokio::test]
async fn a_viewer_rotates_only_itself_and_gains_no_time() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let end = WallTime::now().plus(Duration::from_secs(3600));
    let wall = fake.add_token("wall", Role::Viewer, Scope::Deployment, Some(end));
    fake.add_token("peer", Role::Viewer, Scope::Deployment, Some(end));
    let rotate = async |name: &str, body: Value| {
        send_as(&api, &wall, "POST", &format!("/v1/access-tokens/{name}/rotate"), &body).await
    };
    let (peer, absent) = (rotate("peer", json!({})).await, rotate("absent", json!({})).await);
    assert!(peer.problem() == "forbidden" && peer.text == absent.text, "{}", peer.text);
    assert_eq!(rotate("wall", json!({ "ttl": "2h" })).await.problem(), "forbidden");
    let rotated = rotate("wall", json!({})).await.json();
    assert_eq!(rotated["token"]["expires_at"], end.to_string());
    for (token, status) in [(wall.as_str(), 401), (secret(&rotated), 200)] {
        assert_eq!(send_as(&api, token, "GET", "/v1/whoami", &Value::Null).await.status, status);
    }
}
