//! Tests restores that begin with a snapshot, and table recoveries that fetch only a part of the backup.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_api::view::SnapshotView;
use pgstead_cluster_tests::fixtures::Pinned;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const BEGINS_AGAIN: &str = "begins again with the whole backup";
/// A file that no backup has, so that a copy shows where it came from.
const MARK: &str =
    "do $$ begin execute format('copy (select 1) to %L', current_setting('data_directory') || '/mark'); end $$";

async fn snapshot(bed: &Bed, options: &str) -> anyhow::Result<String> {
    let printed = bed.run_command(&format!("snapshot create app --output json {options}")).await?;
    Ok(serde_json::from_str::<SnapshotView>(&printed)?.id.to_string())
}

fn files_of(bed: &Bed, snapshot: &str) -> PathBuf {
    bed.node(1).data_dir().join(format!("pools/default/snap-{snapshot}/data"))
}

/// Checks the rows of a restore, the snapshot that it plans with, and whether its files are a snapshot's.
async fn restores(bed: &Bed, options: &str, rows: &str, planned: &str, is_used: bool) -> anyhow::Result<()> {
    bed.expect_output(&format!("cluster restore app copy {options}"), &[planned]).await?;
    bed.has_rows("copy", rows).await.context(options.to_string())?;
    bed.wait_healthy("copy", LATER).await?;
    let files = "select string_agg(name, ' ') from pg_ls_dir('.') name where name in ('mark', 'pgstead.shortcut')";
    let found = bed.as_superuser_in(bed.leader_node("copy").await?, ("copy", "app"), files).await?;
    ensure!(found == if is_used { "mark" } else { "" }, "{options}: the copy has the files {found:?}");
    bed.sql("copy", "insert into t values (99) on conflict do nothing").await?;
    bed.run_command("cluster delete copy --now --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_begins_with_the_nearest_snapshot_and_never_stops_inside_it() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "--set autovacuum=off").await?;
    bed.as_superuser(1, MARK).await?;
    let one = bed.insert(1).await?;
    let two = bed.insert(2).await?;
    let early = snapshot(&bed, "").await?;
    let three = bed.insert(3).await?;
    bed.insert(4).await?;
    let late = snapshot(&bed, "").await?;
    bed.insert(5).await?;

    restores(&bed, "", "1 2 3 4 5", &late, true).await?;
    restores(&bed, &format!("--at {one}"), "1", "backup:", false).await?;
    // The snapshot is later than the target, but nothing has committed in between.
    restores(&bed, &format!("--at {two}"), "1 2", &early, true).await?;
    // Without its label, this copy of an idle cluster is like the snapshot of a thin volume.
    let (early_files, late_files) = (files_of(&bed, &early), files_of(&bed, &late));
    for files in [&early_files, &late_files] {
        std::fs::remove_file(files.join("pgdata/backup_label"))?;
    }
    restores(&bed, &format!("--at {three}"), "1 2 3", &early, true).await?;

    // As after a wrong clock, the early snapshot has later commits than its time says.
    std::fs::remove_dir_all(early_files.join("pgdata"))?;
    std::fs::rename(late_files.join("pgdata"), early_files.join("pgdata"))?;
    restores(&bed, &format!("--at {three}"), "1 2 3", &early, false).await?;
    bed.has_logged(1, "it has commits from after the target")?;
    bed.expect_output("events", &["cannot be used"]).await?;
    // The late snapshot has no files any more.
    restores(&bed, "", "1 2 3 4 5", &late, false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_a_leader_and_a_standby_lead_across_a_failover_on_postgres_18() -> anyhow::Result<()> {
    let bed = Bed::with_backups(3, &Pinned::node_config(&[Pinned::V18])?, "").await?;
    for node in 1..=3 {
        bed.as_superuser(node, MARK).await?;
    }
    bed.insert(1).await?;
    let of_leader = snapshot(&bed, "").await?;
    bed.insert(2).await?;
    bed.crash_leader("app").await?;
    bed.wait_healthy("app", LATER).await?;
    bed.insert(3).await?;
    restores(&bed, "--members 2", "1 2 3", &of_leader, true).await?;

    let standby = bed.member_on("app", bed.standbys("app").await?[0]).await?.name;
    let of_standby = snapshot(&bed, &format!("--member {standby}")).await?;
    let four = bed.insert(4).await?;
    bed.insert(5).await?;
    restores(&bed, &format!("--at {four}"), "1 2 3 4", &of_standby, true).await?;
    bed.expect_output(&format!("cluster rollback app --at {four} --yes"), &[&of_standby]).await?;
    bed.has_rows("app", "1 2 3 4").await
}

/// Damages the middle of the largest pack.
fn damage(packs: &Path) -> anyhow::Result<()> {
    let sizes = std::fs::read_dir(packs)?.flatten().filter_map(|pack| Some((pack.metadata().ok()?.len(), pack.path())));
    let (size, path) = sizes.max().context("there is no pack")?;
    Ok(std::fs::OpenOptions::new().write(true).open(path)?.write_all_at(b"damaged!", size / 2)?)
}

const CONTENT: &str = "select count(*) || ' ' || md5(string_agg(id || note, '' order by id)) from orders";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_recovery_reads_no_page_of_other_tables() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    for statement in [
        "create table other as select id, sha512(id::text::bytea) as noise from generate_series(1, 150000) id",
        "create table hashed as select generate_series(1, 5000) as id; create index on hashed using hash (id)",
        "create table orders (id serial primary key, note text) partition by range (id); \
         create table low partition of orders for values from (0) to (500); create table high partition of orders default",
        "insert into orders (note) select (select string_agg(md5(n || '.' || part), '') from generate_series(0, n % 200) part) \
         from generate_series(1, 1000) n",
    ] {
        bed.sql("app", statement).await?;
    }
    bed.as_superuser(1, "vacuum full pg_class, pg_attribute, pg_depend").await?;
    bed.take_backup().await?;
    for statement in [
        "update other set id = -id where id % 1000 = 0; delete from other where id > 140000",
        "update hashed set id = -id where id % 2 = 0; insert into hashed select generate_series(1, 20000)",
        "vacuum other, hashed",
        "update orders set note = 'changed' where id % 300 = 0",
    ] {
        bed.sql("app", statement).await?;
    }
    let content = bed.sql("app", CONTENT).await?;
    bed.sql("app", "drop table orders").await?;
    damage(&bed.folder().join(format!("near/clusters/{}/packs", bed.client()?.cluster("app").await?.id)))?;

    bed.run_command("cluster recover app --table orders --before-drop --dry-run").await?;
    bed.run_command("cluster recover app --table orders --before-drop").await?;
    ensure!(bed.sql("app", CONTENT).await? == content, "the table differs");
    for text in [BEGINS_AGAIN, "older backup"] {
        ensure!(bed.has_logged(1, text).is_err(), "the node has logged {text:?}");
    }
    // A whole restore meets the damage.
    bed.restores("", "").await?;
    bed.has_logged(1, "older backup")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_was_left_out_never_comes_back_empty() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    let fill = "create table parent as select generate_series(1, 1000) as id; \
                create table child () inherits (parent); insert into child values (0)";
    bed.sql("app", fill).await?;
    bed.as_superuser(1, "create database model").await?;
    bed.as_superuser_in(1, ("app", "model"), fill).await?;
    bed.take_backup().await?;

    // The command names only the child table, but inheritance makes the recovery load its parent too.
    bed.sql("app", "drop table parent cascade").await?;
    bed.run_command("cluster recover app --table child --before-drop").await?;
    ensure!(bed.sql("app", "select count(*) from parent").await? == "1001");
    bed.has_logged(1, BEGINS_AGAIN)?;

    // The WAL has no page of this database.
    bed.as_superuser(1, "create database shop template model strategy file_copy").await?;
    bed.as_superuser_in(1, ("app", "shop"), "drop table parent cascade").await?;
    bed.run_command("cluster recover app --database shop --table parent --table child --before-drop").await?;
    ensure!(bed.as_superuser_in(1, ("app", "shop"), "select count(*) from parent").await? == "1001");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_recovery_begins_with_a_snapshot_that_spares_much_wal() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.sql("app", "create table orders as select id, 'first' as note from generate_series(1, 1000) id").await?;
    // Without reflinks, a snapshot pays only if the backup has more WAL than data.
    for _ in 0..4 {
        bed.as_superuser(1, "select pg_logical_emit_message(true, '', ''); select pg_switch_wal()").await?;
    }
    let taken = snapshot(&bed, "").await?;
    bed.sql("app", "update orders set note = 'second' where id < 10").await?;
    let content = bed.sql("app", CONTENT).await?;
    bed.sql("app", "drop table orders").await?;
    bed.run_command("cluster recover app --table orders --before-drop").await?;
    ensure!(bed.sql("app", CONTENT).await? == content, "the table differs");
    ensure!(bed.has_logged(1, "cannot be used").is_err(), "the snapshot was not used");
    bed.has_logged(1, &format!("the restore begins with snapshot {taken}"))
}
