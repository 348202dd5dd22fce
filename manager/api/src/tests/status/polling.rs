//! The status under polling: conditional requests, shared surveys, a controller that does not answer, and many clusters.

use super::{fleet, observe};
use crate::fake::{Fake, FleetState, node};
use crate::tests::{get, request, router, send};
use axum::Router;
use axum::body::Body;
use http::{StatusCode, header};
use pgstead_types::{Finding, FindingCode, Tick};
use std::time::Duration;

#[tokio::test]
async fn an_unchanged_status_answers_304_although_time_has_passed() {
    let fake = fleet(5, 6, FleetState::Trouble);
    let api = router(&fake);
    let tag = get(&api, "/v1/status").await.headers[header::ETAG].to_str().unwrap().to_string();
    let ask = async |path: &str, given: &str| {
        send(&api, request("GET", path).header(header::IF_NONE_MATCH, given).body(Body::empty()).unwrap()).await
    };
    observe(&fake, |observed| {
        observed.at.0 += 700;
        observed.nodes.values_mut().for_each(|seen| seen.silent_ms = seen.silent_ms.map(|ms| ms + 700));
    });
    for given in [tag.as_str(), &format!("\"other\", {tag}"), tag.trim_start_matches("W/"), "*"] {
        let answer = ask("/v1/status", given).await;
        assert_eq!((answer.status, answer.text.as_str()), (StatusCode::NOT_MODIFIED, ""), "{given}");
        assert_eq!(answer.headers[header::ETAG], tag.as_str());
    }
    assert_eq!(ask("/v1/status", "nonsense").await.json()["observed_age_ms"], 820);
    assert_eq!(ask("/v1/status?limit=1", &tag).await.status, StatusCode::OK);
    observe(&fake, |observed| {
        observed.findings.push(Finding::warning(FindingCode::ClockWrong, "late").on_node(node(3)))
    });
    assert_eq!(ask("/v1/status", &tag).await.status, StatusCode::OK);
}

#[tokio::test]
async fn requests_share_a_survey_until_it_expires() {
    let fake = fleet(5, 6, FleetState::Healthy);
    let (lasting, brief) = (router(&fake), router(&fake));
    for (api, reuse) in [(&lasting, Duration::from_secs(3600)), (&brief, Duration::from_millis(20))] {
        fake.state().survey_reuse = reuse;
        assert_eq!(get(api, "/v1/status").await.json()["counts"]["warnings"], 0);
    }
    observe(&fake, |observed| {
        observed.findings.push(Finding::warning(FindingCode::ClockWrong, "late").on_node(node(3)))
    });
    for answer in futures::future::join_all((0..20).map(|_| get(&lasting, "/v1/findings"))).await {
        assert_eq!(answer.json()["matching"], 0);
    }
    let renewed = async {
        while get(&brief, "/v1/findings").await.json()["matching"] != 1 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), renewed).await.expect("the survey expires");
}

#[tokio::test]
async fn a_node_answers_itself_if_the_controller_is_silent_or_too_old() {
    let (follower, controller) = (Fake::new(2), router(&Fake::new(1)));
    let silent = Router::new().fallback(std::future::pending::<()>);
    let too_old = Router::new().fallback(|| async { (StatusCode::NOT_FOUND, r#"{"code":"no_such_route"}"#) });
    for (peer, answering, level) in [(controller, "n1", "ok"), (silent, "n2", "unknown"), (too_old, "n2", "unknown")] {
        follower.state().peers.insert(node(1), peer);
        let seen = get(&router(&follower), "/v1/status").await.json();
        assert_eq!(
            (seen["answered_by"]["name"].as_str(), seen["verdict"]["level"].as_str()),
            (Some(answering), Some(level))
        );
    }
}

/// Prints the times; `cargo test --release -p pgstead-api a_thousand_clusters -- --nocapture` gives those of a release build.
#[tokio::test]
async fn the_answer_for_a_thousand_clusters_is_bounded() {
    let fake = fleet(1000, 30, FleetState::Trouble);
    let api = router(&fake);
    let answer = get(&api, "/v1/status").await;
    let seen = answer.json();
    assert_eq!((&seen["counts"]["clusters_taking_writes"], &seen["clusters_matching"]), (&1000.into(), &1000.into()));
    assert_eq!((seen["clusters"].as_array().unwrap().len(), seen["findings"].as_array().unwrap().len()), (50, 10));
    assert!(answer.text.len() < 150_000, "{} bytes", answer.text.len());
    for (survey, reuse) in [("its own", Duration::ZERO), ("a shared", Duration::from_secs(3600))] {
        fake.state().survey_reuse = reuse;
        let mut times = Vec::new();
        for _ in 0..3 {
            let began = Tick::now();
            get(&api, "/v1/status").await;
            times.push(Tick::now().since(began));
        }
        times.sort();
        println!("1,000 clusters on 30 hosts, with {survey} survey: {:?}, {} bytes", times[1], answer.text.len());
    }
}
