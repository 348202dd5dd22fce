//! Single sign-on behind a provider that vouches for everybody: roles, the audit, and the end of logins.

use super::audit::{ask, caused};
use super::{Answer, router};
use crate::Backend;
use crate::fake::{Fake, TOKEN};
use axum::Router;
use pgstead_types::record::SITES;
use serde_json::{Value, json};
use std::sync::Arc;

async fn enabled() -> (Arc<Fake>, Router) {
    let fake = Fake::new(1);
    let api = router(&fake);
    for (line, body) in [
        ("PUT /v1/sso", json!({ "issuer": "https://id.example", "client_id": "pgstead", "client_secret": "hunter2" })),
        ("POST /v1/projects", json!({ "name": "shop" })),
        ("PUT /v1/sso/groups/%2Fdba", json!({ "role": "admin" })),
        ("PUT /v1/sso/groups/staff", json!({ "role": "viewer" })),
        ("PUT /v1/sso/groups/shop", json!({ "role": "owner", "projects": ["shop"] })),
    ] {
        let answer = ask(&api, TOKEN, line, &body, &[]).await;
        assert!(answer.status.is_success() && !answer.text.contains("hunter2"), "{line}: {}", answer.text);
    }
    (fake, api)
}

async fn log_in(api: &Router, code: &str, project: Option<&str>) -> Answer {
    ask(api, "", "POST /v1/login/finish", &json!({ "secret": "begun", "code": code, "project": project }), &[]).await
}

async fn token_of(api: &Router, code: &str) -> String {
    log_in(api, code, None).await.json()["issued"]["secret"].as_str().unwrap().to_string()
}

async fn status(api: &Router, token: &str, line: &str) -> u16 {
    ask(api, token, line, &Value::Null, &[]).await.status.as_u16()
}

#[tokio::test]
async fn a_login_has_the_role_and_the_project_of_a_group() {
    let (fake, api) = enabled().await;
    for (code, project, expected) in [
        ("ada /dba shop", Some("shop"), json!(["admin", null, []])),
        ("bob staff shop", None, json!(["viewer", null, ["shop"]])),
        ("bob staff shop", Some("shop"), json!(["owner", "shop", []])),
        ("eve shop", None, json!(["owner", "shop", []])),
    ] {
        let login = log_in(&api, code, project).await.json();
        let token = &login["issued"]["token"];
        assert_eq!(json!([token["role"], token["project"], login["other_projects"]]), expected, "{code}: {login}");
    }
    for (code, project, why) in [("eve shop", Some("default"), "has one in: shop"), ("mal dba", None, "in no group")] {
        let refused = log_in(&api, code, project).await;
        assert!(refused.problem() == "forbidden" && refused.detail().contains(why), "{}", refused.text);
    }
    let last = fake.record().events.back().unwrap().message.clone();
    assert!(last.starts_with("the login of sso:mal was refused"), "{last}");
}

#[tokio::test]
async fn the_audit_names_the_person_and_a_revocation_by_name_ends_every_login() {
    let (fake, api) = enabled().await;
    let [first, second, third] =
        [token_of(&api, "admin /dba").await, token_of(&api, "admin /dba").await, token_of(&api, "admin /dba").await];
    let webhook = json!({ "name": "pager", "url": "https://hooks.example/in" });
    assert!(ask(&api, &first, "POST /v1/webhooks", &webhook, &[]).await.detail().contains("login"));
    assert_eq!(status(&api, &first, "POST /v1/logout").await, 204);
    let events = caused(&fake, "sso:admin");
    assert!(events[0].starts_with("logged_in") && events[3].starts_with("token_revoked"), "{events:?}");
    assert_eq!(
        [status(&api, &first, "GET /v1/whoami").await, status(&api, &second, "GET /v1/whoami").await],
        [401, 200]
    );
    assert_eq!(status(&api, &second, "DELETE /v1/access-tokens/sso:admin").await, 200);
    assert_eq!(
        [status(&api, &second, "GET /v1/whoami").await, status(&api, &third, "GET /v1/whoami").await],
        [401, 401]
    );
    assert_eq!(status(&api, TOKEN, "POST /v1/logout").await, 409);
}

#[tokio::test]
async fn a_client_for_terminals_begins_its_format_and_is_shown_without_its_secret() {
    let (fake, api) = enabled().await;
    assert!(!fake.record().has_format(SITES));
    let mut body = json!({ "issuer": "https://id.example", "client_id": "pgstead", "terminal_client_id": "pgstead" });
    for secret in [None, Some("hunter2")] {
        body["terminal_client_secret"] = json!(secret);
        let answer = ask(&api, TOKEN, "PUT /v1/sso", &body, &[]).await;
        assert!(answer.status.is_success() && !answer.text.contains("hunter2"), "{}", answer.text);
        let view = answer.json();
        assert_eq!(view["provider"]["terminal_client_id"], "pgstead");
        assert_eq!(view["provider"]["has_terminal_client_secret"], secret.is_some());
    }
    assert!(fake.record().has_format(SITES));
    assert!(!format!("{:?}", fake.record().events).contains("hunter2"));
}

#[tokio::test]
async fn settings_that_cannot_work_are_refused_without_their_values() {
    let (_fake, api) = enabled().await;
    for (field, value) in [
        ("issuer", json!("http://id.example/hunter2")),
        ("issuer", json!("https://me:hunter2@id.example")),
        ("issuer", json!("https://id.example/.well-known/openid-configuration")),
        ("client_secret", json!("hunter2\n")),
        ("terminal_client_id", json!("hunter2\n")),
        ("terminal_client_secret", json!("hunter2")),
        ("ca_pem", json!("hunter2")),
        ("scopes", json!(["hunter2 more"])),
        ("ttl", json!("8d")),
    ] {
        let mut body = json!({ "issuer": "https://id.example", "client_id": "pgstead" });
        body[field] = value;
        let answer = ask(&api, TOKEN, "PUT /v1/sso", &body, &[]).await;
        assert!(answer.problem() == "invalid" && !answer.text.contains("hunter2"), "{field}: {}", answer.text);
    }
}
