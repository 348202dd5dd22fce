//! Major upgrades whose undo keeps the new writes.

use super::steps::{ORDERS, Orders, TRACES, becomes, link_is};
use crate::moving::upgrade_bed::{TO_17, bed_with, contents, is_stopped, on_15, refused, runs_major, upgraded};
use crate::support::{Bed, session};
use anyhow::ensure;
use pgstead_cluster_tests::fixtures::{Pinned, awkward};
use pgstead_types::spec::ClusterSpec;

async fn bed(members: u8) -> anyhow::Result<Bed> {
    let bed = bed_with(ClusterSpec { logical_replication: true, ..on_15(members) }, Pinned::V17).await?;
    as_owner(&bed, ORDERS).await?;
    bed.superuser("app", "app").await?.batch_execute(awkward::OF_EXTENSIONS).await?;
    Ok(bed)
}

async fn as_owner(bed: &Bed, statements: &str) -> anyhow::Result<()> {
    Ok(session(&bed.read_write("app").await?).await?.batch_execute(statements).await?)
}

async fn upgrade_with_way_back(bed: &Bed) -> anyhow::Result<Orders> {
    let orders = Orders::on(bed.read_write("app").await?);
    ensure!(upgraded(bed, &format!("{TO_17} --way-back")).await?.contains("keeps all writes"));
    runs_major(bed, "app", 17).await?;
    orders.go_only_to(0).await?;
    link_is(bed, |link| link.state == "following").await?;
    Ok(orders)
}

async fn undo_keeps_everything(bed: &Bed, orders: Orders) -> anyhow::Result<()> {
    let changes = "INSERT INTO depot.fees VALUES (3, 3); SELECT lo_from_bytea(7, 'new'), nextval('depot.countdown'); CREATE ROLE late IN ROLE couriers;
        INSERT INTO queue VALUES (2); INSERT INTO keyless_queue VALUES (2)";
    bed.superuser("app", "app").await?.batch_execute(changes).await?;
    let before = contents(bed, "app").await?.without("public.orders");
    upgraded(bed, "--undo --max-pause 10m").await?;
    runs_major(bed, "app", 15).await?;
    orders.go_only_to(0).await?;
    let back = bed.superuser("app", "app").await?;
    orders.are_all_in(bed, &back).await?;
    before.ensure_same(&contents(bed, "app").await?.without("public.orders"))?;
    becomes(bed, &back, "SELECT count(*) FROM queue, keyless_queue", "4").await?;
    becomes(bed, &back, TRACES, "0").await?;
    is_stopped(bed, "app-17").await
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_undo_keeps_every_write_and_waits_for_equal_schemas() -> anyhow::Result<()> {
        let bed = bed(1).await?;
        let orders = upgrade_with_way_back(&bed).await?;
        let change = "ALTER TABLE depot.empty ADD note text";
        as_owner(&bed, change).await?;
        refused(&bed, "--undo", &["stays on Postgres 17", "column note"]).await?;
        bed.superuser("app-15", "app").await?.batch_execute(change).await?;
        link_is(&bed, |link| link.state == "following").await?;
        undo_keeps_everything(&bed, orders).await
    }
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "runs two clusters with standbys"]
    async fn the_way_back_survives_a_crash_of_the_kept_leader_and_leaves_no_fence() -> anyhow::Result<()> {
        let bed = bed(2).await?;
        let orders = upgrade_with_way_back(&bed).await?;
        let epoch = bed.client()?.cluster("app-15").await?.epoch;
        bed.kill_postmaster("app-15", bed.leader_node("app-15").await?).await?;
        bed.leader_after("app-15", epoch).await?;
        undo_keeps_everything(&bed, orders).await?;
        upgraded(&bed, "--undo --accept-loss --yes --max-pause 10m").await?;
        as_owner(&bed, "INSERT INTO orders DEFAULT VALUES").await
    }

    #[tokio::test]
    #[ignore = "rehearses twice"]
    async fn a_table_without_a_key_is_named_first_and_a_removed_way_back_leaves_a_usable_cluster() -> anyhow::Result<()>
    {
        let bed = bed(1).await?;
        as_owner(&bed, "CREATE TABLE keyless (n int)").await?;
        refused(&bed, &format!("{TO_17} --way-back"), &["stays on Postgres 15", "keyless REPLICA IDENTITY FULL"])
            .await?;
        as_owner(&bed, "DROP TABLE keyless").await?;
        let orders = upgrade_with_way_back(&bed).await?;
        orders.go_only_to(0).await?;
        orders.are_all_in(&bed, &bed.superuser("app-15", "app").await?).await?;
        super::super::steps::run(&bed, "link remove app.way-back").await?;
        is_stopped(&bed, "app-15").await?;
        refused(&bed, "--undo", &["--accept-loss"]).await?;
        upgraded(&bed, "--undo --accept-loss --max-pause 10m").await?;
        as_owner(&bed, "INSERT INTO orders DEFAULT VALUES").await
    }
}
