//! Tests of disks that return less WAL than they have flushed, and of a host that is cloned.

use super::{commit, copy, count_rows, data_directory, text, wait_until_true};
use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::Phase;
use pgstead_cluster_tests::{ForeignPostgres, Setup, postgres_bin};
use pgstead_types::spec::ClusterSpec;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use tokio_postgres::Client;

/// Waits until the member's node has saved marks that include the commits so far.
async fn wait_for_marks(bed: &Bed, node: usize, root: &Client) -> anyhow::Result<()> {
    let flushed: pgstead_types::Lsn = text(root, "pg_current_wal_flush_lsn()").await?.parse()?;
    let file = bed.node(node).data_dir().join(format!("members/{}.marks", bed.member_on("app", node).await?.id));
    let are_saved = async || {
        let saved = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        let marks = serde_json::from_str::<pgstead_types::report::wal_marks::WalMarks>(&saved);
        if marks.is_ok_and(|marks| marks.complete >= flushed) { Ok(()) } else { Err(saved) }
    };
    bed.wait_for("the marks are saved", SOON, are_saved).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_only_copy_leads_only_by_force_and_keeps_the_rows_before_the_damage() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(1).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let root = bed.superuser("app", "app").await?;
    root.batch_execute("CHECKPOINT").await?;
    let place = root.query_one("SELECT * FROM pg_walfile_name_offset(pg_current_wal_flush_lsn())", &[]).await?;
    let segment = data_directory(&root).await?.join("pg_wal").join(place.get::<_, &str>(0));
    commit(&bed, "INSERT INTO t SELECT generate_series(101, 300)").await?;
    wait_for_marks(&bed, 1, &root).await?;
    bed.kill_node(1)?;
    let offset = u64::try_from(place.get::<_, i32>(1))? + 3000;
    fs::OpenOptions::new().write(true).open(segment)?.write_all_at(b"not what was written", offset)?;
    bed.start_daemon(1)?;

    let client = bed.client()?;
    let holds = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let is_told = view.findings.iter().any(|it| it.code == "wal_damaged" && it.message.contains("--accept-loss"));
        if is_told && view.phase != Phase::Confirmed { Ok(()) } else { Err(format!("{:?}", view.findings)) }
    };
    bed.wait_for("the election names the damage", SOON, holds).await?;
    bed.pgstead_with(&["cluster", "failover", "app", "--to", "app-1", "--accept-loss", "--yes"], "app\n")
        .await?
        .output()?;
    bed.wait_healthy("app", LATER).await?;
    ensure!(count_rows(&bed).await? == "100");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_whose_checkpoint_record_is_damaged_is_rebuilt() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let (leader, root) = (bed.leader_node("app").await?, bed.superuser("app", "app").await?);
    root.batch_execute("CHECKPOINT").await?;
    let place = "SELECT * FROM pg_walfile_name_offset((pg_control_checkpoint()).checkpoint_lsn)";
    let place = root.query_one(place, &[]).await?;
    let segment = data_directory(&root).await?.join("pg_wal").join(place.get::<_, &str>(0));
    commit(&bed, "INSERT INTO t SELECT generate_series(101, 300)").await?;
    bed.kill_node(leader)?;
    let offset = u64::try_from(place.get::<_, i32>(1))?;
    fs::OpenOptions::new().write(true).open(segment)?.write_all_at(b"not what was written", offset)?;
    bed.leader_leaves("app", leader).await?;
    bed.start_daemon(leader)?;
    bed.wait_healthy("app", LATER).await?;
    ensure!(count_rows(&bed).await? == "300");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_a_restored_host_has_cost_are_reported_and_can_be_read_from_the_kept_data() -> anyhow::Result<()> {
    let setup = Setup { nodes: 3, ..Setup::default() };
    let mut bed = Bed::start_with(setup.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let leader = bed.leader_node("app").await?;
    let (lagging, restored) = (bed.others(leader)[0], bed.others(leader)[1]);
    let root = bed.superuser("app", "app").await?;
    wait_until_true(&bed, &root, "SELECT bool_and(flush_lsn = pg_current_wal_flush_lsn()) FROM pg_stat_replication")
        .await?;
    let old_data = data_directory(&root).await?;
    let standby_data = data_directory(&bed.superuser_on("app", restored, "postgres").await?).await?;
    let notes = bed.node(restored).data_dir().join("members");
    let snapshot_of = |path: &Path| bed.folder().join(path.file_name().unwrap_or_default());
    let parts = [standby_data, notes].map(|path| (snapshot_of(&path), path));
    bed.freeze_node(restored);
    parts.iter().try_for_each(|(snapshot, path)| copy(path, snapshot))?;
    bed.thaw_node(restored);

    // The node stays up, because Raft needs it.
    let receiver = bed.processes(lagging).into_iter().find(|process| process.role() == "walreceiver");
    ensure!(receiver.context("no WAL receiver")?.signal(rustix::process::Signal::STOP));
    commit(&bed, "INSERT INTO t SELECT generate_series(101, 300)").await?;
    wait_for_marks(&bed, leader, &root).await?;
    for node in [leader, lagging, restored] {
        bed.kill_node(node)?;
    }
    for (snapshot, path) in &parts {
        fs::remove_dir_all(path)?;
        fs::rename(snapshot, path)?;
    }
    [lagging, restored].into_iter().try_for_each(|node| bed.start_daemon(node))?;
    bed.leader_leaves("app", leader).await?;
    ensure!(count_rows(&bed).await? == "100", "no member that runs has the later rows");

    bed.start_daemon(leader)?;
    let said = bed.finding_on("app", leader, "commits_lost").await?;
    ensure!(said.contains("the WAL from 0/"), "{said}");
    bed.finding_on("app", leader, "data_kept").await?;
    bed.wait_healthy("app", LATER).await?;
    let kept = old_data.with_file_name("pgdata.given-up-1");

    // These are the steps of docs/operate/bad-disks.md, except that the test logs in over TCP.
    let rescue = ForeignPostgres::without_data(&postgres_bin()?).await?;
    let directory = PathBuf::from(rescue.data());
    copy(&kept, &directory)?;
    for name in ["standby.signal", "postmaster.pid", "postgresql.auto.conf"] {
        fs::remove_file(directory.join(name))
            .or_else(|error| if directory.join(name).exists() { Err(error) } else { Ok(()) })?;
    }
    fs::write(directory.join("postgresql.conf"), "")?;
    fs::write(directory.join("pg_hba.conf"), "host all all 127.0.0.0/8 trust\n")?;
    rescue.start_again().await?;
    let rescued = rescue.target("postgres", "app").connect_within(SOON).await?;
    ensure!(text(&rescued, "SELECT count(*) FROM t").await? == "300");

    fs::remove_dir_all(kept)?;
    let client = bed.client()?;
    let is_cleared = async || {
        let findings = client.cluster("app").await.map_err(|error| error.to_string())?.findings;
        if findings.iter().any(|it| it.code == "commits_lost") { Err(format!("{findings:?}")) } else { Ok(()) }
    };
    bed.wait_for("the finding ends with the kept data", SOON, is_cleared).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_of_a_running_host_does_not_start() -> anyhow::Result<()> {
    let bed = Bed::start(2).await?;
    let (node, clone) = (bed.node(2), bed.folder().join("clone"));
    bed.freeze_node(2);
    copy(&node.data_dir(), &clone)?;
    bed.thaw_node(2);
    let config = fs::read_to_string(node.config())?
        .replace(&node.data_dir().display().to_string(), &clone.display().to_string())
        .replace(
            &format!("host = \"{}\"", node.host),
            &format!("host = \"{}\"", crate::address_changes::new_address(2)),
        );
    let path = bed.folder().join("clone.toml").display().to_string();
    fs::write(&path, config)?;
    let said = tokio::time::timeout(SOON, bed.pgstead(&["node", "run", "--config", &path]))
        .await
        .context("the clone runs")??;
    ensure!(!said.succeeded() && said.stderr.contains("Two hosts cannot be one node"), "{said:?}");
    let nodes = bed.client()?.nodes().await?;
    ensure!(nodes.iter().any(|seen| seen.host == node.host), "{nodes:?}");
    Ok(())
}
