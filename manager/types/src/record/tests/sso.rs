//! The record's rules for single sign-on: which logins it takes, how many it keeps, and what ends them.

use super::access_tokens::{founded, token};
use super::lock_out::lock_out;
use crate::access::expiry;
use crate::access::sso::{Grant, LOGINS_MAX, LOGINS_PER_PERSON_MAX, Login, Provider, SsoChange, TerminalClient};
use crate::access::tokens::{AccessChange, AccessToken, FOUNDING, Role, Scope};
use crate::projects::ProjectChange;
use crate::record::{Command, OPERATOR, Record, Refusal, SITES};
use crate::{AccessTokenId, WallTime};

const END: i64 = 1000;

fn id(n: u128) -> AccessTokenId {
    AccessTokenId::from_u128(n)
}

fn apply_at(record: &mut Record, at: i64, change: AccessChange) -> Result<(), Refusal> {
    let before = record.clone();
    let applied = record.apply(&Command::Access { at: WallTime(at), change }).map(drop);
    assert!(applied.is_ok() || *record == before, "a refusal has changed the record");
    applied
}

fn change(record: &mut Record, sso: SsoChange) -> Result<(), Refusal> {
    apply_at(record, 0, AccessChange::Sso { sso, by: FOUNDING })
}

fn enable(issuer: &str) -> SsoChange {
    SsoChange::Enable { provider: Provider { issuer: issuer.into(), stamp: "first".into(), ..Provider::default() } }
}

fn map(group: &str, role: Role, projects: &[&str]) -> SsoChange {
    let projects = projects.iter().map(|name| name.to_string()).collect();
    SsoChange::Map { group: group.into(), grant: Grant { role, projects } }
}

/// The group `dba` has the role admin.
fn enabled() -> Record {
    let mut record = Record { form: OPERATOR, ..founded() };
    change(&mut record, enable("https://one")).unwrap();
    change(&mut record, map("dba", Role::Admin, &[])).unwrap();
    record
}

fn login(n: u128, subject: &str) -> AccessToken {
    let login = Some(Login { subject: subject.into(), group: "dba".into() });
    let (expires_at, secret_sha256) = (Some(WallTime(END)), format!("hash {n}"));
    AccessToken { login, expires_at, secret_sha256, ..token(n, Role::Admin, Scope::Deployment) }
}

fn log_in(record: &mut Record, at: i64, token: AccessToken) -> Result<(), Refusal> {
    apply_at(record, at, AccessChange::LogIn { token, stamp: "first".into() })
}

fn has(record: &Record, n: u128) -> bool {
    record.tokens.by_id.contains_key(&id(n))
}

#[test]
fn a_login_needs_the_format_the_present_settings_and_the_rights_of_its_group() {
    assert!(change(&mut Record { form: OPERATOR - 1, ..founded() }, enable("https://one")).is_err());
    let mut record = enabled();
    assert!(apply_at(&mut record, 0, AccessChange::LogIn { token: login(1, "ada"), stamp: "older".into() }).is_err());
    assert!(log_in(&mut record, 0, AccessToken { role: Role::Owner, ..login(1, "ada") }).is_err());
    assert!(log_in(&mut record, 0, AccessToken { login: None, ..login(1, "ada") }).is_err());
    log_in(&mut record, 0, login(1, "ada")).unwrap();
    assert!(expiry::findings(&record.tokens, WallTime(0)).is_empty());
}

#[test]
fn options_that_an_older_node_would_drop_wait_for_their_format() {
    let terminal_client = Some(TerminalClient { id: "terminal".into(), secret: None });
    for provider in
        [Provider { terminal_client, ..Provider::default() }, Provider { no_groups_scope: true, ..Provider::default() }]
    {
        let sso = SsoChange::Enable { provider };
        assert!(change(&mut enabled(), sso.clone()).is_err(), "{sso:?}");
        change(&mut Record { form: SITES, ..enabled() }, sso).unwrap();
    }
}

#[test]
fn a_provider_without_the_newer_options_keeps_its_stored_form() {
    let stored = serde_json::json!({ "issuer": "https://one", "client_id": "pgstead", "client_secret": null, "ca_pem": null,
        "groups_claim": "groups", "scopes": [], "ttl_s": 60, "stamp": "first" });
    let provider: Provider = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::json!(provider), stored);
}

#[test]
fn logins_are_bounded_for_each_person_and_in_all_and_leave_room_for_tokens() {
    let mut record = enabled();
    for n in 1..=50 {
        log_in(&mut record, 0, login(n, "ada")).unwrap();
    }
    assert!(record.tokens.by_id.len() == LOGINS_PER_PERSON_MAX + 1 && has(&record, 41) && !has(&record, 40));
    for n in 100..(100 + LOGINS_MAX - LOGINS_PER_PERSON_MAX) as u128 {
        record.tokens.by_id.insert(id(n), login(n, &n.to_string()));
    }
    assert!(log_in(&mut record, 0, login(5000, "bob")).unwrap_err().to_string().contains("maximum"));
    log_in(&mut record, 0, login(5001, "ada")).unwrap();
    let create = AccessChange::Create { token: token(5002, Role::Viewer, Scope::Deployment), by: FOUNDING };
    apply_at(&mut record, 0, create).unwrap();
    log_in(&mut record, END, AccessToken { expires_at: Some(WallTime(2 * END)), ..login(5003, "bob") }).unwrap();
    assert_eq!(Vec::from_iter(record.tokens.by_id.keys().copied()), [FOUNDING, id(5002), id(5003)]);
}

#[test]
fn a_login_and_its_children_end_with_its_rights() {
    for (sso, stays) in [
        (SsoChange::Disable, false),
        (SsoChange::Unmap { group: "dba".into() }, false),
        (map("dba", Role::Viewer, &[]), false),
        (enable("https://two"), false),
        (enable("https://one"), true),
        (map("other", Role::Viewer, &[]), true),
    ] {
        let mut record = enabled();
        log_in(&mut record, 0, login(1, "ada")).unwrap();
        let child = AccessToken { expires_at: Some(WallTime(END)), ..token(2, Role::Viewer, Scope::Deployment) };
        apply_at(&mut record, 0, AccessChange::Create { token: child, by: id(1) }).unwrap();
        change(&mut record, sso.clone()).unwrap();
        assert_eq!([has(&record, 1), has(&record, 2)], [stays; 2], "{sso:?}");
    }
}

#[test]
fn a_login_neither_gets_a_longer_life_nor_ties_other_tokens_to_its_own() {
    let mut record = enabled();
    log_in(&mut record, 0, login(1, "ada")).unwrap();
    let rotate = |id, by| AccessChange::Rotate { id, secret_sha256: "11".into(), expires_at: Some(WallTime(END)), by };
    assert!(apply_at(&mut record, 0, rotate(id(1), FOUNDING)).is_err());
    assert!(apply_at(&mut record, 0, rotate(FOUNDING, id(1))).is_err());
}

#[test]
fn a_person_gets_the_highest_role_of_each_scope_and_a_deleted_project_grants_nothing() {
    let mut record = enabled();
    let project = |change| Command::Project { at: WallTime(0), change };
    assert!(change(&mut record, map("shop", Role::Owner, &["shop"])).is_err());
    record.apply(&project(ProjectChange::Create { name: "shop".into(), quotas: Default::default() })).unwrap();
    change(&mut record, map("shop", Role::Owner, &["shop"])).unwrap();
    change(&mut record, map("support", Role::Operator, &["default", "shop"])).unwrap();
    change(&mut record, map("staff", Role::Viewer, &[])).unwrap();
    let choices = |record: &Record, groups: &str| {
        let groups = Vec::from_iter(groups.split(' ').map(String::from));
        let all = record.tokens.sso.as_ref().unwrap().choices(&groups);
        Vec::from_iter(all.iter().map(|choice| format!("{} {}", choice.role, choice.project.unwrap_or("*"))))
    };
    assert_eq!(choices(&record, "support shop staff"), ["viewer *", "owner shop", "operator default"]);
    assert_eq!(choices(&record, "shop dba staff"), ["admin *"]);
    assert!(choices(&record, "DBA guests").is_empty());
    record.apply(&project(ProjectChange::Delete { name: "shop".into() })).unwrap();
    assert_eq!(choices(&record, "support shop"), ["operator default"]);
}

#[test]
fn after_a_lock_out_logins_are_exposed_until_the_provider_is_set_again() {
    let mut record = enabled();
    lock_out(&mut record, 2).unwrap();
    log_in(&mut record, 0, login(1, "ada")).unwrap();
    assert!(record.is_token_exposed(id(1)));
    let provider = Provider { issuer: "https://one".into(), stamp: "second".into(), ..Provider::default() };
    change(&mut record, SsoChange::Enable { provider }).unwrap();
    assert!(record.exposed(WallTime(0)).iter().any(|entry| entry.id() == "sso:provider"), "an exposed token set it");
}
