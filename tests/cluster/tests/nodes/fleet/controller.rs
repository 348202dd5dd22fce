//! Tests the controller with nodes that have so many members that they hold their WAL positions back.

use crate::support::{Bed, LATER};
use anyhow::Context;
use pgstead_types::spec::ClusterSpec;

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
