//! The record's rules for access tokens: who may make, rotate and revoke which token, and how scopes grow.

use super::{APP, confirmed, fork_of};
use crate::access::audit::Requester;
use crate::access::expiry;
use crate::access::tokens::{AccessChange, AccessToken, FOUNDING, Presented, Role, Scope, TOKENS_MAX};
use crate::record::{Command, Deployment, Record, Refusal};
use crate::{AccessTokenId, NodeId, Severity, TokenId, WallTime};

const DAY: i64 = 24 * 3600 * 1000;

fn id(n: u128) -> AccessTokenId {
    AccessTokenId::from_u128(n)
}

pub(super) fn founded() -> Record {
    let mut record = confirmed();
    record.deployment = Some(Deployment {
        id: Default::default(),
        created_at: WallTime(0),
        ca_cert_pem: String::new(),
        ca_key_pem: Default::default(),
        admin_token_sha256: Presented::of("first").sha256,
        port_first: 6000,
        port_last: 6999,
        more_ports: Vec::new(),
        lease_ms: 10_000,
    });
    record
}

pub(in crate::record) fn token(n: u128, role: Role, scope: Scope) -> AccessToken {
    AccessToken {
        id: id(n),
        name: format!("t{n}"),
        role,
        scope,
        secret_sha256: "00".into(),
        created_at: WallTime(0),
        expires_at: Some(WallTime(90 * DAY)),
        parents: Default::default(),
        recovered_on: None,
        login: None,
    }
}

fn admin(n: u128) -> AccessToken {
    token(n, Role::Admin, Scope::Deployment)
}

fn of_app(n: u128) -> AccessToken {
    token(n, Role::Owner, Scope::Cluster { ids: [APP].into() })
}

fn apply_at(record: &mut Record, at: i64, change: AccessChange) -> Result<(), Refusal> {
    let before = record.clone();
    let applied = record.apply(&Command::Access { at: WallTime(at), change }).map(drop);
    assert!(applied.is_ok() || *record == before, "a refusal has changed the record");
    applied
}

fn create(record: &mut Record, token: AccessToken, by: u128) -> Result<(), Refusal> {
    apply_at(record, 0, AccessChange::Create { token, by: id(by) })
}

fn rotate(record: &mut Record, n: u128, days: i64, by: u128) -> Result<(), Refusal> {
    let expires_at = Some(WallTime(days * DAY));
    apply_at(record, 0, AccessChange::Rotate { id: id(n), secret_sha256: "11".into(), expires_at, by: id(by) })
}

fn revoke(record: &mut Record, n: u128, by: u128) -> Result<(), Refusal> {
    apply_at(record, 0, AccessChange::Revoke { id: id(n), by: id(by) })
}

fn names(record: &Record) -> Vec<String> {
    record.access_tokens().by_id.values().map(|token| token.name.clone()).collect()
}

#[test]
fn the_first_token_works_until_it_is_revoked_and_root_can_replace_it() {
    let mut record = founded();
    let works =
        |record: &Record| record.access_tokens().by_id.values().any(|token| token.accepts(&Presented::of("first")));
    assert!(works(&record) && record.tokens.by_id.is_empty());
    create(&mut record, admin(1), 0).unwrap();
    assert!(works(&record));
    revoke(&mut record, 0, 0).unwrap();
    assert!(names(&record).is_empty() && record.join_tokens.values().all(|token| token.used_by.is_some()));
    let recover = |node| AccessChange::Recover { token: Presented { id: id(7), sha256: "22".into() }, node };
    assert!(apply_at(&mut record, 0, recover(NodeId::from_u128(99))).is_err(), "only a node may");
    apply_at(&mut record, 0, recover(NodeId::from_u128(1))).unwrap();
    assert_eq!(names(&record), ["recovered-00000007"]);
    assert!(!works(&record));
}

#[test]
fn a_token_makes_none_that_is_stronger_wider_or_longer_lived() {
    let mut record = founded();
    create(&mut record, of_app(1), 0).unwrap();
    let never = AccessToken { expires_at: None, ..of_app(2) };
    let later = AccessToken { expires_at: Some(WallTime(90 * DAY + 1)), ..of_app(2) };
    for asked in [admin(2), token(2, Role::Viewer, Scope::Deployment), never, later] {
        assert!(create(&mut record, asked.clone(), 1).is_err(), "{asked:?}");
    }
    assert!(rotate(&mut record, 1, 91, 1).is_err(), "it cannot prolong itself");
    assert!(revoke(&mut record, 0, 1).is_err() && rotate(&mut record, 0, 1, 1).is_err());
    create(&mut record, of_app(2), 1).unwrap();
    assert!(rotate(&mut record, 1, 90, 2).is_err(), "a child would become its parent's parent");
    rotate(&mut record, 1, 180, 0).unwrap();
}

#[test]
fn a_revocation_ends_descendants_and_their_join_tokens_and_refuses_their_pending_requests() {
    let mut record = founded();
    for (n, by) in [(1, 0), (2, 1), (3, 2), (4, 0)] {
        create(&mut record, admin(n), by).unwrap();
    }
    let join = |n: u128| AccessChange::AddJoinToken {
        id: TokenId::from_u128(500 + n),
        secret_sha256: "33".into(),
        expires_at: WallTime(DAY),
        by: id(n),
    };
    apply_at(&mut record, 0, join(3)).unwrap();
    apply_at(&mut record, 0, join(4)).unwrap();
    revoke(&mut record, 1, 4).unwrap();
    assert_eq!(names(&record), ["admin", "t4"]);
    assert_eq!(Vec::from_iter(record.join_tokens.keys().copied()), [TokenId::from_u128(504)]);
    assert!(create(&mut record, admin(5), 2).is_err() && apply_at(&mut record, 0, join(3)).is_err());
}

#[test]
fn a_rotated_token_ends_with_the_token_that_learned_its_secret() {
    let mut record = founded();
    for (n, by) in [(1, 0), (2, 0), (3, 1), (4, 3)] {
        create(&mut record, admin(n), by).unwrap();
    }
    rotate(&mut record, 3, 90, 2).unwrap();
    let mut other = record.clone();
    revoke(&mut other, 2, 0).unwrap();
    assert_eq!(names(&other), ["admin", "t1"]);
    // The holder of t1 knew the old secret of t3, and may have made t4 with it.
    revoke(&mut record, 1, 0).unwrap();
    assert_eq!(names(&record), ["admin", "t2", "t3"]);
}

#[test]
fn a_full_list_refuses_new_tokens_but_not_root_and_makes_room_by_expiry() {
    let mut record = founded();
    record.tokens.by_id.extend((1..TOKENS_MAX as u128).map(|n| (id(n), admin(n))));
    assert!(create(&mut record, admin(5000), 0).unwrap_err().to_string().contains("maximum"));
    let token = Presented { id: id(6000), sha256: "22".into() };
    apply_at(&mut record, 0, AccessChange::Recover { token, node: NodeId::from_u128(1) }).unwrap();
    apply_at(&mut record, 121 * DAY, AccessChange::Create { token: admin(5000), by: FOUNDING }).unwrap();
    assert_eq!(names(&record).len(), 3);
}

#[test]
fn a_fork_joins_only_the_scope_of_the_token_that_made_it() {
    let mut record = founded();
    create(&mut record, of_app(1), 0).unwrap();
    create(&mut record, of_app(2), 0).unwrap();
    let (cluster, forked) = fork_of(&record);
    let fork = cluster.id;
    let command = Box::new(Command::ForkCluster { at: WallTime(9), cluster: Box::new(cluster), forked });
    let by = Requester { name: "t1".into(), token: Some(id(1)), address: None, request_id: "r".into() };
    record.apply(&Command::Requested { by, retry: None, command }).unwrap();
    assert_eq!([1, 2].map(|n| record.tokens.by_id[&id(n)].scope.contains(fork)), [true, false]);
}

#[test]
fn the_finding_comes_fourteen_days_before_the_expiry() {
    let mut record = founded();
    create(&mut record, of_app(1), 0).unwrap();
    let found = |record: &Record, now: i64| {
        Vec::from_iter(expiry::findings(&record.tokens, WallTime(now)).iter().map(|one| (one.severity, one.cluster)))
    };
    assert_eq!(found(&record, 76 * DAY - 1), []);
    assert_eq!(found(&record, 76 * DAY), [(Severity::Warning, Some(APP)), (Severity::Warning, None)]);
    assert_eq!(found(&record, 90 * DAY), []);
    rotate(&mut record, 1, 2, 0).unwrap();
    assert_eq!(found(&record, 0)[0].0, Severity::Info, "a token for two days is meant to expire");
}

#[test]
fn events_of_tokens_get_their_fields_only_in_the_format_for_rights() {
    let mut record = founded();
    record.form = crate::record::RUNTIMES;
    create(&mut record, of_app(1), 0).unwrap();
    create(&mut record, of_app(2), 1).unwrap();
    revoke(&mut record, 1, 0).unwrap();
    let last = record.events.back().unwrap();
    assert_eq!((last.message.as_str(), &last.data), ("token t1 was revoked (descendants: 1, join tokens: 0)", &None));
}
