//! Tests a backup repository that is unreachable while the cluster writes and fails over.

use super::standby_from_repository::resize;
use crate::support::{Bed, LATER};
use anyhow::ensure;
use std::fs::rename;

const SLOTS: &str = "from pg_replication_slots where slot_name like 'pgstead_repository_%'";

impl Bed {
    async fn wait_true(&self, node: usize, query: &str) -> anyhow::Result<()> {
        let is_true = async || match self.as_superuser(node, query).await {
            Ok(answer) if answer == "t" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        self.wait_for(&format!("node {node}: {query}"), LATER, is_true).await
    }

    /// Switches WAL segments and runs checkpoints, so that every member removes all WAL that no slot retains.
    async fn recycle_wal(&self, segments: usize) -> anyhow::Result<()> {
        let leader = self.leader_node("app").await?;
        for _ in 0..segments {
            self.as_superuser(leader, "select pg_switch_wal(); checkpoint").await?;
        }
        let end = self.as_superuser(leader, "select checkpoint_lsn from pg_control_checkpoint()").await?;
        for standby in self.others(leader) {
            self.wait_true(standby, &format!("select pg_last_wal_replay_lsn() > '{end}'")).await?;
            // Advance the replication slots that this standby keeps for other members. Otherwise they would keep its old WAL from being
            // removed for another minute.
            let others = "from pg_replication_slots where slot_name not like 'pgstead%'";
            self.wait_true(standby, &format!("select count(pg_replication_slot_advance(slot_name, pg_last_wal_replay_lsn())) >= 0 {others}; checkpoint")).await?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_sends_the_wal_that_one_of_two_repositories_has_missed() -> anyhow::Result<()> {
    let mut bed = Bed::with_backups(3, "", "--set wal_keep_size=0").await?;
    bed.run_command("repository add far --url @/far --no-encryption").await?;
    bed.run_command("cluster update app --repository near,far").await?;
    bed.wait_protected("app").await?;
    for node in 1..=3 {
        bed.wait_true(node, &format!("select count(*) = 2 {SLOTS}")).await?;
    }
    let (far, away) = (bed.folder().join("far"), bed.folder().join("away"));
    rename(&far, &away)?;
    let during = bed.insert(1).await?;
    bed.recycle_wal(2).await?;
    // On every member, the slot of the reachable repository advances, while the slot of the unreachable repository stays behind.
    for node in 1..=3 {
        bed.wait_true(node, &format!("select max(restart_lsn) - min(restart_lsn) > 16e6 {SLOTS}")).await?;
    }
    bed.recycle_wal(1).await?;
    bed.expect_refusal("repository check far", "3 of 3 hosts").await?;
    bed.expect_refusal("cluster restore app copy --latest", "--repository near").await?;

    let leader = bed.leader_node("app").await?;
    bed.kill_node(leader)?;
    bed.leader_leaves("app", leader).await?;
    bed.insert(2).await?;
    reattach_repository(&away, &far)?;
    bed.wait_protected("app").await?;
    bed.restores(&format!("--repository far --at {during}"), "1").await?;
    bed.restores("--repository far", "1 2").await?;

    bed.run_command("cluster update app --repository none --no-wait").await?;
    for node in bed.others(leader) {
        bed.wait_true(node, &format!("select count(*) = 0 {SLOTS}")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_sends_the_wal_that_a_leader_built_during_the_outage_lacks() -> anyhow::Result<()> {
    let bed = Bed::with_backups(2, "", "--set wal_keep_size=0").await?;
    resize(&bed, 1).await?;
    let (near, away) = (bed.folder().join("near"), bed.folder().join("away"));
    rename(&near, &away)?;
    let during = bed.insert(1).await?;
    let old = bed.leader_node("app").await?;
    for _ in 0..2 {
        bed.as_superuser(old, "select pg_switch_wal(); checkpoint").await?;
    }
    resize(&bed, 2).await?;
    bed.lead_from(3 - old).await?;
    bed.insert(2).await?;
    reattach_repository(&away, &near)?;
    bed.wait_protected("app").await?;
    bed.restores(&format!("--at {during}"), "1").await?;
    bed.has_logged(3 - old, "has sent the WAL that the leader lacks")?;
    bed.run_command("backup verify app").await.map(drop)
}

/// Moves a repository's directory back. A write that was in flight when the directory was moved away may have recreated the path.
pub fn reattach_repository(away: &std::path::Path, path: &std::path::Path) -> std::io::Result<()> {
    if path.exists() {
        std::fs::remove_dir_all(path)?;
    }
    rename(away, path)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wal_beyond_the_slot_budget_is_dropped_and_a_new_backup_follows() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "--set wal_keep_size=0 --set max_slot_wal_keep_size=16MB").await?;
    let before = bed.insert(1).await?;
    bed.insert(2).await?;
    bed.wait_protected("app").await?;
    let (near, away) = (bed.folder().join("near"), bed.folder().join("away"));
    rename(&near, &away)?;
    let lost = bed.insert(3).await?;
    bed.recycle_wal(4).await?;
    ensure!(bed.finding("app", "wal_late").await?.contains("is mounted"));
    reattach_repository(&away, &near)?;
    bed.wait_protected("app").await?;
    bed.expect_refusal(&format!("cluster restore app copy --at {lost}"), ", or from").await?;
    bed.restores(&format!("--at {before}"), "1").await?;
    bed.finding("app", "wal_gap").await?;
    bed.expect_refusal("backup verify app", "missing or damaged").await?;
    // Deleting a cluster first sends its last commits to the repository.
    bed.insert(4).await?;
    let printed = bed.run_with_stderr("cluster delete app --now --yes").await?;
    ensure!(!printed.contains("warning"), "{printed}");
    bed.restores("", "1 2 3 4").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_free_slot_reports_a_finding() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    let fill = "select count(pg_create_physical_replication_slot('s' || n)) >= 0 \
        from generate_series((select count(*) + 1 from pg_replication_slots), current_setting('max_replication_slots')::int) n";
    bed.wait_true(1, fill).await?;
    bed.run_command("repository add far --url @/far --no-encryption").await?;
    bed.run_command("cluster update app --repository near,far").await?;
    bed.finding("app", "repository_slot_missing").await?;
    bed.as_superuser(
        1,
        "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name like 's%'",
    )
    .await?;
    let is_repaired = async || match bed.run_command("cluster show app").await {
        Ok(shown) if shown.contains("2 of repositories, 0 of users") && !shown.contains("are in use") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("both repositories have a slot", LATER, is_repaired).await
}
