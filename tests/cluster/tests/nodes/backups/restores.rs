//! Tests restores to every kind of recovery target, a rollback from a backup, and restore drills.

use crate::support::{Bed, LATER, newer_postgres};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::check;
use pgstead_cluster_tests::fixtures::Pinned;

/// `config` goes into `node.toml`.
async fn restore_at_every_kind_of_target(config: &str) -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, config, "").await?;
    let first = bed.insert(1).await?;
    bed.insert(2).await?;
    bed.run_command("backup mark app two-rows").await?;
    // Make the WAL hard to replay: raise two settings, which would make a hot standby pause replay, and prepare a transaction, which needs
    // the raised `max_prepared_transactions`.
    bed.run_command("cluster update app --set max_connections=150 --set max_prepared_transactions=2 --restart now")
        .await?;
    bed.sql("app", "begin; insert into t values (3); prepare transaction 'p'").await?;
    bed.sql("app", "commit prepared 'p'").await?;
    let position = bed.sql("app", "select pg_current_wal_flush_lsn()").await?;
    let last = bed.insert(4).await?;
    let xid = bed.sql("app", "drop table t; select pg_current_xact_id()").await?;

    for time in ["2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"] {
        bed.expect_refusal(&format!("cluster restore app copy --at {time}"), "choose a time from").await?;
    }
    bed.as_superuser(1, "create database doomed").await?;
    let next: u64 = bed.sql("app", "select pg_current_xact_id()").await?.parse::<u64>()? + 1;
    bed.as_superuser(1, "drop database doomed").await?;
    let mut said = String::new();
    // The id of the transaction that dropped the database is uncertain, because autovacuum may have used ids too. So try every possible id.
    for xid in next..bed.sql("app", "select pg_current_xact_id()").await?.parse()? {
        said += &format!(
            "{:?}",
            bed.run_command(&format!("cluster restore app copy --dry-run --before-transaction {xid}")).await
        );
    }
    ensure!(said.contains("drops a database"), "{said}");
    bed.expect_refusal("cluster restore app app", "exists already").await?;
    bed.expect_refusal("cluster update app --repository far", "no repository \"far\"").await?;
    bed.expect_refusal("repository remove near --yes", "app backs up to near").await?;
    bed.run_command("cluster restore app copy --dry-run").await?;
    ensure!(bed.client()?.clusters().await?.len() == 1, "a refusal or a dry run has made a cluster");

    bed.restores(&format!("--at {first}"), "1").await?;
    bed.restores("--named two-rows", "1 2").await?;
    bed.restores(&format!("--position {position}"), "1 2 3").await?;
    bed.restores(&format!("--before-transaction {xid}"), "1 2 3 4").await?;

    ensure!(bed.has_logged(1, "was changed with SQL").is_err(), "a source's password was taken for a changed one");

    let strings = bed.connection("app").await?.read_write;
    bed.run_command(&format!("cluster rollback app --at {last} --yes")).await?;
    ensure!(bed.connection("app").await?.read_write == strings, "the connection string has changed");
    bed.client()?.cluster("app-kept").await?;
    bed.insert(5).await?;
    // The rollback has replaced `app` with a new cluster, which takes its own backups.
    bed.wait_protected("app").await?;
    bed.restores("--latest", "1 2 3 4 5").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_standby_under_load_passes_a_drill_on_a_newer_postgres() -> anyhow::Result<()> {
    back_up_a_standby_and_restore(&format!("postgres_bin = [{:?}]", newer_postgres()?)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_16_is_backed_up_drilled_and_restored() -> anyhow::Result<()> {
    back_up_a_standby_and_restore(&Pinned::node_config(&[Pinned::V16])?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_18_is_backed_up_drilled_and_restored() -> anyhow::Result<()> {
    back_up_a_standby_and_restore(&Pinned::node_config(&[Pinned::V18])?).await
}

async fn back_up_a_standby_and_restore(config: &str) -> anyhow::Result<()> {
    let bed = Bed::with_backups(2, config, "--set shared_buffers=1MB").await?;
    let (client, writers) = (bed.client()?, bed.writers().await?);
    let leader = bed.wait_healthy("app", LATER).await?.leader.context("it has a leader")?;
    bed.run_command("backup create app").await?;
    let backup = client.backups("app", None).await?.remove(0).backups.pop().context("there is a backup")?;
    ensure!(
        backup.member != leader.name && backup.written_bytes < backup.size_bytes / 20,
        "no increment of a standby: {backup:?}"
    );
    bed.lead_from(bed.standbys("app").await?[0]).await?;
    writers.all_write_again(pgstead_types::Tick::now(), LATER).await?;
    let written = writers.stop().await;

    bed.run_command("cluster update app --drills weekly").await?;
    let drilled = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let is_over =
            view.backups[0].proven_at.is_some() || view.findings.iter().any(|finding| finding.code == "drill_failed");
        if is_over && client.clusters().await.is_ok_and(|all| all.len() == 1) {
            Ok(view)
        } else {
            Err(format!("{:?}", view.findings))
        }
    };
    let view = bed.wait_for("a drill is over, and its cluster is gone", LATER, drilled).await?;
    ensure!(view.backups[0].proven_at.is_some(), "{:?}", view.findings);

    bed.wait_protected("app").await?;
    bed.run_command("cluster restore app copy --members 2").await?;
    ensure!(bed.wait_healthy("copy", LATER).await?.backups.is_empty(), "the copy sends to its source's repository");
    let copy = bed.read_write("copy").await?;
    let checked = check(&copy, &written.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "rows are lost: {:?}", checked.lost);
    ensure!(
        copy.with_password(&bed.connection("app").await?.password).connect().await.is_err(),
        "the source's password opens the copy"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_finds_a_broken_index_and_a_damaged_pack_fails_a_restore_until_the_next_backup() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.insert(1).await?;
    bed.run_command("backup drill app").await?;
    // Corrupt the index logically: its sort order becomes wrong, while all page checksums stay valid.
    bed.sql("app", "create table words as select chr(code) as word from generate_series(65, 122) code; create index by_word on words (word)").await?;
    bed.as_superuser(1, "update pg_index set indoption = '1' where indexrelid = 'by_word'::regclass").await?;
    bed.expect_refusal(&format!("backup drill app --at {}", bed.insert(2).await?), "by_word").await?;
    bed.finding("app", "drill_failed").await?;
    let metrics = crate::https::send(&bed, 1, None, "GET /metrics HTTP/1.1", b"").await?.text;
    for name in ["drill_failed", "proven_timestamp_seconds", "restorable_until_timestamp_seconds"] {
        let line = format!("pgstead_backup_{name}{{cluster=\"app\",repository=\"near\"}} ");
        ensure!(metrics.split_once(&line).is_some_and(|(_, value)| !value.starts_with('0')), "{name}: {metrics}");
    }

    let client = bed.client()?;
    for pack in
        std::fs::read_dir(bed.folder().join(format!("near/clusters/{}/packs", client.cluster("app").await?.id)))?
    {
        let path = pack?.path();
        let mut bytes = std::fs::read(&path)?;
        bytes[20] ^= 1;
        std::fs::write(path, bytes)?;
    }
    bed.expect_refusal(&format!("cluster rollback app --yes --at {}", bed.insert(3).await?), "is damaged").await?;
    bed.has_rows("app", "1 2 3").await?;
    bed.expect_refusal("backup verify app", "missing or damaged").await?;
    bed.finding("app", "backup_damaged").await?;
    bed.wait_protected("app").await?;
    bed.restores("", "1 2 3").await?;
    let alone = async || match client.clusters().await {
        Ok(all) if all.len() == 1 => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the clusters of the drills and of the failed restore are gone", LATER, alone).await
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_dropped_table_is_restored_at_every_kind_of_target_and_by_a_rollback() -> anyhow::Result<()> {
        restore_at_every_kind_of_target("").await
    }
}

mod long {
    use super::{Pinned, restore_at_every_kind_of_target};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn postgres_16_is_restored_at_every_kind_of_target() -> anyhow::Result<()> {
        restore_at_every_kind_of_target(&Pinned::node_config(&[Pinned::V16])?).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn postgres_18_is_restored_at_every_kind_of_target() -> anyhow::Result<()> {
        restore_at_every_kind_of_target(&Pinned::node_config(&[Pinned::V18])?).await
    }
}
