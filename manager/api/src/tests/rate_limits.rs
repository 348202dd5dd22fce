//! Which requests a token's rate limit counts, and how a refusal looks to programs and to the client.

use super::audit::ask;
use super::router;
use crate::client::{Client, Profile};
use crate::fake::{Fake, TOKEN, ca, node, serve};
use crate::origin::{FORWARDED, FromConsole, Origin};
use crate::rate_limits::{Rate, RateLimits};
use axum::{Extension, Router};
use pgstead_types::Secret;
use pgstead_types::access::tokens::{Role, Scope};
use serde_json::json;
use std::sync::Arc;

const SCARCE: Rate = Rate { per_second: 1, burst: 1, waiting_max: 0 };
const AMPLE: Rate = Rate { per_second: 1000, burst: 1000, waiting_max: 0 };
const READ: &str = "GET /v1/whoami";
const CHANGE: &str = "DELETE /v1/access-tokens/absent";

fn limited(requests: Rate, changes: Rate) -> (Arc<Fake>, String) {
    let fake = Fake::new(1);
    fake.state().rate_limits = Some(RateLimits { requests, changes });
    let token = fake.add_token("ci", Role::Owner, Scope::Deployment, None);
    (fake, token)
}

/// Whether one of 30 requests in a row is refused for its rate.
async fn is_limited(api: &Router, token: &str, line: &str, headers: &[(&str, &str)]) -> bool {
    for _ in 0..30 {
        let answer = ask(api, token, line, &json!({}), headers).await;
        if answer.status == 429 {
            assert_eq!(answer.problem(), "rate_limited");
            assert_eq!(answer.headers["retry-after"], "1");
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_request_counts_on_its_first_node_unless_an_admin_sends_it_or_the_console_reads() {
    let (fake, token) = limited(SCARCE, AMPLE);
    let api = router(&fake);
    assert!(is_limited(&api, &token, READ, &[]).await);
    assert!(!is_limited(&api, TOKEN, READ, &[]).await);
    assert!(!is_limited(&api, &fake.add_token("root", Role::Admin, Scope::Deployment, None), READ, &[]).await);
    assert!(
        !is_limited(&api, &format!("{token}0"), READ, &[]).await,
        "a wrong secret must not use up the token's rate"
    );

    let console = api.clone().layer(Extension(FromConsole));
    assert!(!is_limited(&console, &token, READ, &[]).await);
    assert!(is_limited(&console, &token, CHANGE, &[]).await);

    let (name, sender) = (FORWARDED, node(2).to_string());
    let forwarded = [(name.as_str(), sender.as_str())];
    assert!(is_limited(&api, &token, READ, &forwarded).await, "the header alone proves nothing");
    let from_node = api.clone().layer(Extension(Origin { address: None, node: Some(node(2)) }));
    assert!(!is_limited(&from_node, &token, READ, &forwarded).await);
}

#[tokio::test]
async fn reads_and_dry_runs_go_on_when_changes_are_refused() {
    let (fake, token) = limited(AMPLE, SCARCE);
    let api = router(&fake);
    assert!(is_limited(&api, &token, CHANGE, &[]).await);
    assert!(!is_limited(&api, &token, READ, &[]).await);
    assert!(!is_limited(&api, &token, "POST /v1/clusters/app/check-update", &[]).await);
}

#[tokio::test]
async fn the_client_repeats_a_refused_request() {
    let ((fake, token), ca) = (limited(SCARCE, AMPLE), ca());
    let servers = vec![serve(&fake, &ca).await];
    let client =
        Client::new(&Profile { servers, named: Vec::new(), ca_pem: ca.pem.clone(), token: Secret::new(token) });
    let client = client.unwrap();
    assert_eq!(client.whoami().await.unwrap().name, "ci");
    assert_eq!(client.revoke_access_token("ci").await.unwrap().tokens, ["ci"]);
}
