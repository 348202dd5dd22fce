//! Work on one member and on a host, and the dry runs of a restart and of a drain.

use super::{get, post, router};
use crate::Backend;
use crate::fake::{Fake, member};
use pgstead_types::record::{ClusterChange, EpochReason};
use pgstead_types::{Epoch, Finding, FindingCode};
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

#[tokio::test]
async fn an_action_on_a_member_is_refused_as_its_check_says_and_shows_a_kind_that_released_clients_know() {
    let fake = Fake::new(1);
    let api = router(&fake);
    fake.state().in_the_way = vec![Finding::error(FindingCode::RestartWaits, "app-3 is down")];
    assert_eq!(post(&api, "/v1/clusters/app/members/app-2/stop", "").await.detail(), "app-3 is down");
    assert_eq!(get(&api, "/v1/clusters/app/members/app-2/check?action=stop").await.json()["refused"], "app-3 is down");
    fake.state().in_the_way.clear();
    let begun = post(&api, "/v1/clusters/app/members/app-2/rebuild", "").await.json();
    let shown = get(&api, &format!("/v1/operations/{}", begun["operation"].as_str().unwrap())).await.json();
    assert_eq!((&shown["kind"], &shown["member_action"]), (&json!("move_member"), &json!("rebuild")));
    let second = post(&api, "/v1/clusters/app/members/app-3/restart", "").await;
    assert!(second.detail().contains("`pgstead member rebuild app-2 --cancel`"), "{}", second.text);
    let wait = format!("`pgstead operation wait {}`", begun["operation"].as_str().unwrap());
    assert!(second.detail().contains(wait.as_str()), "{}", second.text);
}

#[tokio::test]
async fn a_host_may_go_only_when_the_controller_has_found_nothing_to_wait_for() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let begin = super::request("PUT", "/v1/nodes/n2/maintenance").body(axum::body::Body::empty()).unwrap();
    assert_eq!(super::send(&api, begin).await.status, 204);
    let mut answers = Vec::new();
    for code in [None, Some(FindingCode::NodeInMaintenance), Some(FindingCode::MaintenanceWaits)] {
        let found = code.map(|code| Finding::info(code, "seen").on_node(crate::fake::node(2)));
        fake.state().observed.as_mut().unwrap().findings.extend(found);
        answers.push(get(&api, "/v1/nodes/n2").await.json()["maintenance"]["may_go"].clone());
    }
    assert_eq!(answers, [false, true, false]);
    let other = get(&api, "/v1/nodes/n3/maintenance/check").await.json();
    assert!(other["refused"].as_str().unwrap().contains("n2 is in maintenance"), "{other}");
}

#[tokio::test]
async fn a_cluster_without_a_leader_refuses_a_rebuild_and_is_named_by_the_check_of_a_maintenance() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let reason = EpochReason::NodeLost;
    let begin = ClusterChange::BeginEpoch { epoch: Epoch(2), reason, preferred: None, shutdown_checkpoint: None };
    fake.change(begin).unwrap();
    let rebuild = post(&api, "/v1/clusters/app/members/app-2/rebuild", "").await;
    assert!(rebuild.text.contains("no confirmed leader"), "{}", rebuild.text);
    let check = get(&api, "/v1/nodes/n2/maintenance/check").await;
    assert!(check.text.contains("app has no leader"), "{}", check.text);
}
