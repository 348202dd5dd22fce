//! `upgrade EARLIER` tests a rolling upgrade from the earlier `pgstead` binary while clients write, following docs/operating/upgrading.md.
//! It then restarts the members. If the earlier build supports backups, this build continues and restores its backup.
//! It prints each step's longest time without an acknowledged write. The last line is the verdict.

use anyhow::{Context, bail, ensure};
use pgstead_cluster_tests::{Acknowledged, Load, Place, Setup, Testbed, Writers, check, pgstead_binary};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::path::PathBuf;
use std::time::Duration;

const NODES: usize = 3;
/// Deadline for each step of the upgrade test on an otherwise idle machine. Only a failure takes this long.
const PATIENCE: Duration = Duration::from_secs(240);
const LOAD: Load = Load { clients: 4, per_second: 200, retry: Duration::from_millis(5) };

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let earlier: PathBuf = std::env::args_os().nth(1).context("expected the path of an earlier pgstead")?.into();
    ensure!(earlier.is_file(), "{} is not there", earlier.display());
    let setup = Setup { nodes: NODES, ..Setup::default() };
    let mut bed = Testbed::prepare(Place::fresh(NODES)?, setup)?;
    bed.use_binary(&earlier);
    bed.found().await?;
    for number in 2..=NODES {
        bed.join(number).await?;
    }
    bed.wait_until_joined().await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    println!("three nodes and a cluster by {}", version(&bed).await?);

    let target = bed.read_write("app").await?;
    let writers = Writers::start(&target, LOAD).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    let has_backup = try_back_up(&bed).await?;
    bed.use_binary(&pgstead_binary()?);
    let leader = bed.leader_node("app").await?;
    for number in 1..=NODES {
        let begun = Tick::now();
        bed.kill_daemon(number)?;
        bed.start_daemon(number)?;
        are_reachable(&bed, false).await?;
        bed.wait_healthy("app", PATIENCE).await?;
        writers.all_write_again(Tick::now(), PATIENCE).await?;
        let what = if number == leader { " (the leader's)" } else { "" };
        println!("host {number} upgraded{what}: {} ms", writers.longest_gap(begun).length.as_millis());
    }
    are_reachable(&bed, true).await?;
    println!("every host runs {}", version(&bed).await?);
    ensure!(bed.leader_node("app").await? == leader, "the leader has changed, and nobody has asked for that");

    let begun = Tick::now();
    bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
    bed.wait_healthy("app", PATIENCE).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    println!("members restarted one by one: {} ms", writers.longest_gap(begun).length.as_millis());
    for set in ["shared_buffers=200MB", "max_connections=150", "max_connections=90"] {
        let begun = Tick::now();
        bed.pgstead(&["cluster", "update", "app", "--set", set, "--restart", "now"]).await?.output()?;
        writers.all_write_again(Tick::now(), PATIENCE).await?;
        println!("{set}, with restarts: {} ms", writers.longest_gap(begun).length.as_millis());
    }

    let written = writers.stop().await;
    let checked = check(&bed.read_write("app").await?, &written.acknowledged).await?;
    if checked.acknowledged == 0 || !checked.lost.is_empty() {
        bail!("of {} acknowledged rows these are lost: {:?}", checked.acknowledged, checked.lost);
    }
    if has_backup {
        restore_earlier_backup(&bed, &written.acknowledged).await?;
    }
    println!("upgraded: {} acknowledged rows, none lost", checked.acknowledged);
    Ok(())
}

/// Gives the cluster an encrypted repository and waits for its first backup. Returns false if the earlier build does not support backups.
async fn try_back_up(bed: &Testbed) -> anyhow::Result<bool> {
    let Ok(key) = bed.pgstead(&["repository", "new-key"]).await?.output() else { return Ok(false) };
    let in_bed = |name: &str| bed.folder().join(name).display().to_string();
    let (url, key_file) = (in_bed("near"), in_bed("near.key"));
    std::fs::write(&key_file, key)?;
    bed.pgstead(&["repository", "add", "near", "--url", &url, "--recovery-key-file", &key_file]).await?.output()?;
    bed.pgstead(&["cluster", "update", "app", "--repository", "near"]).await?.output()?;
    let taken = async || {
        let said = bed.pgstead(&["backup", "create", "app"]).await.and_then(|said| said.output());
        said.map_err(|error| format!("{error:#}"))
    };
    bed.wait_for("the earlier build takes a backup", PATIENCE, taken).await?;
    Ok(true)
}

/// Restores the backup that the old pgstead version took, with the WAL from before and after the upgrade. Then restores an incremental
/// backup that the new version takes on top of the old backup.
async fn restore_earlier_backup(bed: &Testbed, acknowledged: &[Acknowledged]) -> anyhow::Result<()> {
    for (copy, before) in
        [("replayed", &["backup", "mark", "app", "replayed"][..]), ("continued", &["backup", "create", "app"])]
    {
        bed.pgstead(before).await?.output()?;
        bed.pgstead(&["backup", "verify", "app"]).await?.output()?;
        bed.pgstead(&["cluster", "restore", "app", copy, "--members", "1"]).await?.output()?;
        let checked = check(&bed.read_write(copy).await?, acknowledged).await?;
        ensure!(checked.lost.is_empty(), "the restored cluster {copy} lacks these rows: {:?}", checked.lost);
        println!("the earlier build's backup, {copy} by this build: {} rows restored", checked.acknowledged);
    }
    Ok(())
}

/// Waits until every node is reachable and, if `by_this_build` is set, runs the new pgstead version. Only an upgraded controller knows the
/// daemons' versions. Findings are ignored, because they report that guards and gateways of the old version keep running.
async fn are_reachable(bed: &Testbed, by_this_build: bool) -> anyhow::Result<()> {
    let client = bed.client()?;
    let all = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let seen = nodes.iter().filter_map(|node| node.observed.as_ref()).filter(|seen| seen.reachable);
        let is_new = |version: &Option<String>| version.as_deref() == Some(env!("CARGO_PKG_VERSION"));
        let here = seen.filter(|seen| !by_this_build || is_new(&seen.version)).count();
        if here == NODES { Ok(()) } else { Err(format!("{here} nodes are")) }
    };
    bed.wait_for("every node is reachable, by the build that is expected", PATIENCE, all).await
}

async fn version(bed: &Testbed) -> anyhow::Result<String> {
    Ok(bed.pgstead(&["--version"]).await?.output()?.trim().to_string())
}
