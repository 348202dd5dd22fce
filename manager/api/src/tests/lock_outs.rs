//! Requests about a lock-out never reach the compromised node, and requests from its address are refused.

use super::audit::ask;
use super::{get, post, request, router, send};
use crate::fake::{Fake, TOKEN, node};
use crate::origin::Origin;
use crate::servers::nodes_named_in;
use axum::body::Body;
use http::StatusCode;
use pgstead_types::access::tokens::{AccessChange, Presented, token_text};
use pgstead_types::record::Command;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::{AccessTokenId, Secret, WallTime};
use serde_json::{Value, json};
use std::sync::Arc;

/// Node 1, after it has locked node 3 out.
fn after_lock_out() -> Arc<Fake> {
    let fake = Fake::new(1);
    let change = TrustChange::LockOut { node: node(3), denied: ["10.0.0.3".parse().unwrap()].into() };
    fake.apply(&Command::Trust { at: WallTime(1), change }).unwrap();
    fake
}

#[tokio::test]
async fn a_request_about_the_controller_is_not_forwarded_to_it() {
    let (first, second) = (Fake::new(1), Fake::new(2));
    second.state().peers.insert(node(1), router(&first));
    let api = router(&second);
    for asked in ["n1".to_string(), node(1).to_string(), "n%31".to_string()] {
        get(&api, &format!("/v1/nodes/{asked}/lock-out")).await;
        post(&api, &format!("/v1/nodes/{asked}/lock-out"), "").await;
    }
    assert_eq!(second.state().forwarded, Vec::<String>::new());
    post(&api, "/v1/nodes/n3/lock-out", "").await;
    assert_eq!(second.state().forwarded, ["POST /v1/nodes/n3/lock-out"]);
    assert!(post(&api, "/v1/nodes/n2/lock-out", "").await.detail().contains("another node"));
}

#[tokio::test]
async fn a_denied_address_is_refused_unless_a_node_has_proved_its_key() {
    let api = router(&after_lock_out());
    for (address, peer, status) in [
        ("10.0.0.3", None, StatusCode::FORBIDDEN),
        ("10.0.0.3", Some(node(2)), StatusCode::OK),
        ("10.0.0.4", None, StatusCode::OK),
    ] {
        let origin = Origin { address: address.parse().ok(), node: peer };
        let answer = send(&api, request("GET", "/v1/nodes").extension(origin).body(Body::empty()).unwrap()).await;
        assert_eq!(answer.status, status, "{address}: {}", answer.text);
    }
}

#[tokio::test]
async fn no_answer_sends_a_client_to_the_locked_out_host() {
    let answer = get(&router(&after_lock_out()), "/v1/clusters/app/connection").await;
    assert!(answer.text.contains("n2.example") && !answer.text.contains("n3.example"), "{}", answer.text);
    let named: Vec<_> = nodes_named_in(&answer.headers).into_iter().map(|one| (one.name, one.url)).collect();
    assert_eq!(named, [1, 2].map(|n| (format!("n{n}"), format!("https://n{n}.example:7480"))));
}

#[tokio::test]
async fn an_operator_cannot_close_an_entry_whose_secret_pgstead_can_see() {
    let api = router(&after_lock_out());
    let close = async |entry: &str| {
        send(&api, request("DELETE", &format!("/v1/exposure/{entry}")).body(Body::empty()).unwrap()).await
    };
    assert!(close("password:app%2Fapp").await.detail().contains("pgstead cluster password app --role app --rotate"));
    assert_eq!(close("sql_passwords:other").await.problem(), "not_found");
    assert_eq!(close("address:10.0.0.4").await.problem(), "not_found");
}

#[tokio::test]
async fn a_new_password_is_listed_again_when_an_exposed_token_reads_or_supplies_it() {
    let fake = after_lock_out();
    let honest = token_text(AccessTokenId::from_u128(9), &Secret::new("ab".repeat(32))).expose().to_string();
    let change = AccessChange::Recover { token: Presented::of(&honest), node: node(1) };
    fake.apply(&Command::Access { at: WallTime(2), change }).unwrap();
    let api = router(&fake);
    let is_listed = async || get(&api, "/v1/exposure").await.text.contains("password:app/app");
    let (change, read) = ("POST /v1/clusters/app/roles/app/password", "GET /v1/clusters/app/connection");
    ask(&api, TOKEN, read, &Value::Null, &[]).await;
    assert_eq!(ask(&api, TOKEN, change, &json!({}), &[]).await.json()["exposed_reader"], true);
    ask(&api, &honest, read, &Value::Null, &[]).await;
    assert!(!is_listed().await);
    ask(&api, TOKEN, read, &Value::Null, &[]).await;
    assert!(is_listed().await, "the audit folds this read into the first one, but the list must not");
    ask(&api, &honest, change, &json!({ "new": "chosen-by-the-operator" }), &[]).await;
    assert!(!is_listed().await);
    ask(&api, TOKEN, change, &json!({ "new": "chosen-by-the-intruder" }), &[]).await;
    assert!(is_listed().await);
}
