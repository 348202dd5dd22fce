//! `/v1/events` beyond the record's 1000 events: the journal, the filters, the scope, and gaps.

use super::audit::{ask, audited};
use super::{get, router};
use crate::Backend;
use crate::fake::{APP, Fake, member};
use crate::view::EventsView;
use pgstead_types::access::audit::{AuditChange, Requester};
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::{ClusterChange, Command, EventRecord};
use pgstead_types::{OperationId, WallTime};
use serde_json::{Value, json};
use std::sync::Arc;

/// Adds 1500 events, one a second from 1970 on. Every hundredth is by `ann`, about `app`. The journal has all events.
pub(super) fn with_history() -> Arc<Fake> {
    let (fake, _) = audited();
    let mut journal: Vec<EventRecord> = fake.record().events.iter().map(|event| EventRecord::clone(event)).collect();
    for second in 0..1500 {
        let (name, cluster) = if second % 100 == 0 { ("ann", Some(APP)) } else { ("bob", None) };
        let change = AuditChange::Note { kind: "noted".into(), message: second.to_string(), cluster, action: None };
        let by = Requester { name: name.into(), token: None, address: None, request_id: String::new() };
        let command = Box::new(Command::Audit { at: WallTime(second * 1000), change });
        fake.apply(&Command::Requested { by, retry: None, command }).unwrap();
        journal.push(EventRecord::clone(fake.record().events.back().unwrap()));
    }
    fake.state().journal = journal;
    fake
}

async fn page(fake: &Arc<Fake>, query: &str) -> EventsView {
    let answer = get(&router(fake), &format!("/v1/events?{query}")).await;
    serde_json::from_str(&answer.text).unwrap_or_else(|_| panic!("{}", answer.text))
}

fn messages(view: &EventsView) -> Vec<&str> {
    view.events.iter().map(|event| event.message.as_str()).collect()
}

#[tokio::test]
async fn a_search_and_an_old_cursor_read_the_journal_and_a_plain_list_does_not() {
    let fake = with_history();
    let plain = page(&fake, "limit=1000").await;
    assert_eq!((messages(&plain)[0], plain.events.len(), plain.missed, plain.more), ("500", 1000, 0, false));
    let first = page(&fake, "by=ann&limit=2").await;
    assert_eq!((messages(&first), first.more), (vec!["0", "100"], true));
    let rest = page(&fake, &format!("by=ann&after={}", first.next_after.unwrap())).await;
    assert_eq!((messages(&rest)[0], rest.events.len(), rest.missed, rest.more), ("200", 13, 0, false));
    let recent = page(&fake, "by=ann&since=1970-01-01T00:05:00Z&limit=1").await;
    assert_eq!((messages(&recent), recent.missed), (vec!["300"], 0));
    assert!(page(&fake, "by=ann&since=7d").await.events.is_empty());
    assert_eq!(page(&fake, "after=0&limit=1").await.events[0].sequence, 1);
    assert!(get(&router(&fake), "/v1/events?since=yesterday").await.detail().contains("such as 12h or 7d"));
}

#[tokio::test]
async fn the_newest_events_are_paged_backwards_into_the_journal() {
    let fake = with_history();
    let newest = page(&fake, "last=2").await;
    assert_eq!((messages(&newest), newest.next_after), (vec!["1498", "1499"], Some(fake.record().next_event - 1)));
    let mut older = page(&fake, "last=4&by=ann&kinds=noted").await;
    let mut all = older.events.clone();
    while let Some(before) = older.next_before {
        older = page(&fake, &format!("last=4&by=ann&kinds=noted&before={before}")).await;
        all.splice(..0, older.events.clone());
    }
    assert_eq!(all, page(&fake, "by=ann").await.events);
    assert_eq!(all.len(), 15);
    let recent = page(&fake, "last=100&by=ann&since=1970-01-01T00:05:00Z").await;
    assert_eq!((messages(&recent)[0], recent.events.len(), recent.next_before), ("300", 12, None));
    for query in ["last=0", "last=1&after=0", "before=5&wait=1s"] {
        assert_eq!(get(&router(&fake), &format!("/v1/events?{query}")).await.problem(), "malformed", "{query}");
    }
}

#[tokio::test]
async fn a_gap_in_the_journal_is_told_but_the_jump_of_a_recovery_is_not() {
    let fake = with_history();
    fake.state().journal.retain(|event| !(50..80).contains(&event.sequence));
    assert_eq!(page(&fake, "after=0&by=ann").await.missed, 30);
    assert_eq!(page(&fake, "before=99999&by=ann").await.missed, 30, "a search backwards passes the same gap");
    assert_eq!(page(&fake, "before=90&last=5").await.missed, 0, "the page ends before the gap");
    let after = fake.record().next_event - 1;
    let (recovery, node) = (pgstead_types::RecoveryId::from_u128(1), crate::fake::node(1));
    let (by, lost) = ("root".to_string(), Default::default());
    fake.apply(&Command::RecoverQuorum { at: WallTime(0), recovery, node, by, lost, skips_events: true }).unwrap();
    let view = page(&fake, &format!("after={after}")).await;
    assert_eq!((view.events[0].kind.as_str(), view.missed), ("quorum_recovered", 0));
    assert_eq!(page(&fake, "last=100").await.missed, 0);
}

#[tokio::test]
async fn a_token_for_one_cluster_sees_only_that_cluster() {
    let fake = with_history();
    let token = fake.add_token("team", Role::Viewer, Scope::Cluster { ids: [APP].into() }, None);
    let api = router(&fake);
    ask(&api, crate::fake::TOKEN, "POST /v1/clusters", &json!({ "name": "other", "members": 1 }), &[]).await;
    let list = async |query: &str| ask(&api, &token, &format!("GET /v1/events?{query}"), &Value::Null, &[]).await;
    let seen = list("after=0").await.json()["events"].as_array().unwrap().clone();
    assert!(seen.len() >= 15 && seen.iter().all(|event| event["cluster"] == APP.to_string()), "{seen:?}");
    assert_eq!(list("by=bob").await.json()["events"], json!([]));
    assert_eq!(list("cluster=other").await.problem(), "not_found");
    assert_eq!(list("cluster=other&since=1d").await.json()["events"], json!([]));
}

#[tokio::test]
async fn the_events_of_a_deleted_cluster_keep_its_name() {
    let (fake, _) = audited();
    fake.change(ClusterChange::RequestDelete { operation: OperationId::from_u128(77) }).unwrap();
    for number in 1..=3 {
        fake.change(ClusterChange::NoteRemoved { member: member(number) }).unwrap();
    }
    assert!(fake.record().clusters.is_empty());
    let last = page(&fake, "cluster=app").await.events.pop().unwrap();
    assert_eq!((last.kind.as_str(), last.cluster_name.as_deref()), ("cluster_deleted", Some("app")));
    assert_eq!(get(&router(&fake), "/v1/events?cluster=never").await.problem(), "not_found");
}
