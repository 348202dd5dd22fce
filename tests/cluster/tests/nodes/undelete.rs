//! Tests deleted clusters during their retention period: clients get a clear error, `cluster undelete` restores every commit, and the data
//! is removed only when the period ends.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{bail, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::Target;
use pgstead_types::Tick;

/// Checks that the gateway rejects a client of a deleted cluster with an explanation, instead of holding the connection.
async fn is_refused_as_deleted(target: &Target) -> anyhow::Result<()> {
    match target.connect().await {
        Ok(_) => bail!("a deleted cluster takes clients"),
        Err(refused) => {
            let said = format!("{refused:?}");
            ensure!(said.contains("is deleted") && said.contains("pgstead cluster undelete app"), "{said}");
            Ok(())
        }
    }
}

async fn is_gone(bed: &Bed, cluster: &str) -> anyhow::Result<()> {
    let client = bed.client()?;
    let gone = async || {
        let all = client.clusters().await.map_err(|error| error.to_string())?;
        if all.iter().all(|one| one.name != cluster) { Ok(()) } else { Err(format!("{all:?}")) }
    };
    bed.wait_for("nothing is left of the cluster", LATER, gone).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undeleted_cluster_has_every_acknowledged_commit() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let (read_write, read_only) = (bed.read_write("app").await?, bed.read_only("app").await?);
    let owner = session(&read_write).await?;
    owner.batch_execute("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id").await?;
    drop(owner);
    let writers = bed.writers().await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let leader = bed.leader_node("app").await?;

    for (args, said) in [
        (vec!["cluster", "delete", "app"], "--yes"),
        (vec!["cluster", "delete", "app", "--keep", "91d", "--yes"], "90 days"),
        (vec!["cluster", "delete", "app", "--keep", "1h", "--now", "--yes"], "cannot be used with"),
        (vec!["cluster", "undelete", "app"], "not deleted"),
    ] {
        let refused = bed.pgstead(&args).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains(said), "{args:?}: {refused:?}");
    }
    let said = bed.pgstead(&["cluster", "delete", "app", "--yes"]).await?.output()?;
    ensure!(said.contains("undelete app"), "{said}");
    let view = bed.health("app", Health::Deleted).await?;
    ensure!(view.members.len() == 3 && view.why.contains("kept until"), "{view:?}");
    is_refused_as_deleted(&read_write).await?;
    is_refused_as_deleted(&read_only).await?;
    for number in [1, 2, 3] {
        ensure!(bed.postmaster("app", number).await.is_err(), "Postgres runs on node {number}");
    }

    // A deleted cluster refuses every change, and stays deleted when one of its nodes restarts.
    for args in [
        vec!["cluster", "restart", "app"],
        vec!["cluster", "switchover", "app"],
        vec!["cluster", "fork", "app", "twin"],
        vec!["cluster", "update", "app", "--members", "2"],
    ] {
        let refused = bed.pgstead(&args).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains("deleted"), "{args:?}: {refused:?}");
    }
    let refused = bed.pgstead(&["cluster", "create", "app"]).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains("exists"), "{refused:?}");
    bed.kill_node(leader)?;
    bed.start_daemon(leader)?;
    bed.wait_reachable(3).await?;
    bed.health("app", Health::Deleted).await?;

    let begun = Tick::now();
    bed.pgstead(&["cluster", "undelete", "app"]).await?.output()?;
    writers.all_write_again(begun, LATER).await?;
    let rows = session(&read_write).await?.query_one("SELECT count(*) FROM kept", &[]).await?;
    ensure!(rows.get::<_, i64>(0) == 1000, "it is not what it was");
    bed.nothing_is_lost(writers).await?;

    // Delete the cluster again, and then use `--now` to remove it for good during its retention period.
    bed.pgstead(&["cluster", "delete", "app", "--keep", "7d", "--yes"]).await?.output()?;
    bed.pgstead(&["cluster", "delete", "app", "--now", "--yes"]).await?.output()?;
    is_gone(&bed, "app").await?;
    let refused = bed.pgstead(&["cluster", "undelete", "app"]).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains("app"), "{refused:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_cluster_is_removed_when_its_retention_expires() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(2).await?;
    bed.pgstead(&["cluster", "delete", "app", "--keep", "3s", "--yes"]).await?.output()?;
    is_gone(&bed, "app").await?;
    Ok(())
}
