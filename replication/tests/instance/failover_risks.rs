//! Tests that a primary reports data that a failover would lose: commits with a weak `synchronous_commit`, and unlogged tables.

use crate::support::*;

async fn tells_what_a_failover_loses(leader: &Member) {
    assert_eq!(leader.instance.sessions().await.unwrap().async_commits, [""; 0]);
    let admin = leader.admin().await;
    let subscribe = |name, more| {
        format!("CREATE SUBSCRIPTION {name} CONNECTION 'host=/nowhere' PUBLICATION pub WITH (connect = false{more})")
    };
    for text in [
        "CREATE ROLE \"Bulk Load\"; ALTER ROLE \"Bulk Load\" SET Synchronous_Commit = 'LOCAL'",
        "CREATE ROLE careful; ALTER ROLE careful SET synchronous_commit = 'Yes'; ALTER ROLE careful SET jit = off",
        "ALTER ROLE careful IN DATABASE template1 SET synchronous_commit = remote_write",
        "ALTER DATABASE postgres SET synchronous_commit = remote_apply",
        "ALTER DATABASE template1 SET synchronous_commit = 0",
        &subscribe("disabled", ""),
        &subscribe("usual", ""),
        &subscribe("safe", ", synchronous_commit = on"),
        "ALTER SUBSCRIPTION usual ENABLE; ALTER SUBSCRIPTION safe ENABLE",
        "CREATE UNLOGGED TABLE empty (id int); CREATE UNLOGGED TABLE cache AS SELECT 1",
    ] {
        admin.batch_execute(text).await.unwrap();
    }
    let seen = leader.instance.sessions().await.unwrap();
    let expected = [
        "every role in database template1 (0)",
        "role \"Bulk Load\" (local)",
        "role careful in database template1 (remote_write)",
        "subscription usual (off)",
    ];
    assert_eq!(seen.async_commits, expected);
    let counted = async || {
        let seen = leader.instance.sessions().await.unwrap();
        (seen.unchecked_databases == 0).then_some(seen.unlogged_tables)
    };
    assert_eq!(until("every database is checked", counted).await, 1);

    admin.batch_execute("BEGIN; TRUNCATE empty").await.unwrap();
    assert_ne!(leader.instance.sessions().await.unwrap().unchecked_databases, 0);
}

#[tokio::test]
async fn weaker_commits_and_unlogged_rows_are_found() {
    for is_newer in [false, true] {
        let cluster = Cluster::new();
        let leader = cluster.member(1).await;
        if is_newer {
            leader.use_newer_postgres();
        }
        cluster.begin(&leader, &[], 0).await;
        tells_what_a_failover_loses(&leader).await;
    }
}
