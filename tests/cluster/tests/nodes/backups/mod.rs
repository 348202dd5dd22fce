//! Tests backups and restores of real clusters through the command line. This file has the helpers that those tests share.

mod accidents;
mod append_only;
mod buckets;
mod crashes;
mod deleted_cluster;
mod disaster_recovery;
mod finding_losses;
mod loss_names;
mod lost_pages;
mod missing_backups;
mod other_clouds;
mod own_archive;
mod random_histories;
mod random_losses;
mod repository_outages;
mod repository_repair;
mod restore_checks;
mod restores;
pub mod s3_server;
mod schedules;
mod shortcuts;
mod standby_from_repository;
mod table_recovery;
mod tablespaces;

use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_api::view::{ArchiveView, BackupView};
use pgstead_cluster_tests::{Said, run_postgres, run_with};
use std::path::PathBuf;

impl Bed {
    /// Runs SQL as the superuser on the member of `app` on `node`, through its Unix socket.
    async fn as_superuser(&self, node: usize, text: &str) -> anyhow::Result<String> {
        self.as_superuser_in(node, ("app", "app"), text).await
    }

    async fn as_superuser_in(
        &self,
        node: usize,
        (cluster, database): (&str, &str),
        text: &str,
    ) -> anyhow::Result<String> {
        let socket = self.node(node).data_dir().join("run").join(self.member_on(cluster, node).await?.id.short());
        let to = format!(
            "host={} port={} dbname={database} user=postgres",
            socket.display(),
            self.client()?.cluster(cluster).await?.ports.postgres
        );
        Ok(run_postgres("psql", &["-XAtq", "-c", text, &to]).await?.trim().to_string())
    }

    async fn take_backup(&self) -> anyhow::Result<BackupView> {
        let taken: Vec<ArchiveView> =
            serde_json::from_str(&self.run_command("backup create app --output json").await?)?;
        taken.into_iter().flat_map(|archive| archive.backups).next().context("the backup is not shown")
    }

    /// Restores `app` from the repository `near` into a directory of the testbed, with `scripts/restore-backup.py`.
    async fn run_script(&self, into: &str, options: &[&str]) -> anyhow::Result<Said> {
        let [script, near, into] =
            [in_checkout("scripts/restore-backup.py"), self.folder().join("near"), self.folder().join(into)]
                .map(|path| path.display().to_string());
        let key = std::fs::read_to_string(self.folder().join("key"))?;
        let args = [&[script.as_str(), near.as_str(), "app", into.as_str()], options].concat();
        run_with(&in_checkout("target/python/bin/python"), &args, &[], &key).await
    }

    fn has_logged(&self, node: usize, text: &str) -> anyhow::Result<()> {
        ensure!(std::fs::read_to_string(self.node(node).log())?.contains(text), "node {node} has not logged {text:?}");
        Ok(())
    }
}

fn in_checkout(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}
