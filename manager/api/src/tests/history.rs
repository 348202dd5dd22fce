//! Series and logs through the routes: their parameters, lost nodes, deleted clusters and scopes.

use super::{get, router, send_as};
use crate::Backend;
use crate::fake::{APP, Fake, node};
use crate::history::figures::FIGURES;
use crate::history::messages::{Holding, Subject};
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, WallTime};
use serde_json::{Value, json};

#[tokio::test]
async fn series_have_the_requested_names_and_steps() {
    let api = router(&Fake::new(1));
    let all = get(&api, "/v1/clusters/app/series").await.json();
    assert_eq!((all["series"].as_array().unwrap().len(), &all["step_seconds"]), (FIGURES.len(), &json!(10)));
    let two = get(&api, "/v1/clusters/app/series?names=lag_bytes,sessions,lag_bytes&step=1m&member=app-2").await.json();
    let names: Vec<&Value> = two["series"].as_array().unwrap().iter().map(|series| &series["name"]).collect();
    assert_eq!(names, ["lag_bytes", "sessions"]);
    assert_eq!((&two["member"]["name"], &two["step_seconds"]), (&json!("app-2"), &json!(60)));
    for (query, code, hint) in [
        ("clusters/app/series?names=commits", "invalid", "commits_per_second"),
        ("clusters/app/series?since=1h&until=2h", "invalid", "earlier"),
        ("clusters/app/series?since=20h&step=10s", "invalid", "longer step"),
        ("clusters/app/series?step=fast", "malformed", "step"),
        ("clusters/app/series?member=app-9", "not_found", "app-1, app-2, app-3"),
        ("clusters/app/logs?tail=1001", "malformed", "at most 1000"),
        ("clusters/gone/logs", "not_found", "no cluster"),
        ("series?since=2h", "invalid", "longer ranges"),
        (format!("series?clusters={}", ["a"; 51].join(",")).as_str(), "invalid", "at most 50"),
    ] {
        let answer = get(&api, &format!("/v1/{query}")).await;
        assert!(answer.problem() == code && answer.detail().contains(hint), "{query}: {}", answer.text);
    }
}

#[tokio::test]
async fn a_copy_stands_in_for_a_node_that_does_not_answer() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let own = get(&api, "/v1/clusters/app/logs?tail=3&member=app-2").await.json();
    assert_eq!((&own["node"], &own["copy"], own["lines"].as_array().unwrap().len()), (&json!("n2"), &json!(false), 3));
    fake.state().observed.as_mut().unwrap().nodes.get_mut(&node(2)).unwrap().reachable = false;
    for resource in ["logs", "oldest-sessions"] {
        let copy = get(&api, &format!("/v1/clusters/app/{resource}?member=app-2")).await.json();
        assert_eq!((&copy["copy"], &copy["incomplete_nodes"]), (&json!(true), &json!(["n2"])), "{copy}");
    }
}

#[tokio::test]
async fn a_deleted_cluster_is_found_by_name_and_only_within_the_scope() {
    let fake = Fake::new(1);
    let api = router(&fake);
    for (id, hours_ago) in [(71, 5), (70, 1)] {
        let subject = Subject {
            cluster: ClusterId::from_u128(id),
            cluster_name: "gone".into(),
            member: MemberId::from_u128(id),
            member_name: "gone-1".into(),
            node_name: "n2".into(),
        };
        let last = Some(WallTime(WallTime::now().0 - hours_ago * 3_600_000));
        fake.state().retired.push((node(2), Holding { subject, copy: false, last_sample: last, last_led: last }));
    }
    let series = get(&api, "/v1/clusters/gone/series?names=sessions&since=2h").await.json();
    assert_eq!((&series["cluster"]["id"], &series["deleted"]), (&json!(ClusterId::from_u128(70)), &json!(true)));
    let values = series["series"][0]["values"].as_array().unwrap();
    assert!(values[0].is_number() && values.last().unwrap().is_null(), "{values:?}");
    let older = get(&api, &format!("/v1/clusters/{}/logs", ClusterId::from_u128(71))).await.json();
    assert_eq!(older["members"][0]["retired"], true);
    let token = fake.add_token("tenant", Role::Owner, Scope::Cluster { ids: [APP].into() }, None);
    assert_eq!(send_as(&api, &token, "GET", "/v1/clusters/gone/logs", &Value::Null).await.problem(), "not_found");
}

#[tokio::test]
async fn the_overview_counts_only_the_clusters_in_the_scope() {
    let fake = Fake::new(1);
    fake.create_cluster(ClusterSpec::named("other")).await.unwrap();
    let (api, path) = (router(&fake), "/v1/series?name=standbys&clusters=other,nothing,app");
    let all = get(&api, path).await.json();
    assert_eq!((&all["clusters"][1]["cluster"]["name"], &all["total"]["values"][0]), (&json!("app"), &json!(4.0)));
    let token = fake.add_token("tenant", Role::Viewer, Scope::Cluster { ids: [APP].into() }, None);
    let own = send_as(&api, &token, "GET", path, &Value::Null).await.json();
    assert_eq!((own["clusters"].as_array().unwrap().len(), &own["total"]["values"][0]), (1, &json!(2.0)));
}

#[tokio::test]
async fn why_leads_with_the_cause_that_goes_on_and_refuses_ranges_that_it_cannot_answer() {
    let api = router(&Fake::new(1));
    let view = get(&api, "/v1/clusters/app/why").await.json();
    let codes: Vec<&Value> = view["causes"].as_array().unwrap().iter().map(|cause| &cause["code"]).collect();
    assert_eq!(codes, ["more_pages", "blocked"], "{view}");
    assert!(view["answer"].as_str().unwrap().ends_with("after `DROP INDEX orders_customer_id_idx`."), "{view}");
    assert!(view["statements"][0]["yesterday_mean_ms"].as_f64() < view["statements"][0]["mean_ms"].as_f64());
    let earlier = get(&api, "/v1/clusters/app/why?until=10m&member=app-2").await.json();
    assert!(
        earlier["answer"].as_str().unwrap().starts_with("One idle transaction (pid 48177) blocked 13"),
        "{earlier}"
    );
    for query in ["since=47h", "until=13d", "until=335h", "since=1s", "until=2999-01-01T00:00:00Z"] {
        assert!(get(&api, &format!("/v1/clusters/app/why?{query}")).await.json()["answer"].is_string(), "{query}");
    }
    for (query, says) in [("since=49h", "48 hours"), ("until=15d", "14 days"), ("since=1h&until=2h", "earlier")] {
        let refusal = get(&api, &format!("/v1/clusters/app/why?{query}")).await.json();
        assert!(refusal["code"] == "invalid" && refusal.to_string().contains(says), "{refusal}");
    }
}
