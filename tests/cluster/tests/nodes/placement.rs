//! Tests that `placement explain` predicts the nodes that members get, and the exact message when a placement is refused.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::{NodeRef, PlacementView};
use pgstead_cluster_tests::Said;
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeSet;

async fn explained(bed: &Bed, args: &[&str]) -> anyhow::Result<PlacementView> {
    let args = [&["placement", "explain", "--output", "json"][..], args].concat();
    // Only the controller can explain a placement, and it may move to another node, so retry.
    let said = async || {
        let said = bed.pgstead(&args).await.and_then(Said::output).map_err(|error| format!("{error:#}"))?;
        let view: PlacementView = serde_json::from_str(&said).map_err(|error| error.to_string())?;
        // On a busy test machine a node sometimes counts as unreachable for a moment, so retry.
        if view.against.contains_key("not_reachable") { Err(said) } else { Ok(view) }
    };
    bed.wait_for("the controller explains", SOON, said).await
}

fn names<'a>(nodes: impl Iterator<Item = &'a NodeRef>) -> BTreeSet<String> {
    nodes.map(|node| node.name.clone()).collect()
}

async fn nodes_of(bed: &Bed, cluster: &str) -> anyhow::Result<BTreeSet<String>> {
    let members = bed.client()?.cluster_members(cluster).await?;
    Ok(names(members.iter().map(|member| &member.node)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn placement_explain_predicts_placements_and_refusals() -> anyhow::Result<()> {
    let bed = Bed::start(3).await?;
    let told = async || {
        let seen = explained(&bed, &[]).await.map_err(|error| format!("{error:#}"))?;
        let silent: Vec<&str> =
            seen.nodes.iter().filter(|node| node.round_trip_us.is_none()).map(|node| node.node.name.as_str()).collect();
        if silent.is_empty() { Ok(()) } else { Err(format!("{silent:?} have told no round trip")) }
    };
    bed.wait_for("every node tells how far the controller is", LATER, told).await?;

    // One of the three nodes already has a member, so a new cluster's two members must go to the other two. Placement is told to score
    // nodes only by their number of members, because latencies and findings vary on a busy test machine.
    let members_only = "latency=0,free=0,health=0,idle=100";
    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("first") }).await?;
    let busy = nodes_of(&bed, "first").await?;
    let next = explained(&bed, &["--members", "2", "--placement-weights", members_only]).await?;
    ensure!(next.refused.is_none() && names(next.chosen.iter()).is_disjoint(&busy), "{next:?}");
    let placement_weights = members_only.parse().map_err(|why| anyhow::anyhow!("{why}"))?;
    bed.create_cluster(&ClusterSpec { members: 2, placement_weights, ..ClusterSpec::named("app") }).await?;
    let taken = nodes_of(&bed, "app").await?;
    ensure!(taken == names(next.chosen.iter()), "{taken:?}: {next:?}");

    // An additional member of an existing cluster goes to the only node without a member of that cluster.
    let more = explained(&bed, &["app"]).await?;
    ensure!(names(more.chosen.iter()) == busy && more.present.len() == 2, "{more:?}");
    ensure!(more.against.get("has_member") == Some(&2), "{more:?}");
    let free = busy.first().context("a node")?;
    bed.pgstead(&["node", "cordon", free]).await?.output()?;
    let none = explained(&bed, &["app"]).await?;
    let why = none.refused.context("no node is left")?;
    let refused = bed.pgstead(&["cluster", "update", "app", "--members", "3"]).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains(&why), "{why}: {refused:?}");
    let shown = bed.pgstead(&["placement", "explain", "app"]).await?.output()?;
    ensure!(shown.contains("it is cordoned") && shown.contains("it has a member of it already"), "{shown}");
    bed.pgstead(&["node", "uncordon", free]).await?.output()?;
    bed.pgstead(&["cluster", "update", "app", "--members", "3"]).await?.output()?;
    ensure!(nodes_of(&bed, "app").await?.is_superset(&busy), "{more:?}");

    // Changing the placement rules of a running cluster moves no member.
    let weights = ["--zones-min", "3", "--placement-weights", "latency=0,idle=100"];
    bed.pgstead(&[&["cluster", "update", "app"][..], &weights].concat()).await?.output()?;
    let asked = explained(&bed, &["app"]).await?;
    ensure!((asked.zones_min, asked.weights.idle, asked.present.len()) == (Some(3), 100, 3), "{asked:?}");
    ensure!(asked.present.iter().all(|one| one.better.is_none()), "{asked:?}");

    // For a region that does not exist, `placement explain` and `cluster create` must give the same reason.
    let elsewhere = explained(&bed, &["--members", "1", "--region", "elsewhere"]).await?;
    let why = elsewhere.refused.context("there is no such region")?;
    let refused = bed.pgstead(&["cluster", "create", "other", "--members", "1", "--region", "elsewhere"]).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains(&why), "{why}: {refused:?}");
    Ok(())
}
