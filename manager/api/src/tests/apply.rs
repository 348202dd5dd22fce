//! Whole specs: the export, the plan, and the `PUT` that does what the plan showed.

use super::{Answer, get, post, router, send_as};
use crate::Backend;
use crate::fake::{APP, Fake, TOKEN};
use axum::Router;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::{ClusterChange, EpochReason};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Epoch, OperationId};
use serde_json::{Value, json};

async fn put(api: &Router, spec: &Value, params: &str) -> Answer {
    send_as(api, TOKEN, "PUT", &format!("/v1/clusters/{}?{params}", spec["name"].as_str().unwrap()), spec).await
}

async fn plan(api: &Router, spec: &Value) -> Answer {
    post(api, &format!("/v1/clusters/{}/plan", spec["name"].as_str().unwrap()), &spec.to_string()).await
}

fn as_planned(plan: &Value) -> String {
    format!("spec_sha256={}", plan["spec_sha256"].as_str().unwrap())
}

#[tokio::test]
async fn an_export_has_no_secret_and_changes_nothing_when_it_is_put_back() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let settings = json!({ "app.jwt_secret": "hunter2", "Work_Mem": "8MB" });
    let spec = json!({ "name": "shop", "members": 1, "memory_default": "1GB", "settings": settings });
    let planned = plan(&api, &spec).await;
    assert!(planned.json()["action"] == "create" && !planned.text.contains("hunter2"), "{}", planned.text);
    assert_eq!(put(&api, &spec, &as_planned(&planned.json())).await.status, 202);

    let (before, exported) = (fake.record(), get(&api, "/v1/specs").await);
    assert!(!exported.text.contains("hunter2") && !exported.text.contains("memory_default"), "{}", exported.text);
    let mut specs = Vec::from_iter(exported.json()["items"].as_array().unwrap().iter().map(|one| one["spec"].clone()));
    specs
        .push(json!({ "name": "shop", "members": 1, "settings": { "app.jwt_secret": "<secret>", "work_mem": "8MB" } }));
    for spec in &specs {
        assert_eq!(plan(&api, spec).await.json()["action"], "none", "{spec}");
        assert_eq!(put(&api, spec, "").await.json()["changed"], false, "{spec}");
    }
    assert!(specs.len() == 3 && fake.record() == before);
    assert!(plan(&api, &specs[2]).await.json()["operation"].is_string(), "its creation has not ended");

    specs[2]["name"] = "copy".into();
    assert!(put(&api, &specs[2], "").await.detail().contains("no value to keep"));
    post(&api, "/v1/clusters/app/trash", r#"{"keep":"1h"}"#).await;
    assert_eq!(get(&api, "/v1/specs").await.json()["items"].as_array().unwrap().len(), 1);
    assert!(put(&api, &json!({ "name": "app" }), "").await.detail().contains("undelete"));
}

#[tokio::test]
async fn a_plan_outlives_a_failover_but_not_a_change_of_the_spec() {
    let spec = json!({ "name": "app", "settings": { "max_connections": "200" }, "roles": { "etl": {} } });
    let electing = ClusterChange::BeginEpoch {
        epoch: Epoch(2),
        reason: EpochReason::NodeLost,
        preferred: None,
        shutdown_checkpoint: None,
    };
    let changing = ClusterChange::UpdateSpec {
        operation: OperationId::from_u128(77),
        spec: Box::new(ClusterSpec { sync_replicas: Some(2), ..ClusterSpec::named("app") }),
        consumer_password: None,
    };
    for (meanwhile, status, setting) in [(electing, 202, Some("200")), (changing, 412, None)] {
        let fake = Fake::new(1);
        let api = router(&fake);
        let planned = plan(&api, &spec).await.json();
        let shown =
            planned["differences"].as_array().unwrap().iter().map(|one| json!([one["name"], one["needs_restart"]]));
        assert_eq!(json!(Vec::from_iter(shown)), json!([["roles.etl", false], ["settings.max_connections", true]]));
        assert_eq!(put(&api, &spec, "spec_sha256=none").await.problem(), "revision_changed");
        fake.state().meanwhile = Some(meanwhile);
        assert_eq!(put(&api, &spec, &as_planned(&planned)).await.status.as_u16(), status);
        assert_eq!(fake.record().clusters[&APP].spec.setting("max_connections"), setting);
    }
}

#[tokio::test]
async fn a_missing_key_means_its_default_and_a_loss_needs_consent() {
    let fake = Fake::new(1);
    let api = router(&fake);
    assert_eq!(put(&api, &json!({ "name": "app", "sync_replicas": 2, "replace_after": "1h" }), "").await.status, 202);
    let (plain, before) = (json!({ "name": "app" }), fake.record());
    assert_eq!(plan(&api, &plain).await.json()["losses"], json!(["sync_replicas: fewer standbys have each commit"]));
    assert!(put(&api, &plain, "").await.detail().contains("needs allow_loss"));
    for (key, value, expected) in [
        ("owner", json!("clerk"), "owner = \"app\""),
        ("postgres", json!(17), "postgres = 15. `pgstead cluster upgrade app --to"),
    ] {
        let refused = put(&api, &json!({ "name": "app", key: value }), "allow_loss=true").await;
        assert!(refused.status == 409 && refused.detail().contains(expected), "{}", refused.text);
    }
    assert_eq!(send_as(&api, TOKEN, "PUT", "/v1/clusters/other", &plain).await.problem(), "invalid");
    assert!(fake.record() == before);
    assert_eq!(put(&api, &plain, "allow_loss=true").await.status, 202);
    assert_eq!(fake.record().clusters[&APP].spec, ClusterSpec::named("app"));
}

#[tokio::test]
async fn a_token_creates_only_within_its_project_and_its_role() {
    let fake = Fake::new(1);
    let api = router(&fake);
    assert_eq!(post(&api, "/v1/projects", r#"{"name":"shop","quotas":{"clusters":1}}"#).await.status, 201);
    let of_shop = fake.add_token("shop", Role::Owner, Scope::of_project("shop"), None);
    let of_app = fake.add_token("one", Role::Owner, Scope::Cluster { ids: [APP].into() }, None);
    let privileged = json!({ "archive_cleanup_command": "true" });
    for (token, spec, planned, status) in [
        (&of_app, json!({ "name": "cart" }), 404, 404),
        (&of_app, json!({ "name": "app", "settings": privileged }), 403, 403),
        (&of_app, json!({ "name": "app", "project": "shop" }), 403, 403),
        (&of_shop, json!({ "name": "app" }), 404, 404),
        (&of_shop, json!({ "name": "cart", "project": "rival" }), 404, 404),
        (&of_shop, json!({ "name": "cart", "settings": privileged }), 403, 403),
        (&of_shop, json!({ "name": "cart" }), 200, 202),
        (&of_shop, json!({ "name": "cart" }), 200, 200),
        (&of_shop, json!({ "name": "more" }), 200, 403),
    ] {
        let path = format!("/v1/clusters/{}", spec["name"].as_str().unwrap());
        let check = send_as(&api, token, "POST", &format!("{path}/plan"), &spec).await;
        let answer = send_as(&api, token, "PUT", &format!("{path}?allow_loss=true"), &spec).await;
        assert_eq!((check.status.as_u16(), answer.status.as_u16()), (planned, status), "{spec}: {}", answer.text);
        assert_eq!(check.json()["project_refusal"].is_string(), spec["name"] == "more", "{spec}");
    }
    assert_eq!(fake.record().cluster_named("cart").unwrap().spec.project_name(), "shop");
}

#[tokio::test]
async fn a_cluster_is_exported_once_while_a_rollback_replaces_it() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let snapshot = post(&api, "/v1/clusters/app/snapshots", "{}").await.json()["id"].clone();
    let begun = post(&api, "/v1/clusters/app/rollback", &json!({ "snapshot": snapshot }).to_string()).await;
    assert_eq!((begun.status.as_u16(), fake.record().clusters.len()), (202, 2), "{}", begun.text);
    let items = get(&api, "/v1/specs").await.json()["items"].clone();
    assert_eq!((items.as_array().unwrap().len(), &items[0]["spec"]["name"]), (1, &json!("app")));
}

#[tokio::test]
async fn a_final_deletion_names_the_kept_cluster_that_takes_clients_again() {
    let fake = Fake::new(1);
    let api = router(&fake);
    assert_eq!(put(&api, &json!({ "name": "old" }), "").await.status, 202);
    let mut record = (*fake.record()).clone();
    let id = record.cluster_named("old").unwrap().id;
    let old = record.clusters.get_mut(&id).unwrap();
    old.creating = None;
    old.aside = Some(pgstead_types::record::Aside { to: APP, revision: old.revision, by_upgrade: false });
    fake.reset_to(&std::sync::Arc::new(record));
    let request = super::request("DELETE", "/v1/clusters/app").body(axum::body::Body::empty()).unwrap();
    let deleted = super::send(&api, request).await;
    assert!(deleted.text.contains("old, which was kept aside for this cluster, accepts clients"), "{}", deleted.text);
}

#[tokio::test]
async fn a_change_of_the_major_version_is_sent_to_the_upgrade() {
    let refused = send_as(&router(&Fake::new(1)), TOKEN, "PATCH", "/v1/clusters/app", &json!({ "postgres": 17 })).await;
    assert!(refused.detail().contains("`pgstead cluster upgrade app --to VERSION`"), "{}", refused.text);
}

#[tokio::test]
async fn a_viewer_plans_and_its_answer_does_not_depend_on_a_secret() {
    let spec = |secret: &str, more: Value| {
        let url = format!("postgres://u:{secret}@db/x");
        let mut spec = json!({ "name": "app", "settings": { "app.jwt_secret": secret, "App.Upstream": url } });
        spec["settings"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        spec
    };
    let mut answers = Vec::new();
    for held in ["hunter2", "another"] {
        let fake = Fake::new(1);
        let api = router(&fake);
        assert_eq!(put(&api, &spec(held, json!({})), "").await.status, 202);
        let viewer = fake.add_token("pr", Role::Viewer, Scope::Deployment, None);
        let mut texts = Vec::new();
        for more in [json!({}), json!({ "work_mem": "8MB" }), json!({ "max_connections": "hunter2" })] {
            texts.push(send_as(&api, &viewer, "POST", "/v1/clusters/app/plan", &spec("hunter2", more)).await.text);
        }
        let as_owner = plan(&api, &spec("hunter2", json!({}))).await.json();
        assert_eq!((as_owner["action"] == "none", &as_owner["not_compared"]), (held == "hunter2", &json!([])));
        // The fake's refusal quotes this text, as Postgres would quote the setting that it refuses.
        let names_it = spec("hunter2", json!({ "max_connections": "app.jwt_secret MARK" }));
        let refused = send_as(&api, &viewer, "POST", "/v1/clusters/app/plan", &names_it).await;
        assert!(refused.detail().contains("owner's token") && !refused.text.contains("MARK"), "{}", refused.text);
        answers.push(texts);
    }
    assert_eq!(answers[0], answers[1]);
    let [same, other] = [0, 1].map(|index| serde_json::from_str::<Value>(&answers[0][index]).unwrap());
    assert_eq!((&same["action"], &same["not_compared"]), (&json!("none"), &json!(["App.Upstream", "app.jwt_secret"])));
    assert_eq!(other["differences"][0]["name"], "settings.work_mem", "{other}");
}

#[test]
fn an_exported_spec_is_described_as_the_body_of_a_put() {
    let whole = crate::openapi::description();
    let body = &whole["paths"]["/v1/clusters/{cluster}"]["put"]["requestBody"]["content"]["application/json"]["schema"];
    let page = &whole["components"]["schemas"]["Page_ExportedView"]["properties"]["items"]["items"];
    assert!(body["$ref"].is_string() && page["properties"]["spec"]["$ref"] == body["$ref"], "{page}");
}

#[tokio::test]
async fn an_update_its_dry_run_and_a_plan_agree() {
    for (change, refusal) in [
        (json!({ "durability": "available", "early_copies": false }), None),
        (json!({ "settings": { "max_connections": "200" }, "roles": { "etl": {} } }), None),
        (json!({ "members": 2 }), None),
        (json!({ "sync_replicas": 5 }), Some("standbys")),
        (json!({ "backups": "monthly keep 12m" }), Some("12 minutes")),
        (json!({ "settings": { "max_connections": "many" } }), Some("invalid value")),
        // Only the record refuses this one.
        (json!({ "gateway": { "own_ports": false, "shared_port": true } }), Some("own_ports")),
    ] {
        let fake = Fake::new(1);
        let api = router(&fake);
        let held = || fake.record().clusters[&APP].spec.clone();
        let (before, mut whole) = (held(), json!(held()));
        whole.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let planned = plan(&api, &whole).await;
        let dry = post(&api, "/v1/clusters/app/check-update", &change.to_string()).await;
        assert_eq!(held(), before, "{change}");
        let done = send_as(&api, TOKEN, "PATCH", "/v1/clusters/app", &change).await;
        let Some(refusal) = refusal else {
            assert!(done.status.is_success(), "{}", done.text);
            assert_eq!(planned.json()["differences"], dry.json()["differences"], "{change}");
            let names = dry.json()["differences"].as_array().unwrap().len();
            assert_eq!(names, held().changed_keys(&before).len(), "{}", dry.text);
            continue;
        };
        let said = [planned, dry, done].map(|answer| (answer.status, answer.json()["detail"].to_string()));
        assert!(said[0].1.contains(refusal) && said[0] == said[1] && said[1] == said[2], "{said:?}");
    }
}

#[tokio::test]
async fn a_plan_a_creation_and_an_update_give_the_same_warnings_of_rules_for_hosts() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let hosts = json!({ "label:nope": { "leads": false }, "n2": { "acknowledges": false } });
    let (new, mut changed) = (json!({ "name": "shop", "hosts": hosts }), json!(fake.record().clusters[&APP].spec));
    changed["hosts"] = hosts.clone();
    for answer in [
        plan(&api, &new).await,
        plan(&api, &changed).await,
        put(&api, &new, "").await,
        send_as(&api, TOKEN, "PATCH", "/v1/clusters/app", &json!({ "hosts": hosts })).await,
    ] {
        for expected in ["no host has the label nope", "only two members acknowledge"] {
            assert!(answer.text.contains(expected), "{}", answer.text);
        }
    }
}
