//! Every operation of the description with every role, inside and outside the token's scope, and the values that need an admin.

use super::agreement::{filled, right_body};
use super::audit::caused;
use super::{Answer, post, router, send_as};
use crate::caller::Caller;
use crate::fake::{APP, Fake, orphan};
use crate::routing::{Needs, Reach, Route};
use crate::{Backend, ROUTES, openapi, route_for};
use http::StatusCode;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::{ClusterId, Finding, FindingCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The method, the path and the name of each operation that takes a token.
fn operations() -> Vec<(String, String, String)> {
    let mut all = Vec::new();
    for (path, item) in openapi::description()["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            all.push((method.to_uppercase(), path.clone(), operation["operationId"].as_str().unwrap().to_string()));
        }
    }
    all.retain(|(.., name)| !["join", "beginLogin", "finishLogin"].contains(&name.as_str()));
    all
}

/// A deployment with the clusters `app` and `other`, and the scope of `other`.
async fn two_clusters() -> (Arc<Fake>, Scope) {
    let fake = Fake::new(1);
    let spec = pgstead_types::spec::ClusterSpec::named("other");
    let other = fake.create_cluster(spec).await.unwrap().cluster;
    (fake, Scope::Cluster { ids: [other].into() })
}

fn of_app() -> Scope {
    Scope::Cluster { ids: [APP].into() }
}

#[test]
fn the_facts_of_each_route_suit_its_method_and_its_path() {
    for route @ Route { method, path, role, reach, needs, .. } in ROUTES {
        let line = format!("{method} {path}");
        let is_harmless =
            ["/v1/clusters/{cluster}/plan", "/v1/access-tokens/{token}/rotate", "/v1/logout"].contains(path);
        assert!(*method == "GET" || *role > Role::Viewer || is_harmless, "a viewer may {line}");
        assert!(*method != "GET" || !route.changes(), "{line}");
        assert!(reach.names_cluster() == path.contains("{cluster}") || *reach == Reach::Deployment, "{line}");
        assert!(reach.names_cluster() || *needs == Needs::Free, "{line} needs a cluster, and names none");
        assert_eq!(route_for(method, &format!("{}?limit=1", filled(path))).map(|found| found.path), Some(*path));
    }
    assert!(route_for("GET", "/v1/clusters/app/unknown").is_none());
}

#[tokio::test]
async fn no_dry_run_and_no_refused_token_wakes_a_cluster() {
    let (fake, other) = two_clusters().await;
    fake.apply(&pgstead_types::record::Command::BeginFleet { at: pgstead_types::WallTime(0) }).unwrap();
    let api = router(&fake);
    let refused =
        [fake.add_token("eyes", Role::Viewer, of_app(), None), fake.add_token("tenant", Role::Owner, other, None)];
    fake.sleep_cluster(APP).await.unwrap();
    let (start, mut woken) = (fake.record(), BTreeSet::new());
    for (method, path, name) in operations() {
        let (route, body) = (route_for(&method, &path).unwrap(), right_body(&name));
        fake.reset_to(&start);
        for token in refused.iter().filter(|_| route.role > Role::Viewer) {
            send_as(&api, token, &method, &filled(&path), &body).await;
            assert!(fake.record().clusters[&APP].sleeps(), "{name}");
        }
        if !route.changes() {
            send_as(&api, crate::fake::TOKEN, &method, &filled(&path), &body).await;
            woken.extend((!fake.record().clusters[&APP].sleeps()).then_some(name));
        }
    }
    assert_eq!(Vec::from_iter(woken), ["listDatabases", "listExtensions", "listRoles", "verifyBackups"]);
    fake.reset_to(&start);
    let check = super::get(&api, "/v1/clusters/app/restart/check").await.json();
    assert!(check["refused"].is_null() && check["warnings"].to_string().contains("wakes it first"), "{check}");
    assert!(post(&api, "/v1/clusters/app/restart", "").await.status.is_success());
    assert!(!fake.record().clusters[&APP].sleeps());
}

/// Sends every operation with one role, with the three kinds of scope.
async fn walk(role: Role) {
    let (fake, other) = two_clusters().await;
    let mut scopes = vec![("deployment", Scope::Deployment)];
    if role != Role::Admin {
        scopes.extend([("inside", of_app()), ("outside", other)]);
    }
    let tokens =
        Vec::from_iter(scopes.into_iter().map(|(place, scope)| (place, fake.add_token(place, role, scope, None))));
    let (api, start) = (router(&fake), fake.record());
    for (method, path, name) in operations() {
        let Route { role: needs, reach, .. } = *route_for(&method, &path).unwrap();
        let names_cluster = reach.names_cluster();
        for (place, token) in &tokens {
            fake.reset_to(&start);
            let mut body = right_body(&name);
            if name == "createAccessToken" && *place != "deployment" {
                body["cluster"] = if *place == "inside" { "app" } else { "other" }.into();
            }
            let path = path.replace("access-tokens/{token}/rotate", &format!("access-tokens/{place}/rotate"));
            let answer = send_as(&api, token, &method, &filled(&path), &body).await;
            let context = format!("{name} as {role}, {place}: {}", answer.text);
            let is_hidden = answer.status == StatusCode::NOT_FOUND && answer.detail().starts_with("no cluster \"app\"");
            if names_cluster && *place == "outside" {
                assert!(is_hidden, "{context}");
            } else if role < needs || matches!(reach, Reach::Deployment | Reach::Project) && *place != "deployment" {
                assert_eq!(answer.status, StatusCode::FORBIDDEN, "{context}");
            } else {
                assert!(!is_hidden && ![401, 403, 500].contains(&answer.status.as_u16()), "{context}");
                continue;
            }
            let now = fake.record();
            assert!(
                (&now.clusters, &now.nodes, &now.tokens) == (&start.clusters, &start.nodes, &start.tokens),
                "{context}"
            );
        }
    }
}

#[tokio::test]
async fn every_operation_answers_each_role_as_the_table_says() {
    for role in Role::ALL {
        walk(role).await;
    }
}

#[tokio::test]
async fn no_read_shows_a_password_below_owner() {
    let fake = Fake::new(1);
    let (api, token) = (router(&fake), fake.add_token("ops", Role::Operator, Scope::Deployment, None));
    let mut answered = 0;
    for (method, path, name) in operations().into_iter().filter(|(method, ..)| method == "GET") {
        let answer = send_as(&api, &token, &method, &filled(&path), &Value::Null).await;
        answered += usize::from(answer.status.is_success());
        for secret in [crate::fake::PASSWORD, "cluster-key", "deployment-key"] {
            assert!(!answer.text.contains(secret), "{name}");
        }
    }
    assert!(answered >= 15, "{answered}");
}

#[tokio::test]
async fn another_cluster_is_missing_from_every_read() {
    let (fake, other) = two_clusters().await;
    let api = router(&fake);
    let snapshot = post(&api, "/v1/clusters/app/snapshots", "{}").await.json()["id"].as_str().unwrap().to_string();
    {
        let mut state = fake.state();
        let observed = state.observed.as_mut().unwrap();
        let on_node = Finding::warning(FindingCode::PoolFull, "app-1 fills the pool").on_node(crate::fake::node(1));
        observed.findings.extend([
            on_node.clone(),
            on_node.on_cluster(APP),
            Finding::info(FindingCode::TokenExpiring, "app-1"),
        ]);
        observed.storage.values_mut().for_each(|storage| storage.orphans.push(orphan()));
    }
    let token = fake.add_token("tenant", Role::Owner, other, None);
    let hidden = [APP.to_string(), "app-1".to_string(), snapshot.clone(), orphan().id.to_string()];
    let mut own = 0;
    for (method, path, name) in operations().into_iter().filter(|(method, ..)| method == "GET") {
        let path = filled(&path.replace("{cluster}", "other").replace("{node}", "n1"));
        let answer = send_as(&api, &token, &method, &path, &Value::Null).await;
        assert!(hidden.iter().all(|text| !answer.text.contains(text)), "{name}: {}", answer.text);
        own += usize::from(answer.status.is_success() && answer.text.contains("other"));
    }
    assert!(own >= 8, "its own cluster is in only {own} answers");
    let operation = fake.record().operations.values().find(|held| held.cluster == APP).unwrap().id;
    for (method, path, body) in [
        ("GET", format!("/v1/operations/{operation}"), Value::Null),
        ("GET", format!("/v1/clusters/{APP}"), Value::Null),
        ("GET", "/v1/clusters/%61pp/connection".to_string(), Value::Null),
        ("GET", "/v1/events?cluster=app".to_string(), Value::Null),
        ("DELETE", format!("/v1/snapshots/{snapshot}"), Value::Null),
        ("POST", "/v1/clusters/other/forks".to_string(), json!({ "name": "copy", "snapshot": snapshot })),
        ("POST", "/v1/clusters/other/rollback".to_string(), json!({ "snapshot": snapshot })),
        ("POST", "/v1/access-tokens".to_string(), json!({ "name": "x", "role": "viewer", "cluster": "app" })),
    ] {
        let answer = send_as(&api, &token, method, &path, &body).await;
        assert_eq!(answer.status, StatusCode::NOT_FOUND, "{path}: {}", answer.text);
    }
}

#[tokio::test]
async fn only_an_admin_reaches_the_backups_of_a_cluster_that_the_record_lacks() {
    let fake = Fake::new(1);
    let api = router(&fake);
    // The fake has no backups, and says so with 409.
    for (name, role, scope, status) in [
        ("a", Role::Admin, Scope::Deployment, 409),
        ("b", Role::Owner, Scope::Deployment, 403),
        ("c", Role::Owner, of_app(), 404),
    ] {
        let answer =
            send_as(&api, &fake.add_token(name, role, scope, None), "POST", "/v1/clusters/gone/restore", &json!({}))
                .await;
        assert_eq!(answer.status.as_u16(), status, "{}", answer.text);
    }
}

#[tokio::test]
async fn an_owner_cannot_reach_the_host_but_may_keep_the_values_of_an_admin() {
    let fake = Fake::new(1);
    let (api, owner) = (router(&fake), fake.add_token("owner", Role::Owner, Scope::Deployment, None));
    let is_refused = |answer: Answer| {
        assert!(answer.status == 403 && answer.detail().contains("needs the role admin"), "{}", answer.text)
    };
    let parts = [
        json!({ "settings": { "archive_cleanup_command": "true" } }),
        json!({ "settings": { "session_preload_libraries": "plperl" } }),
        json!({ "roles": { "etl": { "member_of": ["pg_execute_server_program"] } } }),
        json!({ "databases": { "shop": { "extensions": ["file_fdw"] } } }),
        json!({ "image": "gis" }),
        json!({ "log": { "format": "json", "syslog": "logs.example.com:514" } }),
        json!({ "runtime": "container", "egress": ["db.example.com"] }),
    ];
    for part in &parts {
        let mut spec = part.clone();
        spec["name"] = "new".into();
        is_refused(send_as(&api, &owner, "POST", "/v1/clusters", &spec).await);
        is_refused(send_as(&api, &owner, "PATCH", "/v1/clusters/app", part).await);
        is_refused(send_as(&api, &owner, "POST", "/v1/clusters/app/check-update", part).await);
        is_refused(send_as(&api, &owner, "POST", "/v1/clusters/app/restore", &json!({ "spec": part })).await);
    }
    for (path, body) in [
        ("roles", json!({ "name": "etl", "member_of": ["pg_read_server_files"] })),
        ("databases", json!({ "name": "shop", "extensions": ["dblink"] })),
        ("extensions", json!({ "name": "plpython3u" })),
        ("extensions/adminpack/update", Value::Null),
    ] {
        is_refused(send_as(&api, &owner, "POST", &format!("/v1/clusters/app/{path}"), &body).await);
    }

    let mut spec = parts[0].clone();
    spec["name"] = "set-up".into();
    assert_eq!(post(&api, "/v1/clusters", &spec.to_string()).await.status, StatusCode::ACCEPTED);
    spec["settings"]["work_mem"] = "8MB".into();
    let check = send_as(&api, &owner, "POST", "/v1/clusters/set-up/check-update", &spec).await;
    assert_eq!(check.json()["differences"][0]["name"], "settings.work_mem", "{}", check.text);
}

#[tokio::test]
async fn only_an_admin_chooses_the_id_of_a_fork() {
    let gone: ClusterId = "0192f3a0-7c1e-7000-8000-000000000001".parse().unwrap();
    let mut made = BTreeSet::new();
    for (role, scope) in [(Role::Admin, Scope::Deployment), (Role::Owner, Scope::Deployment), (Role::Owner, of_app())] {
        let fake = Fake::new(1);
        let (api, token) = (router(&fake), fake.add_token("ci", role, scope, None));
        let body = json!({ "name": "copy", "id": gone });
        let first = send_as(&api, &token, "POST", "/v1/clusters/app/forks", &body).await;
        assert_eq!(first.status, StatusCode::ACCEPTED, "{}", first.text);
        assert_eq!(send_as(&api, &token, "POST", "/v1/clusters/app/forks", &body).await.text, first.text);
        let id = fake.record().cluster_named("copy").unwrap().id;
        assert_eq!(first.json()["cluster"], id.to_string());
        assert_eq!(id == gone, role == Role::Admin, "{role}");
        assert!(id.to_string().starts_with("0192f3a0-7c1e-7") && made.insert(id), "{id}");
    }
}

#[tokio::test]
async fn below_admin_only_backups_of_present_clusters_in_the_scope_are_seen() {
    let (fake, other) = two_clusters().await;
    let (record, gone) = (fake.record(), ClusterId::from_u128(4711));
    for (role, scope, expected) in [
        (Role::Admin, Scope::Deployment, [true, true]),
        (Role::Owner, Scope::Deployment, [true, false]),
        (Role::Owner, Scope::Cluster { ids: [APP, gone].into() }, [true, false]),
        (Role::Owner, other, [false, false]),
    ] {
        let caller = Caller { token: Default::default(), name: "ci".into(), role, scope };
        assert_eq!([APP, gone].map(|cluster| caller.sees_backups_of(cluster, &record)), expected, "{caller:?}");
    }
}

#[tokio::test]
async fn the_snapshot_of_another_cluster_is_neither_deleted_nor_taken_again() {
    let (fake, other) = two_clusters().await;
    let (api, token) = (router(&fake), fake.add_token("tenant", Role::Owner, other, None));
    let id = post(&api, "/v1/clusters/app/snapshots", "{}").await.json()["id"].as_str().unwrap().to_string();
    let answer = send_as(&api, &token, "DELETE", &format!("/v1/snapshots/{id}"), &Value::Null).await;
    assert_eq!(answer.status, StatusCode::NOT_FOUND, "{}", answer.text);
    let events = caused(&fake, "tenant");
    assert!(events.len() == 1 && events[0].starts_with("request_refused"), "{events:?}");
    let answer = send_as(&api, &token, "POST", "/v1/clusters/other/snapshots", &json!({ "id": id })).await;
    assert_eq!(answer.problem(), "exists");
}

#[tokio::test]
async fn an_owner_may_isolate_a_cluster_but_not_end_its_isolation() {
    let fake = Fake::new(1);
    fake.apply(&pgstead_types::record::Command::BeginRuntimes { at: pgstead_types::WallTime(0) }).unwrap();
    let (api, owner) = (router(&fake), fake.add_token("owner", Role::Owner, Scope::Deployment, None));
    let isolated = send_as(&api, &owner, "PATCH", "/v1/clusters/app", &json!({ "runtime": "container" })).await;
    assert_eq!(isolated.status, 202, "{}", isolated.text);
    for (method, path, body) in [
        ("PATCH", "", json!({ "runtime": "process" })),
        ("PUT", "?allow_loss=true", json!({ "name": "app" })),
        ("POST", "/restore", json!({ "spec": { "runtime": "process" } })),
        ("POST", "/upgrade", json!({ "image": "gis" })),
        ("POST", "/minor-upgrade", json!({ "image": "gis" })),
    ] {
        let answer = send_as(&api, &owner, method, &format!("/v1/clusters/app{path}"), &body).await;
        assert_eq!(answer.status, 403, "{method} {path}: {}", answer.text);
    }
}
