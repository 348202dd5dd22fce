//! The list of exposed secrets: every secret of the record has an entry, and the entry goes when the secret changes.

use super::lock_out::{close, lock_out};
use super::*;
use crate::access::audit::Requester;
use crate::access::tokens::{AccessChange, AccessToken, FOUNDING, Presented, Role, Scope};
use crate::backups::Credentials;
use crate::trust::authority::{Rotation, RotationPhase};
use crate::trust::change::TrustChange;
use crate::trust::cluster::OwnCertificate;
use crate::trust::lock_out::FollowUp;
use crate::webhooks::recorded::Webhook;
use std::path::Path;

type Setter = fn(&mut Record, Secret);

/// Each field of the record that holds a secret: the entry that lists it, and a function that sets it.
const LISTED: &[(&str, &str, Setter)] = &[
    ("Deployment.ca_key_pem", "ca:deployment", |record, new| record.deployment.as_mut().unwrap().ca_key_pem = new),
    ("ClusterSecrets.ca_key_pem", "ca:app", |record, new| secrets(record).ca_key_pem = new),
    ("ClusterSecrets.owner_password", "password:app/app", |record, new| secrets(record).owner_password = new),
    ("ClusterSecrets.consumer_password", "password:app/pgstead_consumer", |record, new| {
        secrets(record).consumer_password = Some(new)
    }),
    ("RolePasswords.known", "password:app/erp", |record, new| {
        _ = secrets(record).roles.known.insert("erp".into(), new)
    }),
    ("Rotation.next_key_pem", "ca:app", |record, next_key_pem| {
        let (phase, since) = (RotationPhase::Announced, WallTime(0));
        secrets(record).trust.rotation =
            Some(Rotation { phase, next_cert_pem: "".into(), next_key_pem, since, serial: 0 });
    }),
    ("OwnCertificate.key_pem", "tls_key:app", |record, key_pem| {
        secrets(record).trust.certificate = Some(OwnCertificate { key_pem, ..OwnCertificate::default() });
    }),
    ("ServerAddress.password", "source_login:twin", |record, new| import(record).address.password = Some(new)),
    ("ServerAddress.client_key_pem", "source_login:twin", |record, new| {
        import(record).address.client_key_pem = Some(new)
    }),
    ("Link.secret", "link:eu", |record, new| {
        let link =
            crate::links::Link::for_upgrade(crate::LinkId::from_u128(1), "eu".into(), APP, APP, new, WallTime(0));
        record.links.insert(link.id, link);
    }),
    ("WitnessRecord.key", "witness_key:w", |record, key| {
        record.witness = Some(WitnessRecord { key, ..super::witness::witness() });
    }),
    ("Provider.client_secret", "sso:provider", |record, new| {
        let provider = crate::access::sso::Provider { client_secret: Some(new), ..Default::default() };
        record.tokens.sso = Some(crate::access::sso::Sso { provider, groups: Default::default() });
    }),
    ("TerminalClient.secret", "sso:provider", |record, new| {
        let terminal_client = Some(crate::access::sso::TerminalClient { id: "terminal".into(), secret: Some(new) });
        let provider = crate::access::sso::Provider { terminal_client, ..Default::default() };
        record.tokens.sso = Some(crate::access::sso::Sso { provider, groups: Default::default() });
    }),
    ("Webhook.secret", "webhook:pager", |record, new| webhook(record).secret = new),
    ("Webhook.url", "webhook_url:pager", |record, new| webhook(record).url = new),
    ("RepositoryRecord.key", "repository_key:near", |record, new| repository(record).key = new),
    ("Credentials.secret_access_key", "s3_key:near", |record, secret_access_key| {
        let key = Credentials { access_key_id: "id".into(), secret_access_key, session_token: None };
        repository(record).location.credentials = Some(key);
    }),
];

/// The secrets that are worthless once another one has changed, with the entry that covers them.
const COVERED: &[(&str, &str)] = &[
    ("ClusterSecrets.server_key_pem", "ca:app"),
    ("Credentials.session_token", "s3_key:near"),
    ("RepositoryRecord.wrapped_key", "repository_key:near"),
    ("PreviousSecret.secret", "webhook:pager"),
    ("Forked.verifiers", "sql_passwords:app"),
    ("Restored.verifiers", "sql_passwords:app"),
];

/// The types with secrets that are not part of the record: commands, messages, and borrowed views.
const NOT_RECORDED: &[&str] = &[
    "RouteKeys",
    "Authority",
    "ClusterChange",
    "ClusterRoute",
    "GatewaySigner",
    "NewWebhook",
    "ObjectsAnswer",
    "ObjectsAsked",
    "PasswordHeld",
    "SettingsAsked",
    "Slot",
    "TrustChange",
    "WebhookChange",
    "WebhookUrl",
];

fn secrets(record: &mut Record) -> &mut ClusterSecrets {
    &mut record.clusters.get_mut(&APP).unwrap().secrets
}

fn import(record: &mut Record) -> &mut Import {
    record.imports.entry(APP).or_insert(super::sources::import(APP))
}

fn repository(record: &mut Record) -> &mut RepositoryRecord {
    record.repositories.get_mut("near").unwrap()
}

/// The record's only webhook. The first call adds it.
fn webhook(record: &mut Record) -> &mut Webhook {
    let id = crate::WebhookId::from_u128(1);
    let pager = serde_json::json!({ "id": id, "name": "pager", "url": "", "private": false, "kinds": [], "secret": "",
        "token": FOUNDING, "created_at": 0, "disabled": false, "progress": { "round": 0, "next": 0, "skipped": 0 } });
    record.webhooks.entry(id).or_insert(serde_json::from_value(pager).unwrap())
}

/// A deployment with one cluster and one repository, whose secrets are all empty.
fn deployment() -> Record {
    let mut record = confirmed();
    let deployment = serde_json::json!({ "id": DeploymentId::from_u128(1), "created_at": 0, "ca_cert_pem": "",
        "ca_key_pem": "", "admin_token_sha256": "hash", "port_first": 1, "port_last": 9 });
    record.deployment = Some(serde_json::from_value(deployment).unwrap());
    let near = serde_json::json!({ "id": crate::RepositoryId::from_u128(1), "name": "near", "key": "", "encrypted": true,
        "location": { "url": "s3://bucket/near" } });
    record.repositories.insert("near".into(), serde_json::from_value(near).unwrap());
    record
}

fn entries(record: &Record) -> BTreeSet<String> {
    record.exposed(WallTime(0)).iter().map(Exposed::id).collect()
}

/// Finds the fields and variants of a source file's types that hold a `Secret`, as `Type.field`.
fn secret_fields(source: &str) -> Vec<String> {
    let (mut found, mut inside) = (Vec::new(), None);
    for line in source.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let words: Vec<&str> =
            line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|w| !w.is_empty()).collect();
        let declared = words.iter().position(|word| ["struct", "enum"].contains(word)).and_then(|at| words.get(at + 1));
        let declared = declared.copied().filter(|name| !line.starts_with(' ') && *name != "Secret");
        inside = declared.or(inside);
        if let (Some(of), true) = (inside, words.contains(&"Secret")) {
            let field = words.iter().find(|word| !["pub", "crate", "super"].contains(word)).unwrap();
            found.push(format!("{of}.{field}"));
        }
        if !line.starts_with(' ') && line.ends_with(['}', ';']) {
            inside = None;
        }
    }
    found
}

fn secret_fields_below(directory: &Path) -> Vec<String> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let of = |path: std::path::PathBuf| match path.is_dir() {
        _ if path.file_stem().is_some_and(|name| name == "tests") => Vec::new(),
        true => secret_fields_below(&path),
        false => secret_fields(&std::fs::read_to_string(path).unwrap()),
    };
    paths.flat_map(of).collect()
}

#[test]
fn every_secret_field_of_the_record_has_an_entry() {
    let mut found = secret_fields_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    found.retain(|field| field.split('.').next().is_some_and(|of| !NOT_RECORDED.contains(&of)));
    found.sort();
    let mut known: Vec<&str> = LISTED.iter().map(|line| line.0).chain(COVERED.iter().map(|line| line.0)).collect();
    known.sort_unstable();
    assert_eq!(found, known, "a lock-out must list each secret: add it to record/exposure.rs, and to a table here");

    let mut record = deployment();
    LISTED.iter().for_each(|(field, _, set)| set(&mut record, Secret::new(*field)));
    lock_out(&mut record, 2).unwrap();
    assert!(COVERED.iter().all(|(_, entry)| entries(&record).contains(*entry)), "{:?}", entries(&record));
}

#[test]
fn each_entry_stays_until_its_secret_changes() {
    for (field, entry, set) in LISTED {
        let mut record = deployment();
        set(&mut record, Secret::new("seen"));
        assert!(entries(&record).is_empty());
        lock_out(&mut record, 2).unwrap();
        let mut open = entries(&record);
        assert!(open.remove(*entry), "{field}: {open:?}");
        set(&mut record, Secret::new("changed"));
        assert_eq!(entries(&record), open, "{field}");
        set(&mut record, Secret::new("seen"));
        assert!(entries(&record).contains(*entry), "{field} is back at the value that the intruder knows");
    }
}

#[test]
fn tokens_come_before_the_secrets_that_they_can_read() {
    let mut record = deployment();
    secrets(&mut record).owner_password = Secret::new("seen");
    lock_out(&mut record, 2).unwrap();
    let ids: Vec<String> = record.exposed(WallTime(0)).iter().map(Exposed::id).collect();
    let expected = "raft:n2 unheard:n1 unheard:n3 token:admin joins:n2 connection_strings:n2 password:app/app";
    assert_eq!(ids.join(" "), format!("{expected} sql_passwords:app"));
    record.deployment.as_mut().unwrap().admin_token_sha256 = "other".into();
    assert!(!entries(&record).contains("token:admin"));
}

#[test]
fn secrets_that_pgstead_cannot_see_stay_until_an_operator_closes_them() {
    let mut record = deployment();
    repository(&mut record).location.host_credentials_file = Some("/etc/key".into());
    let ldap = serde_json::json!({ "ldap": { "url": "ldaps://a", "ca": "", "dn": "uid=%u" } });
    record.clusters.get_mut(&APP).unwrap().spec.clients = serde_json::from_value(ldap).unwrap();
    lock_out(&mut record, 2).unwrap();
    let mut closed = Vec::new();
    for entry in record.exposed(WallTime(0)) {
        let Some(done) = entry.follow_up.clone() else { continue };
        assert!(entry.remedy.ends_with(&format!("`pgstead exposure done {}`", entry.id())), "{}", entry.remedy);
        close(&mut record, done.clone()).unwrap();
        assert!(!entries(&record).contains(&entry.id()) && close(&mut record, done).is_err());
        closed.push(entry.id());
    }
    assert_eq!(
        closed.join(" "),
        "joins:n2 connection_strings:n2 sql_passwords:app ldap_passwords:app host_s3_key:near"
    );
}

#[test]
fn a_fork_inherits_the_exposure_of_the_passwords_that_it_copies() {
    let fork = |record: &Record, keeps_passwords: bool, taken: i64| {
        let (mut record, (mut new, forked)) = (record.clone(), fork_of(record));
        if !keeps_passwords {
            new.secrets.owner_password = Secret::new("fresh");
        }
        let forked = Forked { keeps_passwords, taken: WallTime(taken), ..forked };
        record.apply(&Command::ForkCluster { at: WallTime(9000), cluster: Box::new(new), forked }).unwrap();
        entries(&record).into_iter().filter(|entry| entry.contains("twin")).collect::<Vec<_>>()
    };
    let mut record = deployment();
    secrets(&mut record).owner_password = Secret::new("seen");
    lock_out(&mut record, 3).unwrap();
    assert_eq!(fork(&record, true, 5000), ["password:twin/app", "sql_passwords:twin"]);
    assert!(fork(&record, false, 5000).is_empty());
    secrets(&mut record).owner_password = Secret::new("changed");
    close(&mut record, FollowUp::SqlPasswords { cluster: APP }).unwrap();
    assert!(fork(&record, true, 5000).is_empty());
    assert_eq!(fork(&record, true, 5), ["sql_passwords:twin"], "its snapshot is older than the change");
}

fn access(record: &mut Record, change: AccessChange) {
    record.apply(&Command::Access { at: WallTime(0), change }).unwrap();
}

fn rotate(record: &mut Record, id: crate::AccessTokenId, hash: &str, by: crate::AccessTokenId) {
    let expires_at = Some(WallTime(9000));
    access(record, AccessChange::Rotate { id, secret_sha256: hash.into(), expires_at, by });
}

fn recover(record: &mut Record) -> crate::AccessTokenId {
    let id = crate::AccessTokenId::from_u128(9);
    let token = Presented { id, sha256: "recovered".into() };
    access(record, AccessChange::Recover { token, node: NodeId::from_u128(1) });
    id
}

#[test]
fn tokens_that_an_exposed_token_makes_or_rotates_are_exposed() {
    let listed = |record: &Record| Vec::from_iter(entries(record).into_iter().filter(|id| id.starts_with("token:")));
    let mut record = deployment();
    lock_out(&mut record, 2).unwrap();
    let token: AccessToken = super::access_tokens::token(1, Role::Admin, Scope::Deployment);
    let made = token.id;
    access(&mut record, AccessChange::Create { token, by: FOUNDING });
    rotate(&mut record, made, "by its parent", FOUNDING);
    rotate(&mut record, FOUNDING, "by itself", FOUNDING);
    assert_eq!(listed(&record), ["token:admin", "token:t1"]);
    let exposed = record.exposed(WallTime(0));
    assert!(exposed.iter().any(|one| one.id() == "token:t1" && one.remedy.contains("pgstead access recover")));

    let honest = recover(&mut record);
    rotate(&mut record, FOUNDING, "honest", honest);
    assert_eq!(listed(&record), ["token:t1"], "it outlasts the rotation of its parent");
    assert!(record.has_exposed_reader(APP, WallTime(0)) && !record.has_exposed_reader(APP, WallTime(9000)));
    rotate(&mut record, made, "honest too", honest);
    assert!(listed(&record).is_empty() && !record.has_exposed_reader(APP, WallTime(0)));
}

#[test]
fn the_join_token_of_an_exposed_token_is_listed_and_its_use_needs_a_review() {
    let mut record = deployment();
    lock_out(&mut record, 2).unwrap();
    let honest = recover(&mut record);
    for (n, by) in [(1, FOUNDING), (2, honest)] {
        let (id, secret_sha256) = (TokenId::from_u128(n), format!("join {n}"));
        access(&mut record, AccessChange::AddJoinToken { id, secret_sha256, expires_at: WallTime(9000), by });
    }
    let listed = |record: &Record| Vec::from_iter(entries(record).into_iter().filter(|id| id.starts_with("join")));
    close(&mut record, FollowUp::ReviewJoins { node: NodeId::from_u128(2) }).unwrap();
    assert_eq!(listed(&record), [format!("join_token:{}", TokenId::from_u128(1))]);
    record.apply(&Command::AdmitNode { at: WallTime(0), token: TokenId::from_u128(1), node: node(7) }).unwrap();
    assert_eq!(listed(&record), ["joins:n2"]);
}

#[test]
fn an_exposed_token_closes_no_entry() {
    let close_as = |record: &mut Record, token| {
        let change = TrustChange::CloseFollowUps { done: [FollowUp::SqlPasswords { cluster: APP }].into() };
        let by = Requester { name: "any".into(), token: Some(token), address: None, request_id: "1".into() };
        let command = Command::Trust { at: WallTime(0), change }.into();
        record.apply(&Command::Requested { by, retry: None, command })
    };
    let mut record = deployment();
    lock_out(&mut record, 2).unwrap();
    assert!(close_as(&mut record, FOUNDING).unwrap_err().to_string().contains("pgstead access recover"));
    assert!(entries(&record).contains("sql_passwords:app"));
    let honest = recover(&mut record);
    close_as(&mut record, honest).unwrap();
    assert!(!entries(&record).contains("sql_passwords:app"));
}

#[test]
fn the_remedy_for_an_unheard_node_does_not_presume_that_it_is_down() {
    let mut record = deployment();
    lock_out(&mut record, 2).unwrap();
    let entry = record.exposed(WallTime(0)).into_iter().find(|one| one.id() == "unheard:n1").unwrap();
    assert!(entry.remedy.starts_with("a reachable node confirms within seconds"), "{}", entry.remedy);
}
