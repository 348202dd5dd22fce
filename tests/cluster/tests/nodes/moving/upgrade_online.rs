//! Online upgrades: clients write during `pg_upgrade`, and a link carries their rows.

use super::upgrade_bed::{
    TO_17, answers, bed_with, contents, is_stopped, on_15, only_app_is_left, reaches, refused, runs_major, upgraded,
};
use crate::support::{Bed, LATER, session};
use anyhow::ensure;
use pgstead_cluster_tests::Setup;
use pgstead_cluster_tests::fixtures::{Pinned, awkward};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::upgrades::UpgradeStage;

const LEFT_BY_LINK: &str = "(SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical') + (SELECT count(*) FROM pg_subscription) \
    + (SELECT count(*) FROM pg_publication) + (SELECT count(*) FROM pg_database WHERE datconnlimit = 0)";

async fn logical_bed(members: u8) -> anyhow::Result<Bed> {
    bed_with(ClusterSpec { logical_replication: true, ..on_15(members) }, Pinned::V17).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_write_during_an_online_upgrade_to_a_newer_postgres() -> anyhow::Result<()> {
    let bed = logical_bed(2).await?;
    let (writers, target) = (bed.writers().await?, bed.read_write("app").await?);
    // The connection limit does not stop a superuser.
    let owner_is_superuser = format!("{}; ALTER ROLE app SUPERUSER", awkward::OF_EXTENSIONS);
    bed.superuser("app", "app").await?.batch_execute(&owner_is_superuser).await?;
    let app = session(&target).await?;
    app.batch_execute(
        "CREATE TABLE raw (id int PRIMARY KEY); INSERT INTO raw SELECT generate_series(1, 1000);
         CREATE MATERIALIZED VIEW year_end AS SELECT count(*) FROM raw; CREATE MATERIALIZED VIEW today AS SELECT count(*) FROM raw;
         DELETE FROM raw WHERE id <= 900",
    )
    .await?;
    upgraded(&bed, &format!("{TO_17} --online --no-wait")).await?;
    reaches(&bed, UpgradeStage::Sealed).await?;
    app.batch_execute(
        "REFRESH MATERIALIZED VIEW today;
         INSERT INTO depot.vehicles (plate) VALUES ('during'); UPDATE depot.fees SET cents = 7 WHERE id = 2;
         INSERT INTO queue VALUES (2); INSERT INTO keyless_queue VALUES (2)",
    )
    .await?;
    let before = contents(&bed, "app").await?;
    let view = reaches(&bed, UpgradeStage::Ended).await?;
    ensure!(view.failure.is_none() && view.kept.is_some(), "{view:?}\n{}", bed.describe().await);
    upgraded(&bed, "").await?;
    bed.nothing_is_lost(writers).await?;
    runs_major(&bed, "app", 17).await?;
    before.ensure_same(&contents(&bed, "app").await?)?;
    answers(&bed, "app", "SELECT count(*) FROM queue, keyless_queue", "4").await?;
    answers(&bed, "app", "SELECT concat(y.count, ' ', t.count) FROM year_end y, today t", "1000 100").await?;
    answers(&bed, "app", LEFT_BY_LINK, "0").await?;
    is_stopped(&bed, "app-15").await?;

    upgraded(&bed, "--undo --accept-loss --yes --max-pause 10m").await?;
    runs_major(&bed, "app", 15).await?;
    before.ensure_kept(&contents(&bed, "app").await?)?;
    answers(&bed, "app", LEFT_BY_LINK, "0").await?;
    Ok(session(&target).await?.batch_execute("DELETE FROM depot.notes").await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_look_at_the_statements_does_not_stop_an_online_upgrade() -> anyhow::Result<()> {
    // The history would create the extension at a moment of its own.
    let env = vec![("PGSTEAD_TEST_SAMPLE_MS".to_string(), u32::MAX.to_string())];
    let config = Pinned::node_config(&[Pinned::V15, Pinned::V17])?;
    let bed = Bed::start_with(Setup { nodes: 1, env, config, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec { logical_replication: true, ..on_15(1) }).await?;
    let postgres = bed.superuser("app", "postgres").await?;
    upgraded(&bed, &format!("{TO_17} --online --no-wait")).await?;
    reaches(&bed, UpgradeStage::Sealed).await?;
    let read = "SELECT FROM pgstead.pg_stat_statements";
    ensure!(postgres.batch_execute(read).await.is_err(), "the extension is there too early");
    bed.client()?.statements("app", None).await?;
    postgres.batch_execute(read).await?;
    let view = reaches(&bed, UpgradeStage::Ended).await?;
    ensure!(view.failure.is_none(), "{view:?}");
    runs_major(&bed, "app", 17).await
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "runs several upgrades"]
    async fn an_abandoned_online_upgrade_leaves_the_old_cluster_as_it_was() -> anyhow::Result<()> {
        let bed = logical_bed(3).await?;
        let (writers, before) = (bed.writers().await?, contents(&bed, "app").await?);
        let online = format!("{TO_17} --online");
        let is_clean = async || {
            only_app_is_left(&bed).await?;
            answers(&bed, "app", LEFT_BY_LINK, "0").await?;
            bed.wait_healthy("app", LATER).await
        };
        let run = async |text| anyhow::Ok(session(&bed.read_write("app").await?).await?.batch_execute(text).await?);
        run("CREATE TABLE no_key (n int)").await?;
        refused(&bed, &online, &["no_key", "leave out --online"]).await?;
        run("UPDATE no_key SET n = 1; DROP TABLE no_key").await?;
        is_clean().await?;

        // A link carries no change to these two databases.
        upgraded(&bed, &format!("{online} --no-wait")).await?;
        reaches(&bed, UpgradeStage::Converted).await?;
        let template = bed.superuser("app", "template1").await?;
        template.batch_execute("CREATE FUNCTION late() RETURNS int RETURN 1").await?;
        drop(template);
        let view = reaches(&bed, UpgradeStage::Ended).await?;
        ensure!(format!("{view:?}").contains("in database template1, function public.late()"), "{view:?}");
        is_clean().await?;

        // The limit passes while the old cluster is fenced.
        refused(&bed, "--to 17 --yes --online --max-pause 1ms", &["--max-pause"]).await?;
        is_clean().await?;

        upgraded(&bed, &format!("{online} --no-wait")).await?;
        reaches(&bed, UpgradeStage::Sealed).await?;
        bed.kill_postmaster("app", bed.leader_node("app").await?).await?;
        let view = reaches(&bed, UpgradeStage::Ended).await?;
        ensure!(view.failure.as_ref().is_some_and(|why| why.contains("changed its leader")), "{view:?}");
        is_clean().await?;
        bed.nothing_is_lost(writers).await?;
        runs_major(&bed, "app", 15).await?;
        before.ensure_kept(&contents(&bed, "app").await?)
    }
}
