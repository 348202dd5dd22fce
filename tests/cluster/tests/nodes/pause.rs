//! Tests a pause on one deployment: a crash, a switchover, a lost host, and the expiry under another controller.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;

async fn until_metric(bed: &Bed, node: usize, line: &str) -> anyhow::Result<()> {
    let found = async || {
        let answer = crate::https::send(bed, node, None, "GET /metrics HTTP/1.1", b"").await;
        let text = answer.map_err(|error| error.to_string())?.text;
        if text.lines().any(|one| one == line) { Ok(()) } else { Err(text) }
    };
    bed.wait_for(&format!("the metrics have {line}"), SOON, found).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_cluster_keeps_its_leader_until_the_pause_expires() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(Setup { nodes: 3, ..Setup::default() }.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let writers = bed.writers().await?;
    let (first, epoch) = (bed.leader_node("app").await?, bed.wait_healthy("app", LATER).await?.epoch);
    bed.expect_output("cluster pause app --for 2h --reason firmware", &["cluster app is paused until"]).await?;
    bed.expect_output("status", &["cluster_paused", "(firmware)"]).await?;
    until_metric(&bed, first, "pgstead_cluster_paused{cluster=\"app\"} 1").await?;

    bed.kill_postmaster("app", first).await?;
    ensure!(bed.leader_after("app", epoch).await? == first, "another member has taken over after the crash");
    let leader = *bed.standbys("app").await?.first().context("a standby")?;
    bed.lead_from(leader).await?;
    let epoch = bed.wait_healthy("app", LATER).await?.epoch;

    // Only the deployment's pause is left, and a new controller must keep it.
    bed.run_command("cluster resume app").await?;
    bed.run_command("pause --indefinitely").await?;
    let old = bed.controller().await?;
    bed.kill_daemon(old)?;
    bed.start_daemon(old)?;
    bed.wait_reachable(3).await?;
    bed.kill_node(leader)?;
    let others = bed.client_of_any(&bed.others(leader))?;
    let is_held = async || {
        let view = others.cluster("app").await.map_err(|error| error.to_string())?;
        if view.findings.iter().any(|found| found.code == "failover_paused") { Ok(view) } else { Err(view.why) }
    };
    let held = bed.wait_for("the failover is held", SOON, is_held).await?;
    ensure!(held.epoch == epoch && held.pause.is_some_and(|pause| pause.deployment), "an epoch has begun");

    others.pause(None, &pgstead_api::view::PauseBody { for_seconds: Some(1), ..Default::default() }).await?;
    let next = bed.leader_leaves("app", leader).await?;
    until_metric(&bed, next, "pgstead_cluster_paused{cluster=\"app\"} 0").await?;
    bed.start_daemon(leader)?;
    bed.nothing_is_lost(writers).await?;

    let events =
        bed.run_command("events --after 0 --kinds paused,resumed,pause_expired,epoch_began --output json").await?;
    let at = |text: &str| events.rfind(text).with_context(|| format!("no {text} in {events}"));
    ensure!(at("\"resumed\"")? < at("\"paused\"")? && at("\"paused\"")? < at("\"pause_expired\"")?, "{events}");
    ensure!(at("\"pause_expired\"")? < at("\"epoch_began\"")?, "{events}");
    Ok(())
}
