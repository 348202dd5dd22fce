//! Runs command lines and SQL on a testbed, and sets up a cluster with backups and a table of numbered rows.

use super::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::Setup;
use pgstead_cluster_tests::ordinary::with_ordinary_options;

impl Bed {
    /// Starts `nodes` nodes and the cluster `app`, with the table `t` and a first backup in the directory repository `near`.
    pub async fn with_backups(nodes: usize, config: &str, options: &str) -> anyhow::Result<Self> {
        let bed = Self::start_with(Setup { nodes, config: config.to_string(), ..Setup::default() }).await?;
        std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
        bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
        bed.create("app", &format!("--members {nodes} --repository near {options}")).await?;
        bed.sql("app", "create table if not exists t (id int primary key)").await?;
        bed.wait_protected("app").await?;
        Ok(bed)
    }

    /// Runs `cluster create` with these options, and with those of an ordinary site.
    pub async fn create(&self, cluster: &str, options: &str) -> anyhow::Result<()> {
        self.run_command(&format!("cluster create {cluster} {}", with_ordinary_options(options))).await?;
        self.add_ordinary_objects(&self.client()?.cluster(cluster).await?.spec).await
    }

    /// Runs a `pgstead` command line and returns its stdout. `@` stands for the testbed's directory. The error has the command's whole
    /// output.
    pub async fn run_command(&self, line: &str) -> anyhow::Result<String> {
        let line = line.replace('@', &self.folder().display().to_string());
        self.pgstead(&line.split_whitespace().collect::<Vec<_>>()).await?.output().context(line)
    }

    /// Runs a `pgstead` command line that must succeed. Returns its stdout, followed by the notes and warnings on its stderr.
    pub async fn run_with_stderr(&self, line: &str) -> anyhow::Result<String> {
        let line = line.replace('@', &self.folder().display().to_string());
        let ran = self.pgstead(&line.split_whitespace().collect::<Vec<_>>()).await?;
        let notes = ran.stderr.clone();
        Ok(ran.output().context(line)? + &notes)
    }

    pub async fn expect_output(&self, line: &str, expected: &[&str]) -> anyhow::Result<()> {
        let printed = self.run_with_stderr(line).await?;
        ensure!(expected.iter().all(|text| printed.contains(text)), "{line}: expected {expected:?}, found {printed}");
        Ok(())
    }

    pub async fn expect_refusal(&self, line: &str, why: &str) -> anyhow::Result<()> {
        let said = self.run_command(line).await.map_err(|error| error.root_cause().to_string());
        ensure!(said.as_ref().is_err_and(|text| text.contains(why)), "{line}: expected {why:?}, found {said:?}");
        Ok(())
    }

    /// Runs SQL on the leader and returns the first column of the last row. A lost connection may make the statements run twice.
    pub async fn sql(&self, cluster: &str, text: &str) -> anyhow::Result<String> {
        let messages =
            self.read_write(cluster).await?.in_a_session(async |client| client.simple_query(text).await).await?;
        let value = |message: &_| {
            if let tokio_postgres::SimpleQueryMessage::Row(row) = message {
                row.get(0).map(str::to_string)
            } else {
                None
            }
        };
        Ok(messages.iter().rev().find_map(value).unwrap_or_default())
    }

    /// Commits a row in `app`, and returns a timestamp just after the commit.
    pub async fn insert(&self, id: u32) -> anyhow::Result<String> {
        self.sql("app", &format!("insert into t values ({id}) on conflict do nothing")).await?;
        self.sql("app", "select replace(now()::text, ' ', 'T')").await
    }

    pub async fn has_rows(&self, cluster: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.sql(cluster, "select string_agg(id::text, ' ' order by id) from t").await?;
        ensure!(found == expected, "{cluster} has the rows {found:?}, expected {expected:?}");
        Ok(())
    }

    pub async fn restores(&self, target: &str, expected: &str) -> anyhow::Result<()> {
        self.run_command(&format!("cluster restore app copy {target}")).await?;
        self.has_rows("copy", expected).await.context(target.to_string())?;
        self.run_command("cluster delete copy --now --yes").await.map(drop)
    }

    /// Waits until every repository can restore the present moment. It does not ask the cluster to send WAL early.
    pub async fn wait_protected(&self, cluster: &str) -> anyhow::Result<()> {
        let (client, now) = (self.client()?, pgstead_types::WallTime::now());
        let reaches = async || {
            let all = client.cluster(cluster).await.map_err(|error| error.to_string())?.backups;
            let ends = all.iter().map(|one| pgstead_types::WallTime::parse(&one.restorable.as_ref()?.until).ok());
            if ends.min().flatten() > Some(now) { Ok(()) } else { Err(format!("{all:?}")) }
        };
        self.wait_for(&format!("{cluster} is restorable up to {now}"), LATER, reaches).await
    }
}
