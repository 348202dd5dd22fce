//! Tests that a member's memory limit fails one oversized query, and leaves its session and the other processes running.

use crate::support::*;
use pgstead_replication::proc;
use pgstead_types::Bytes;
use tokio_postgres::error::SqlState;

/// A query that allocates 200 MB, and twice as much at its end.
const LARGE: &str = "SELECT cardinality(array_agg(repeat('x', 1000000))) FROM generate_series(1, 200)";

#[tokio::test]
async fn an_oversized_query_fails_and_its_session_survives() {
    run_oversized_queries(Cluster::new()).await;
}

#[tokio::test]
async fn an_oversized_query_fails_in_a_container_too() {
    let Some(cluster) = Cluster::isolated() else { return };
    run_oversized_queries(cluster).await;
}

async fn run_oversized_queries(cluster: Cluster) {
    let member = cluster.leader(1, &[], 0).await;
    let limit = async |memory| {
        until("the limit is set", async || member.instance.ensure_session_memory(memory).await.unwrap().then_some(()))
            .await;
    };
    let earlier = member.app().await.unwrap();
    limit(Some(Bytes(256 << 20))).await;
    let later = member.app().await.unwrap();
    for session in [&earlier, &later] {
        assert_eq!(session.simple_query(LARGE).await.unwrap_err().code(), Some(&SqlState::OUT_OF_MEMORY));
        assert_eq!(value(session, "SELECT 1").await, "1");
    }
    let children = proc::children_of(member.postmaster().await.pid).unwrap();
    let checkpointer = children.iter().find(|child| proc::command_line(child.pid)[0].contains("checkpointer")).unwrap();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", checkpointer.pid)).unwrap();
    let data = limits.lines().find(|line| line.starts_with("Max data size")).unwrap();
    assert_eq!(data.matches("unlimited").count(), 2, "{data}");

    for memory in [Some(Bytes(4 << 30)), None] {
        limit(Some(Bytes(256 << 20))).await;
        limit(memory).await;
        assert_eq!(value(&earlier, LARGE).await, "200");
    }
}
