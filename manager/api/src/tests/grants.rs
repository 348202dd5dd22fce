//! The audit says who was given what, and who has read logs and queries. A project reads the events about itself.

use super::audit::{ask, caused};
use super::router;
use crate::Backend;
use crate::fake::{APP, Fake, TOKEN};
use axum::Router;
use pgstead_types::WallTime;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::Command;
use serde_json::{Value, json};
use std::sync::Arc;

fn with_rights() -> (Arc<Fake>, Router) {
    let fake = Fake::new(1);
    fake.apply(&Command::BeginRights { at: WallTime(0) }).unwrap();
    let api = router(&fake);
    (fake, api)
}

async fn done(api: &Router, token: &str, line: &str, body: Value) -> Value {
    let answer = ask(api, token, line, &body, &[]).await;
    assert!(answer.status.is_success(), "{line}: {}", answer.text);
    serde_json::from_str(&answer.text).unwrap_or_default()
}

async fn events(api: &Router, token: &str, kinds: &str) -> Vec<Value> {
    let page = done(api, token, &format!("GET /v1/events?kinds={kinds}"), Value::Null).await;
    page["events"].as_array().unwrap().clone()
}

async fn issue(api: &Router, by: &str, asked: Value) -> String {
    done(api, by, "POST /v1/access-tokens", asked).await["secret"].as_str().unwrap().to_string()
}

/// Each change as a list of its name and its two values.
fn changes(event: &Value) -> Value {
    let all = event["data"]["changes"].as_array().unwrap_or_else(|| panic!("{event}"));
    all.iter().map(|one| json!([one["name"], one["before"], one["after"]])).collect()
}

#[tokio::test]
async fn the_events_of_a_token_name_its_role_and_scope() {
    let (_, api) = with_rights();
    let ci = issue(&api, TOKEN, json!({ "name": "ci", "role": "owner", "cluster": "app", "ttl": "never" })).await;
    issue(&api, &ci, json!({ "name": "wall", "role": "viewer", "cluster": "app" })).await;
    done(&api, TOKEN, "POST /v1/access-tokens/ci/rotate", json!({})).await;
    done(&api, TOKEN, "DELETE /v1/access-tokens/ci", Value::Null).await;
    let mut all = events(&api, TOKEN, "token_created,token_rotated,token_revoked").await;
    all.retain(|event| event["data"]["token"] == "ci");
    assert_eq!(
        Vec::from_iter(all.iter().map(|event| &event["message"])),
        [
            "token ci was created with the role owner for cluster app, and never expires",
            "token ci was rotated, and never expires. It has the role owner for cluster app",
            "token ci was revoked (descendants: 1, join tokens: 0). It had the role owner for cluster app. These \
             tokens end with it: wall",
        ]
    );
    let created = json!([["role", null, "owner"], ["scope", null, "cluster app"], ["expires_at", null, "never"]]);
    let revoked = json!([["role", "owner", null], ["scope", "cluster app", null], ["expires_at", "never", null]]);
    assert_eq!((changes(&all[0]), changes(&all[2])), (created, revoked));
    assert_eq!(changes(&all[1])[0], json!(["role", "owner", "owner"]));
    assert_eq!(all[2]["data"]["descendants"], json!(["wall"]));
}

#[tokio::test]
async fn the_events_of_roles_and_databases_have_the_values_before_and_after() {
    let (_, api) = with_rights();
    for (member_of, owner) in [(json!(["pg_monitor", "pg_write_all_data"]), "app"), (json!(["pg_monitor"]), "etl")] {
        let (roles, databases) = (json!({ "etl": { "member_of": member_of } }), json!({ "app": { "owner": owner } }));
        let spec = json!({ "name": "app", "roles": roles, "databases": databases });
        done(&api, TOKEN, "PUT /v1/clusters/app?allow_loss=true", spec).await;
    }
    let by_spec = events(&api, TOKEN, "objects_changed").await.pop().unwrap();
    let (both, one) = (r#"["pg_monitor","pg_write_all_data"]"#, r#"["pg_monitor"]"#);
    let text = format!("roles.etl.member_of = {one} (was {both}), databases.app.owner = etl (was app)");
    assert_eq!(by_spec["message"], text);
    assert_eq!(changes(&by_spec), json!([["roles.etl.member_of", both, one], ["databases.app.owner", "app", "etl"]]));

    done(&api, TOKEN, "POST /v1/clusters/app/roles", json!({ "name": "intern" })).await;
    let by_command = events(&api, TOKEN, "objects_changed").await.pop().unwrap();
    assert_eq!(changes(&by_command), json!([["roles.intern.login", null, "true"]]));
    assert_eq!(by_command["by"]["name"], "admin");
}

#[tokio::test]
async fn a_project_reads_the_events_of_its_own_tokens_and_quotas() {
    const KINDS: &str = "project_created,quotas_changed,project_deleted,token_created,token_revoked";
    let (_, api) = with_rights();
    let of_project = |name: &str, project: &str| json!({ "name": name, "role": "owner", "project": project });
    let of_cluster = |name: &str, cluster: &str| json!({ "name": name, "role": "viewer", "cluster": cluster });
    // An earlier team had a project of the same name.
    done(&api, TOKEN, "POST /v1/projects", json!({ "name": "shop" })).await;
    issue(&api, TOKEN, of_project("former", "shop")).await;
    done(&api, TOKEN, "DELETE /v1/projects/shop", Value::Null).await;
    for name in ["shop", "rival"] {
        done(&api, TOKEN, "POST /v1/projects", json!({ "name": name })).await;
        done(&api, TOKEN, &format!("PUT /v1/projects/{name}"), json!({ "clusters": 5 })).await;
    }
    let shop = issue(&api, TOKEN, of_project("shop-ci", "shop")).await;
    done(&api, &shop, "POST /v1/clusters", json!({ "name": "cart" })).await;
    let cart = issue(&api, &shop, of_cluster("cart-wall", "cart")).await;
    issue(&api, TOKEN, of_cluster("app-wall", "app")).await;
    let ops = issue(&api, TOKEN, json!({ "name": "ops", "role": "admin" })).await;
    for (name, project) in [("shop-bot", "shop"), ("rival-bot", "rival")] {
        issue(&api, &ops, of_project(name, project)).await;
    }
    done(&api, TOKEN, "DELETE /v1/access-tokens/ops", Value::Null).await;

    let seen = events(&api, &shop, KINDS).await;
    let subjects =
        seen.iter().map(|event| json!([event["kind"], event["data"]["token"], event["data"]["descendants"]]));
    let expected = json!([
        ["project_created", null, null],
        ["quotas_changed", null, null],
        ["token_created", "shop-ci", null],
        ["token_created", "cart-wall", null],
        ["token_created", "shop-bot", null],
        ["token_revoked", null, ["shop-bot"]],
    ]);
    assert_eq!(Value::from_iter(subjects), expected);
    assert_eq!(changes(&seen[1]), json!([["quotas.clusters", null, "5"]]));
    assert!(!json!(seen).to_string().contains("rival"), "{seen:?}");
    assert!(events(&api, &cart, KINDS).await.is_empty());
    assert!(events(&api, &shop, &format!("{KINDS}&cluster=cart")).await.is_empty());
}

#[tokio::test]
async fn reads_of_logs_and_queries_leave_one_event_an_hour() {
    let (fake, api) = with_rights();
    let token = fake.add_token("ops", Role::Operator, Scope::Deployment, None);
    let poll = async || {
        for resource in ["logs", "logs?member=app-2", "queries", "oldest-sessions", "statements", "why", "series"] {
            done(&api, &token, &format!("GET /v1/clusters/app/{resource}"), Value::Null).await;
        }
    };
    let age_by = |minutes: i64| {
        let mut record = (*fake.record()).clone();
        record.events.iter_mut().for_each(|event| Arc::make_mut(event).at.0 -= minutes * 60_000);
        fake.reset_to(&Arc::new(record));
    };
    poll().await;
    age_by(59);
    let revision = fake.record().revision;
    poll().await;
    let once = [
        "log_read: the server log was read",
        "queries_read: the running queries were read",
        "queries_read: the top statements were read",
        "queries_read: the history of statements was read",
    ];
    assert_eq!(caused(&fake, "ops"), once);
    assert_eq!(fake.record().revision, revision, "a repetition was written to Raft");
    age_by(1);
    poll().await;
    assert_eq!(caused(&fake, "ops").len(), 8);
}

#[tokio::test]
async fn events_name_their_route_once_and_have_names_for_ids() {
    let (fake, api) = with_rights();
    let viewer = fake.add_token("wall", Role::Viewer, Scope::Deployment, None);
    let refused = ask(&api, &viewer, &format!("POST /v1/clusters/{APP}/restart"), &json!({}), &[]).await;
    assert!(refused.detail().starts_with("POST /v1/clusters/{cluster}/restart needs the role operator"));
    let expected = "request_refused: POST /v1/clusters/app/restart was refused: it needs the role operator, and token \
                    wall has the role viewer; use another token";
    assert_eq!(caused(&fake, "wall"), [expected]);

    let operator = fake.add_token("ops", Role::Operator, Scope::Deployment, None);
    let member = fake.record().clusters[&APP].members.values().find(|one| one.name == "app-2").unwrap().id;
    ask(&api, &operator, &format!("POST /v1/clusters/{APP}/backups"), &json!({}), &[]).await;
    ask(&api, &operator, &format!("DELETE /v1/clusters/{APP}/queries/7?member={member}"), &Value::Null, &[]).await;
    let said = caused(&fake, "ops").join("\n");
    assert!(said.contains("take backup in app, id ") && said.contains("query 7 in app (member=app-2)"), "{said}");
}
