//! Upgrades from 15 to 17, beside a bare `pg_upgrade` and a switchover.

use super::deployment::{Size, pause_of, start_nodes};
use super::table::Table;
use crate::outage::{CLUSTER, PATIENCE};
use anyhow::Context;
use pgstead_api::view::UpgradeView;
use pgstead_cluster_tests::fixtures::{Contents, Pinned};
use pgstead_cluster_tests::{ForeignPostgres, Target, Testbed};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

struct Filled {
    bed: Testbed,
    target: Target,
}

impl Filled {
    async fn start(size: Size, spec: ClusterSpec) -> anyhow::Result<Self> {
        let bed = start_nodes().await?;
        bed.create_cluster(&ClusterSpec { postgres: Some(15), ..spec }).await?;
        let target = bed.read_write(CLUSTER).await?;
        size.fill(&target).await?;
        Ok(Self { bed, target })
    }

    async fn switch_over(&self) -> anyhow::Result<Duration> {
        pause_of(&self.bed, &self.target, "switchover", &[]).await
    }

    async fn upgrade(self, options: &[&str]) -> anyhow::Result<(Duration, UpgradeView)> {
        let contents =
            async || anyhow::Ok(Contents::read(&self.target.connect_within(PATIENCE).await?).await?.without_writers());
        let before = contents().await?;
        let options = [&["--to", "17", "--yes", "--max-pause", "10m"], options].concat();
        let pause = pause_of(&self.bed, &self.target, "upgrade", &options).await?;
        before.ensure_kept(&contents().await?)?;
        Ok((pause, self.bed.client()?.last_upgrade(CLUSTER).await?))
    }
}

pub async fn pause(table: &mut Table, small: Size, large: Size) -> anyhow::Result<()> {
    let bare = bare_pg_upgrade(small).await?;
    let cluster = Filled::start(small, ClusterSpec::named(CLUSTER)).await?;
    let switchover = cluster.switch_over().await?;
    let (pause, view) = cluster.upgrade(&[]).await?;
    let what = format!("pause of an upgrade, {small}");
    table.add_times((&what, pause), ("`pg_upgrade --link --no-sync` and a switchover", bare + switchover), 1.5);
    let expected = Duration::from_millis(view.expected_pause_ms.context("the rehearsal gave no figure")?);
    table.add_times((&what, pause), ("the rehearsal's figure", expected), 1.5);
    let (of_large, _) = Filled::start(large, ClusterSpec::named(CLUSTER)).await?.upgrade(&[]).await?;
    table.add_times((&format!("pause of an upgrade, {large}"), of_large), ("the small database", pause), 1.2);
    Ok(())
}

/// These nodes have pools of directories. On thin volumes, the delta is all that a standby receives besides WAL.
pub async fn bytes(table: &mut Table, size: Size) -> anyhow::Result<()> {
    let cluster = Filled::start(size, ClusterSpec { members: 2, ..ClusterSpec::named(CLUSTER) }).await?;
    let query = "SELECT sum(pg_database_size(oid))::float8 FROM pg_database";
    let whole: f64 = cluster.bed.superuser(CLUSTER, "app").await?.query_one(query, &[]).await?.get(0);
    let (_, view) = cluster.upgrade(&[]).await?;
    let standby = view.standbys.first().context("the cluster has no standby")?;
    let delta = standby.delta_bytes.context("the standby was rebuilt instead of taking the delta")?;
    let copied = if standby.from_snapshot { "" } else { " (without snapshots, it was also copied before the pause)" };
    let megabyte = f64::from(1 << 20);
    table.add(
        (&format!("MB sent to a standby, {size}{copied}"), delta as f64 / megabyte),
        ("a full copy", whole / megabyte),
        0.01,
    );
    Ok(())
}

pub async fn online(table: &mut Table, size: Size) -> anyhow::Result<()> {
    let cluster = Filled::start(size, ClusterSpec { logical_replication: true, ..ClusterSpec::named(CLUSTER) }).await?;
    let switchover = cluster.switch_over().await?;
    let (pause, _) = cluster.upgrade(&["--online"]).await?;
    table.add_times((&format!("pause of `--online`, {size}"), pause), ("a switchover", switchover), 3.0);
    Ok(())
}

/// Neither `initdb` nor the stop and the start of the servers count.
async fn bare_pg_upgrade(size: Size) -> anyhow::Result<Duration> {
    let old = size.plain_server(&["--data-checksums"], "").await?;
    old.stop("fast").await?;
    let (new, superuser) = (ForeignPostgres::without_data(&Pinned::V17.bin()?).await?, ForeignPostgres::SUPERUSER);
    new.run("initdb", &["-D", &new.data(), "-U", superuser, "--locale=C.UTF-8", "--data-checksums"]).await?;
    let [folder, program, old_bin] = [new.folder(), Pinned::V17.bin()?.join("pg_upgrade"), Pinned::V15.bin()?]
        .map(|path| path.display().to_string());
    let begun = Tick::now();
    // pg_upgrade writes into its working directory.
    let words = [
        "-C",
        &folder,
        &program,
        "--link",
        "--no-sync",
        "-U",
        superuser,
        "-b",
        &old_bin,
        "-d",
        &old.data(),
        "-D",
        &new.data(),
    ];
    new.run("/usr/bin/env", &words).await?;
    Ok(Tick::now().since(begun))
}
