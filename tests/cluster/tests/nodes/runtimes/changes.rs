//! Tests changes of a running cluster's runtime and image, while clients write. The images have Debian's Postgres.

use super::can_run;
use crate::support::{Bed, LATER, packaged_postgres};
use anyhow::ensure;

/// A shell command that prints which runtime and image it runs in. No test image has `apt`.
const SURROUNDINGS: &str = "if [ -e /sys/kernel ]; then echo process; elif [ -e /usr/share/postgresql/15/extension/pg_cron.control ]; \
    then echo cron; elif [ -e /usr/bin/apt ]; then echo container; else echo image; fi";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_moves_into_an_image_and_comes_back_from_one_that_does_not_start() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let bed = Bed::with_cluster_and(3, &packaged_postgres()?).await?;
    let writers = bed.writers().await?;
    bed.add_image("cron").await?;
    bed.add_image("broken").await?;

    bed.expect_refusal("cluster update app --image broken --restart now", "broken on purpose").await?;
    ensure!(bed.client()?.cluster("app").await?.spec.image.is_none(), "the spec has not gone back");
    bed.wait_healthy("app", LATER).await?;

    bed.run_command("cluster update app --image cron --set shared_preload_libraries=pg_cron --set cron.database_name=app --restart now")
        .await?;
    bed.all_members_print(SURROUNDINGS, "cron").await?;
    bed.wait_healthy("app", LATER).await?;
    bed.superuser("app", "app").await?.batch_execute("CREATE EXTENSION pg_cron").await?;
    bed.expect_refusal("cluster update app --image broken --restart now", "lacks extension pg_cron").await?;
    bed.expect_refusal("image remove cron", "is used by app").await?;
    bed.crash_leader("app").await?;
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_names_the_connections_and_indexes_at_risk_and_can_be_taken_back() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let mut bed = Bed::with_cluster_and(3, &packaged_postgres()?).await?;
    let writers = bed.writers().await?;
    let objects = "CREATE EXTENSION postgres_fdw; CREATE TABLE words (word text PRIMARY KEY); \
        CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '9')";
    bed.superuser("app", "app").await?.batch_execute(objects).await?;

    bed.expect_refusal("cluster update app --runtime container", "foreign server far in app (127.0.0.1:9)").await?;
    bed.run_command("cluster update app --runtime container --egress 127.0.0.1:9").await?;
    ensure!(bed.finding("app", "restart_needed").await?.contains("runtime"));
    // A daemon that restarts meanwhile must go on treating its member as a plain process.
    let standby = bed.standbys("app").await?[0];
    bed.kill_daemon(standby)?;
    bed.start_daemon(standby)?;
    bed.wait_reachable(3).await?;
    bed.wait_healthy("app", LATER).await?;
    bed.all_members_print(SURROUNDINGS, "process").await?;
    bed.run_command("cluster restart app").await?;
    bed.all_members_print(SURROUNDINGS, "container").await?;
    bed.wait_healthy("app", LATER).await?;

    bed.add_image("other-libc").await?;
    bed.expect_refusal("cluster update app --image other-libc --restart now", "app: public.words_pkey").await?;
    bed.run_command("cluster update app --image other-libc --restart now --allow-collation-change").await?;
    bed.all_members_print(SURROUNDINGS, "image").await?;
    bed.wait_healthy("app", LATER).await?;

    bed.run_command(
        "cluster update app --runtime process --image none --egress none --restart now --allow-collation-change",
    )
    .await?;
    bed.all_members_print(SURROUNDINGS, "process").await?;
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_with_the_image_of_its_digest() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let bed = Bed::start(1).await?;
    bed.add_image("cron").await?;
    std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
    bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
    bed.run_command(
        "cluster create app --members 1 --repository near --image cron --set shared_preload_libraries=pg_cron",
    )
    .await?;
    bed.sql("app", "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await?;
    bed.wait_protected("app").await?;
    bed.run_command("backup drill app").await?;

    bed.run_command("cluster delete app --now --yes").await?;
    let removed = async || bed.run_command("image remove cron").await.map_err(|error| format!("{error:#}"));
    bed.wait_for("the image has no cluster any more", LATER, removed).await?;
    bed.expect_refusal("cluster restore app copy", "the backup ran from image cron (sha256:").await?;
    let archive = pgstead_cluster_tests::test_image("cron");
    bed.pgstead(&["image", "add", "renamed", "--file", &archive.to_string_lossy()]).await?.output()?;
    bed.run_command("cluster restore app copy").await?;
    ensure!(bed.sql("copy", "SELECT count(*) FROM t").await? == "1");
    ensure!(bed.shell_in("copy", 1, SURROUNDINGS).await? == "cron");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_cluster_changes_its_image_and_goes_on_following() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let bed = Bed::with_backups(2, &packaged_postgres()?, "").await?;
    bed.add_image("cron").await?;
    bed.add_image("broken").await?;
    bed.run_command("cluster create dr --follow-repository near/app --members 2").await?;

    bed.expect_refusal("cluster update dr --image broken --restart now", "broken on purpose").await?;
    bed.wait_healthy("dr", LATER).await?;
    bed.run_command("cluster update dr --image cron --restart now").await?;
    bed.sql("app", "CREATE TABLE later AS SELECT 7 AS number").await?;
    for node in 1..=2 {
        ensure!(bed.shell_in("dr", node, SURROUNDINGS).await? == "cron");
        let has_row = async || {
            let read =
                async { anyhow::Ok(bed.superuser_on("dr", node, "app").await?.query_one("TABLE later", &[]).await?) };
            read.await.map(drop).map_err(|error| format!("{error:#}"))
        };
        bed.wait_for("the source's new table arrives", LATER, has_row).await?;
    }
    Ok(())
}
