//! The adoption of plain servers, and the directories that it refuses.

use super::super::steps::*;
use super::Old;
use crate::support::SOON;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin};
use pgstead_types::Tick;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Starts a server as Debian does, with its configuration outside its data directory.
async fn start_outside(server: &ForeignPostgres) -> anyhow::Result<()> {
    let (host, port, folder) = (server.host(), server.port(), server.folder().display().to_string());
    let options = format!(
        "-h {host} -p {port} -k {folder} -c config_file={folder}/postgresql.conf -c hba_file={folder}/pg_hba.conf"
    );
    server.run("pg_ctl", &["start", "-D", &server.data(), "-o", &options]).await
}

/// Gives the directory back, and runs `start` as the operator would.
async fn undo(old: Old<'_>, index: usize, start: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let start = async {
        let data = old.servers[index].data();
        let is_back = async || if Path::new(&data).is_dir() { Ok(()) } else { Err("not yet".to_string()) };
        old.bed.wait_for("the directory is back", SOON, is_back).await?;
        start.await
    };
    tokio::try_join!(old.succeeds(index, &["--undo", "--yes"]), start).map(drop)
}

#[tokio::test]
async fn a_primary_and_its_synchronous_standby_are_adopted_and_given_back() -> anyhow::Result<()> {
    let (bed, primary) = (bed(2).await?, ForeignPostgres::start().await?);
    fill(&primary).await?;
    let standby = primary.start_standby().await?;
    primary.sql("postgres", "SELECT pg_create_physical_replication_slot('own')").await?;
    standby.sql("postgres", "ALTER SYSTEM SET primary_slot_name = own").await?;
    standby.sql("postgres", "SELECT pg_reload_conf()").await?;
    primary.configure("synchronous_standby_names = walreceiver")?;
    primary.stop("fast").await?;
    for name in ["postgresql.conf", "pg_hba.conf"] {
        std::fs::rename(Path::new(&primary.data()).join(name), primary.folder().join(name))?;
    }
    start_outside(&primary).await?;
    source_says(&bed, &primary, "SELECT count(*) FROM pg_replication_slots WHERE active", "1").await?;
    let servers = [primary, standby];
    let (old, [primary, standby]) = (Old { bed: &bed, servers: &servers }, &servers);
    let (inodes, of_old) = (old.inodes()?, old.writers().await?);
    let stops = [primary.stop_command(), standby.stop_command()];
    let [stop_primary, stop_standby] = [0, 1].map(|index| ["--stop-source", stops[index].as_str()]);

    old.is_refused(1, &[], "Postgres still runs").await?;
    old.is_refused(1, &stop_standby, "belongs to the last step").await?;
    let last_standby = async {
        old.last_step_waits(0).await?;
        old.succeeds(1, &stop_standby).await
    };
    tokio::try_join!(old.succeeds(0, &stop_primary), last_standby)?;
    let target = bed.read_write("app").await?.with_password(ForeignPostgres::PASSWORD);
    let of_new = pgstead_cluster_tests::Writers::start(&target, crate::support::LOAD).await?;
    of_new.all_write_again(Tick::now(), SOON).await?;
    bed.wait_healthy("app", SOON).await?;
    ensure!(old.inodes_of_members().await? == inodes, "a member was copied");
    ensure!(start_outside(primary).await.is_err(), "the old primary starts");
    run(&bed, "cluster switchover app").await?;
    of_new.all_write_again(Tick::now(), SOON).await?;

    let promote = async {
        start_outside(primary).await?;
        primary.sql("postgres", "SELECT pg_promote()").await.map(drop)
    };
    undo(old, 0, promote).await?;
    undo(old, 1, standby.start_again()).await?;
    of_old.all_write_again(Tick::now(), SOON).await?;
    old.has_every_row([of_old, of_new]).await
}

#[tokio::test]
async fn unfit_directories_are_refused_and_a_begun_adoption_is_given_up() -> anyhow::Result<()> {
    let (bed, primary, other) = (bed(3).await?, ForeignPostgres::start().await?, ForeignPostgres::start().await?);
    let (second, third) = (primary.start_standby().await?, primary.start_standby().await?);
    let servers = [primary, second, third];
    let (old, [primary, _, third]) = (Old { bed: &bed, servers: &servers }, &servers);
    source_says(&bed, primary, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2").await?;
    let (inodes, of_old) = (old.inodes()?, old.writers().await?);
    old.is_refused(2, &["--data-dir", &other.data()], "belongs to another cluster").await?;

    let device = |path: &Path| std::fs::metadata(path).map(|found| found.dev()).ok();
    let other_mount = ["/dev/shm", "/var/tmp"].into_iter().find(|path| device(Path::new(path)) != device(bed.folder()));
    let elsewhere = tempfile::tempdir_in(other_mount.context("this machine has only one file system")?)?;
    for folder in ["global", "base", "pg_tblspc"] {
        std::fs::create_dir(elsewhere.path().join(folder))?;
    }
    std::fs::copy(format!("{}/global/pg_control", third.data()), elsewhere.path().join("global/pg_control"))?;
    std::os::unix::fs::symlink(format!("{}/pg_wal", third.data()), elsewhere.path().join("pg_wal"))?;
    let said = old.command(2, &["--data-dir", &elsewhere.path().to_string_lossy()], "").await?;
    let mut expected = vec!["another file system", "not shut down cleanly"];
    if rustix::process::geteuid().is_root() {
        expected.extend(["belongs to the user 0", "pg_wal belongs to another user"]);
    }
    ensure!(said.code == Some(4) && expected.iter().all(|text| said.stderr.contains(text)), "{said:?}");
    ensure!(bed.client()?.clusters().await?.is_empty());

    let plan = old.succeeds(2, &["--dry-run", "--set", "archive_command=push --key hunter2 %p"]).await?;
    ensure!(plan.contains("archive_command") && !plan.contains("hunter2"), "{plan}");

    let stop = third.stop_command();
    let said = old.command(2, &["--stop-source", &stop, "--set", "archive_command=true"], "").await?;
    ensure!(said.succeeded() && said.stderr.contains("clusters/app/pgdata"), "{said:?}");
    old.is_refused(2, &["--dry-run"], "may be adopted already").await?;
    undo(old, 2, third.start_again()).await?;
    source_says(&bed, third, "SELECT status FROM pg_stat_wal_receiver", "streaming").await?;
    ensure!(old.inodes()? == inodes);
    old.has_every_row([of_old]).await?;

    old.until_ready(2).await?;

    // A standby that is promoted while it is being stopped has commits of its own.
    let promote =
        format!("{}/psql -X {} -c 'SELECT pg_promote()' && {stop}", postgres_bin()?.display(), third.uri("app"));
    let said = old.command(2, &["--stop-source", &promote], "").await?;
    ensure!(said.code == Some(4) && said.stderr.contains("as after a failover"), "{said:?}");
    old.succeeds(2, &["--undo", "--yes"]).await?;
    ensure!(old.inodes()? == inodes);
    Ok(())
}

#[tokio::test]
async fn a_single_server_is_adopted_with_its_address_its_tablespace_and_its_linked_wal() -> anyhow::Result<()> {
    let (bed, server) = (bed(1).await?, ForeignPostgres::without_data(&postgres_bin()?).await?);
    let wal = server.folder().join("wal").display().to_string();
    let servers = [server.fill(&["--waldir", &wal], "").await?];
    let (old, [server]) = (Old { bed: &bed, servers: &servers }, &servers);
    let (location, (uid, gid)) = (server.folder().join("space"), pgstead_cluster_tests::postgres_user().await?);
    std::fs::create_dir(&location)?;
    std::os::unix::fs::chown(&location, Some(uid), Some(gid))?;
    server.sql("app", &format!("CREATE TABLESPACE space LOCATION '{}'", location.display())).await?;
    server.sql("app", "CREATE TABLE kept TABLESPACE space AS SELECT 1 AS id; GRANT ALL ON kept TO app").await?;
    let (inodes, of_old) = (old.inodes()?, old.writers().await?);
    old.succeeds(0, &["--stop-source", &server.stop_command()]).await?;
    of_old.all_write_again(Tick::now(), SOON).await?;
    let target = bed.read_write("app").await?.with_password(ForeignPostgres::PASSWORD);
    target.connect_within(SOON).await?.batch_execute("INSERT INTO kept SELECT id + 1 FROM kept").await?;
    bed.wait_healthy("app", SOON).await?;
    ensure!(old.inodes_of_members().await? == inodes, "the member was copied");
    std::fs::remove_dir_all(wal)?;
    let promote = async {
        server.start_again().await?;
        server.sql("postgres", "SELECT pg_promote()").await.map(drop)
    };
    undo(old, 0, promote).await?;
    ensure!(server.sql("app", "SELECT sum(id) FROM kept").await? == "3");
    old.has_every_row([of_old]).await
}
