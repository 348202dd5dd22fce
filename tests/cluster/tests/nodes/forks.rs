//! Tests forks: new clusters that start from the current data or a snapshot of another cluster, and are independent afterwards.

use crate::faults::{LabSetup, in_lab};
use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, bail, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::{Disk, Setup, check};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;

/// Forks `app` into the three-member cluster `twin` under load. Checks that `twin` has every row that was acknowledged before the request.
async fn fork_while_clients_write(bed: &Bed) -> anyhow::Result<()> {
    let writers = bed.writers().await?;
    let asked = Tick::now();
    bed.pgstead(&["cluster", "fork", "app", "twin", "--members", "3"]).await?.output()?;
    bed.wait_healthy("twin", LATER).await?;
    let written = writers.stop().await;
    let before: Vec<_> = written.acknowledged.iter().filter(|row| row.at < asked).cloned().collect();
    let checked = check(&bed.read_write("twin").await?, &before).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_of_a_snapshot_has_the_data_of_that_moment() -> anyhow::Result<()> {
    let bed = Bed::start(2).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let owner = session(&bed.read_write("app").await?).await?;
    owner.batch_execute("CREATE TABLE kept AS SELECT 1 AS id").await?;
    let standby = bed.standbys("app").await?.first().copied().context("a standby")?;
    let member = bed.member_on("app", standby).await?.name;
    // The test takes a snapshot of a standby and expects the new table's row in it, so wait until the standby has replayed that row.
    bed.standby_has_one_row("kept").await?;
    bed.pgstead(&["snapshot", "create", "app", "--member", &member, "--keep", "1h"]).await?.output()?;
    owner.batch_execute("DELETE FROM kept").await?;
    let client = bed.client()?;
    let listed = async || {
        let all = client.snapshots().await.map_err(|error| error.to_string())?;
        all.into_iter().next().ok_or("no snapshot is listed".to_string())
    };
    let snapshot = bed.wait_for("the snapshot is listed", SOON, listed).await?;
    let id = snapshot.id.to_string();

    let said = bed.pgstead(&["cluster", "fork", "app", "app", "--snapshot", &id]).await?;
    ensure!(!said.succeeded() && said.stderr.contains("exists already"), "{said:?}");
    let none = "01930000-0000-7000-8000-000000000000";
    let said = bed.pgstead(&["cluster", "fork", "app", "old", "--snapshot", none]).await?;
    ensure!(!said.succeeded() && said.stderr.contains("snapshot"), "{said:?}");
    let said = bed.pgstead(&["cluster", "fork", "app", "old", "--member", "app-9"]).await?;
    ensure!(!said.succeeded() && said.stderr.contains("app-9"), "{said:?}");
    let said = bed.pgstead(&["cluster", "fork", "app", "old", "--members", "3"]).await?;
    ensure!(!said.succeeded() && said.stderr.contains("nodes"), "{said:?}");
    // A refused fork removes its snapshot at once, but the list shows that only after the node's next report.
    bed.wait_for("what was refused has left no snapshot", SOON, async || {
        let all = client.snapshots().await.map_err(|error| error.to_string())?;
        if all.len() == 1 { Ok(()) } else { Err(format!("{all:?}")) }
    })
    .await?;

    bed.pgstead(&["cluster", "fork", "app", "old", "--snapshot", &id]).await?.output()?;
    bed.pgstead(&["cluster", "fork", "app", "new", "--new-system-identifier"]).await?.output()?;
    let mut identifiers = Vec::new();
    for (name, rows) in [("old", 1_i64), ("new", 0), ("app", 0)] {
        let inside = session(&bed.read_write(name).await?).await?;
        let identifier = "SELECT system_identifier FROM pg_control_system()";
        identifiers.push(inside.query_one(identifier, &[]).await?.get::<_, i64>(0));
        let found: i64 = inside.query_one("SELECT count(*) FROM kept", &[]).await?.get(0);
        ensure!(found == rows, "{name} has {found} rows, expected {rows}");
    }
    let [old, new, app] = identifiers[..] else { bail!("{identifiers:?}") };
    ensure!(old == app && new != app, "{identifiers:?}");
    // A snapshot that was taken only for a fork is removed automatically. A snapshot that the user created stays.
    bed.wait_for("only the snapshot is left that was asked for", SOON, async || {
        let all = client.snapshots().await.map_err(|error| error.to_string())?;
        let left: Vec<_> = all.into_iter().map(|snapshot| snapshot.id.to_string()).collect();
        if left == [id.clone()] { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await?;
    bed.pgstead(&["snapshot", "remove", &id]).await?.output()?;
    for name in ["old", "new"] {
        bed.health(name, Health::Healthy).await?;
        bed.pgstead(&["cluster", "delete", name, "--now", "--yes"]).await?.output()?;
    }
    Ok(())
}

/// On storage with reflinks, a fork copies no data between nodes, whatever the size of the database.
#[test]
fn standbys_of_a_fork_start_from_snapshots_on_their_own_nodes() -> anyhow::Result<()> {
    let setup = Setup { disk: Some(Disk::Xfs { mib: 4096 }), ..Setup::default() };
    in_lab(LabSetup { setup, ..LabSetup::default() }, async |bed| {
        fork_while_clients_write(bed).await?;
        let mut began = 0;
        for node in bed.nodes() {
            let log = std::fs::read_to_string(node.log())?;
            began += log.matches("begins with a snapshot of its source's standby").count();
            ensure!(!log.contains("cannot be its own"), "{log}");
        }
        ensure!(began == 2, "{began} of 2 standbys began with a snapshot\n{}", bed.describe().await);

        // The source's password must not work on the fork's standbys either.
        let (of_source, reader) = (bed.connection("app").await?, bed.read_only("twin").await?);
        session(&reader).await?;
        let reader = reader.with_password(&of_source.password);
        ensure!(reader.connect().await.is_err(), "a standby of the fork takes the source's password");
        bed.wait_for("what was taken for the fork is gone", SOON, async || {
            let left = bed.client().map_err(|error| error.to_string())?.snapshots().await;
            let left = left.map_err(|error| error.to_string())?;
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        })
        .await?;

        // Standbys that started from snapshots must be able to take over without losing commits.
        let writers = bed.writers_on("twin").await?;
        bed.crash_leader("twin").await?;
        bed.nothing_is_lost_of("twin", writers).await.map(drop)
    })
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_fork_has_every_acknowledged_commit_and_outlives_its_source() -> anyhow::Result<()> {
        let bed = Bed::with_cluster(3).await?;
        let owner = session(&bed.read_write("app").await?).await?;
        owner.batch_execute("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id").await?;
        fork_while_clients_write(&bed).await?;

        // The fork's timeline is higher than all timelines of its source, and the fork has its own password and CA.
        let client = bed.client()?;
        let (source, twin) = (client.cluster("app").await?, client.cluster("twin").await?);
        ensure!(twin.timeline > source.timeline, "{:?} and {:?}", twin.timeline, source.timeline);
        ensure!(
            twin.history.first().is_some_and(|first| first.parent >= pgstead_types::Timeline(2)),
            "{:?}",
            twin.history
        );
        let (of_source, of_twin) = (bed.connection("app").await?, bed.connection("twin").await?);
        ensure!(of_source.password != of_twin.password && of_source.ca_pem != of_twin.ca_pem);
        let shown = bed.pgstead(&["cluster", "show", "twin"]).await?.output()?;
        ensure!(shown.contains("forked from") && shown.contains("app as it was at"), "{shown}");

        // Writes to the fork and writes to the source must not affect each other.
        let inside = session(&bed.read_write("twin").await?).await?;
        inside.batch_execute("DELETE FROM kept WHERE id > 10").await?;
        owner.batch_execute("INSERT INTO kept VALUES (0)").await?;
        let count = "SELECT count(*) FROM kept";
        ensure!(inside.query_one(count, &[]).await?.get::<_, i64>(0) == 10);
        ensure!(owner.query_one(count, &[]).await?.get::<_, i64>(0) == 1001);

        // The fork can fail over like any cluster, also after its source is deleted.
        bed.pgstead(&["cluster", "delete", "app", "--now", "--yes"]).await?.output()?;
        let writers = bed.writers_on("twin").await?;
        bed.crash_leader("twin").await?;
        bed.nothing_is_lost_of("twin", writers).await?;
        let inside = session(&bed.read_write("twin").await?).await?;
        ensure!(inside.query_one(count, &[]).await?.get::<_, i64>(0) == 10);
        Ok(())
    }
}
