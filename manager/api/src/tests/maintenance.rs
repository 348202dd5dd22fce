//! The dry runs of a restart and of a drain.

use super::{get, post, router};
use crate::Backend;
use crate::fake::{Fake, member};
use serde_json::{Value, json};

#[tokio::test]
async fn the_check_of_a_restart_refuses_what_the_restart_would() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let before = fake.record();
    let check = get(&api, "/v1/clusters/app/restart/check").await.json();
    let order = Vec::from_iter(check["order"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()));
    assert_eq!(order, ["app-2", "app-3", "app-1"]);
    assert_eq!((&check["refused"], &check["warnings"]), (&Value::Null, &json!([])));
    assert!(fake.record() == before);

    fake.state().observed.as_mut().unwrap().members.remove(&member(3));
    assert!(post(&api, "/v1/clusters/app/restart", "").await.status.is_success());
    let check = get(&api, "/v1/clusters/app/restart/check").await.json();
    assert_eq!(check["refused"], post(&api, "/v1/clusters/app/restart", "").await.detail());
    assert!(check["warnings"][0].as_str().unwrap().starts_with("app-3 is unhealthy"), "{check}");
}

#[tokio::test]
async fn the_check_of_a_drain_names_blocked_members_and_counts_snapshots() {
    let fake = Fake::new(1);
    let api = router(&fake);
    assert!(post(&api, "/v1/clusters/app/snapshots", "{}").await.status.is_success());
    let check = get(&api, "/v1/nodes/n1/drain/check").await.json();
    assert_eq!((&check["snapshots"], &check["refused"]), (&json!(1), &Value::Null));
    let leader = &check["members"][0];
    assert_eq!((&leader["member"]["name"], &leader["leads"]), (&json!("app-1"), &json!(true)));
    assert!(leader["to"].is_null() && leader["blocked"].is_string(), "each node has a member: {leader}");

    fake.state().observed = None;
    assert_eq!(get(&api, "/v1/nodes/n1/drain/check").await.problem(), "no_controller");
}
