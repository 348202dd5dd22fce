//! Tests standby clusters and delayed replicas that fetch their source's WAL from a repository.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::fixtures::{Contents, awkward};

async fn nodes_of(bed: &Bed, cluster: &str) -> anyhow::Result<Vec<usize>> {
    let members = bed.client()?.cluster_members(cluster).await?;
    members.iter().map(|member| member.node.name[1..].parse().context("a node's number")).collect()
}

/// Waits until every member has exactly these rows.
async fn all_have(bed: &Bed, cluster: &str, expected: &str) -> anyhow::Result<()> {
    for node in nodes_of(bed, cluster).await? {
        let read = async || {
            let rows = "select coalesce(string_agg(id::text, ' ' order by id), '') from t";
            anyhow::Ok(bed.superuser_on(cluster, node, "app").await?.query_one(rows, &[]).await?.get::<_, String>(0))
        };
        let has_them = async || match read().await {
            Ok(found) if found == expected => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for(&format!("{cluster} has the rows {expected:?} on node {node}"), LATER, has_them).await?;
    }
    Ok(())
}

async fn contents(bed: &Bed, cluster: &str) -> anyhow::Result<Contents> {
    Ok(Contents::read(&bed.superuser(cluster, "app").await?).await?.without_writers())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_replica_keeps_a_dropped_table_through_a_restart_and_its_fork_fetches_more() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.sql("app", awkward::OBJECTS).await?;
    bed.insert(1).await?;
    // The replica begins with the oldest backup, which must have the table.
    let first = bed.client()?.backup("app", None, None).await?.backup.id;
    bed.run_command("backup create app").await?;
    bed.run_command(&format!("backup remove app {first} --yes")).await?;
    bed.expect_refusal("cluster create dr --follow-repository near", "such as far/app").await?;
    bed.expect_refusal("cluster create dr --follow-repository near/app --delay 1y", "shorter delay").await?;
    bed.expect_refusal("cluster create dr --follow-repository near/app --owner eve", "from its source").await?;
    bed.expect_output("cluster create dr --follow-repository near/app --delay 4h", &["no backup is as old"]).await?;
    bed.run_command("cluster create soon --follow-repository near/app --delay 2s").await?;

    let early = bed.insert(2).await?;
    bed.run_command("cluster restart app").await?;
    let (before_drop, before) = (bed.insert(3).await?, contents(&bed, "app").await?);
    all_have(&bed, "soon", "1 2 3").await?;
    bed.sql("app", "drop table if exists t").await?;
    bed.wait_protected("app").await?;
    bed.run_command("cluster restart dr").await?;
    bed.expect_output("cluster show dr --output json", &["delayed by 4h"]).await?;
    all_have(&bed, "dr", "1").await?;

    bed.expect_refusal(&format!("cluster fork soon rescue --at {early}"), "soon is past").await?;
    bed.expect_refusal(&format!("cluster fork app rescue --at {early}"), "follows no repository").await?;
    bed.run_command(&format!("cluster fork dr rescue --at {before_drop}")).await?;
    bed.has_rows("rescue", "1 2 3").await?;
    before.without("role ").ensure_kept(&contents(&bed, "rescue").await?.without("role "))?;
    bed.run_command("cluster fork soon plain").await?;

    bed.expect_refusal("cluster promote dr --accept-loss --yes", "app takes writes").await?;

    bed.run_command("cluster delete app --yes").await?;
    bed.expect_refusal("cluster promote dr", "has no seal").await?;
    bed.run_command("cluster promote dr --accept-loss --yes").await?;
    bed.superuser("dr", "app").await?.batch_execute("insert into t values (9)").await?;
    all_have(&bed, "dr", "1 9").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_cluster_follows_a_switchover_and_is_promoted_at_the_seal_in_the_repository() -> anyhow::Result<()> {
    let bed = Bed::with_backups(2, "", "").await?;
    bed.sql("app", awkward::OBJECTS).await?;
    bed.superuser("app", "app").await?.batch_execute(awkward::ROLES).await?;
    let writers = bed.writers().await?;
    bed.run_command("cluster create dr --follow-repository near/app --members 2").await?;
    bed.insert(1).await?;
    bed.superuser("app", "app").await?.batch_execute("select pg_switch_wal()").await?;
    bed.run_command("cluster switchover app").await?;
    bed.insert(2).await?;
    all_have(&bed, "dr", "1 2").await?;

    let (before, id) = (contents(&bed, "app").await?, bed.client()?.cluster("dr").await?.id);
    bed.run_command("cluster create other --follow-repository near/app --members 1").await?;
    bed.expect_refusal("cluster promote dr", &format!("demote app --to {id}")).await?;
    bed.run_command(&format!("cluster demote app --to {id} --yes")).await?;
    bed.run_command("cluster promote dr").await?;
    bed.expect_refusal("cluster promote other --accept-loss --yes", "only that successor").await?;
    bed.expect_refusal("cluster promote app --accept-loss --yes", "dr may take writes").await?;
    let ids: Vec<i64> = writers.stop().await.acknowledged.iter().map(|row| row.id).collect();
    let leader = bed.superuser("dr", "app").await?;
    let found: i64 =
        leader.query_one("select count(*) from written where id = any($1::bigint[])", &[&ids]).await?.get(0);
    ensure!(found > 0 && found == ids.len() as i64, "dr has {found} of {} acknowledged rows", ids.len());
    before.ensure_kept(&contents(&bed, "dr").await?)?;
    leader.batch_execute("insert into t values (3)").await?;
    all_have(&bed, "dr", "1 2 3").await
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "waits until the source's last sign of life is old"]
    async fn another_deployment_follows_through_a_crash_and_takes_over_once_the_source_is_silent() -> anyhow::Result<()>
    {
        use pgstead_cluster_tests::Testbed;
        let mut bed = Bed::with_backups(1, "", "").await?;
        bed.insert(1).await?;
        let place = format!("--url {0}/near --recovery-key-file {0}/key", bed.folder().display());
        let mut other = std::mem::replace(&mut *bed, Testbed::start(1).await?);
        bed.run_command(&format!("repository add far {place}")).await?;
        bed.run_command("cluster create dr --follow-repository far/app --members 1").await?;
        all_have(&bed, "dr", "1").await?;
        bed.expect_refusal("cluster promote dr --accept-loss --yes", "took writes at").await?;
        bed.expect_refusal("repository remove far --yes", "follows a source").await?;
        bed.kill_node(1)?;

        std::mem::swap(&mut *bed, &mut other);
        bed.insert(2).await?;
        bed.wait_protected("app").await?;
        bed.kill_node(1)?;
        std::mem::swap(&mut *bed, &mut other);
        bed.start_daemon(1)?;
        let promote =
            async || bed.run_command("cluster promote dr --accept-loss --yes").await.map_err(|why| format!("{why:#}"));
        bed.wait_for("the promotion is accepted", LATER, promote).await?;
        bed.superuser("dr", "app").await?.batch_execute("insert into t values (3)").await?;
        all_have(&bed, "dr", "1 2 3").await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a rebuild takes long"]
    async fn missing_wal_and_a_rollback_are_reported_and_the_next_backup_rebuilds_the_head() -> anyhow::Result<()> {
        let bed = Bed::with_backups(1, "", "").await?;
        bed.run_command("cluster create dr --follow-repository near/app --members 1").await?;
        bed.insert(1).await?;
        all_have(&bed, "dr", "1").await?;
        bed.run_command("cluster delete dr --yes").await?;
        bed.insert(2).await?;
        bed.wait_protected("app").await?;
        let wal = bed.folder().join(format!("near/clusters/{}/wal", bed.client()?.cluster("app").await?.id));
        std::fs::read_dir(wal)?.try_for_each(|piece| std::fs::remove_file(piece?.path()))?;
        bed.superuser("app", "app").await?.batch_execute("select pg_switch_wal()").await?;
        bed.insert(3).await?;
        bed.run_command("cluster undelete dr --no-wait").await?;
        ensure!(bed.finding("dr", "source_unavailable").await?.contains("has expired or is missing"));
        all_have(&bed, "dr", "1").await?;
        bed.run_command("backup create app").await?;
        all_have(&bed, "dr", "1 2 3").await?;
        bed.run_command(&format!("cluster rollback app --at {} --yes", bed.insert(4).await?)).await?;
        ensure!(bed.finding("dr", "source_replaced").await?.contains("rollback"));
        Ok(())
    }
}
