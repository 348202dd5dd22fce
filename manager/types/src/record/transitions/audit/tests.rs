//! The sender, the key and the deferred events of requests, as the record keeps them.

use crate::access::audit::{Action, AuditChange, DeferredEvent, Requester, RetryKey};
use crate::access::retries::{KeptAnswer, Progress, RETRIES_MAX, request_sha256};
use crate::codes::EventKind;
use crate::ids::{AccessTokenId, ClusterId};
use crate::record::{Command, Record};
use crate::time::WallTime;
use uuid::Uuid;

fn by(token: u128) -> Requester {
    let id = Some(AccessTokenId::from_u128(token));
    Requester { name: format!("t{token}"), token: id, address: Some([10, 0, 0, 7].into()), request_id: "r".into() }
}

fn requested(token: u128, key: &str, attempt: u128, progress: Progress) -> Command {
    let retry = RetryKey { key: key.into(), request_sha256: "h".into(), attempt: Uuid::from_u128(attempt), progress };
    let change = AuditChange::Note { kind: "noted".into(), message: key.into(), cluster: None, action: None };
    let command = Box::new(Command::Audit { at: WallTime(1), change });
    Command::Requested { by: by(token), retry: Some(retry), command }
}

fn done(body: &str) -> Progress {
    Progress::Done { answer: Some(KeptAnswer { status: 200, body: body.into() }) }
}

fn progress(record: &Record, key: &str) -> Option<Progress> {
    record.retries.get(by(1).token, key).map(|kept| kept.progress.clone())
}

#[test]
fn a_second_run_under_the_same_key_is_refused_but_another_token_may_use_the_key() {
    let mut record = Record::default();
    record.apply(&requested(1, "k", 1, done("first"))).unwrap();
    assert_eq!(record.events[0].by, Some(by(1)));
    let before = record.clone();
    record.apply(&requested(1, "k", 2, done("second"))).unwrap_err();
    assert_eq!(record, before);
    record.apply(&requested(2, "k", 3, done("other"))).unwrap();
    assert_eq!(progress(&record, "k"), Some(done("first")));
}

#[test]
fn a_later_entry_of_a_run_keeps_the_answer_and_a_failed_action_frees_the_key() {
    let mut record = Record::default();
    record.apply(&requested(1, "k", 1, done("first"))).unwrap();
    record.apply(&requested(1, "k", 1, Progress::Done { answer: None })).unwrap();
    assert_eq!(progress(&record, "k"), Some(done("first")));
    record.apply(&requested(1, "drop", 2, Progress::Begun)).unwrap();
    assert_eq!(progress(&record, "drop"), Some(Progress::Begun));
    record.apply(&requested(1, "drop", 2, Progress::Failed)).unwrap();
    assert_eq!(progress(&record, "drop"), None);
}

#[test]
fn the_last_thousand_keys_are_kept_and_survive_a_snapshot() {
    let mut record = Record::default();
    for n in 0..=RETRIES_MAX {
        record.apply(&requested(1, &n.to_string(), 1, done("{}"))).unwrap();
    }
    assert_eq!((progress(&record, "0"), progress(&record, "1")), (None, Some(done("{}"))));
    assert_eq!(serde_json::from_value::<Record>(serde_json::to_value(&record).unwrap()).unwrap(), record);
}

#[test]
fn reads_and_refusals_make_one_event_a_minute_also_if_delivered_twice() {
    let read = |second: i64, token, cluster, role: &str| {
        DeferredEvent::password_read(WallTime(second * 1000), ClusterId::from_u128(cluster), role, by(token))
    };
    let refusal = |second, path: &str| DeferredEvent { kind: EventKind::RequestRefused, ..read(second, 1, 1, path) };
    let new = [read(0, 1, 1, "app"), read(1, 2, 1, "app"), read(2, 1, 2, "app"), read(3, 1, 1, "etl"), refusal(4, "a")];
    let later = [read(59, 1, 1, "app"), refusal(59, "b"), read(60, 1, 1, "app")];
    let deferred = AuditChange::Deferred { events: new.into_iter().chain(later).collect() };
    let (mut record, command) = (Record::default(), Command::Audit { at: WallTime(999_000), change: deferred });
    record.apply(&command).unwrap();
    record.apply(&command).unwrap();
    let seconds: Vec<i64> = record.events.iter().map(|event| event.at.0 / 1000).collect();
    assert_eq!(seconds, [0, 1, 2, 3, 4, 60]);
    assert_eq!(record.events[1].by, Some(by(2)));
    assert_eq!(record.events[3].message, "the password of role etl was read");
}

#[test]
fn an_action_is_a_field_of_its_event_but_not_in_an_older_format() {
    let (at, action) = (WallTime(1), Some(Action::refused("GET /v1/nodes".into())));
    let note =
        AuditChange::Note { kind: "noted".into(), message: String::new(), cluster: None, action: action.clone() };
    let read = DeferredEvent::password_read(at, ClusterId::from_u128(1), "app", by(1));
    let deferred = AuditChange::Deferred { events: vec![DeferredEvent { action: action.clone(), ..read }] };
    for change in [note, deferred] {
        for (begin, expected) in [(Command::BeginRights { at }, None), (Command::BeginOperator { at }, action.clone())]
        {
            let mut record = Record::default();
            record.apply(&begin).unwrap();
            record.apply(&Command::Audit { at, change: change.clone() }).unwrap();
            assert_eq!(record.events.back().unwrap().data.as_ref().and_then(|data| data.action.clone()), expected);
        }
    }
}

#[test]
fn the_hash_of_a_request_tells_its_parts_apart() {
    assert_ne!(request_sha256(&[b"ab", b"c"]), request_sha256(&[b"a", b"bc"]));
}
