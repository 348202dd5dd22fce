//! Tests the testbed itself: it creates a cluster, kills the leader's node, and leaves no process or file behind.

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
