//! Tests the filters and the refusals of `backup find`, and restores to just before a loss, also of a deleted cluster.

use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_api::view::DataLossesView;

async fn find(bed: &Bed, options: &str) -> anyhow::Result<DataLossesView> {
    Ok(serde_json::from_str(&bed.run_command(&format!("backup find app --output json {options}")).await?)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_database_of_a_deleted_cluster_is_found_and_restored() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.expect_output("backup find app", &["no losses found; searched from"]).await?;
    let fill = "create table orders as select generate_series(1, 5000) as id";
    bed.as_superuser(1, "create database shop").await?;
    bed.as_superuser_in(1, ("app", "shop"), fill).await?;
    for statement in
        [fill, "analyze orders", "delete from orders where id <= 20", "delete from orders where id <= 1520"]
    {
        bed.sql("app", statement).await?;
    }
    let between = bed.insert(1).await?;
    bed.sql("app", "alter table orders rename to old; create index on old (id)").await?;
    bed.sql("app", "drop table old").await?;
    bed.insert(2).await?;
    bed.as_superuser(1, "drop database shop").await?;
    bed.insert(3).await?;

    for (options, expected) in [
        ("", "drop database shop, drop table public.old, delete public.orders"),
        ("--table orders", "drop database shop, drop table public.old, delete public.orders"),
        ("--table public.old", "drop table public.old, delete public.orders"),
        (r#"--table public."old""#, "drop table public.old, delete public.orders"),
        ("--database shop", "drop database shop"),
        ("--table t", ""),
        ("--limit 1", "drop database shop"),
        (format!("--since {between}").as_str(), "drop database shop, drop table public.old"),
        (format!("--until {between} --min-rows 20").as_str(), "delete public.orders, delete public.orders"),
    ] {
        let found = find(&bed, options).await?;
        let objects = found.losses.iter().flat_map(|loss| &loss.objects);
        let listed = Vec::from_iter(objects.map(|object| format!("{} {}", object.kind, object.name()))).join(", ");
        ensure!(listed == expected && found.more == (options == "--limit 1"), "{options}: {found:?}");
    }
    bed.expect_output("backup find app --table old", &["public.old (also named public.orders)", " 1500", "~3480"])
        .await?;
    bed.expect_refusal("backup find app --min-rows 9", "at least 10").await?;
    bed.expect_refusal("backup find app --since 1h --until 2h", "since before until").await?;
    bed.expect_refusal("backup find other", "no repository has backups").await?;

    let listed = find(&bed, "").await?.losses;
    bed.run_command("cluster delete app --now --yes").await?;
    ensure!(find(&bed, "").await?.losses == listed, "the deleted cluster has other losses");
    let id = listed.first().context("there is a loss")?.id;
    for wrong in [format!("9-{:X}", id.0.lsn.0), format!("{:X}-{:X}", id.0.timeline.0, id.0.lsn.0 + 1)] {
        bed.expect_refusal(&format!("cluster restore app copy --before {wrong}"), "has no loss").await?;
    }
    bed.run_command(&format!("cluster restore app copy --before {id}")).await?;
    bed.has_rows("copy", "1 2").await?;
    ensure!(bed.as_superuser_in(1, ("copy", "shop"), "select count(*) from orders").await? == "5000");
    Ok(())
}
