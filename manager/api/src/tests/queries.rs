//! The queries of a member: the tree of blockers, the check of a cancel, and the cancel with its audit.

use super::audit::{ask, audited, caused};
use super::{get, router};
use crate::fake::Fake;
use crate::percent::encode;
use serde_json::{Value, json};

#[tokio::test]
async fn any_node_lists_the_blockers_first_without_a_controller() {
    let fake = Fake::new(2);
    fake.state().controller = None;
    let api = router(&fake);
    let view = get(&api, "/v1/clusters/app/queries").await.json();
    let tree = Vec::from_iter(view["queries"].as_array().unwrap().iter().map(|one| json!([one["pid"], one["depth"]])));
    assert_eq!(json!(tree[..5]), json!([[4711, 0], [4802, 1], [4815, 2], [4816, 2], [4650, 0]]));
    assert_eq!((&view["member"]["name"], &view["queries"][0]["blocks"]), (&json!("app-1"), &json!(3)));
    assert_eq!(get(&api, "/v1/clusters/app/queries?member=app-3").await.json()["member"]["name"], "app-3");
    assert_eq!(get(&api, "/v1/clusters/app/queries?member=x").await.status, 404);

    assert!(
        get(&api, "/v1/clusters/app/statements").await.json()["statements"][0]["time_percent"].as_f64() > Some(30.0)
    );
    fake.state().lacks_statements = true;
    assert_eq!(
        get(&api, "/v1/clusters/app/statements").await.json()["command"],
        "pgstead cluster update app --set shared_preload_libraries=pg_stat_statements --restart now"
    );
}

#[tokio::test]
async fn a_cancel_hits_only_the_query_that_was_shown_and_never_a_waiting_commit() {
    let (fake, token) = audited();
    let api = router(&fake);
    let listed = get(&api, "/v1/clusters/app/queries").await.json();
    let started = |pid: u32| {
        let query = listed["queries"].as_array().unwrap().iter().find(|one| one["pid"] == pid).unwrap();
        format!("started={}", encode(query["started_at"].as_str().unwrap()))
    };
    for (pid, params, status) in [
        (4802, String::new(), 400),
        (4802, "started=yesterday".to_string(), 400),
        (4802, started(4711), 404),
        (4802, format!("{}&query_started=2020-01-01T00:00:00Z", started(4802)), 409),
        (4711, started(4711), 409),
        (4902, started(4902), 409),
        (4902, format!("{}&end=true", started(4902)), 200),
        (4802, started(4802), 200),
        (4802, started(4802), 404),
    ] {
        let path = format!("/v1/clusters/app/queries/{pid}");
        let check = get(&api, &format!("{path}/check?{params}")).await;
        let foreseen = if check.json()["refused"].is_string() { 409 } else { check.status.as_u16() };
        let answer = ask(&api, &token, &format!("DELETE {path}?{params}"), &Value::Null, &[]).await;
        assert_eq!((foreseen, answer.status.as_u16()), (status, status), "{pid} {params}: {}", answer.text);
    }
    assert_eq!(Vec::from_iter(fake.state().cancelled.clone()), [4802, 4902]);
    let done = Vec::from_iter(caused(&fake, "ci").into_iter().filter(|event| event.starts_with("action_done")));
    assert!(
        done.len() == 2 && done[0].contains("cancel query 4902 in app") && done[0].contains("end=true"),
        "{done:?}"
    );
}
