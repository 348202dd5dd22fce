//! Adoptions in place, under write load. Each old server belongs to the node with its number.

mod differences;
mod drawn;
mod measure;
mod patroni;
mod plain;

use super::steps::{run, source_says};
use crate::support::{Bed, LOAD, SOON};
use anyhow::ensure;
use pgstead_cluster_tests::{ForeignPostgres, Said, Target, Writers, check};
use pgstead_types::Tick;
use std::os::unix::fs::MetadataExt;
use tokio_postgres::config::TargetSessionAttrs;

/// The old servers, as `pgstead cluster adopt` is told of them.
#[derive(Clone, Copy)]
struct Old<'a> {
    bed: &'a Bed,
    servers: &'a [ForeignPostgres],
}

impl Old<'_> {
    /// Runs the command on the host of the server `index`. It is killed at the point `abort`, if that is not empty.
    async fn command(self, index: usize, options: &[&str], abort: &str) -> anyhow::Result<Said> {
        let server = &self.servers[index];
        let hosts = Vec::from_iter(self.servers.iter().map(|one| format!("{}:{}", one.host(), one.port()))).join(",");
        let file = server.address_file(&format!("postgresql://admin:{}@{hosts}/app", ForeignPostgres::PASSWORD))?;
        let (folder, config) = (server.folder(), self.bed.node(index + 1).config());
        let mut line =
            format!("cluster adopt app --from-file {file} --allow-superuser admin --config {}", config.display());
        if !options.contains(&"--timeout") {
            line += " --timeout 150s";
        }
        if self.servers.iter().any(|other| other.port() != server.port()) {
            line += " --accept port";
        }
        if folder.join("patroni.yml").exists() {
            line += &format!(" --patroni {0}/patroni.yml --patronictl {0}/patronictl", folder.display());
        } else if !options.contains(&"--data-dir") {
            line += &format!(" --data-dir {}", server.data());
        }
        let args = Vec::from_iter(line.split(' ').chain(options.iter().copied()));
        let profile = self.bed.profile().display().to_string();
        let env = [("PGSTEAD_PROFILE", profile.as_str()), ("PGSTEAD_TEST_ABORT", abort)];
        let said = pgstead_cluster_tests::run(self.bed.binary(), &args, &env).await?;
        println!("{index} {options:?} {abort}: {:?}\n{}{}", said.code, said.stderr, said.stdout);
        ensure!(!format!("{said:?}").contains(ForeignPostgres::PASSWORD), "the password is printed");
        Ok(said)
    }

    async fn succeeds(self, index: usize, options: &[&str]) -> anyhow::Result<String> {
        let said = self.command(index, options, "").await?;
        ensure!(said.succeeded(), "{said:?}\n{}\n{}", self.bed.describe().await, self.servers[index].log());
        ensure!(!said.stderr.contains("not compared again"), "{said:?}");
        ensure!(!said.stderr.contains("found after the cutover"), "{said:?}");
        Ok(said.stdout)
    }

    /// Returns the plan, once it has no obstacle. A new standby of Patroni may interrupt its stream, and an earlier adoption ends late.
    async fn until_ready(self, index: usize) -> anyhow::Result<String> {
        let plan = async || match self.command(index, &["--dry-run"], "").await {
            Ok(said) if said.succeeded() => Ok(said.stdout),
            other => Err(format!("{other:?}")),
        };
        self.bed.wait_for("the adoption has no obstacle", SOON, plan).await
    }

    async fn is_refused(self, index: usize, options: &[&str], text: &str) -> anyhow::Result<()> {
        let said = self.command(index, options, "").await?;
        ensure!(said.code == Some(4) && said.stderr.contains(text), "expected {text:?} in {said:?}");
        Ok(())
    }

    async fn is_killed(self, index: usize, options: &[&str], point: &str) -> anyhow::Result<()> {
        let said = self.command(index, options, &format!("adopt:{point}")).await?;
        ensure!(said.code.is_none(), "it did not reach {point}: {said:?}\n{}", self.bed.describe().await);
        Ok(())
    }

    async fn last_step_waits(self, primary: usize) -> anyhow::Result<()> {
        let query = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgstead_last_step'";
        source_says(self.bed, &self.servers[primary], query, "1").await
    }

    /// Whichever old server takes writes.
    fn target(self) -> Target {
        let mut config = tokio_postgres::Config::new();
        config.user("app").password(ForeignPostgres::PASSWORD).dbname("app");
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        for server in self.servers {
            config.host(server.host()).port(server.port());
        }
        Target::plain(config)
    }

    /// Clients that know only the old servers. If one of those took writes beside the cluster, their rows would be lost.
    async fn writers(self) -> anyhow::Result<Writers> {
        // Later writers begin above the highest id, and must not meet these.
        let highest = Writers::start_at(&self.target(), LOAD, 1 << 40).await?;
        highest.all_write_again(Tick::now(), SOON).await?;
        highest.stop().await;
        let writers = Writers::start_at(&self.target(), LOAD, 1).await?;
        writers.all_write_again(Tick::now(), SOON).await?;
        Ok(writers)
    }

    /// A copy would have other inodes.
    fn inodes(self) -> anyhow::Result<Vec<u64>> {
        self.servers.iter().map(|one| Ok(std::fs::metadata(format!("{}/PG_VERSION", one.data()))?.ino())).collect()
    }

    async fn inodes_of_members(self) -> anyhow::Result<Vec<u64>> {
        let mut inodes = Vec::new();
        for node in 1..=self.servers.len() {
            let pid = self.bed.postmaster("app", node).await?.pid;
            inodes.push(std::fs::metadata(format!("/proc/{pid}/cwd/PG_VERSION"))?.ino());
        }
        Ok(inodes)
    }

    async fn has_every_row(self, all: impl IntoIterator<Item = Writers>) -> anyhow::Result<()> {
        for writers in all {
            let checked = check(&self.target(), &writers.stop().await.acknowledged).await?;
            ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
        }
        run(self.bed, "cluster delete app --purge --yes").await.map(drop)
    }
}
