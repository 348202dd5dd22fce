//! Tests the testbed itself: it creates a cluster, kills the leader's node, runs background work, and leaves no process or file behind.

use crate::support::Bed;
use pgstead_cluster_tests::{Load, Writers, check};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

/// Deadline for each wait in this test. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_survives_the_loss_of_its_leaders_node_and_the_testbed_leaves_no_process() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    let folder = bed.folder().to_path_buf();
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let target = bed.read_write("app").await?;
    let writers = Writers::start(&target, Load::default()).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;

    let leader = bed.leader_node("app").await?;
    let killed = bed.kill_node(leader)?;
    for role in ["daemon", "guard", "gateway", "postmaster"] {
        assert!(killed.iter().any(|process| process.role() == role), "no {role} among {killed:?}");
    }
    assert!(bed.processes(leader).is_empty());

    bed.wait_for_another_leader("app", leader, PATIENCE).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    bed.start_daemon(leader)?;
    bed.wait_healthy("app", PATIENCE).await?;
    let written = writers.stop().await;
    let checked = check(&target, &written.acknowledged).await?;
    assert!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");

    drop(bed);
    assert!(!folder.exists() && pgstead_cluster_tests::below_folder(&folder).is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordered_chore_or_upkeep_has_run_when_the_call_returns() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let databases = [("shop".to_string(), Default::default())].into();
    bed.create_cluster(&ClusterSpec { members: 1, databases, ..ClusterSpec::named("app") }).await?;
    let sql = async |sql: &str| {
        let said = bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", sql]).await?;
        anyhow::Ok(said.output()?.trim().to_string())
    };

    // Without an order, the leader would look at its databases again after a minute.
    for name in ["first", "second"] {
        sql(&format!("ALTER DATABASE shop RENAME TO shop_{name}")).await?;
        bed.run_upkeep("app", 1, "roles_and_databases").await?;
        assert_eq!(sql("SELECT count(*) FROM pg_database WHERE datname = 'shop'").await?, "1");
    }

    // After its first two rounds, this chore rests for ten minutes. That is longer than the testbed waits.
    for _ in 0..3 {
        bed.run_chore("ca_schedule").await?;
    }
    for chore in ["drains", "rollbacks"] {
        bed.run_chore(chore).await?;
    }

    let refused = bed.run_chore("dishes").await.unwrap_err().to_string();
    assert!(refused.contains("no chore \"dishes\"") && refused.contains("drains"), "{refused}");
    let refused = bed.run_upkeep("app", 1, "dishes").await.unwrap_err().to_string();
    assert!(refused.contains("no upkeep \"dishes\"") && refused.contains("own_archive"), "{refused}");
    Ok(())
}
