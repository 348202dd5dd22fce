//! Tests that an import folds its source's tablespaces into the volumes, and that the other features work with them afterwards.

use super::steps::{caught_up, import, kept_everything, request_promotion, run, writers};
use crate::checksums::remove_checksums;
use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_cluster_tests::{ForeignPostgres, Setup};

/// Reads the table and its index, and counts the tablespaces that lie within the data directory.
const FACTS: &str = "SELECT concat_ws(' ', (SELECT count(*) FROM far), (SELECT id FROM far WHERE id = 77), \
    (SELECT count(*) FROM pg_tablespace WHERE pg_tablespace_location(oid) = 'pg_tblspc/' || oid))";

async fn has_rows_on(bed: &Bed, cluster: &str, node: usize, rows: u32) -> anyhow::Result<()> {
    let read = async || {
        let found: String = bed.superuser_on(cluster, node, "app").await?.query_one(FACTS, &[]).await?.try_get(0)?;
        ensure!(found == format!("{rows} 77 2"), "it has {found}");
        bed.superuser_on(cluster, node, "moved").await?.query_one("SELECT FROM one", &[]).await?;
        Ok(())
    };
    let what = format!("{cluster} has {rows} rows on node {node}");
    bed.wait_for(&what, SOON, async || read().await.map_err(|error| format!("{error:#}"))).await
}

async fn all_have_rows(bed: &Bed, rows: u32) -> anyhow::Result<()> {
    bed.wait_healthy("app", LATER).await?;
    for node in 1..=3 {
        has_rows_on(bed, "app", node, rows).await?;
    }
    Ok(())
}

/// Runs a command that makes the cluster `copy`.
async fn copy_has_rows(bed: &Bed, line: &str, rows: u32) -> anyhow::Result<()> {
    run(bed, line).await?;
    has_rows_on(bed, "copy", bed.leader_node("copy").await?, rows).await.context(line.to_string())?;
    run(bed, "cluster delete copy --now --yes").await.map(drop)
}

async fn grow_to(bed: &Bed, rows: u32) -> anyhow::Result<()> {
    let insert = format!("INSERT INTO far SELECT generate_series(1, {rows}) ON CONFLICT DO NOTHING");
    Ok(bed.superuser("app", "app").await?.batch_execute(&insert).await?)
}

async fn fold_and_use(older: Pinned, newer: Pinned, major: u16) -> anyhow::Result<()> {
    let config = Pinned::node_config(&[older, newer])?;
    let bed = Bed::start_with(Setup { nodes: 3, config, ..Setup::default() }).await?;
    std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
    bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
    let source = ForeignPostgres::start_with(&older.bin()?, &[], "").await?;
    for (name, directory) in [("fast", "fast disk=1"), ("slow", "slow")] {
        let directory = source.folder().join(directory).display().to_string();
        source.run("/bin/mkdir", &[&directory]).await?;
        source.sql("app", &format!("CREATE TABLESPACE {name} LOCATION '{directory}'")).await?;
    }
    let tables = "CREATE TABLE far (id int PRIMARY KEY USING INDEX TABLESPACE slow) TABLESPACE fast; \
        INSERT INTO far SELECT generate_series(1, 1000); CREATE UNLOGGED TABLE scratch TABLESPACE fast AS SELECT 1 AS id";
    source.sql("app", tables).await?;
    source.sql("app", "CREATE DATABASE moved TABLESPACE slow").await?;
    source.sql("moved", "CREATE TABLE one AS SELECT 1 AS id").await?;

    import(&bed, &source, &source.uri("app"), "--members 3 --repository near").await?;
    let writers = writers(&bed).await?;
    source.sql("app", "INSERT INTO far SELECT generate_series(1001, 2000)").await?;
    caught_up(&bed, &source).await?;
    all_have_rows(&bed, 2000).await?;
    request_promotion(&bed).await?;
    source.stop("fast").await?;
    kept_everything(&bed, writers).await?;
    // Nothing from here on may need the source's files.
    for directory in ["fast disk=1", "slow"] {
        std::fs::remove_dir_all(source.folder().join(directory))?;
    }

    grow_to(&bed, 3000).await?;
    bed.crash_leader("app").await?;
    all_have_rows(&bed, 3000).await?;
    let standby = bed.standbys("app").await?[0];
    run(&bed, &format!("member rebuild {} --yes", bed.member_on("app", standby).await?.name)).await?;
    all_have_rows(&bed, 3000).await?;
    copy_has_rows(&bed, "cluster fork app copy", 3000).await?;
    bed.wait_protected("app").await?;
    grow_to(&bed, 4000).await?;
    run(&bed, "backup create app").await?;
    copy_has_rows(&bed, "cluster restore app copy --members 1", 4000).await?;
    run(&bed, "backup drill app").await?;
    bed.run_command("backup fetch app --url @/near --recovery-key-file @/key --into @/fetched").await?;
    ensure!(bed.folder().join("fetched/pg_hba.conf").exists(), "Postgres cannot start there");

    // The last backup of the old version is from a member without checksums, and the upgrade's head has them.
    if older == Pinned::V15 {
        remove_checksums(&bed, standby).await?;
    }
    grow_to(&bed, 5000).await?;
    run(&bed, &format!("backup create app --member {}", bed.member_on("app", standby).await?.name)).await?;
    run(&bed, &format!("cluster upgrade app --to {major} --yes --max-pause 10m")).await?;
    all_have_rows(&bed, 5000).await?;
    let upgrade = bed.client()?.last_upgrade("app").await?;
    ensure!(upgrade.standbys.iter().all(|one| one.delta_bytes.is_some()), "a standby was copied: {upgrade:?}");
    grow_to(&bed, 6000).await?;
    bed.wait_protected("app").await?;
    copy_has_rows(&bed, "cluster restore app copy --members 1", 6000).await?;
    // Only that backup and the upgrade's delta lead to a time before the new version's first backup.
    let client = bed.client()?;
    let before_backups = async || {
        let listed = client.backups("app", None).await.map_err(|error| error.to_string())?.remove(0);
        let from = listed.restorable.first().map(|range| range.from.clone());
        from.filter(|from| listed.backups.iter().all(|backup| backup.finished_at != *from)).ok_or(format!("{listed:?}"))
    };
    let from = bed.wait_for("the restorable time begins with the upgrade", SOON, before_backups).await?;
    copy_has_rows(&bed, &format!("cluster restore app copy --at {from}"), 5000).await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn folded_tablespaces_pass_a_failover_a_rebuild_a_fork_a_restore_and_an_upgrade() -> anyhow::Result<()> {
        fold_and_use(Pinned::V15, Pinned::V17, 17).await
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Postgres 18"]
    async fn folded_tablespaces_pass_the_same_from_17_to_18() -> anyhow::Result<()> {
        fold_and_use(Pinned::V17, Pinned::V18, 18).await
    }
}
