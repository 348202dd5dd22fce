//! Tests that nodes measure real Postgres processes, and that admission counts CPU and memory.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::TopParams;
use pgstead_api::view::{LoadView, TopView};
use pgstead_cluster_tests::Setup;
use pgstead_types::resources::Cpus;
use pgstead_types::spec::ClusterSpec;

/// Each node offers one CPU and 1 GB, whatever the size of the test's host.
async fn small_hosts(nodes: usize) -> anyhow::Result<Bed> {
    let meminfo = std::fs::read_to_string("/proc/meminfo")?;
    let installed = meminfo.split_whitespace().nth(1).context("MemTotal")?.parse::<u64>()? << 10;
    let allowed = std::fs::read_to_string("/sys/fs/cgroup/memory.max").ok().and_then(|text| text.trim().parse().ok());
    let memory = (installed.min(allowed.unwrap_or(u64::MAX)) >> 20) - 1024;
    let cpu = std::thread::available_parallelism()?.get() - 1;
    let config = format!("[reserve]\ncpu = {cpu}\nmemory = \"{memory}MB\"");
    let bed = Bed::start_with(Setup { nodes, config, ..Setup::default() }).await?;
    bed.wait_reachable(nodes).await?;
    Ok(bed)
}

async fn top_shows(bed: &Bed, what: &str, holds: impl Fn(&TopView) -> bool) -> anyhow::Result<TopView> {
    let client = bed.client()?;
    let shown = async || {
        let view = client.top(&TopParams::default()).await.map_err(|error| error.to_string())?;
        if holds(&view) { Ok(view) } else { Err(format!("{view:?}")) }
    };
    bed.wait_for(what, SOON, shown).await
}

fn has(view: &TopView, cluster: &str, holds: impl Fn(&LoadView) -> bool) -> bool {
    view.clusters.iter().any(|one| one.name == cluster && holds(&one.load))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_tells_a_busy_cluster_from_its_idle_neighbour() -> anyhow::Result<()> {
    let bed = small_hosts(1).await?;
    bed.create("busy", "--members 1 --cpu 0.5 --memory 768MB").await?;
    // A spec that earlier builds accept is not refused.
    let said = bed.run_with_stderr("cluster create idle --members 1 --memory 512MB").await?;
    ensure!(said.contains("idle-1 overcommits node"), "{said}");

    let target = bed.read_write("busy").await?;
    let (working, _waiting) = (session(&target).await?, session(&target).await?);
    let work = tokio::spawn(async move {
        let query = "SELECT repeat('x', 100000), count(*) FROM generate_series(1, 200000)";
        while working.batch_execute(query).await.is_ok() {}
    });
    let is_busy = |load: &LoadView| {
        let is_measured = load.cpu_wait_permille.is_some() && load.used_memory_bytes > Some(1 << 20);
        is_measured
            && load.sessions == Some(2)
            && load.used_cpus > Some(Cpus(80))
            && load.network_bytes_per_second > Some(10_000)
    };
    let is_idle = |load: &LoadView| load.sessions == Some(0) && load.used_cpus.is_some_and(|cpus| cpus < Cpus(40));
    let view =
        top_shows(&bed, "one cluster is busy", |view| has(view, "busy", is_busy) && has(view, "idle", is_idle)).await?;
    work.abort();
    ensure!(view.clusters[0].name == "busy" && view.nodes[0].load.used_cpus > Some(Cpus(80)), "{view:?}");
    ensure!(view.nodes[0].load.reserved_memory_bytes == 1280 << 20, "{view:?}");
    bed.expect_output("top busy", &["busy-1 (leader)", "/0.5/1 ", "/768M"]).await?;
    bed.expect_output("findings", &["node_overcommitted"]).await?;

    let metrics = crate::https::send(&bed, 1, None, "GET /metrics HTTP/1.1", b"").await?.text;
    for series in [
        "pgstead_member_used_cpus{cluster=\"busy\"",
        "pgstead_node_reserved_cpus{",
        "pgstead_node_reservable_memory_bytes{",
    ] {
        ensure!(metrics.contains(series), "{series}: {metrics}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simultaneous_requests_get_only_the_room_that_exists() -> anyhow::Result<()> {
    let bed = small_hosts(2).await?;
    let mut requests = tokio::task::JoinSet::new();
    for n in 0..5 {
        let (client, cpu) = (bed.client()?, Some(Cpus(600)));
        let spec = ClusterSpec { members: 1, cpu, ..ClusterSpec::named(&format!("c{n}")) };
        requests.spawn(async move {
            client.create_cluster(&spec).await.map(|_| spec.name.clone()).map_err(|why| why.to_string())
        });
    }
    let answers = requests.join_all().await;
    let [first, second] = Vec::from_iter(answers.iter().flatten())[..] else {
        anyhow::bail!("expected two clusters: {answers:?}")
    };
    ensure!(answers.iter().filter_map(|answer| answer.as_ref().err()).all(|why| why.contains("CPU")), "{answers:?}");
    top_shows(&bed, "each node has one", |view| view.nodes.iter().all(|node| node.load.reserved_cpus == Cpus(600)))
        .await?;
    bed.wait_healthy(first, LATER).await?;
    bed.wait_healthy(second, LATER).await?;

    bed.expect_output("placement explain --members 1 --cpu 0.5 --output json", &["no_cpu"]).await?;
    bed.expect_output("placement explain --members 1 --cpu 0.1 --memory 2GB --output json", &["no_memory"]).await?;
    for (change, why) in [("--cpu 1.1", "no_cpu"), ("--memory 2GB --dry-run", "no_memory"), ("--members 2", "CPU")] {
        bed.expect_refusal(&format!("cluster update {first} {change}"), why).await?;
    }
    bed.expect_refusal(&format!("cluster fork {first} copy"), "CPU").await?;

    bed.run_command(&format!("cluster delete {second} --yes")).await?;
    bed.run_command(&format!("cluster update {first} --members 2")).await?;
    bed.expect_refusal(&format!("cluster undelete {second}"), "no_cpu").await?;
    bed.run_command(&format!("cluster update {first} --cpu 0.4")).await?;
    bed.run_command(&format!("cluster undelete {second}")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_member_is_replaced_although_the_spare_node_is_full() -> anyhow::Result<()> {
    let mut bed = small_hosts(3).await?;
    bed.create("app", "--members 2 --cpu 1").await?;
    bed.create("other", "--members 1 --cpu 1").await?;
    let standby = *bed.standbys("app").await?.first().context("a standby")?;
    let member = bed.member_on("app", standby).await?;
    bed.expect_refusal(&format!("member move {}", member.name), "CPU").await?;

    bed.run_command("cluster update app --replace-after 10s").await?;
    bed.kill_node(standby)?;
    let is_replaced = |view: &TopView| {
        let lost = view.nodes.iter().find(|node| node.id == member.node.id);
        lost.is_some_and(|node| node.load.used_cpus.is_none())
            && view.nodes.iter().any(|node| node.load.reserved_cpus == Cpus(2000))
    };
    top_shows(&bed, "the full node has the new member, and the lost node has no figures", is_replaced).await.map(drop)
}
