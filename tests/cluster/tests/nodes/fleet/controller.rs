//! Tests the controller with nodes that have so many members that they hold their WAL positions back.

use crate::support::{Bed, LATER};
use anyhow::Context;
use pgstead_api::view::NodeServiceView;
use pgstead_cluster_tests::fleet::Fleet;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

const CLUSTERS: [&str; 5] = ["app", "billing", "catalog", "docs", "events"];

/// Waits until the controller has newer positions of all members of `app` than it has now.
async fn positions_move(bed: &Bed) -> anyhow::Result<()> {
    let client = bed.client()?;
    let positions = async || {
        let members = client.cluster("app").await.map_err(|error| error.to_string())?.members;
        Ok::<_, String>(Vec::from_iter(members.into_iter().map(|member| member.observed?.flushed_lsn)))
    };
    let newest =
        bed.wait_for("the positions are known", LATER, async || positions().await).await?.into_iter().flatten().max();
    bed.wait_for("all positions have moved", LATER, async || {
        let now = positions().await?;
        if now.iter().all(|position| *position > newest) { Ok(()) } else { Err(format!("{now:?} after {newest:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_nodes_report_positions_switch_over_and_survive_the_controller() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    for name in CLUSTERS {
        bed.create_cluster(&ClusterSpec::named(name)).await?;
    }
    let writers = bed.writers().await?;
    positions_move(&bed).await?;

    let nodes = bed.client()?.nodes().await?;
    let controller = nodes.iter().find(|node| node.controller).context("a node is the controller")?;
    let lost = (1..=3).find(|number| bed.node(*number).name == controller.name).context("it is one of the three")?;
    bed.lead_from(bed.others(lost)[0]).await?;
    bed.lead_from(lost).await?;

    bed.kill_node(lost)?;
    for name in CLUSTERS {
        bed.leader_leaves(name, lost).await?;
    }
    bed.start_daemon(lost)?;
    for name in CLUSTERS {
        bed.wait_healthy(name, LATER).await?;
    }
    positions_move(&bed).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

/// The counts of `make bench-scale`, in a deployment that is just large enough to have workers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simulated_workers_write_without_an_entry_and_survive_the_loss_of_a_zone() -> anyhow::Result<()> {
    let mut fleet = Fleet::start().await?;
    fleet.join(18).await?;
    fleet.create(0..60).await?;
    fleet.wait_until_settled(Duration::from_secs(1)).await?;
    fleet.set_writing(true);
    // The record could not rest for this long if positions, measurements or leases caused entries.
    fleet.wait_until_settled(Duration::from_secs(7)).await?;

    let voter = fleet.controller().await? % 3 + 1;
    let (lost, leaders, before) = (fleet.workers_in_zone_of(voter), fleet.leaders(), fleet.counts());
    let led: usize = lost.iter().map(|worker| leaders[worker]).sum();
    fleet.bed.kill_node(voter)?;
    fleet.kill(&lost).await;
    fleet.wait_until_serving().await?;
    let failovers = fleet.counts().confirmations - before.confirmations;
    anyhow::ensure!(led > 0 && failovers >= led, "{failovers} failovers for {led} leaders");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simulated_workers_keep_their_leases_while_no_report_reaches_the_controller() -> anyhow::Result<()> {
    let mut fleet = Fleet::start().await?;
    fleet.join(18).await?;
    fleet.create(0..6).await?;
    fleet.wait_for_leases(1).await?;
    fleet.hold_reports();
    // Seven renewals take longer than one lease.
    fleet.wait_for_leases(7).await?;
    assert_eq!(fleet.counts().ended_leases, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simulated_workers_replace_a_lost_zone_with_few_copies_at_a_time() -> anyhow::Result<()> {
    let mut fleet = Fleet::start().await?;
    fleet.join(18).await?;
    fleet.create(0..24).await?;
    fleet.wait_until_settled(Duration::from_secs(1)).await?;
    // Placement prefers these empty nodes for every copy.
    fleet.join(3).await?;
    fleet.hold_copies(true);
    let lost = fleet.workers_in_zone_of(1);
    fleet.kill(&lost).await;
    fleet.wait_until_serving().await?;
    for worker in &lost {
        fleet.client().await?.set_node_service(&format!("s{worker}"), NodeServiceView::Draining).await?;
    }
    // Each of the six lost nodes with members may have two moves, and the deployment eight.
    fleet.wait_for_copies(8).await?;
    fleet.wait_until_settled(Duration::from_secs(3)).await?;
    let copies = fleet.wait_for_copies(8).await?;
    let is_spread = |(from, to): &(usize, usize)| {
        copies.iter().filter(|copy| copy.0 == *from).count() <= 2
            && copies.iter().filter(|copy| copy.1 == *to).count() <= 2
    };
    anyhow::ensure!(copies.len() == 8 && copies.iter().all(is_spread), "these copies run: {copies:?}");

    fleet.hold_copies(false);
    let client = fleet.client().await?;
    let all_have_left = async || {
        let mut left = 0;
        for worker in &lost {
            left += client.node(&format!("s{worker}")).await.map_err(|error| error.to_string())?.members.len();
        }
        if left == 0 { Ok(()) } else { Err(format!("{left} members are on the lost nodes")) }
    };
    fleet.bed.wait_for("the other copies have followed", Duration::from_secs(240), all_have_left).await
}
