//! Tests an operator's work on one member and on a host, under writers. `scripts/try-reboot.sh` tests the reboot itself, with systemd.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;

async fn three_nodes() -> anyhow::Result<Bed> {
    let bed = Bed::start_with(Setup { nodes: 3, ..Setup::default() }.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    bed.wait_healthy("app", LATER).await?;
    Ok(bed)
}

fn runs(bed: &Bed, node: usize, role: &str) -> bool {
    bed.processes(node).iter().any(|process| process.role() == role)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_member_stays_down_and_is_named_when_a_failover_needs_it() -> anyhow::Result<()> {
    let mut bed = three_nodes().await?;
    let writers = bed.writers().await?;
    let (first, standbys) = (bed.leader_node("app").await?, bed.standbys("app").await?);
    let (name, standby) = (bed.member_on("app", first).await?.name, bed.member_on("app", standbys[0]).await?.name);

    let before = [bed.postmaster("app", first).await?.pid, bed.postmaster("app", standbys[0]).await?.pid];
    bed.expect_output(&format!("member restart {standby}"), &["has restarted"]).await?;
    let after = [bed.postmaster("app", first).await?.pid, bed.postmaster("app", standbys[0]).await?.pid];
    ensure!(before[0] == after[0] && before[1] != after[1], "the postmasters were {before:?}, and are {after:?}");

    bed.wait_healthy("app", LATER).await?;
    bed.expect_output(&format!("member stop {name}"), &["first hands over", "is stopped"]).await?;
    let leader = bed.leader_node("app").await?;
    ensure!(leader != first && !runs(&bed, first, "postmaster"));
    let last = *standbys.iter().find(|node| **node != leader).context("a third node")?;
    bed.expect_refusal(&format!("member stop {}", bed.member_on("app", last).await?.name), "commits would wait")
        .await?;
    bed.expect_output(&format!("member stop {name}"), &["is stopped already"]).await?;
    bed.expect_refusal("cluster restart app", &format!("pgstead member start {name}")).await?;
    let slots = "select count(*) || ' ' || (current_setting('max_slot_wal_keep_size') <> '-1') from pg_replication_slots where not active";
    ensure!(bed.sql("app", slots).await? == "1 true", "the stopped member has no slot with a limit");

    bed.kill_node(first)?;
    bed.start_daemon(first)?;
    bed.wait_reachable(3).await?;
    bed.kill_node(leader)?;
    let others = bed.client_of_any(&bed.others(leader))?;
    let is_named = async || {
        let view = others.cluster("app").await.map_err(|error| error.to_string())?;
        let names_it = view
            .findings
            .iter()
            .any(|found| found.code == "member_stopped" && found.message.contains("too few members"));
        if names_it { Ok(()) } else { Err(view.why) }
    };
    bed.wait_for("the finding names the stopped member", LATER, is_named).await?;
    ensure!(!runs(&bed, first, "postmaster"), "the stopped member runs");
    bed.run_command(&format!("member start {name}")).await?;
    bed.leader_leaves("app", leader).await?;
    bed.start_daemon(leader)?;
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_rebuilt_in_place_but_not_while_another_copy_is_missing() -> anyhow::Result<()> {
    let mut bed = three_nodes().await?;
    let writers = bed.writers().await?;
    let (first, standby) = (bed.leader_node("app").await?, bed.standbys("app").await?[0]);
    let old = bed.member_on("app", first).await?;
    let data = bed.superuser_on("app", first, "app").await?.query_one("show data_directory", &[]).await?;
    let data = std::path::PathBuf::from(data.get::<_, String>(0));
    let mark = data.parent().context("a volume")?.join("mark");
    std::fs::write(&mark, "")?;

    bed.kill_node(standby)?;
    bed.health("app", pgstead_api::view::Health::Degraded).await?;
    let last = *bed.others(first).iter().find(|node| **node != standby).context("a third node")?;
    bed.expect_refusal(&format!("member rebuild {}", bed.member_on("app", last).await?.name), "would wait").await?;
    bed.start_daemon(standby)?;
    bed.wait_healthy("app", LATER).await?;
    bed.expect_output(&format!("member rebuild {} --dry-run", old.name), &["would begin"]).await?;
    ensure!(mark.exists());

    bed.expect_output(&format!("member rebuild {}", old.name), &["has a new copy"]).await?;
    let new = bed.member_on("app", first).await?;
    ensure!(
        new.id == old.id && new.incarnation > old.incarnation && !mark.exists(),
        "the volume is the old one: {new:?}"
    );
    // The new copy must have every row.
    bed.wait_healthy("app", LATER).await?;
    bed.lead_from(first).await?;
    bed.expect_output("events --after 0 --kinds member_operation_requested", &["rebuild of", "admin"]).await?;
    bed.nothing_is_lost(writers).await.map(drop)
}

/// Does what systemd does when it stops the unit.
async fn terminate(bed: &mut Bed, node: usize) -> anyhow::Result<()> {
    let daemon = bed.processes(node).into_iter().find(|process| process.role() == "daemon").context("a daemon")?;
    daemon.signal(Signal::TERM);
    let has_ended = async || if runs(bed, node, "daemon") { Err("it runs".to_string()) } else { Ok(()) };
    bed.wait_for("the daemon has stopped", LATER, has_ended).await?;
    bed.kill_daemon(node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_hands_over_for_a_shutdown_or_a_maintenance_and_not_for_a_restart_of_its_daemon() -> anyhow::Result<()> {
    let mut bed = three_nodes().await?;
    let writers = bed.writers().await?;
    let first = bed.leader_node("app").await?;
    let postmaster = bed.postmaster("app", first).await?;
    terminate(&mut bed, first).await?;
    bed.start_daemon(first)?;
    bed.wait_healthy("app", LATER).await?;
    ensure!(
        postmaster.is_alive() && bed.leader_node("app").await? == first,
        "a restart of the daemon has moved the leader"
    );

    let config = bed.node(first).config().display().to_string();
    bed.pgstead_as(first, &["node", "shutdown", "--config", &config], &[]).await?.output()?;
    let second = bed.leader_node("app").await?;
    ensure!(second != first);
    terminate(&mut bed, first).await?;
    let is_empty =
        async || if bed.processes(first).is_empty() { Ok(()) } else { Err(format!("{:?}", bed.processes(first))) };
    bed.wait_for("every process of the host has ended", SOON, is_empty).await?;

    // The next host must wait, because the quorum and the commits need it.
    bed.expect_refusal(&format!("node maintain n{second} --timeout 2s"), "the work goes on").await?;
    bed.expect_refusal(&format!("node maintain n{first}"), "is in maintenance").await?;
    bed.start_daemon(first)?;
    bed.expect_output(&format!("node maintain n{second}"), &["may go down now"]).await?;
    ensure!(bed.leader_node("app").await? != second && !bed.member_on("app", second).await?.in_sync_set);
    bed.kill_node(second)?;
    writers.all_write_again(pgstead_types::Tick::now(), SOON).await?;
    bed.expect_refusal(&format!("node maintain n{second} --done --timeout 2s"), "the work goes on").await?;
    bed.start_daemon(second)?;
    bed.expect_output(&format!("node maintain n{second} --done"), &["is in service"]).await?;
    ensure!(bed.member_on("app", second).await?.in_sync_set);
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_is_removed_once_it_is_empty_and_leaves_no_process_and_no_lock() -> anyhow::Result<()> {
    let mut bed = Bed::start(4).await?;
    let nodes = bed.client()?.nodes().await?;
    let name = &nodes.iter().find(|node| node.controller).context("a controller")?.name;
    let old = bed.nodes().iter().find(|node| node.name == *name).context("one of these")?.number;
    let remove = format!("node remove {name}");
    // This comes first, because a controller that gets a leader hands its work to another node.
    bed.expect_refusal(&remove, "pgstead node shutdown").await?;
    bed.create("app", "--members 4").await?;
    bed.expect_refusal(&remove, &format!("pgstead node drain {name}")).await?;
    bed.run_command("cluster delete app --now --yes").await?;

    let config = bed.node(old).config().display().to_string();
    bed.pgstead_as(old, &["node", "shutdown", "--config", &config], &[]).await?.output()?;
    terminate(&mut bed, old).await?;
    let is_empty =
        async || if bed.processes(old).is_empty() { Ok(()) } else { Err(format!("{:?}", bed.processes(old))) };
    bed.wait_for("every process of the host has ended", SOON, is_empty).await?;
    let is_removed = async || bed.run_command(&remove).await.map_err(|error| format!("{error:#}"));
    bed.wait_for("another controller removes the node", SOON, is_removed).await?;
    bed.expect_output(&format!("node maintain n{}", bed.others(old)[0]), &["may go down now"]).await.map(drop)
}
