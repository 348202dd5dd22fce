//! Tests of single processes whose reads or writes hang or fail, while the rest of their host works.

use super::{commit, count_rows, data_directory};
use crate::support::{Bed, LATER, LONG_LEASE, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::patroni::Program;
use pgstead_cluster_tests::{Setup, spawn_piped, wait_until_gone};
use pgstead_types::spec::ClusterSpec;
use std::path::Path;

const HANG: &str = "delay_enter=3600s";

/// Only root may trace a process that is not its child. Without root, the test fails in CI and is skipped with a note elsewhere.
fn may_trace() -> anyhow::Result<bool> {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        ensure!(std::env::var_os("CI").is_none(), "in CI this test must run: strace needs root");
        eprintln!("NOT RUN: strace needs root");
    }
    Ok(is_root)
}

/// Applies `effect` to the daemon's system calls `calls` on `file`, until the result is dropped.
async fn disturb(bed: &Bed, node: usize, file: &Path, calls: &str, effect: &str) -> anyhow::Result<Program> {
    trace(bed, node, "daemon", &format!("-P {} --trace={calls} --inject={calls}:{effect}", file.display())).await
}

async fn trace(bed: &Bed, node: usize, role: &str, options: &str) -> anyhow::Result<Program> {
    let process = bed.processes(node).into_iter().find(|process| process.role() == role);
    let pid = process.with_context(|| format!("node {node} has no {role}"))?.pid;
    let line = format!("--pdeathsig=KILL strace -f -qq -o /dev/null {options} --attach={pid}");
    let strace = Program(spawn_piped(Path::new("setpriv"), &Vec::from_iter(line.split(' ')))?);
    let is_attached = async || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        if status.contains(&format!("TracerPid:\t{}\n", strace.0.id())) { Ok(()) } else { Err(status) }
    };
    bed.wait_for("strace is attached", SOON, is_attached).await?;
    Ok(strace)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_report_is_not_renewed_is_replaced() -> anyhow::Result<()> {
    if !may_trace()? {
        return Ok(());
    }
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let leader = bed.leader_node("app").await?;
    let file = data_directory(&bed.superuser("app", "app").await?).await?.join("PG_VERSION");
    let hang = disturb(&bed, leader, &file, "read", HANG).await?;
    let said = bed.finding("app", "leader_unresponsive").await?;
    ensure!(said.contains("has not been able to observe it"), "{said}");
    bed.leader_leaves("app", leader).await?;
    commit(&bed, "INSERT INTO t VALUES (101)").await?;
    drop(hang);
    bed.wait_healthy("app", LATER).await?;
    ensure!(count_rows(&bed).await? == "101");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_of_the_disk_is_named_and_the_data_serves_again_after_it() -> anyhow::Result<()> {
    if !may_trace()? {
        return Ok(());
    }
    let bed = Bed::with_cluster_and(1, LONG_LEASE).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let file = data_directory(&bed.superuser("app", "app").await?).await?.join("PG_VERSION");
    let failure = disturb(&bed, 1, &file, "read", "error=EIO").await?;
    let said = bed.finding("app", "foreign_data").await?;
    ensure!(said.contains("Input/output error") && said.contains("repair the storage"), "{said}");
    drop(failure);
    bed.wait_healthy("app", LATER).await?;
    ensure!(count_rows(&bed).await? == "100");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_whose_data_dir_hangs_is_named_and_goes_on_recording() -> anyhow::Result<()> {
    if !may_trace()? {
        return Ok(());
    }
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    let (client, leader) = (bed.client()?, bed.leader_node("app").await?);
    let has_settled = async || {
        let name = client.status().await.map_err(|error| error.to_string())?.controller.map(|it| it.name);
        let node = bed.nodes().iter().find(|node| Some(&node.name) == name.as_ref() && node.number != leader);
        node.map(|node| node.number).ok_or_else(|| format!("the controller is {name:?}"))
    };
    let controller = bed.wait_for("the controller has left the leader's node", SOON, has_settled).await?;
    let are_named = async |expected: &[&str]| {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let named = nodes.iter().filter(|node| node.findings.iter().any(|found| found.code == "data_dir_hangs"));
        let names = Vec::from_iter(named.map(|node| node.name.as_str()));
        if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
    };
    let node = bed.node(controller);
    let hang = disturb(&bed, controller, &node.data_dir().join("record/record.redb"), "fsync,fdatasync", HANG).await?;
    bed.pgstead(&["cluster", "pause", "app", "--for", "2h"]).await?.output()?;
    bed.wait_for("the node is named", SOON, async || are_named(&[node.name.as_str()]).await).await?;
    drop(hang);
    bed.wait_for("no node is named", SOON, async || are_named(&[]).await).await
}

/// Such a voter still answers Raft's heartbeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_whose_data_dir_hangs_does_not_count_towards_the_quorum() -> anyhow::Result<()> {
    if !may_trace()? {
        return Ok(());
    }
    let mut bed = Bed::start(3).await?;
    let name = bed.client()?.status().await?.controller.context("no controller")?.name;
    let controller = bed.nodes().iter().find(|node| node.name == name).context("no node")?.number;
    let (client, others) = (bed.client_of(controller)?, bed.others(controller));
    let store = bed.node(others[0]).data_dir().join("record/record.redb");
    let _hang = disturb(&bed, others[0], &store, "fsync,fdatasync", HANG).await?;
    client.create_token(None).await?;
    bed.kill_node(others[1])?;
    let is_lost = async || {
        let status = client.status().await.map_err(|error| error.to_string())?;
        status.no_quorum.ok_or("it claims a quorum".to_string())
    };
    bed.wait_for("the controller misses its quorum", SOON, is_lost).await?;
    let log = std::fs::read_to_string(bed.node(controller).log())?;
    ensure!(log.contains("it answers, but stores no change"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_stays_while_the_writes_of_both_wal_receivers_hang() -> anyhow::Result<()> {
    if !may_trace()? {
        return Ok(());
    }
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    let writers = bed.writers().await?;
    let (leader, epoch) = (bed.leader_node("app").await?, bed.client()?.cluster("app").await?.epoch);
    let (options, mut hangs) = (format!("--trace=pwrite64 --inject=pwrite64:{HANG}"), Vec::new());
    for standby in (1..=3).filter(|node| *node != leader) {
        hangs.push(trace(&bed, standby, "walreceiver", &options).await?);
    }
    for standby in (1..=3).filter(|node| *node != leader) {
        bed.finding_on("app", standby, "storage_unwritable").await?;
    }
    bed.health("app", Health::WritesWait).await?;
    drop(hangs);
    ensure!(bed.wait_healthy("app", LATER).await?.epoch == epoch);
    bed.nothing_is_lost(writers).await.map(drop)
}

/// `a_leader_outlasts_its_lease_only_while_its_standby_refuses_promises` shows that a sound leader goes on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_does_not_outlast_its_lease() -> anyhow::Result<()> {
    if !may_trace()? {
        return Ok(());
    }
    let config = "[timing]\nlease_ms = 27000".to_string();
    let mut bed = Bed::start_with(Setup { nodes: 5, config, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let (leader, standbys) = (bed.leader_node("app").await?, bed.standbys("app").await?);
    let postmaster = bed.postmaster("app", leader).await?;
    let probe = data_directory(&bed.superuser("app", "app").await?).await?.with_extension("probe");
    for voter in bed.others(leader).into_iter().filter(|node| !standbys.contains(node)) {
        bed.kill_daemon(voter)?;
    }
    let _hang = disturb(&bed, leader, &probe, "fdatasync", HANG).await?;
    ensure!(wait_until_gone(&[postmaster], SOON).is_empty(), "the leader still runs");
    let log = std::fs::read_to_string(bed.nodes()[leader - 1].log())?;
    ensure!(log.contains("no controller is reachable and the disk hangs"), "it has ended for another reason");
    Ok(())
}
