//! Tests backups of a standby that has lost the end of a table's file.

use crate::support::Bed;
use anyhow::ensure;

const TABLES: &str = "insert into t select generate_series(1, 10000) on conflict do nothing; \
    create table if not exists dropped as table t; create table if not exists rewritten as table t; \
    create table if not exists shrunk as table t";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_relation_file_fails_the_backup_but_a_drop_or_truncation_does_not() -> anyhow::Result<()> {
    let bed = Bed::with_backups(2, "", "").await?;
    let (leader, standby) = (bed.leader_node("app").await?, bed.standbys("app").await?[0]);
    let name = bed.member_on("app", standby).await?.name;
    bed.sql("app", TABLES).await?;
    bed.as_superuser(leader, "create database other").await?;
    bed.run_command(&format!("backup create app --member {}", bed.member_on("app", leader).await?.name)).await?;
    let removals =
        ["drop table dropped; delete from shrunk", "vacuum shrunk", "vacuum full rewritten", "drop database other"];
    for statement in removals {
        bed.as_superuser(leader, statement).await?;
    }
    ensure!(bed.take_backup().await?.member == name, "the standby was not read");

    // Freeze the table before its file is truncated, so that no later checkpoint writes the lost pages again.
    bed.as_superuser(leader, "vacuum freeze t").await?;
    bed.take_backup().await?;
    let file =
        bed.as_superuser(standby, "select current_setting('data_directory') || '/' || pg_relation_filepath('t')");
    std::fs::File::options().write(true).open(file.await?)?.set_len(10 * 8192)?;
    bed.expect_refusal(&format!("backup create app --member {name}"), "is missing or all zeros").await?;
    ensure!(bed.take_backup().await?.member != name, "the damaged standby was backed up");
    ensure!(bed.finding_on("app", standby, "member_damaged").await?.contains("block 10 of"));
    bed.run_command("cluster restore app copy").await?;
    ensure!(bed.sql("copy", "select sum(id) from t").await? == "50005000");
    bed.run_command(&format!("backup create app --full --member {name}")).await.map(drop)
}
