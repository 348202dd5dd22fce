//! Tests autoscaling on real nodes, by measured load and by posted figures. The simulation has the long traces.

use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::AutoscaleView;
use pgstead_types::autoscale::{Role, Verdict};

/// Three nodes, and a cluster of two members that reacts within seconds.
async fn start(options: &str) -> anyhow::Result<Bed> {
    let bed = Bed::start(3).await?;
    let delays = "--autoscale grow_after=1s --autoscale shrink_after=3s";
    bed.create("app", &format!("--members 2 {delays} {options}")).await?;
    Ok(bed)
}

async fn until(bed: &Bed, what: &str, holds: impl Fn(&AutoscaleView) -> bool) -> anyhow::Result<AutoscaleView> {
    let client = bed.client()?;
    let check = async || {
        let view = client.explain_autoscale("app").await.map_err(|error| error.to_string())?;
        if holds(&view) { Ok(view) } else { Err(format!("{view:?}")) }
    };
    bed.wait_for(what, SOON, check).await
}

/// Posts the figures again whenever the controller lacks them. A new controller may hand over once more, and its successor knows no post.
async fn post_until(
    bed: &Bed,
    figures: &str,
    what: &str,
    holds: impl Fn(&AutoscaleView) -> bool,
) -> anyhow::Result<AutoscaleView> {
    let client = bed.client()?;
    let check = async || {
        let view = client.explain_autoscale("app").await.map_err(|error| error.to_string())?;
        if holds(&view) {
            return Ok(view);
        }
        if view.posted.is_none() {
            bed.run_command(&format!("autoscale post app {figures}")).await.map_err(|error| error.to_string())?;
        }
        Err(format!("{view:?}"))
    };
    bed.wait_for(what, SOON, check).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_on_a_standby_get_advice_and_then_a_reader_that_leaves_with_them() -> anyhow::Result<()> {
    let bed = start("--autoscale readers=0..1 --autoscale target=3sessions").await?;
    let (writers, read_only, mut sessions) = (bed.writers().await?, bed.read_only("app").await?, Vec::new());
    for _ in 0..5 {
        let reader = session(&read_only).await?;
        reader.batch_execute("BEGIN").await?;
        sessions.push(reader);
    }
    let advised = until(&bed, "a reader is advised", |view| view.scaled.advised.is_some()).await?;
    ensure!(advised.scaled.size.readers == 0, "{advised:?}");
    bed.expect_output("cluster show app", &["advised: readers 1"]).await?;

    bed.run_command("cluster update app --autoscale mode=act").await?;
    until(&bed, "the reader serves", |view| view.members.iter().any(|member| member.role == Role::Reader)).await?;
    drop(sessions);
    until(&bed, "the reader has left", |view| view.scaled.size.readers == 0 && view.scaled.serving_readers == 0)
        .await?;
    bed.expect_output("events --output json", &["\"readers 0 -> 1: sessions on standbys", "readers 1 -> 0"]).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_outlives_growth_a_new_controller_and_shrinking() -> anyhow::Result<()> {
    let bounds = "--autoscale cpu=0.5..4000 --autoscale memory=512MB..1GB --autoscale mode=act";
    let mut bed = start(&format!("--cpu 0.5 --memory 512MB {bounds}")).await?;
    let open = session(&bed.read_write("app").await?).await?;
    let identity = "SELECT pg_backend_pid() || ' ' || current_setting('shared_buffers')";
    let before: String = open.query_one(identity, &[]).await?.get(0);

    let is_full = |view: &AutoscaleView| {
        view.scaled.size.memory_bytes == Some(1 << 30) && view.resources[0].verdict == Verdict::NoRoom
    };
    let grown = post_until(&bed, "--cpu 4000 --memory 1GB", "the cluster has all the CPU of its hosts", is_full)
        .await?
        .scaled
        .size;
    ensure!(grown.cpu_millicores.is_some_and(|cpu| (501..4_000_000).contains(&cpu)), "{grown:?}");
    bed.finding("app", "autoscale_no_room").await?;
    println!("{}", bed.run_command("autoscale explain app").await?);

    bed.run_command("cluster update app --autoscale shrink_after=60m").await?;
    let nodes = bed.client()?.nodes().await?;
    let name = &nodes.iter().find(|node| node.controller).context("there is a controller")?.name;
    let controller = bed.nodes().iter().find(|node| node.name == *name).context("it is a node")?.number;
    bed.kill_daemon(controller)?;
    bed.start_daemon(controller)?;
    let waits = |view: &AutoscaleView| view.posted.is_none() && view.resources[0].verdict == Verdict::Waiting;
    ensure!(until(&bed, "the new controller watches the load", waits).await?.scaled.size == grown);

    bed.run_command("cluster update app --autoscale shrink_after=3s").await?;
    let is_small = |view: &AutoscaleView| {
        (view.scaled.size.cpu_millicores, view.scaled.size.memory_bytes) == (Some(500), Some(512 << 20))
    };
    post_until(&bed, "--memory 512MB", "the cluster is back at its lower bounds", is_small).await?;
    ensure!(open.query_one(identity, &[]).await?.get::<_, String>(0) == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cpu_of_reads_asks_for_a_reader_and_that_of_replay_does_not() -> anyhow::Result<()> {
    let bed = start("--cpu 0.05 --autoscale readers=0..1").await?;
    let standby = |view: &AutoscaleView| {
        let load = view.members.iter().find(|member| member.role == Role::Standby)?;
        load.cpu_millicores.zip(load.client_cpu_millicores)
    };
    let is_quiet =
        |view: &AutoscaleView| standby(view).is_some_and(|(all, _)| all < 20) && view.scaled.advised.is_none();
    until(&bed, "the standby is idle", is_quiet).await?;
    bed.sql("app", "CREATE TABLE numbers (n int)").await?;
    let repeat = |client: tokio_postgres::Client, sql: &'static str| {
        tokio::spawn(async move { while client.batch_execute(sql).await.is_ok() {} })
    };

    let writing = repeat(
        session(&bed.read_write("app").await?).await?,
        "TRUNCATE numbers; INSERT INTO numbers SELECT generate_series(1, 50000)",
    );
    // The target is 0.035 cores.
    let replaying =
        until(&bed, "replay is above the target", |view| standby(view).is_some_and(|(all, _)| all > 45)).await?;
    writing.abort();
    ensure!(replaying.resources[0].wanted.as_deref() == Some("0"), "{replaying:?}");

    let reading =
        repeat(session(&bed.read_only("app").await?).await?, "SELECT count(*) FROM generate_series(1, 50000)");
    until(&bed, "a reader is advised", |view| view.scaled.advised.is_some()).await?;
    reading.abort();
    Ok(())
}
