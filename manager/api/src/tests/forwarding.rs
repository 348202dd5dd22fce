//! Every node answers requests: locally, by forwarding to the controller, or from its own record if that fails.

use super::{get, post, request, router, send};
use crate::fake::{Fake, node};
use crate::forward::FORWARDED;
use crate::problem::{Code, Problem};
use axum::Router;
use axum::body::Body;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;

/// Node 1, the controller, and node 2 that reaches it.
fn two_nodes() -> (Arc<Fake>, Arc<Fake>) {
    let (first, second) = (Fake::new(1), Fake::new(2));
    second.state().peers.insert(node(1), router(&first));
    (first, second)
}

#[tokio::test]
async fn a_write_goes_to_the_controller_and_its_answer_comes_back() {
    let (first, second) = two_nodes();
    let api = router(&second);
    let answer = post(&api, "/v1/clusters/app/switchover", r#"{"to":"app-3"}"#).await;
    assert_eq!(answer.status, StatusCode::ACCEPTED, "{}", answer.text);
    assert!(answer.headers.contains_key("location"));
    use crate::Backend;
    assert!(first.record().clusters[&crate::fake::APP].switchover.is_some());
    assert_eq!(second.state().forwarded, ["POST /v1/clusters/app/switchover"]);
    let refused = post(&api, "/v1/clusters/app/restart", "").await;
    assert_eq!(refused.problem(), "conflict", "a refusal comes back as it was given");
    let unknown = post(&api, "/v1/clusters", r#"{"name":"b","x":1}"#).await;
    assert_eq!(unknown.problem(), "invalid");
}

#[tokio::test]
async fn the_controller_begins_the_newest_format_before_each_change() {
    let (first, second) = two_nodes();
    let (api, tries) = (router(&second), || [&first, &second].map(|fake| fake.state().tries_of_newest_format));
    assert_eq!(get(&api, "/v1/clusters/app").await.status, StatusCode::OK);
    assert_eq!(tries(), [0, 0]);
    assert_eq!(post(&api, "/v1/clusters/app/restart", "").await.status, StatusCode::ACCEPTED);
    assert_eq!(tries(), [1, 0]);
}

#[test]
fn no_node_answers_a_change_by_itself() {
    for route in crate::ROUTES.iter().filter(|route| route.method != "GET") {
        assert!(route.answerer != crate::routing::Answerer::Local, "{} {}", route.method, route.path);
    }
}

#[tokio::test]
async fn the_progress_of_links_comes_from_the_controller() {
    let (_first, second) = two_nodes();
    assert_eq!(get(&router(&second), "/v1/links").await.status, StatusCode::OK);
    assert_eq!(second.state().forwarded, ["GET /v1/links"]);
}

#[tokio::test]
async fn a_controller_that_lacks_a_route_or_a_key_of_this_node_is_named() {
    let second = Fake::new(2);
    let check = "/v1/clusters/app/check-update";
    for (code, path, body, is_named) in [
        (Code::NoSuchRoute, "/v1/clusters/app/switchover", "{}", true),
        (Code::Invalid, check, r#"{"hosts":{"n1":{"leads":false}}}"#, true),
        (Code::Invalid, "/v1/clusters", r#"{"name":"b","hosts":{}}"#, true),
        (Code::Invalid, check, r#"{"hots":{}}"#, false),
        (Code::Conflict, check, "{}", false),
    ] {
        let older = Router::new().fallback(move || async move { Problem::new(code, "unknown field `hosts`") });
        second.state().peers.insert(node(1), older);
        let answer = post(&router(&second), path, body).await;
        assert_eq!(answer.problem(), code.as_str());
        assert_eq!(answer.detail().contains("n1 runs an older version"), is_named, "{body}: {}", answer.text);
    }
}

#[test]
fn the_table_marks_the_routes_whose_body_is_a_spec() {
    use crate::routing::Spec;
    let description = crate::openapi::description();
    for route in crate::ROUTES {
        let body = &description["paths"][route.path][route.method.to_lowercase()]["requestBody"];
        let described = match body["content"]["application/json"]["schema"]["$ref"].as_str() {
            Some("#/components/schemas/ClusterSpec") => Some(Spec::Whole),
            Some("#/components/schemas/SpecChange") => Some(Spec::Change),
            _ => None,
        };
        assert_eq!(route.spec, described, "{} {}", route.method, route.path);
    }
}

#[tokio::test]
async fn the_token_is_checked_before_anything_is_forwarded() {
    let (_first, second) = two_nodes();
    let bare = http::Request::post("/v1/clusters/app/restart").body(Body::empty()).unwrap();
    assert_eq!(send(&router(&second), bare).await.problem(), "unauthorized");
    assert!(second.state().forwarded.is_empty());
}

#[tokio::test]
async fn a_read_with_observations_comes_from_the_controller() {
    let (_first, second) = two_nodes();
    let cluster = get(&router(&second), "/v1/clusters/app").await.json();
    assert_eq!((&cluster["observed"], &cluster["health"]), (&true.into(), &"healthy".into()));
}

#[tokio::test]
async fn without_a_controller_reads_come_from_the_record_and_say_so() {
    let fake = Fake::new(2);
    let api = router(&fake);
    let unreachable = get(&api, "/v1/clusters/app").await.json();
    fake.state().controller = None;
    let leaderless = get(&api, "/v1/clusters/app").await.json();
    for cluster in [unreachable, leaderless] {
        assert_eq!((&cluster["observed"], &cluster["health"]), (&false.into(), &"unknown".into()));
        assert!(cluster["members"][0]["observed"].is_null());
        assert_eq!(cluster["leader"]["name"], "app-1");
        assert_eq!(cluster["findings"][0]["code"], "not_observed");
    }
    let nodes = get(&api, "/v1/nodes").await.json();
    assert!(nodes["items"][0]["observed"].is_null());
}

#[tokio::test]
async fn a_lost_quorum_is_told_of_every_node_and_cluster_whoever_answers() {
    let fake = Fake::new(1);
    let api = router(&fake);
    fake.state().raft.no_quorum = Some("2 of 3 voters do not answer: n2, n3".into());
    for observed in [true, false] {
        for path in ["/v1/clusters/app", "/v1/nodes/n1", "/v1/nodes/n3"] {
            let finding = get(&api, path).await.json()["findings"][0].clone();
            assert_eq!((&finding["code"], &finding["severity"]), (&"no_quorum".into(), &"error".into()), "{path}");
            assert!(finding["message"].as_str().unwrap().contains("n2, n3"), "{finding}");
        }
        assert!(observed || get(&api, "/v1/nodes/n3").await.json()["observed"].is_null());
        fake.state().observed = None;
    }
}

#[tokio::test]
async fn without_a_controller_writes_are_refused_with_what_to_check() {
    let fake = Fake::new(2);
    let api = router(&fake);
    let unreachable = post(&api, "/v1/clusters/app/restart", "").await;
    assert_eq!(
        (unreachable.status, unreachable.problem().as_str()),
        (StatusCode::BAD_GATEWAY, "controller_unreachable")
    );
    assert!(unreachable.detail().contains("nothing was done"), "{}", unreachable.detail());
    fake.state().controller = None;
    let leaderless = post(&api, "/v1/clusters", r#"{"name":"b"}"#).await;
    assert_eq!((leaderless.status, leaderless.problem().as_str()), (StatusCode::SERVICE_UNAVAILABLE, "no_controller"));
    assert!(leaderless.detail().contains("majority of the voters"), "{}", leaderless.detail());
    assert!(leaderless.headers.contains_key("retry-after"));
}

#[tokio::test]
async fn two_nodes_that_take_each_other_for_the_leader_do_not_pass_a_request_to_and_fro() {
    let (first, second) = two_nodes();
    first.state().controller = Some(node(2));
    first.state().peers.insert(node(2), router(&second));
    let api = router(&second);
    assert_eq!(post(&api, "/v1/clusters/app/restart", "").await.problem(), "no_controller");
    assert_eq!(get(&api, "/v1/nodes").await.status, StatusCode::OK);
    assert!(first.state().forwarded.is_empty(), "the second hop is never taken");
    assert_eq!(second.state().forwarded.len(), 2);
}

#[tokio::test]
async fn a_forwarded_request_says_so_and_is_answered_on_the_controller() {
    let fake = Fake::new(1);
    let forwarded = request("POST", "/v1/clusters/app/restart").header(FORWARDED, node(2).to_string());
    assert_eq!(send(&router(&fake), forwarded.body(Body::empty()).unwrap()).await.status, StatusCode::ACCEPTED);
}

#[tokio::test]
async fn an_operation_that_this_node_does_not_know_yet_is_asked_of_the_controller() {
    let (_first, second) = two_nodes();
    let api = router(&second);
    let answer = post(&api, "/v1/clusters/app/restart", "").await;
    let location = answer.headers["location"].to_str().unwrap().to_string();
    let operation = get(&api, &location).await;
    assert_eq!((operation.status, operation.json()["kind"].as_str()), (StatusCode::OK, Some("restart_cluster")));
    second.state().controller = None;
    assert_eq!(get(&api, &location).await.problem(), "not_found");
}

#[tokio::test]
async fn too_large_a_body_is_not_forwarded() {
    let (_first, second) = two_nodes();
    let answer = post(&router(&second), "/v1/clusters", &"x".repeat(300 * 1024)).await;
    assert_eq!(answer.problem(), "too_large");
    assert!(second.state().forwarded.is_empty());
}

#[tokio::test]
async fn a_node_without_a_line_to_the_controller_goes_through_one_peer_and_no_further() {
    let ((first, second), third) = (two_nodes(), Fake::new(3));
    third.state().controller = None;
    third.state().relay = Some(node(2));
    third.state().peers.insert(node(2), router(&second));
    let api = router(&third);
    assert_eq!(get(&api, "/v1/clusters/app").await.json()["observed"], true);
    let answer = post(&api, "/v1/clusters/app/restart", "").await;
    assert_eq!(answer.status, StatusCode::ACCEPTED, "{}", answer.text);
    assert_eq!(get(&api, answer.headers["location"].to_str().unwrap()).await.status, StatusCode::OK);
    assert_eq!(second.state().forwarded.len(), 3);

    get(&api, "/v1/nodes/n2/lock-out").await;
    assert_eq!(third.state().forwarded.len(), 3, "the peer may be the compromised node");

    first.state().controller = Some(node(3));
    first.state().relay = Some(node(3));
    assert_eq!(post(&api, "/v1/clusters/app/restart", "").await.problem(), "no_controller");
    assert!(first.state().forwarded.is_empty());
}

#[tokio::test]
async fn a_read_during_an_election_is_answered_by_the_next_controller() {
    for path in ["/v1/clusters/app", "/v1/findings"] {
        let (first, second) = two_nodes();
        let observed = first.state().observed.take();
        first.state().survey_reuse = Duration::from_secs(3600);
        (first.state().controller, first.state().next_controller) = (None, Some((node(1), observed)));
        assert_eq!(get(&router(&first), path).await.json()["observed"], true, "{path} on the winner");
        (second.state().controller, second.state().next_controller) = (None, Some((node(1), None)));
        assert_eq!(get(&router(&second), path).await.json()["observed"], true, "{path} on a follower");
    }
}

#[tokio::test]
async fn a_read_that_reaches_a_former_controller_is_repeated_once_at_the_next() {
    let ((_first, second), third) = (two_nodes(), Fake::new(3));
    third.state().peers = [(node(1), router(&Fake::new(1))), (node(2), router(&second))].into();
    third.state().controller = Some(node(2));
    let unchanged = get(&router(&third), "/v1/clusters/app").await;
    assert_eq!(unchanged.json()["observed"], false);
    assert!(!unchanged.headers.contains_key("pgstead-not-controller"));
    third.state().next_controller = Some((node(1), None));
    assert_eq!(get(&router(&third), "/v1/clusters/app").await.json()["observed"], true);
    assert_eq!(third.state().forwarded.len(), 3);
}

#[tokio::test]
async fn neither_a_write_nor_a_read_that_the_controller_has_answered_waits_for_another() {
    let (_first, second) = two_nodes();
    second.state().next_controller = Some((node(1), None));
    assert_eq!(get(&router(&second), "/v1/clusters/app").await.json()["observed"], true);
    second.state().controller = None;
    assert_eq!(post(&router(&second), "/v1/clusters/app/restart", "").await.problem(), "no_controller");
    assert!(second.state().next_controller.is_some());
}
