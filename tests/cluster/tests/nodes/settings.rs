//! Tests changing the Postgres settings of a running cluster while clients write.

use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use pgstead_cluster_tests::Target;
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeMap;

/// Returns the result of `SHOW name` on each member, by node number.
async fn shown(bed: &Bed, name: &str) -> anyhow::Result<BTreeMap<usize, String>> {
    let connection = bed.connection("app").await?;
    let mut values = BTreeMap::new();
    for node in bed.nodes() {
        let target = Target::under_name(&connection, &node.host, node.host.parse()?, connection.direct.port)?;
        let row = session(&target).await?.query_one(&format!("SHOW {name}"), &[]).await?;
        values.insert(node.number, row.get(0));
    }
    Ok(values)
}

async fn postmasters(bed: &Bed) -> anyhow::Result<Vec<i32>> {
    let mut pids = Vec::new();
    for node in bed.nodes() {
        pids.push(bed.postmaster("app", node.number).await?.pid);
    }
    Ok(pids)
}

fn all_are(values: &BTreeMap<usize, String>, wanted: &str) -> bool {
    values.values().all(|value| value == wanted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_take_effect_at_once_or_by_the_restart_that_was_asked_for() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let writers = bed.writers().await?;
    let update = async |args: &[&str]| bed.pgstead(&[&["cluster", "update", "app"], args].concat()).await;
    let own = bed.client()?.cluster("app").await?.spec.settings;

    let asked = ["--set", "work_mem=64MB", "--set", "max_connections=150"];
    let dry = update(&[&asked[..], &["--dry-run"]].concat()).await?.output()?;
    ensure!(dry.lines().any(|line| line.contains(" settings.work_mem: ") && line.ends_with("-> 64MB")), "{dry}");
    ensure!(dry.contains("max_connections: default -> 150 (needs a restart)"), "{dry}");
    let refused = update(&["--set", "work_mem=64QB"]).await?;
    ensure!(
        refused.code != Some(0) && refused.stderr.contains("invalid value for parameter \"work_mem\": \"64QB\""),
        "{refused:?}"
    );
    ensure!(bed.client()?.cluster("app").await?.spec.settings == own, "something was recorded");

    let before = postmasters(&bed).await?;
    update(&asked).await?.output()?;
    let (memory, connections) = (shown(&bed, "work_mem").await?, shown(&bed, "max_connections").await?);
    ensure!(all_are(&memory, "64MB") && all_are(&connections, "100"), "{memory:?} {connections:?}");
    let waits = bed.finding("app", "restart_needed").await?;
    ensure!(waits.contains("max_connections") && !waits.contains("work_mem"), "{waits}");
    ensure!(postmasters(&bed).await? == before, "a member was restarted that nobody asked for");

    update(&["--unset", "work_mem", "--set", "max_connections=160", "--restart", "now"]).await?.output()?;
    bed.nothing_is_lost(writers).await?;
    let (memory, connections) = (shown(&bed, "work_mem").await?, shown(&bed, "max_connections").await?);
    // `work_mem` returns to a value derived from the cluster's memory and `max_connections`, so the test expects no exact value.
    let is_back = memory.values().all(|value| value != "64MB");
    ensure!(is_back && all_are(&connections, "160"), "{memory:?} {connections:?}");
    let client = bed.client()?;
    let nothing_waits = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let waits = view.findings.iter().find(|finding| finding.code == "restart_needed");
        waits.map_or(Ok(()), |waits| Err(waits.message.clone()))
    };
    bed.wait_for("nothing waits for a restart", SOON, nothing_waits).await
}

/// Postgres pauses replay on a standby whose `max_connections` is lower than the primary's. pgstead must resolve that without a requested
/// restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_keeps_replaying_when_its_new_leader_has_a_higher_max_connections() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let writers = bed.writers().await?;
    bed.pgstead(&["cluster", "update", "app", "--set", "max_connections=150"]).await?.output()?;
    // Switch over, so that the old leader restarts as a standby and loads the higher `max_connections`. Then make it the leader again.
    let first = bed.leader_node("app").await?;
    bed.lead_from(bed.others(first)[0]).await?;
    bed.lead_from(first).await?;
    let all_have_them = async || {
        let shown = shown(&bed, "max_connections").await.map_err(|error| error.to_string())?;
        if all_are(&shown, "150") { Ok(()) } else { Err(format!("{shown:?}")) }
    };
    bed.wait_for("every member has the new value", SOON, all_have_them).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

/// A standby cannot start with a lower `max_connections` than its primary had, so the leader must restart first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_connections_is_lowered_on_the_leader_first_and_no_commit_is_lost() -> anyhow::Result<()> {
    let bed = Bed::start(3).await?;
    let settings = [("max_connections".to_string(), "160".to_string())].into();
    bed.create_cluster(&ClusterSpec { settings, ..ClusterSpec::named("app") }).await?;
    let writers = bed.writers().await?;
    let leader = bed.leader_node("app").await?;
    let update = async |args: &[&str]| bed.pgstead(&[&["cluster", "update", "app"], args].concat()).await?.output();
    update(&["--set", "max_connections=120"]).await?;
    let waits = bed.finding("app", "restart_needed").await?;
    ensure!(waits.contains("max_connections"), "{waits}");
    bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
    let connections = shown(&bed, "max_connections").await?;
    ensure!(all_are(&connections, "120"), "{connections:?}");
    ensure!(bed.leader_node("app").await? == leader, "another member leads");
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_that_keeps_postgres_from_starting_never_reaches_a_second_member() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let writers = bed.writers().await?;
    let (before, own) = (postmasters(&bed).await?, bed.client()?.cluster("app").await?.spec.settings);
    // Only a real start of Postgres reveals that the host has no huge pages.
    let args =
        ["cluster", "update", "app", "--set", "huge_pages=on", "--set", "shared_buffers=256MB", "--restart", "now"];
    let failed = bed.pgstead(&args).await?;
    ensure!(failed.code != Some(0) && failed.stderr.contains("could not map anonymous shared memory"), "{failed:?}");
    let view = bed.nothing_is_lost(writers).await?;
    ensure!(view.spec.settings == own, "{:?}", view.spec.settings);
    let after = postmasters(&bed).await?;
    let restarted = before.iter().zip(&after).filter(|(before, after)| before != after).count();
    ensure!(restarted == 1, "{restarted} members were restarted: {before:?} {after:?}");
    ensure!(all_are(&shown(&bed, "huge_pages").await?, "try"), "the setting is left somewhere");
    // Repeat the bad `huge_pages` setting together with a lower `max_connections`. That makes the leader restart first, so now the leader
    // is the member that fails to start.
    let failed = bed.pgstead(&[&args[..], &["--set", "max_connections=90"]].concat()).await?;
    ensure!(failed.code != Some(0) && failed.stderr.contains("could not map anonymous shared memory"), "{failed:?}");
    bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
    ensure!(all_are(&shown(&bed, "max_connections").await?, "100"), "the setting is left somewhere");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_is_created_with_settings_that_postgres_refuses() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let create =
        async |setting: &str| bed.pgstead(&["cluster", "create", "app", "--members", "1", "--set", setting]).await;
    for (setting, said) in [
        ("max_connection=100", "unrecognized configuration parameter \"max_connection\""),
        ("timezone=Europe/Berln", "invalid value for parameter \"TimeZone\": \"Europe/Berln\""),
        ("shared_preload_libraries=pg_nowhere", "without the required software); install library pg_nowhere on "),
        ("ssl_ciphers=HIHG", "cipher list (no valid ciphers available)"),
        ("recovery_min_apply_delay=1h", "cannot be set"),
        ("superuser_reserved_connections=200", "must be less than"),
    ] {
        let refused = create(setting).await?;
        ensure!(refused.code != Some(0) && refused.stderr.contains(said), "{setting}: {refused:?}");
    }
    // With `shared_buffers` above the memory limit, the kernel would not let Postgres use its own buffers.
    let args = ["cluster", "create", "app", "--members", "1", "--memory", "256MB", "--set", "shared_buffers=300MB"];
    let refused = bed.pgstead(&args).await?;
    ensure!(refused.code != Some(0) && refused.stderr.contains("raise the memory"), "{refused:?}");
    ensure!(bed.client()?.clusters().await?.is_empty(), "one was recorded");
    Ok(())
}
