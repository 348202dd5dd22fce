//! `cluster sessions`, and the sessions in a dry run.

use super::deployment;
use pgstead_api::Backend;
use pgstead_api::fake::{APP, node, session};
use pgstead_types::FindingCode;
use pgstead_types::routes::session_list::{Obstacle, SessionSeen};
use pgstead_types::spec::gateway::PoolMode;

#[tokio::test]
async fn sessions_are_listed_forecast_and_ended() {
    let all = deployment().await;
    let leader = all.fake.record().clusters[&APP].leadership.leader().unwrap();
    let pinned =
        SessionSeen { pool: PoolMode::Transaction, pinned: vec![Obstacle::Listening], ..session(2, leader, &[]) };
    all.fake.state().sessions.listed = vec![(node(1), pinned), (node(2), session(1, leader, &[Obstacle::HeldCursors]))];
    all.fake.state().sessions.incomplete.insert(node(3), "the node did not answer within 6 s".into());
    let list = all.run("cluster sessions app").await;
    for expected in ["n1-2", "transaction", "pinned: listening", "n2-1", "the session has cursors WITH HOLD"] {
        assert!(list.out.contains(expected), "{expected}: {}", list.out);
    }
    assert!(list.err.contains("the sessions of node n3 may be missing"), "{}", list.err);

    for command in ["cluster switchover app --dry-run", "cluster restart app --dry-run"] {
        let said = all.run(command).await;
        assert!(said.result.is_ok() && said.out.contains("n2-1") && !said.out.contains("n1-2"), "{}", said.out);
        let json = all.run(&format!("{command} --output json")).await.json();
        assert_eq!(json["ending"]["sessions"][0]["cannot_move"][0]["code"], "held_cursors");
    }
    assert!(all.fake.record().clusters[&APP].restart.is_none());

    all.run("cluster sessions app --end n2-1").await.result.unwrap();
    assert!(all.run("cluster sessions app --end n2-1").await.result.is_err());
    assert_eq!(all.fake.state().sessions.listed.len(), 1);
}

#[tokio::test]
async fn a_dry_run_with_now_says_that_every_open_transaction_ends_its_session() {
    let all = deployment().await;
    for command in ["cluster switchover app --now --dry-run", "cluster restart app --now --dry-run"] {
        let out = all.run(command).await.out;
        assert!(out.contains("every open transaction ends its session"), "{out}");
    }
}

#[tokio::test]
async fn a_restart_that_would_make_commits_wait_is_refused_and_a_running_one_can_be_cancelled() {
    let all = deployment().await;
    all.fake.state().in_the_way = vec![pgstead_types::Finding::error(FindingCode::RestartWaits, "app-3 is down")];
    for line in ["cluster restart app --dry-run", "cluster restart app --no-wait"] {
        let failure = all.run(line).await.result.unwrap_err();
        assert!(failure.exit == crate::exit::Exit::Refused && failure.message.contains("app-3 is down"), "{failure:?}");
    }
    all.fake.state().in_the_way.clear();
    all.run("cluster restart app --no-wait").await.result.unwrap();
    all.run("cluster restart app --cancel").await.result.unwrap();
    assert!(all.fake.record().clusters[&APP].restart.is_none());
}
