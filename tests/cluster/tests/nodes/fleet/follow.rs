//! Tests workers: nodes outside the Raft group, which hold only their own clusters.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use std::path::Path;

fn contains(path: &Path, text: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), text)),
        Err(_) => {
            path.is_file() && std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
        }
    }
}

/// Waits until the daemon's and the gateway's files have this text, or lack it.
async fn wait_on_disk(bed: &Bed, node: usize, text: &str, expected: bool) -> anyhow::Result<()> {
    let is_so = async || {
        let places = ["record", "secrets", "gateway", "journal", "members"];
        let found = places.into_iter().find(|place| contains(&bed.node(node).data_dir().join(place), text));
        if found.is_some() == expected { Ok(()) } else { Err(format!("n{node} has {text:?} in {found:?}")) }
    };
    bed.wait_for("a node's files have what it needs, and no more", SOON, is_so).await
}

async fn wait_for_keepers(bed: &Bed, asked: usize, voters: &str, workers: usize) -> anyhow::Result<()> {
    let client = bed.client_of(asked)?;
    let are_so = async || {
        let view = client.keepers().await.map_err(|error| error.to_string())?;
        if view.voters.join(" ") == voters && view.workers == workers { Ok(()) } else { Err(format!("{view:?}")) }
    };
    bed.wait_for("the keepers change", SOON, are_so).await
}

/// Waits until the leader's Postgres counts both standbys. The record names a standby first, and the leader's node learns of it from a
/// keeper.
async fn wait_until_both_standbys_count(bed: &Bed) -> anyhow::Result<()> {
    let leader = bed.superuser("app", "app").await?;
    let both_count = async || {
        let sql = "select count(*) from pg_stat_replication where state = 'streaming' and sync_state = 'quorum'";
        let count: i64 = leader.query_one(sql, &[]).await.map_err(|error| error.to_string())?.get(0);
        if count == 2 { Ok(()) } else { Err(format!("it counts {count}")) }
    };
    bed.wait_for("the leader counts both standbys", SOON, both_count).await
}

/// Repeats a command that a change of the controller may interrupt.
async fn insist(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.wait_for(line, SOON, async || bed.run_command(line).await.map_err(|error| format!("{error:#}"))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_comes_back_from_one_worker_to_another() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 5, ..Setup::default() }, 3).await?;
    insist(&bed, "node keepers --max 3").await?;
    bed.join(4).await?;
    bed.join(5).await?;
    bed.wait_reachable(5).await?;
    wait_for_keepers(&bed, 4, "n1 n2 n3", 2).await?;
    std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
    insist(&bed, "repository add near --url @/near --recovery-key-file @/key").await?;
    for node in [1, 2, 3, 5] {
        insist(&bed, &format!("node cordon n{node}")).await?;
    }
    bed.create("app", "--members 1 --repository near").await?;
    bed.sql("app", "create table if not exists t as select 1 as id").await?;
    bed.wait_protected("app").await?;
    bed.sql("app", "drop table if exists t").await?;
    insist(&bed, "node uncordon n5").await?;
    insist(&bed, "node cordon n4").await?;
    bed.run_command("cluster recover app --table t --before-drop --timeout 2m").await?;
    bed.has_rows("app", "1").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_fail_over_without_foreign_secrets_and_restart_without_a_quorum() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 6, ..Setup::default() }, 4).await?;
    insist(&bed, "node cordon n4").await?;
    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("other") }).await?;
    let foreign = bed.connection("other").await?.password;
    wait_on_disk(&bed, 4, &foreign, true).await?;
    bed.expect_refusal("node keepers --max 2", "expected 3 to 16").await?;
    insist(&bed, "node keepers --max 3").await?;
    wait_for_keepers(&bed, 4, "n1 n2 n3", 1).await?;
    bed.join(5).await?;
    bed.join(6).await?;
    bed.wait_reachable(6).await?;
    for line in ["node uncordon n4", "node cordon n1", "node cordon n2", "node cordon n3"] {
        insist(&bed, line).await?;
    }
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let own = bed.client_of(5)?.connection("app").await?.password;
    for worker in 4..=6 {
        wait_on_disk(&bed, worker, &own, true).await?;
        for text in [foreign.as_str(), "secret_sha256"] {
            wait_on_disk(&bed, worker, text, false).await?;
        }
    }

    let writers = bed.writers().await?;
    let first = bed.leader_node("app").await?;
    bed.kill_node(first)?;
    let second = bed.leader_leaves("app", first).await?;
    bed.all_write_again(&writers, SOON).await?;
    let [stopped, running] = [first, second].map(|node| bed.node(node).config().display().to_string());
    let profile = bed.folder().join("recovered.json").display().to_string();
    for line in [
        format!("node recover-quorum --config {stopped} --lost n1 --lost n2 --yes"),
        format!("access recover --config {running} --save {profile}"),
    ] {
        bed.expect_refusal(&line, "on a keeper: n1, n2, n3").await?;
    }
    bed.start_daemon(first)?;
    bed.wait_healthy("app", LATER).await?;
    wait_until_both_standbys_count(&bed).await?;

    // Only its saved excerpt tells the standby's node whom to follow, and each commit needs that standby.
    let third = (4..=6).find(|node| ![first, second].contains(node)).context("a third worker")?;
    (1..=3).try_for_each(|keeper| bed.kill_daemon(keeper))?;
    bed.kill_node(first)?;
    bed.start_daemon(first)?;
    let streams = async || {
        let is_receiver = |words: &[String]| words.join(" ").contains("walreceiver streaming");
        bed.processes(first)
            .iter()
            .any(|one| is_receiver(&one.words))
            .then_some(())
            .ok_or_else(|| "no WAL receiver".to_string())
    };
    bed.wait_for("the standby streams again", SOON, streams).await?;
    bed.kill_node(third)?;
    bed.all_write_again(&writers, SOON).await?;
    [1, 2, 3, third].into_iter().try_for_each(|node| bed.start_daemon(node))?;
    bed.nothing_is_lost(writers).await?;

    insist(&bed, "cluster delete app --yes --now").await?;
    wait_on_disk(&bed, first, &own, false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_replaces_a_lost_voter_and_all_become_keepers_again() -> anyhow::Result<()> {
    let mut bed = Bed::start(5).await?;
    wait_for_keepers(&bed, 1, "n1 n2 n3 n4 n5", 0).await?;
    insist(&bed, "node keepers --max 15").await?;
    // Node 5 loses its vote and its place while it is away.
    bed.kill_daemon(5)?;
    insist(&bed, "node keepers --max 3").await?;
    wait_for_keepers(&bed, 4, "n1 n2 n3", 2).await?;
    bed.start_daemon(5)?;
    for worker in [4, 5] {
        wait_on_disk(&bed, worker, "secret_sha256", false).await?;
    }
    // A worker's certificate from the new CA must come from a keeper.
    for line in ["ca rotate", "ca switch", "ca retire"] {
        insist(&bed, line).await?;
    }
    bed.kill_node(2)?;
    insist(&bed, "node remove n2").await?;
    wait_for_keepers(&bed, 5, "n1 n3 n4", 1).await?;

    // The next entries need the vote of node 4.
    bed.kill_node(3)?;
    insist(&bed, "node keepers --max 16").await?;
    wait_for_keepers(&bed, 5, "n1 n3 n4", 0).await?;
    wait_on_disk(&bed, 5, "secret_sha256", true).await?;
    let excerpt = bed.node(5).data_dir().join("record/excerpt.jsonl");
    bed.wait_for("the excerpt goes", SOON, async || {
        (!excerpt.exists()).then_some(()).ok_or_else(|| "it is there".to_string())
    })
    .await?;
    ensure!(bed.daemon_runs(4) && bed.daemon_runs(5));
    Ok(())
}
