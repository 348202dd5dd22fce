//! A change of a spec can be sent again, and its size is bounded.

use super::{Answer, get, post, request, router, send};
use crate::Backend;
use crate::fake::Fake;
use axum::Router;
use axum::body::Body;
use http::{StatusCode, header};
use serde_json::{Map, Value, json};

async fn patch(api: &Router, body: &Value) -> Answer {
    let asked = request("PATCH", "/v1/clusters/app").header(header::CONTENT_TYPE, "application/json");
    send(api, asked.body(Body::from(body.to_string())).unwrap()).await
}

#[tokio::test]
async fn a_repeated_change_records_nothing_and_names_the_pending_operation() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let first = patch(&api, &json!({ "settings": { "work_mem": "8MB" } })).await;
    assert_eq!(first.status, StatusCode::ACCEPTED, "{}", first.text);
    let recorded = fake.record();
    for name in ["work_mem", "Work_Mem"] {
        let again = patch(&api, &json!({ "settings": { name: "8MB" } })).await;
        assert_eq!(again.status, StatusCode::OK, "{}", again.text);
        assert_eq!((&again.json()["changed"], &again.json()["operation"]), (&json!(false), &first.json()["operation"]));
    }
    assert_eq!(fake.record(), recorded);
}

#[tokio::test]
async fn the_spec_of_an_answer_can_be_sent_back() {
    let api = router(&Fake::new(1));
    let mut spec = get(&api, "/v1/clusters/app").await.json()["spec"].clone();
    spec["on_leader_crash"] = "failover".into();
    assert_eq!(patch(&api, &spec).await.json()["changed"], false);
    let checked = post(&api, "/v1/clusters/app/check-update", &spec.to_string()).await;
    assert_eq!(checked.json()["differences"], json!([]), "{}", checked.text);
    spec["owner"] = "other".into();
    assert!(patch(&api, &spec).await.detail().contains("owner of a cluster cannot be changed"));
}

#[tokio::test]
async fn an_oversized_spec_is_refused_with_its_limit() {
    let api = router(&Fake::new(1));
    let many: Map<String, Value> = (0..15_000).map(|n| (format!("a.s{n}"), "1".into())).collect();
    let roles: Vec<String> = (0..20_000).map(|n| format!("r{n}")).collect();
    for (mut body, said) in [
        (json!({ "settings": many }), "at most 1000"),
        (json!({ "settings": { "a.b": "x".repeat(200_000) } }), "at most 16384"),
        (json!({ "roles": { "reporter": { "member_of": roles } } }), "at most 200"),
        (json!({ "members": "x".repeat(200_000) }), "expected a whole number without quotes"),
    ] {
        let changed = patch(&api, &body).await;
        let checked = post(&api, "/v1/clusters/app/check-update", &body.to_string()).await;
        body["name"] = "new".into();
        for answer in [changed, checked, post(&api, "/v1/clusters", &body.to_string()).await] {
            assert!(answer.text.len() < 2000 && answer.detail().contains(said), "{said}: {:.300}", answer.text);
        }
    }
}
