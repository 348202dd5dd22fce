//! Links between two clusters that both take clients.

use super::steps::{ORDERS, Orders, TRACES, becomes, bed, link_is, refused, run};
use crate::support::{Bed, LATER, session};
use pgstead_cluster_tests::fixtures::Pinned;
use tokio_postgres::Client;

/// Creates `app` with its tables, and an empty `eu`. Returns their owners' sessions.
async fn clusters(bed: &Bed) -> anyhow::Result<[Client; 2]> {
    let options = format!("--members {} --logical-replication", bed.nodes().len());
    run(bed, &format!("cluster create app {options}")).await?;
    run(bed, &format!("cluster create eu {options} --owner europe")).await?;
    let app = session(&bed.read_write("app").await?).await?;
    let prices = "CREATE SCHEMA shop; CREATE TABLE shop.prices (id int PRIMARY KEY, cents int); INSERT INTO shop.prices VALUES (1, 5)";
    app.batch_execute(&format!("{ORDERS}; {prices}")).await?;
    Ok([app, session(&bed.read_write("eu").await?).await?])
}

#[tokio::test]
async fn a_link_carries_its_tables_without_a_superusers_rights_and_leaves_nothing_behind() -> anyhow::Result<()> {
    let bed = bed(1, &[Pinned::V15]).await?;
    let [app, eu] = clusters(&bed).await?;
    app.batch_execute("CREATE TABLE keyless AS SELECT 1 AS n").await?;
    // The planner calls this function for every query on the table.
    let guard = "CREATE FUNCTION plain() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS
          'BEGIN ASSERT NOT rolsuper FROM pg_roles WHERE rolname = current_user; RETURN true; END';
        CREATE INDEX ON shop.prices (cents) WHERE plain()";
    refused(&bed, "link create app eu --two-way", &["Postgres 16"]).await?;
    refused(
        &bed,
        "link create app eu --tables keyless,nowhere",
        &["keyless REPLICA IDENTITY FULL", "no table nowhere"],
    )
    .await?;
    app.batch_execute("UPDATE keyless SET n = 2").await?;
    let orders = Orders::on(bed.read_write("app").await?);
    run(&bed, "link create app eu --tables orders,shop.prices").await?;
    app.batch_execute(guard).await?;
    run(&bed, "link verify app-eu").await?;
    orders.go_only_to(0).await?;
    orders.are_all_in(&bed, &eu).await?;
    becomes(&bed, &eu, "to_regclass('keyless') IS NULL", "true").await?;

    let trigger = "CREATE FUNCTION who() RETURNS trigger LANGUAGE plpgsql AS
          'BEGIN NEW.cents := (SELECT rolsuper::int FROM pg_roles WHERE rolname = current_user); RETURN NEW; END';
        CREATE TRIGGER who BEFORE INSERT ON shop.prices FOR EACH ROW EXECUTE FUNCTION who(); ALTER TABLE shop.prices ENABLE ALWAYS TRIGGER who";
    eu.batch_execute(trigger).await?;
    app.batch_execute("INSERT INTO shop.prices VALUES (2, 7)").await?;
    becomes(&bed, &eu, "SELECT cents FROM shop.prices WHERE id = 2", "0").await?;
    run(&bed, "link remove app-eu").await?;
    refused(&bed, "link create app eu --tables shop.prices", &["has rows", "would change replicated rows"]).await?;
    becomes(&bed, &app, TRACES, "0").await?;
    becomes(&bed, &eu, TRACES, "0").await
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_two_way_link_interleaves_its_ids_and_reports_both_kinds_of_conflict() -> anyhow::Result<()> {
        let bed = bed(1, &[Pinned::V17]).await?;
        let [app, eu] = clusters(&bed).await?;
        let mut orders = Orders::on(bed.read_write("app").await?);
        run(&bed, "link create app eu --two-way").await?;
        orders.add(bed.read_write("eu").await?);
        orders.go_on(1).await?;
        run(&bed, "link verify app-eu").await?;
        orders.are_all_in(&bed, &app).await?;

        let at_once = async |statement: &str| {
            for (side, cents) in [(&app, "10"), (&eu, "20")] {
                side.batch_execute(&format!("BEGIN; {}", statement.replace('?', cents))).await?;
            }
            app.batch_execute("COMMIT").await?;
            eu.batch_execute("COMMIT").await
        };
        at_once("UPDATE shop.prices SET cents = ?").await?;
        refused(&bed, "link verify app-eu", &["shop.prices"]).await?;
        bed.finding("eu", "link_rows_differ").await?;
        at_once("INSERT INTO shop.prices VALUES (2, ?)").await?;
        assert!(bed.finding("eu", "link_stopped").await?.contains("duplicate key"));
        for side in [&app, &eu] {
            side.batch_execute("DELETE FROM shop.prices").await?;
        }
        link_is(&bed, |link| link.progress.problem.is_none()).await?;
        run(&bed, "link verify app-eu").await.map(drop)
    }
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "runs six members"]
    async fn no_row_is_lost_when_the_leader_of_each_side_dies() -> anyhow::Result<()> {
        let mut bed = bed(3, &[Pinned::V17]).await?;
        clusters(&bed).await?;
        let orders = Orders::on(bed.read_write("app").await?);
        run(&bed, "link create app eu").await?;
        for cluster in ["app", "eu"] {
            let is_copied = async || {
                let view = bed.wait_healthy("app", LATER).await.map_err(|error| error.to_string())?;
                let slot =
                    view.slots.into_iter().flat_map(|all| all.slots).find(|slot| slot.name.starts_with("pgstead_link"));
                if slot.as_ref().is_some_and(|slot| slot.ready_on.len() == 2) {
                    Ok(())
                } else {
                    Err(format!("{slot:?}"))
                }
            };
            bed.wait_for("the standbys have the slot", LATER, is_copied).await?;
            let leader = bed.leader_node(cluster).await?;
            bed.kill_node(leader)?;
            bed.leader_leaves(cluster, leader).await?;
            orders.go_only_to(0).await?;
            bed.start_daemon(leader)?;
            bed.wait_healthy("eu", LATER).await?;
        }
        orders.are_all_in(&bed, &session(&bed.read_write("eu").await?).await?).await?;
        run(&bed, "link verify app-eu").await.map(drop)
    }
}
