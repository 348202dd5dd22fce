//! Tests members in containers, in microVMs and from images. They need root, and say so if they did not run.

mod changes;
mod isolation;
mod micro_vms;
mod upgrades;

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::test_image;
use std::collections::BTreeSet;

pub fn can_run() -> anyhow::Result<bool> {
    let is_root = rustix::process::geteuid().is_root();
    ensure!(is_root || std::env::var_os("CI").is_none(), "in CI this test must run: containers need root");
    if !is_root {
        eprintln!("not run: containers need root");
    }
    Ok(is_root)
}

impl Bed {
    async fn add_image(&self, name: &str) -> anyhow::Result<()> {
        self.pgstead(&["image", "add", name, "--file", &test_image(name).to_string_lossy()]).await?.output().map(drop)
    }

    /// Runs a shell command as the Postgres of a member would, and returns all that it prints.
    async fn shell_in(&self, cluster: &str, node: usize, command: &str) -> anyhow::Result<String> {
        let client = self.superuser_on(cluster, node, "postgres").await?;
        // A standby has no tables to copy into, so the output goes through a file of the member.
        let program = format!("({command}) >shell.out 2>&1; true").replace('\'', "''");
        client.batch_execute(&format!("COPY (SELECT WHERE false) TO PROGRAM '{program}'")).await.context(program)?;
        let output: String = client.query_one("SELECT pg_read_file('shell.out')", &[]).await?.get(0);
        Ok(output.trim().to_string())
    }

    /// Waits until `command` prints `expected` in every member of `app`.
    async fn all_members_print(&self, command: &str, expected: &str) -> anyhow::Result<()> {
        let all_do = async || {
            let mut printed = BTreeSet::new();
            for node in self.nodes() {
                printed.insert(self.shell_in("app", node.number, command).await.map_err(|error| format!("{error:#}"))?);
            }
            if printed.iter().eq([expected]) { Ok(()) } else { Err(format!("{printed:?}")) }
        };
        self.wait_for(&format!("`{command}` prints {expected}"), LATER, all_do).await
    }
}
