//! Tests the Postgres settings that pgstead chooses for a cluster.

use crate::missing_extension::install_into;
use crate::support::{Bed, SOON, packaged_postgres};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::Setup;
use std::fs;

const SOME: &str = "SELECT concat_ws(' ', current_setting('random_page_cost'), current_setting('wal_compression'), \
    current_setting('track_io_timing'), current_setting('log_min_duration_statement'))";
const TUNED: &str = "1.1 lz4 on 1s";
const UNTUNED: &str = "4 off off -1";

async fn preloaded(bed: &Bed) -> anyhow::Result<String> {
    let said = bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", "SHOW shared_preload_libraries"]).await?;
    Ok(said.output()?.trim().to_string())
}

async fn install_without_statements(bed: &Bed, node: usize) -> anyhow::Result<()> {
    let (bin, hstore) = install_into(&bed.node(node).folder.join("installed")).await?;
    fs::remove_file(hstore.library.parent().context("the libraries")?.join("pg_stat_statements.so"))?;
    bed.node(node).use_postgres(&bin)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_is_tuned_and_its_own_settings_win() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    bed.run_command("cluster create app --members 1 --set shared_preload_libraries=auto_explain").await?;
    ensure!(bed.sql("app", SOME).await? == TUNED);
    ensure!(preloaded(&bed).await? == "auto_explain,pg_stat_statements");

    bed.sql("app", "SELECT pg_sleep(0.1)").await?;
    let client = bed.client()?;
    let is_listed = async || client.statements("app", None).await.map_err(|error| error.to_string());
    let top = format!("{:?}", bed.wait_for("the top statements are listed", SOON, is_listed).await?);
    ensure!(top.contains("pg_sleep"), "{top}");

    bed.run_command("cluster update app --set random_page_cost=2").await?;
    ensure!(bed.sql("app", SOME).await? == "2 lz4 on 1s");
    bed.expect_output("cluster show app", &["effective_io_concurrency", "An SSD serves", "replaces 1.1"]).await?;

    // The command line of an earlier release would refuse a spec with the key.
    for line in ["export", "cluster show app --output json"] {
        ensure!(!bed.run_command(line).await?.contains("tuning"), "{line}");
    }

    // A file that lacks the key leaves the tuning alone.
    fs::write(
        bed.folder().join("all.toml"),
        "[clusters.app]\nmembers = 1\nsettings.shared_preload_libraries = 'auto_explain'\n",
    )?;
    bed.run_command("apply @/all.toml --yes").await?;
    ensure!(bed.sql("app", SOME).await? == TUNED);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_keeps_the_tuning_of_its_source_and_one_command_changes_it() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    bed.run_command("cluster create app --members 1 --tuning off").await?;
    bed.run_command("cluster fork app before").await?;
    ensure!(bed.sql("before", SOME).await? == UNTUNED);

    let planned = ["random_page_cost: default -> 1.1", "pg_stat_statements (derived) (needs a restart)"];
    bed.expect_output("cluster update app --tuning ssd --dry-run", &planned).await?;
    ensure!(bed.sql("app", SOME).await? == UNTUNED);
    bed.run_command("cluster update app --tuning ssd --restart now").await?;
    ensure!(bed.sql("app", SOME).await? == TUNED);
    ensure!(preloaded(&bed).await? == "pg_stat_statements");

    bed.run_command("cluster fork app after").await?;
    ensure!(bed.sql("after", SOME).await? == TUNED);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_without_pg_stat_statements_runs_a_tuned_cluster() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 1, ..Setup::default() }).await?;
    install_without_statements(&bed, 1).await?;
    bed.found().await?;
    bed.wait_reachable(1).await?;

    bed.run_command("cluster create app --members 1").await?;
    bed.run_command("cluster update app --set work_mem=8MB").await?;
    ensure!(bed.sql("app", SOME).await? == TUNED);
    ensure!(preloaded(&bed).await?.is_empty());
    let asked = "cluster update app --set shared_preload_libraries=auto_explain,pg_stat_statements";
    bed.expect_refusal(asked, "pg_stat_statements").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_without_pg_stat_statements_joins_a_tuned_cluster_and_leads_it() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 2, config: packaged_postgres()?, ..Setup::default() }).await?;
    install_without_statements(&bed, 2).await?;
    bed.found().await?;
    bed.wait_reachable(1).await?;
    bed.run_command("cluster create app --members 1").await?;
    ensure!(preloaded(&bed).await? == "pg_stat_statements");

    bed.join(2).await?;
    bed.wait_reachable(2).await?;
    bed.run_command("cluster update app --members 2").await?;
    bed.lead_from(2).await?;
    ensure!(preloaded(&bed).await?.is_empty());
    Ok(())
}
