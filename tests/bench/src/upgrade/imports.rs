//! Imports of a plain Postgres: the first copy beside `pg_basebackup`, and the cutovers beside a switchover.

use super::deployment::{LOAD, Size, cluster, pause_of, start_nodes};
use super::table::Table;
use crate::outage::{CLUSTER, PATIENCE, warm_up};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::fixtures::{Contents, Pinned};
use pgstead_cluster_tests::{ForeignPostgres, Target, Testbed, check};
use pgstead_types::Tick;
use std::time::Duration;

pub async fn physical(table: &mut Table, size: Size) -> anyhow::Result<()> {
    let (bed, source) = (start_nodes().await?, size.plain_server(&[], "").await?);
    let by_hand = copy_by_hand(&source).await?;
    // The reference makes one copy, so the standbys are added afterwards.
    let begun = Tick::now();
    import(&bed, &source, &["--members", "1", "--allow-superuser", ForeignPostgres::SUPERUSER]).await?;
    let what = format!("physical import until it follows, {size}");
    table.add_times((&what, Tick::now().since(begun)), ("`pg_basebackup` and `pg_checksums`", by_hand), 1.5);
    cluster(&bed, "update", &["--members", "3"]).await?;
    bed.wait_healthy(CLUSTER, PATIENCE).await?;
    let (pause, switchover) = cut_over(&bed, &source, &["--stop-source", &source.stop_command()]).await?;
    table.add_times(("physical cutover, with the source's stop", pause), ("a switchover", switchover), 2.0);
    Ok(())
}

pub async fn logical(table: &mut Table, size: Size) -> anyhow::Result<()> {
    let (bed, source) = (start_nodes().await?, size.plain_server(&[], "wal_level = logical").await?);
    // The writers' table must be in the schema before the import.
    warm_up(&source.target("app", "app"), LOAD, -1_000_000).await?.stop().await;
    import(&bed, &source, &["--logical"]).await?;
    let (pause, switchover) = cut_over(&bed, &source, &[]).await?;
    table.add_times(("logical cutover", pause), ("a switchover", switchover), 3.0);
    Ok(())
}

async fn copy_by_hand(source: &ForeignPostgres) -> anyhow::Result<Duration> {
    let (copy, begun) = (ForeignPostgres::without_data(&Pinned::V15.bin()?).await?, Tick::now());
    copy.run("pg_basebackup", &["-D", &copy.data(), "-d", &source.uri("postgres"), "-R", "-c", "fast"]).await?;
    // pg_checksums needs a clean shutdown.
    copy.start_again().await?;
    copy.stop("fast").await?;
    copy.run("pg_checksums", &["--enable", "-D", &copy.data()]).await?;
    Ok(Tick::now().since(begun))
}

async fn import(bed: &Testbed, source: &ForeignPostgres, options: &[&str]) -> anyhow::Result<()> {
    cluster(bed, "import", &[&["--from-file", &source.address_file(&source.uri("app"))?], options].concat()).await
}

/// Returns the time from the source's last commit to the cluster's first, and the pause of a switchover afterwards.
async fn cut_over(bed: &Testbed, source: &ForeignPostgres, options: &[&str]) -> anyhow::Result<(Duration, Duration)> {
    let before = Contents::read(&source.session("app").await?).await?.without_writers();
    let target = bed.read_write(CLUSTER).await?.with_password(ForeignPostgres::PASSWORD);
    let writers = warm_up(&source.target("app", "app"), LOAD, 1).await?;
    let first_commit = async {
        // An application turns to the cluster when the source fails it.
        while writers.last_error().is_none() {
            tokio::time::sleep(LOAD.retry).await;
        }
        while write_row(&target).await.is_err() {
            tokio::time::sleep(LOAD.retry).await;
        }
        Tick::now()
    };
    let first_commit =
        async { tokio::time::timeout(PATIENCE, first_commit).await.context("the cluster takes no writes") };
    let ((), first) = tokio::try_join!(cluster(bed, "promote", options), first_commit)?;
    let written = writers.stop().await;
    let last = written.acknowledged.iter().map(|row| row.at).max().context("the source took no writes")?;
    let lost = check(&target, &written.acknowledged).await?.lost;
    ensure!(lost.is_empty() && last < first, "both sides took writes, or these rows are lost: {lost:?}");
    let after = Contents::read(&target.connect_within(PATIENCE).await?).await?;
    before.ensure_kept(&after.without_writers().without(ForeignPostgres::SUPERUSER))?;
    // The standbys have no copy yet of the slot for the way back, which is not used here.
    Ok((first.since(last), pause_of(bed, &target, "switchover", &["--accept-loss"]).await?))
}

async fn write_row(target: &Target) -> anyhow::Result<()> {
    Ok(target.connect().await?.batch_execute("INSERT INTO written (id) VALUES (0) ON CONFLICT DO NOTHING").await?)
}
