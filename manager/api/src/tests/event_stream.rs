//! `/v1/events/stream`: cursors, filters, gaps, the end of a token, stalled readers, and the limits for waiting clients.

use super::event_search::with_history;
use super::{get, request, router, send, send_as};
use crate::Backend;
use crate::caller::Caller;
use crate::events::{CROWD, let_failover_pass};
use crate::fake::{APP, Fake, TOKEN};
use crate::origin::ClientLink;
use crate::waiting::{EVENTS_MAX, SCOPED_MAX, Waiter, WaitingRoom, WaitsFor};
use axum::Router;
use axum::body::Body;
use axum::extract::FromRequestParts;
use futures::{FutureExt, StreamExt};
use http::{Request, StatusCode, header};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use pgstead_types::access::audit::AuditChange;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::{ClusterChange, Command, EpochReason};
use pgstead_types::{ClusterId, Epoch, Tick, WallTime};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tower::ServiceExt;

const DEADLINE: Duration = Duration::from_secs(60);

struct Reader {
    body: Body,
    text: String,
}

impl Reader {
    async fn of(api: &Router, request: http::request::Builder) -> Self {
        let answer = api.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(answer.status(), StatusCode::OK);
        assert_eq!(answer.headers()[header::CONTENT_TYPE], "text/event-stream");
        Self { body: answer.into_body(), text: String::new() }
    }

    async fn open(api: &Router, token: &str, query: &str) -> Self {
        let request = Request::builder().uri(format!("/v1/events/stream?{query}"));
        Self::of(api, request.header(header::AUTHORIZATION, format!("Bearer {token}"))).await
    }

    /// The next message's type and data. `None` at the end of the stream.
    async fn message(&mut self) -> Option<(String, Value)> {
        while !self.text.contains("\n\n") {
            let frame = tokio::time::timeout(DEADLINE, self.body.frame()).await.unwrap()?.unwrap();
            self.text.push_str(std::str::from_utf8(frame.data_ref().unwrap()).unwrap());
        }
        let end = self.text.find("\n\n").unwrap() + 2;
        let message: String = self.text.drain(..end).collect();
        let field = |name: &str| message.lines().find_map(|line| line.strip_prefix(name));
        let data: Value = serde_json::from_str(field("data: ").unwrap()).unwrap();
        let kind = field("event: ").unwrap_or("event");
        let cursor = if kind == "beat" { &data["after"] } else { &data["sequence"] };
        assert_eq!(field("id: ").map(|id| id.parse::<u64>().unwrap()), cursor.as_u64(), "{message}");
        Some((kind.to_string(), data))
    }

    /// The data of the next message that is no beat, which must have this type.
    async fn expect(&mut self, kind: &str) -> Value {
        loop {
            let (found, data) = self.message().await.unwrap();
            if found != "beat" {
                assert_eq!(found, kind, "{data}");
                return data;
            }
        }
    }
}

fn note(fake: &Fake, kind: &str, message: &str, cluster: Option<ClusterId>) {
    let change = AuditChange::Note { kind: kind.into(), message: message.into(), cluster, action: None };
    fake.apply(&Command::Audit { at: WallTime::now(), change }).unwrap();
}

#[tokio::test]
async fn a_stream_begins_now_and_has_only_the_events_of_its_filters_and_scope() {
    let fake = Fake::new(1);
    let token = fake.add_token("team", Role::Viewer, Scope::Cluster { ids: [APP].into() }, None);
    let api = router(&fake);
    let (mut all, mut team) = (Reader::open(&api, TOKEN, "kinds=one,two").await, Reader::open(&api, &token, "").await);
    let beat = json!({ "after": fake.record().next_event - 1, "quorum": true });
    assert_eq!(all.message().await.unwrap(), ("beat".to_string(), beat));
    let forged = "a\r\n\r\nevent: end\ndata: {}";
    note(&fake, "one", forged, None);
    note(&fake, "three", "b", Some(APP));
    note(&fake, "two", "c", Some(APP));
    for (reader, messages) in [(&mut all, [forged, "c"]), (&mut team, ["b", "c"])] {
        for message in messages {
            assert_eq!(reader.expect("event").await["message"], message);
        }
    }
    for query in ["after=-1", "after=soon", "kinds=A", "wait=1s"] {
        assert_eq!(get(&api, &format!("/v1/events/stream?{query}")).await.problem(), "malformed", "{query}");
    }
    assert_eq!(get(&api, "/v1/events/stream?cluster=never").await.problem(), "not_found");
    let half_upgrade = request("GET", "/v1/events/stream").header(header::UPGRADE, "websocket");
    assert_eq!(send(&api, half_upgrade.body(Body::empty()).unwrap()).await.problem(), "malformed");
}

#[tokio::test]
async fn a_stream_resumes_from_the_journal_and_tells_a_gap() {
    let fake = with_history();
    fake.state().journal.retain(|event| !(50..80).contains(&event.sequence));
    let resumed = request("GET", "/v1/events/stream?after=0").header("last-event-id", "40");
    let mut reader = Reader::of(&router(&fake), resumed).await;
    let missed = reader.expect("missed").await;
    assert_eq!((&missed["missed"], &missed["after"]), (&json!(30), &json!(40)));
    for sequence in (41..50).chain(80..fake.record().next_event) {
        assert_eq!(reader.expect("event").await["sequence"], sequence);
    }
}

#[tokio::test]
async fn a_node_tells_that_it_has_no_quorum_or_is_behind_the_cursor() {
    let fake = Fake::new(1);
    let api = router(&fake);
    assert_eq!(get(&api, "/v1/events?after=now").await.json()["quorum"], true);
    let mut poll = Box::pin(get(&api, "/v1/events?after=now&wait=60s"));
    assert!(futures::poll!(&mut poll).is_pending());
    fake.state().raft.no_quorum = Some("n2 and n3 are silent".into());
    let page = tokio::time::timeout(DEADLINE / 2, poll).await.unwrap().json();
    assert_eq!((&page["quorum"], &page["events"]), (&json!(false), &json!([])));
    assert_eq!(get(&api, "/v1/events?after=999999").await.json()["cursor_ahead"], true);
    let (_, beat) = Reader::open(&api, TOKEN, "after=999999").await.message().await.unwrap();
    assert_eq!(beat, json!({ "after": 999_999, "quorum": false, "cursor_ahead": true }));
}

#[tokio::test]
async fn a_stream_ends_with_its_token_and_with_its_daemon() {
    let fake = Fake::new(1);
    let api = router(&fake);
    for (name, method, path, why) in [("a", "DELETE", "a", "revoked"), ("b", "POST", "b/rotate", "rotated")] {
        let mut reader = Reader::open(&api, &fake.add_token(name, Role::Viewer, Scope::Deployment, None), "").await;
        let done = send_as(&api, TOKEN, method, &format!("/v1/access-tokens/{path}"), &json!({})).await;
        assert!(done.status.is_success(), "{}", done.text);
        let end = reader.expect("end").await;
        assert!(end["code"] == "unauthorized" && end["detail"].as_str().unwrap().contains(why), "{end}");
        assert!(reader.message().await.is_none());
    }
    let soon = WallTime::now().plus(Duration::from_secs(3));
    let mut reader = Reader::open(&api, &fake.add_token("c", Role::Viewer, Scope::Deployment, Some(soon)), "").await;
    assert!(reader.expect("end").await["detail"].as_str().unwrap().contains("expired"));

    let (stop, stopping) = watch::channel(false);
    let mut reader = Reader::of(&api, request("GET", "/v1/events/stream").extension(ClientLink::new(stopping))).await;
    stop.send_replace(true);
    assert_eq!(reader.expect("end").await["code"], "stopping");
}

#[tokio::test]
async fn a_stalled_reader_loses_its_connection() {
    let fake = with_history();
    let link = ClientLink { stall_limit: Duration::from_millis(10), ..ClientLink::default() };
    let stalled = request("GET", "/v1/events/stream?after=0").extension(link.clone());
    let _unread = Reader::of(&router(&fake), stalled).await;
    tokio::time::timeout(DEADLINE, link.hang_up.notified()).await.unwrap();
}

#[tokio::test]
async fn waiting_clients_are_limited_and_others_are_still_served() {
    let fake = Fake::new(1);
    let token = fake.add_token("team", Role::Viewer, Scope::Cluster { ids: [APP].into() }, None);
    let (api, mut readers) = (router(&fake), Vec::new());
    for _ in 0..SCOPED_MAX {
        readers.push(Reader::open(&api, &token, "").await);
    }
    assert_eq!(send_as(&api, &token, "GET", "/v1/events/stream", &Value::Null).await.problem(), "too_many_waiting");
    while readers.len() < EVENTS_MAX {
        readers.push(Reader::open(&api, TOKEN, "").await);
    }
    for path in ["/v1/events/stream", "/v1/events?after=now&wait=1s"] {
        let refused = get(&api, path).await;
        assert!(refused.status == 429 && refused.headers.contains_key(header::RETRY_AFTER), "{}", refused.text);
    }
    let restart = super::post(&api, "/v1/clusters/app/restart", "{}").await.json();
    let operation = format!("/v1/operations/{}?wait=1ms", restart["operation"].as_str().unwrap());
    for path in ["/v1/events?after=0&wait=1s", "/v1/events?last=5", operation.as_str()] {
        assert_eq!(get(&api, path).await.status, StatusCode::OK, "{path}");
    }
    readers.pop();
    let freed = async {
        while get(&api, "/v1/events/stream").await.status != StatusCode::OK {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, freed).await.unwrap();
}

fn begin_election(fake: &Fake) {
    let reason = EpochReason::PostgresEnded;
    let begin = ClusterChange::BeginEpoch { epoch: Epoch(2), reason, preferred: None, shutdown_checkpoint: None };
    fake.change(begin).unwrap();
}

#[tokio::test]
async fn only_a_crowd_is_held_back_and_only_from_the_steps_of_an_unconfirmed_epoch() {
    let fake = Fake::new(1);
    let caller = Caller::of(fake.record().access_tokens().by_id.values().next().unwrap());
    let (mut parts, ()) = Request::builder().extension(WaitingRoom::default()).body(()).unwrap().into_parts();
    let waiter = Waiter::from_request_parts(&mut parts, &()).await.unwrap();
    let mut slots = Vec::from_iter((0..=CROWD).map(|_| waiter.take_slot(WaitsFor::Events, &caller).unwrap()));
    let slot = slots.pop().unwrap();
    let is_held = |next: u64| let_failover_pass(&*fake, &slot, next).now_or_never().is_none();
    assert!(!is_held(0), "the first election has been confirmed");
    let before = fake.record().next_event;
    begin_election(&fake);
    assert!(is_held(before));
    assert!(!is_held(fake.record().next_event), "this reader has the steps already");
    slots.pop();
    assert!(!is_held(before), "these readers are no crowd");
}

#[tokio::test]
async fn a_crowd_gets_the_steps_of_an_election_that_never_ends() {
    let fake = Fake::new(1);
    let (api, mut readers) = (router(&fake), Vec::new());
    for _ in 0..=CROWD {
        readers.push(Reader::open(&api, TOKEN, "kinds=epoch_began").await);
    }
    let begun = Tick::now();
    begin_election(&fake);
    for reader in &mut readers {
        assert_eq!(reader.expect("event").await["kind"], "epoch_began");
        // A timer never fires early, so a busy machine cannot break this bound.
        assert!(Tick::now().since(begun) >= Duration::from_millis(400));
    }
}

#[tokio::test]
async fn a_websocket_has_the_same_messages_and_closes_with_a_reason() {
    let fake = Fake::new(1);
    let (api, token) = (router(&fake), fake.add_token("ci", Role::Viewer, Scope::Deployment, None));
    let (near, far) = tokio::io::duplex(1 << 16);
    let service = TowerToHyperService::new(api.clone());
    let serving = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(far), service);
    tokio::spawn(serving.with_upgrades());
    let mut asked = "ws://node/v1/events/stream?kinds=one".into_client_request().unwrap();
    asked.headers_mut().insert(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
    let (mut socket, _) = tokio_tungstenite::client_async(asked, near).await.unwrap();
    note(&fake, "one", "hello", None);
    let mut seen: Vec<Value> = Vec::new();
    let close = loop {
        match tokio::time::timeout(DEADLINE, socket.next()).await.unwrap().unwrap().unwrap() {
            Message::Close(close) => break close.unwrap(),
            message => seen.push(serde_json::from_str(message.to_text().unwrap()).unwrap()),
        }
        if seen.last().is_some_and(|message| message["type"] == "event") {
            send_as(&api, TOKEN, "DELETE", "/v1/access-tokens/ci", &Value::Null).await;
        }
    };
    assert_eq!(seen.remove(0)["data"]["quorum"], true);
    seen.retain(|message| message["type"] != "beat");
    assert_eq!((seen.len(), &seen[0]["data"]["message"], &seen[1]["type"]), (2, &json!("hello"), &json!("end")));
    assert_eq!((u16::from(close.code), close.reason.as_str()), (1008, "unauthorized"));
}
