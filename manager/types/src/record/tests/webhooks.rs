//! The record's rules for webhooks: who may change them, what ends them, and which progress is taken.

use super::access_tokens::{founded, token};
use super::lock_out::lock_out;
use super::*;
use crate::access::audit::Requester;
use crate::access::tokens::{AccessChange, FOUNDING, Role, Scope};
use crate::ids::{AccessTokenId, WebhookId};
use crate::webhooks::recorded::{Failing, NewWebhook, Progress, WEBHOOKS_MAX, WebhookChange};

const DAY: i64 = 24 * 3600 * 1000;
const PAGER: WebhookId = WebhookId::from_u128(1);
const OWNER: AccessTokenId = AccessTokenId::from_u128(1);
const PEER: AccessTokenId = AccessTokenId::from_u128(2);

fn new(n: u128, by: AccessTokenId) -> NewWebhook {
    NewWebhook {
        id: WebhookId::from_u128(n),
        name: format!("w{n}"),
        url: Secret::new("https://hooks.example/hunter2"),
        private: false,
        kinds: BTreeSet::new(),
        cluster: None,
        secret: Secret::new(format!("whsec_{n}")),
        by,
    }
}

fn apply(record: &mut Record, change: WebhookChange) -> Result<(), Refusal> {
    let before = record.clone();
    let applied = record.apply(&Command::Webhook { at: WallTime(0), change }).map(drop);
    assert!(applied.is_ok() || *record == before, "a refusal has changed the record");
    applied
}

/// Two owners of `app`. The first one has the webhook `w1`.
fn with_webhook() -> Record {
    let mut record = founded();
    assert!(apply(&mut record, WebhookChange::Add(new(1, FOUNDING))).is_err(), "an older voter may still run");
    record.apply(&Command::BeginConsole { at: WallTime(0) }).unwrap();
    for n in [1, 2] {
        let token = token(n, Role::Owner, Scope::Cluster { ids: [APP].into() });
        record
            .apply(&Command::Access { at: WallTime(0), change: AccessChange::Create { token, by: FOUNDING } })
            .unwrap();
    }
    apply(&mut record, WebhookChange::Add(new(1, OWNER))).unwrap();
    record
}

fn rotate(url: Option<&str>, by: AccessTokenId) -> WebhookChange {
    WebhookChange::Rotate { id: PAGER, secret: Secret::new("whsec_new"), url: url.map(Secret::new), by }
}

fn save(record: &mut Record, progress: Progress) -> Progress {
    apply(record, WebhookChange::SaveProgress([(PAGER, progress)].into())).unwrap();
    record.webhooks[&PAGER].progress.clone()
}

fn codes(record: &Record, now: i64) -> Vec<String> {
    record.webhook_findings(WallTime(now)).into_iter().map(|finding| finding.code.to_string()).collect()
}

#[test]
fn an_owner_reaches_neither_private_addresses_nor_the_webhooks_of_others() {
    let mut record = with_webhook();
    assert!(apply(&mut record, WebhookChange::Add(NewWebhook { private: true, ..new(2, OWNER) })).is_err());
    apply(&mut record, WebhookChange::Add(NewWebhook { private: true, ..new(2, FOUNDING) })).unwrap();
    assert_eq!([OWNER, FOUNDING].map(|by| record.webhooks_managed_by(by).len()), [1, 2]);
    assert!(apply(&mut record, WebhookChange::Remove { id: WebhookId::from_u128(2), by: OWNER }).is_err());
    assert!(apply(&mut record, rotate(Some("https://peer.example/"), PEER)).is_err());
    apply(&mut record, rotate(None, PEER)).unwrap();
    apply(&mut record, rotate(Some("https://new.example/hunter2"), OWNER)).unwrap();
    let events = serde_json::to_string(&record.events.iter().map(|event| &event.message).collect::<Vec<_>>()).unwrap();
    assert!(
        events.contains("https://new.example") && !events.contains("hunter2") && !events.contains("whsec_"),
        "{events}"
    );
}

#[test]
fn names_are_unique_and_the_list_is_bounded() {
    let mut record = with_webhook();
    let twin = NewWebhook { name: "w1".into(), ..new(2, OWNER) };
    assert!(matches!(apply(&mut record, WebhookChange::Add(twin)), Err(Refusal::Exists { .. })));
    let added = (2..200).take_while(|n| apply(&mut record, WebhookChange::Add(new(*n, OWNER))).is_ok()).count();
    assert_eq!(added, WEBHOOKS_MAX - 1);
}

#[test]
fn the_old_secret_signs_for_one_more_day() {
    let mut record = with_webhook();
    apply(&mut record, rotate(None, OWNER)).unwrap();
    let signing = |now| Vec::from_iter(record.webhooks[&PAGER].secrets(WallTime(now)).map(Secret::expose));
    assert_eq!((signing(DAY - 1), signing(DAY)), (vec!["whsec_new", "whsec_1"], vec!["whsec_new"]));
}

#[test]
fn saving_progress_is_no_event_and_never_undoes_a_replay() {
    let mut record = with_webhook();
    let (start, end) = (record.webhooks[&PAGER].progress.clone(), record.next_event);
    assert_eq!(start.next, end);
    assert_eq!(save(&mut record, Progress { next: end - 1, ..start.clone() }), start);
    assert_eq!(record.next_event, end);
    apply(&mut record, WebhookChange::Replay { id: PAGER, next: Some(1), by: OWNER }).unwrap();
    assert_eq!(save(&mut record, start.clone()).next, 1);
    assert!(apply(&mut record, WebhookChange::Disable { id: PAGER, progress: start.clone() }).is_err());
    assert_eq!(save(&mut record, Progress { round: 1, ..start }).next, end);
}

#[test]
fn a_webhook_that_does_not_deliver_has_a_finding() {
    let mut record = with_webhook();
    let failing = Some(Failing { since: WallTime(0), why: "the receiver answered 503".into() });
    let progress = Progress { failing, ..record.webhooks[&PAGER].progress.clone() };
    save(&mut record, progress.clone());
    assert!(codes(&record, 29_999).is_empty());
    assert_eq!(codes(&record, 30_000), ["webhook_failing"]);
    apply(&mut record, WebhookChange::Disable { id: PAGER, progress }).unwrap();
    assert_eq!(codes(&record, 0), ["webhook_stopped"]);
    apply(&mut record, WebhookChange::Replay { id: PAGER, next: None, by: OWNER }).unwrap();
    assert!(codes(&record, 90 * DAY - 1).is_empty());
    assert_eq!(codes(&record, 90 * DAY), ["webhook_stopped"], "the token has expired");
}

#[test]
fn a_webhook_ends_with_its_token() {
    let mut record = with_webhook();
    apply(&mut record, WebhookChange::Add(new(2, PEER))).unwrap();
    record
        .apply(&Command::Access { at: WallTime(0), change: AccessChange::Revoke { id: OWNER, by: FOUNDING } })
        .unwrap();
    assert_eq!(Vec::from_iter(record.webhooks.values().map(|webhook| webhook.name.as_str())), ["w2"]);
    assert_eq!(record.events.back().unwrap().message, "webhook w1 was removed with its token");
    assert!(apply(&mut record, WebhookChange::Add(new(3, OWNER))).is_err());
}

#[test]
fn a_webhook_that_an_exposed_token_adds_is_exposed() {
    let mut record = with_webhook();
    lock_out(&mut record, 2).unwrap();
    let by = Requester { name: "t1".into(), token: Some(OWNER), address: None, request_id: String::new() };
    let change = WebhookChange::Add(NewWebhook { url: Secret::new("https://other.example/"), ..new(2, OWNER) });
    let command = Box::new(Command::Webhook { at: WallTime(0), change });
    record.apply(&Command::Requested { by, retry: None, command }).unwrap();
    let entries = record.exposed(WallTime(0)).into_iter().map(|entry| entry.id());
    assert_eq!(
        Vec::from_iter(entries.filter(|id| id.starts_with("webhook"))),
        ["webhook:w1", "webhook:w2", "webhook_url:w1"]
    );
}

#[test]
fn the_own_hosts_have_every_node_and_every_port_of_pgstead() {
    let mut record = with_webhook();
    record.network.shared_port = Some(5432);
    let own = record.own_hosts();
    assert_eq!((own.addresses.len(), own.ports), (3, vec![5432..=5432, 7480..=7480, 6000..=6999]));
}
