//! The sessions at the gateways: the list, the forecast for a planned change, and ending one.

use super::audit::{ask, audited, caused};
use super::{get, router};
use crate::Backend;
use crate::fake::{APP, Fake, node, session};
use pgstead_types::routes::session_list::Obstacle::{AdvisoryLocks, OpenTransaction, TemporaryObjects};
use pgstead_types::routes::session_list::SessionSeen;
use serde_json::{Value, json};

#[tokio::test]
async fn a_forecast_has_only_the_sessions_that_cannot_leave_a_stopping_member() {
    let fake = Fake::new(1);
    let cluster = fake.record().clusters[&APP].clone();
    let leader = cluster.leadership.leader().unwrap();
    let standbys: Vec<_> = cluster.members.values().filter(|member| member.id != leader).collect();
    let open_for = |id, ms| SessionSeen { transaction_age_ms: Some(ms), ..session(id, leader, &[OpenTransaction]) };
    let sessions = [
        session(1, leader, &[]),
        session(2, leader, &[TemporaryObjects]),
        session(3, standbys[0].id, &[AdvisoryLocks]),
        session(4, standbys[1].id, &[AdvisoryLocks]),
        open_for(5, 3),
        open_for(6, 20_000),
    ];
    fake.state().sessions.listed = sessions.map(|seen| (node(2), seen)).into();
    fake.state().sessions.incomplete.insert(node(3), "it did not answer".into());
    let api = router(&fake);
    let ids = async |query: &str| {
        let view = get(&api, &format!("/v1/clusters/app/sessions{query}")).await.json();
        assert_eq!(view["incomplete_nodes"], json!(["n3"]));
        Vec::from_iter(view["sessions"].as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap())).join(" ")
    };
    assert_eq!(ids("").await, "n2-2 n2-3 n2-4 n2-5 n2-6 n2-1");
    assert_eq!(ids(&format!("?ended_by_switchover_to={}", standbys[0].name)).await, "n2-2 n2-3 n2-6");
    assert_eq!(ids("?ended_by_restart=true").await, "n2-2 n2-3 n2-4 n2-6");
    assert_eq!(get(&api, "/v1/clusters/app/sessions?ended_by_switchover_to=x").await.status, 404);

    fake.state().sessions.listed = (0..5003).map(|id| (node(1), session(id, leader, &[]))).collect();
    assert_eq!(get(&api, "/v1/clusters/app/sessions").await.json()["left_out"], 3);
}

#[tokio::test]
async fn ending_a_session_is_audited() {
    let (fake, token) = audited();
    let leader = fake.record().clusters[&APP].leadership.leader().unwrap();
    fake.state().sessions.listed.push((node(2), session(7, leader, &[])));
    let api = router(&fake);
    let end =
        async |id: &str| ask(&api, &token, &format!("DELETE /v1/clusters/app/sessions/{id}"), &Value::Null, &[]).await;
    assert_eq!(end("n2-7").await.json()["changed"], true);
    let events = ["action_began: end session n2-7 in app: requested", "action_done: end session n2-7 in app: done"];
    assert_eq!(caused(&fake, "ci"), events);
    for unknown in ["n2-7", "n9-7", "7", "n2-99999999999", "-"] {
        assert_eq!(end(unknown).await.status, 404, "{unknown}");
    }
}
