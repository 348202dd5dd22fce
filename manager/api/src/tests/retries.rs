//! A request with an `Idempotency-Key` takes effect once, and the client repeats a write only if that is safe.

use super::audit::{ask, audited, caused};
use super::router;
use crate::Backend;
use crate::client::{Client, ClientError, Profile};
use crate::fake::{Ca, Fake, TOKEN, acceptor, ca};
use axum::body::Body;
use http::{Request, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use pgstead_types::Secret;
use pgstead_types::access::tokens::{Role, Scope};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tower::ServiceExt;

const KEY: &[(&str, &str)] = &[("idempotency-key", "k")];
const RESTART: &str = "POST /v1/clusters/app/restart";

#[tokio::test]
async fn the_entry_of_an_operation_has_the_answer_for_the_next_controller() {
    let (fake, token) = audited();
    let revision = fake.record().revision;
    let first = ask(&router(&fake), &token, RESTART, &Value::Null, KEY).await;
    assert_eq!(fake.record().revision, revision + 1, "a second entry could be lost with the controller");
    let again = ask(&router(&fake), &token, RESTART, &Value::Null, KEY).await;
    assert_eq!((again.status, &again.text), (StatusCode::ACCEPTED, &first.text));
    assert_eq!(again.headers[header::LOCATION], first.headers[header::LOCATION]);
    assert!(again.headers.contains_key("idempotency-replayed") && !first.headers.contains_key("idempotency-replayed"));
}

#[tokio::test]
async fn concurrent_duplicates_take_effect_once_on_one_controller_or_two() {
    for on_two in [false, true] {
        for (line, body) in [(RESTART, Value::Null), ("POST /v1/clusters/app/roles", json!({ "name": "etl" }))] {
            let (fake, token) = audited();
            let one = router(&fake);
            let other = if on_two { router(&fake) } else { one.clone() };
            let (first, second) =
                tokio::join!(ask(&one, &token, line, &body, KEY), ask(&other, &token, line, &body, KEY));
            assert!(first.status.is_success(), "{}", first.text);
            assert_eq!(first.text, second.text);
            assert_eq!(caused(&fake, "ci").len(), if line == RESTART { 1 } else { 2 });
        }
    }
}

#[tokio::test]
async fn a_key_belongs_to_one_request_of_one_token() {
    let (fake, token) = audited();
    let other = fake.add_token("other", Role::Admin, Scope::Deployment, None);
    let (api, line) = (router(&fake), "POST /v1/clusters/app/roles");
    let etl = json!({ "name": "etl" });
    // A failure does not use up the key.
    assert_eq!(ask(&api, &token, line, &json!({ "name": "pg_own" }), KEY).await.problem(), "invalid");
    assert_eq!(ask(&api, &token, line, &etl, KEY).await.json()["changed"], true);
    assert_eq!(ask(&api, &token, line, &json!({ "name": "bi" }), KEY).await.problem(), "key_reused");
    assert_eq!(ask(&api, &token, RESTART, &Value::Null, KEY).await.problem(), "key_reused");
    assert_eq!(ask(&api, &other, line, &etl, KEY).await.json()["changed"], false);
    for bad in ["", "two words", &"k".repeat(256)] {
        assert_eq!(ask(&api, &token, RESTART, &Value::Null, &[("idempotency-key", bad)]).await.problem(), "malformed");
    }
    assert_eq!(fake.state().made.len(), 1);
}

#[tokio::test]
async fn an_action_with_an_unknown_outcome_is_continued_under_the_same_id() {
    let (fake, token) = audited();
    fake.state().late.push(Duration::ZERO);
    let line = "POST /v1/clusters/app/snapshots";
    assert_eq!(ask(&router(&fake), &token, line, &Value::Null, KEY).await.problem(), "outcome_unknown");
    ask(&router(&fake), &token, line, &Value::Null, KEY).await;
    let ids = fake.state().asked_by.clone();
    assert!(ids.len() == 2 && ids[0] == ids[1], "{ids:?}");
    assert!(caused(&fake, "ci")[1].ends_with(&format!("id {}: the outcome is unknown", ids[0])));
}

#[tokio::test]
async fn a_request_that_follows_a_running_job_records_no_second_intent() {
    let (fake, token) = audited();
    follow_a_running_job(fake, token).await;
}

#[tokio::test]
async fn the_events_of_a_job_have_its_action_and_id_as_fields() {
    let (fake, token) = audited();
    fake.apply(&pgstead_types::record::Command::BeginOperator { at: pgstead_types::WallTime(0) }).unwrap();
    follow_a_running_job(fake.clone(), token).await;
    let record = fake.record();
    let began = record.events.iter().find(|event| event.kind == "action_began").unwrap();
    let data = crate::view::EventView::new(&record, began).data.unwrap();
    assert_eq!(
        [data.action.as_deref(), data.object.as_deref(), data.job.as_deref(), data.result.as_deref()],
        [Some("take snapshot"), None, Some("01930000-0000-7000-8000-000000000000"), Some("requested")]
    );
}

async fn follow_a_running_job(fake: Arc<Fake>, token: String) {
    fake.state().late.push(Duration::from_secs(3600));
    let (api, line) = (router(&fake), "POST /v1/clusters/app/snapshots");
    let body = json!({ "id": "01930000-0000-7000-8000-000000000000" });
    // The first request hangs in the storage, so the second one answers.
    tokio::select! {
        biased;
        _ = ask(&api, &token, line, &body, &[]) => {}
        _ = ask(&api, &token, line, &body, &[]) => {}
    }
    assert_eq!(fake.state().asked_by.len(), 2);
    let events = caused(&fake, "ci");
    assert!(
        events.len() == 2 && events[0].starts_with("action_began") && !events[1].starts_with("action_began"),
        "{events:?}"
    );
}

/// Serves `fake`, but hangs up instead of answering the first write. Returns a client, and the number of writes that have arrived.
async fn dropping_first_answer(fake: &Arc<Fake>, ca: &Ca) -> (Client, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let servers = vec![format!("https://{}", listener.local_addr().unwrap())];
    let (acceptor, api, writes) = (acceptor(ca), router(fake), Arc::new(AtomicUsize::new(0)));
    let counted = writes.clone();
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let drops = !request.method().is_safe() && counted.fetch_add(1, Ordering::SeqCst) == 0;
        let answer = api.clone().oneshot(request.map(Body::new));
        async move { (!drops).then_some(answer.await.unwrap()).ok_or_else(|| std::io::Error::other("dropped")) }
    });
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let stream = TokioIo::new(acceptor.accept(tcp).await.unwrap());
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service.clone()));
        }
    });
    let profile = Profile { servers, named: Vec::new(), ca_pem: ca.pem.clone(), token: Secret::new(TOKEN) };
    (Client::new(&profile).unwrap(), writes)
}

#[tokio::test]
async fn the_client_repeats_a_write_whose_answer_was_lost() {
    let (fake, _) = audited();
    let before = fake.record().operations.len();
    let (client, writes) = dropping_first_answer(&fake, &ca()).await;
    let accepted = client.restart_cluster("app", None).await.unwrap();
    assert!(fake.record().operations.contains_key(&accepted.operation));
    assert_eq!((writes.load(Ordering::SeqCst), fake.record().operations.len()), (2, before + 1));
}

#[tokio::test]
async fn the_client_does_not_repeat_a_write_if_the_deployment_ignores_keys() {
    let (client, writes) = dropping_first_answer(&Fake::new(1), &ca()).await;
    let error = client.restart_cluster("app", None).await.unwrap_err();
    assert!(matches!(error, ClientError::Lost { .. }), "{error}");
    assert_eq!(writes.load(Ordering::SeqCst), 1);
}
