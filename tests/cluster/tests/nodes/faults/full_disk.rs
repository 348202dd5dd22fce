//! Tests members whose disk fills up and later has free space again.

use super::{Clients, LabSetup, another_leads, in_lab, rounds};
use crate::support::{Bed, LATER, session};
use anyhow::{bail, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::{Disk, Setup, Testbed, between, until};
use pgstead_types::{Step, Tick};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::time::Duration;

/// Size of each node's disk: somewhat more than the free space that a pool needs to accept a new volume.
const DISK_MIB: u64 = 1200;

/// Free space that makes a node report its storage as unwritable, but suffices for a Postgres whose WAL segments already exist.
const ROOM_LEFT: u64 = 24 << 20;

/// Fills the node's disk with a ballast file, and returns the file's path.
fn fill(testbed: &Testbed, node: usize) -> anyhow::Result<std::path::PathBuf> {
    let path = testbed.lab()?.outside(&testbed.node(node).disk()).join("ballast");
    let mut file = File::create(&path)?;
    // Fill most of the disk with `fallocate`, which is much cheaper than writing. Ordinary writes then fill the rest, or the whole disk if
    // `fallocate` fails.
    let space = fstatvfs(&file)?;
    let most = (space.f_bavail * space.f_frsize).saturating_sub(ROOM_LEFT);
    ensure!(most < DISK_MIB << 20, "the disk of node {node} has no end");
    let _ = fallocate(&file, FallocateFlags::empty(), 0, most);
    file.seek(SeekFrom::End(0))?;
    let block = vec![7_u8; 64 * 1024];
    for size in [block.len(), 4096] {
        let mut written = 0_u64;
        while let Ok(count) = file.write(&block[..size]) {
            written += count as u64;
            ensure!(count > 0 && written < DISK_MIB << 20, "the disk of node {node} has no end");
        }
    }
    Ok(path)
}

/// Repeats a statement until it or the session fails, and returns the error. Open the session before the disk is full: a leader with a full
/// disk hands over automatically, and a later session would reach the next leader.
async fn repeat_until_error(bed: &Bed, session: &tokio_postgres::Client, statement: &str) -> anyhow::Result<String> {
    let failed = async {
        loop {
            if let Err(error) = session.batch_execute(statement).await {
                return error.as_db_error().map_or_else(|| error.to_string(), |error| error.message().to_string());
            }
        }
    };
    match tokio::time::timeout(LATER, failed).await {
        Ok(why) => Ok(why),
        Err(_) => bail!("the full disk was not felt within {LATER:?}\n{}", bed.describe().await),
    }
}

/// With the primary's disk full, one statement finds no space for its table, and the primary survives. A second statement finds no space
/// for WAL, which crashes the primary. Another member then leads, and the old primary cannot start until space is freed.
#[test]
fn a_full_disk_on_the_primary_loses_no_commit_and_freeing_space_heals_it() -> anyhow::Result<()> {
    let setup = Setup { disk: Some(Disk::Memory { mib: DISK_MIB }), ..Setup::default() };
    let settings = [("max_wal_size", "64MB"), ("min_wal_size", "32MB"), ("wal_keep_size", "32MB")];
    let settings: BTreeMap<_, _> = settings.map(|(name, value)| (name.to_string(), value.to_string())).into();
    in_lab(LabSetup { setup, settings, ..LabSetup::default() }, async |bed| {
        let clients = Clients::start(bed).await?;
        session(&bed.direct("app").await?).await?.batch_execute("create table heavy (text text)").await?;
        let for_tables = "insert into heavy select repeat(md5(random()::text), 30) from generate_series(1, 5000)";
        let for_wal = "select pg_logical_emit_message(true, 'ballast', repeat('x', 4000000))";
        for _ in 0..rounds() {
            for statement in [for_tables, for_wal] {
                let leader = bed.leader_node("app").await?;
                let before = session(&bed.direct("app").await?).await?;
                let ballast = fill(bed, leader)?;
                let why = repeat_until_error(bed, &before, statement).await?;
                println!("the disk was full: {why}");
                // The daemon must be able to start on a full disk, because it reports the problem and removes expendable files.
                bed.kill_daemon(leader)?;
                bed.start_daemon(leader)?;
                // Clients of the other nodes' gateways must be able to write, whichever member leads now.
                let others = bed.others(leader);
                if statement == for_wal {
                    another_leads(bed, leader, &others).await?;
                }
                clients.all_write_through(bed, &others, Tick::now()).await?;
                fs::remove_file(&ballast)?;
                bed.wait_healthy("app", LATER).await?;
                let target = bed.read_write("app").await?;
                target.in_a_session(async |client| client.batch_execute(statement).await).await?;
            }
        }
        clients.verify(bed).await.map(drop)
    })
}

/// Only one standby has the latest acknowledged WAL, and its disk is full, so it would win the election but could not lead.
/// The lagging standby must fetch that WAL before it is elected. The test runs twice, and the second time the lagging standby's daemon dies
/// before and after the fetch.
#[test]
fn a_standby_fetches_wal_and_leads_when_the_most_advanced_standby_has_a_full_disk() -> anyhow::Result<()> {
    let setup = Setup { disk: Some(Disk::Memory { mib: DISK_MIB }), ..Setup::default() };
    in_lab(LabSetup { setup, ..LabSetup::default() }, async |bed| {
        let clients = Clients::start(bed).await?;
        for daemon_dies in [false, true] {
            let leader = bed.leader_node("app").await?;
            let others = bed.others(leader);
            let [holder, behind] = others[..] else { bail!("three nodes") };
            if daemon_dies {
                bed.kill_daemon(behind)?;
                start_to_die_at(bed, behind, Step::FetchLog)?;
            }
            // Fill this standby's disk except for a little space, so that its Postgres can still write WAL into its existing segments.
            let ballast = fill(bed, holder)?;
            let length = fs::metadata(&ballast)?.len().saturating_sub(ROOM_LEFT);
            File::options().write(true).open(&ballast)?.set_len(length)?;
            bed.finding_on("app", holder, "storage_unwritable").await?;
            bed.lab()?.cut(&between(&[leader], &[behind]))?;
            clients.all_write_through(bed, &[leader, holder], Tick::now()).await?;
            bed.kill_node(leader)?;
            // Keep the lagging standby partitioned for now: otherwise the kernel would still deliver the WAL that the dead leader had sent
            // to it.
            for death in 1..=if daemon_dies { 2 } else { 0 } {
                let ended =
                    until(LATER, async || if bed.daemon_runs(behind) { Err("it runs".to_string()) } else { Ok(()) });
                if ended.await.is_err() {
                    bail!("the daemon that fetches has died {} of 2 times\n{}", death - 1, bed.describe().await);
                }
                start_to_die_at(bed, behind, Step::FetchLog)?;
            }
            let second = another_leads(bed, leader, &others).await?;
            ensure!(daemon_dies || second == behind, "node {second} leads, whose disk is full");
            let events = bed.client_of_any(&others)?.events(None, Some("app"), Duration::ZERO).await?.events;
            ensure!(events.iter().any(|event| event.kind == "log_fetch"), "no log was fetched: {events:?}");
            clients.all_write_through(bed, &others, Tick::now()).await?;

            bed.lab()?.heal()?;
            fs::remove_file(&ballast)?;
            bed.start_daemon(leader)?;
            bed.wait_healthy("app", LATER).await?;
            // Wait until the finding about the full disk has cleared, so that the test's next round cannot mistake it for a new finding.
            let has_room = async || {
                let view = bed.client().map_err(|error| error.to_string())?.cluster("app").await;
                let findings = view.map_err(|error| error.to_string())?.findings;
                match findings.iter().find(|finding| finding.code == "storage_unwritable") {
                    Some(finding) => Err(finding.message.clone()),
                    None => Ok(()),
                }
            };
            bed.wait_for("the disk has room again", LATER, has_room).await?;
        }
        clients.verify(bed).await.map(drop)
    })
}

/// Starts the node's daemon so that it aborts once before and once after `step`, counted across restarts.
fn start_to_die_at(bed: &mut Bed, node: usize, step: Step) -> anyhow::Result<()> {
    let points = format!("before:{step},after:{step}");
    bed.start_daemon_with(node, &[("PGSTEAD_TEST_ABORT".to_string(), points)])
}

/// A new volume must leave 1 GiB free in a directory pool. Below a quarter of that the pool is low on space (`LITTLE`), and below a
/// sixteenth it is almost full (`HARDLY_ANY`).
const LITTLE: u64 = 160 << 20;
const HARDLY_ANY: u64 = 56 << 20;

/// Fills the node's disk with a ballast file until only `room` bytes are free.
fn leave_free(bed: &Bed, node: usize, room: u64) -> anyhow::Result<std::path::PathBuf> {
    let ballast = bed.lab()?.outside(&bed.node(node).disk()).join("ballast");
    let _ = fs::remove_file(&ballast);
    let ballast = fill(bed, node)?;
    let length = fs::metadata(&ballast)?.len().saturating_sub(room);
    File::options().write(true).open(&ballast)?.set_len(length)?;
    Ok(ballast)
}

/// A leader whose pool fills up hands over. The last eligible leader becomes read-only instead, and rejects clients when its pool is almost
/// full.
/// It resumes automatically when space is freed. Its daemon dies before and after the step that limits writes.
#[test]
fn a_leader_on_a_full_pool_hands_over_or_refuses_writes_until_space_is_freed() -> anyhow::Result<()> {
    let setup = Setup { disk: Some(Disk::Memory { mib: DISK_MIB }), ..Setup::default() };
    let settings = [("max_wal_size", "64MB"), ("min_wal_size", "32MB"), ("wal_keep_size", "32MB")];
    let settings: BTreeMap<_, _> = settings.map(|(name, value)| (name.to_string(), value.to_string())).into();
    in_lab(LabSetup { setup, settings, ..LabSetup::default() }, async |bed| {
        let clients = Clients::start(bed).await?;
        let first = bed.leader_node("app").await?;
        let others = bed.others(first);
        leave_free(bed, first, LITTLE)?;
        let next = another_leads(bed, first, &others).await?;
        clients.all_write_through(bed, &[1, 2, 3], Tick::now()).await?;

        let last = others.into_iter().find(|node| *node != next).unwrap_or_default();
        leave_free(bed, last, LITTLE)?;
        bed.finding_on("app", last, "on_full_pool").await?;
        bed.kill_daemon(next)?;
        leave_free(bed, next, LITTLE)?;
        for _ in 1..=2 {
            start_to_die_at(bed, next, Step::LimitWrites)?;
            let ended = until(LATER, async || if bed.daemon_runs(next) { Err("it runs".to_string()) } else { Ok(()) });
            if let Err((passed, seen)) = ended.await {
                bail!("after {passed:?} {seen}\n{}", bed.describe().await);
            }
        }
        bed.start_daemon(next)?;
        let writes = "create table never (id int)";
        let refused = async || {
            let session = bed.read_write("app").await.map_err(|error| error.to_string())?.connect().await;
            let session = session.map_err(|error| error.to_string())?;
            let read = session.query_one("select 1", &[]).await.map_err(|error| error.to_string())?;
            match session.batch_execute(writes).await {
                Err(error) if error.code() == Some(&READ_ONLY) => Ok(read.get::<_, i32>(0)),
                other => Err(format!("{other:?}")),
            }
        };
        bed.wait_for("clients read and do not write", LATER, refused).await?;
        if bed.leader_node("app").await? != next {
            bail!("another leads, with as little room\n{}", bed.describe().await);
        }
        let told = bed.health("app", Health::WritesWait).await?.why;
        ensure!(told.contains("little room"), "{told}");

        leave_free(bed, next, HARDLY_ANY)?;
        let kept_out = async || match bed.direct("app").await.map_err(|error| error.to_string())?.connect().await {
            Ok(_) => Err("clients are let in".to_string()),
            Err(_) => Ok(()),
        };
        bed.wait_for("clients are kept out", LATER, kept_out).await?;
        for node in [1, 2, 3] {
            fs::remove_file(bed.lab()?.outside(&bed.node(node).disk()).join("ballast"))?;
        }
        clients.all_write_through(bed, &[1, 2, 3], Tick::now()).await?;
        bed.wait_healthy("app", LATER).await?;
        clients.verify(bed).await.map(drop)
    })
}

#[test]
fn a_full_pool_refuses_a_table_recovery_until_space_is_freed() -> anyhow::Result<()> {
    crate::support::with_own_network(
        || pgstead_cluster_tests::Lab::enter(1),
        async |lab| {
            let disk = Some(Disk::Memory { mib: DISK_MIB + 400 });
            let bed = Bed::start_with(Setup { nodes: 1, lab: Some(lab), disk, ..Setup::default() }).await?;
            fs::create_dir(bed.folder().join("near"))?;
            bed.lab()?.give(1, &bed.folder().join("near"))?;
            fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
            bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
            bed.create("app", "--members 1 --repository near").await?;
            bed.sql("app", "create table t as select 1 as id").await?;
            bed.wait_protected("app").await?;
            bed.sql("app", "drop table t").await?;

            let ballast = bed.lab()?.outside(&bed.node(1).disk()).join("ballast");
            let file = File::create(&ballast)?;
            let space = fstatvfs(&file)?;
            fallocate(&file, FallocateFlags::empty(), 0, space.f_bavail * space.f_frsize - LITTLE)?;
            bed.finding_on("app", 1, "on_full_pool").await?;
            let recover = "cluster recover app --table t --before-drop";
            bed.expect_refusal(recover, "without room").await?;
            ensure!(bed.client()?.clusters().await?.len() == 1, "a copy was left");
            file.set_len(0)?;
            let recovers = async || bed.run_command(recover).await.map_err(|error| format!("{error:#}"));
            bed.wait_for("the pool takes a copy again", LATER, recovers).await?;
            bed.has_rows("app", "1").await
        },
    )
}

const READ_ONLY: tokio_postgres::error::SqlState = tokio_postgres::error::SqlState::READ_ONLY_SQL_TRANSACTION;
