//! The nodes, the data and the load that all parts share.

use crate::outage::{CLUSTER, PATIENCE, warm_up, wind_down};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_cluster_tests::{ForeignPostgres, Load, Setup, Target, Testbed, check};
use pgstead_types::Tick;
use std::fmt;
use std::time::Duration;

/// A commit every 10 ms gives the pauses that precision.
pub const LOAD: Load = Load { clients: 3, per_second: 33, retry: Duration::from_millis(10) };

#[derive(Clone, Copy)]
pub struct Size {
    pub tables: u64,
    pub kilobytes: u64,
}

impl fmt::Display for Size {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.1} MB in {} tables", self.kilobytes as f64 / 1024.0, self.tables)
    }
}

impl Size {
    /// Eight rows fill a page.
    pub async fn fill(self, target: &Target) -> anyhow::Result<()> {
        let (client, rows) = (target.connect_within(PATIENCE).await?, self.kilobytes.div_ceil(self.tables));
        for table in 0..self.tables {
            let statements = format!(
                "CREATE TABLE t{table} AS SELECT id, repeat(md5(id::text), 30) AS body FROM generate_series(1, {rows}) id; \
                 ALTER TABLE t{table} ADD PRIMARY KEY (id)"
            );
            client.batch_execute(&statements).await?;
        }
        Ok(client.batch_execute("VACUUM ANALYZE").await?)
    }

    /// Starts a plain Postgres 15 with this data.
    pub async fn plain_server(self, initdb: &[&str], settings: &str) -> anyhow::Result<ForeignPostgres> {
        let server = ForeignPostgres::start_with(&Pinned::V15.bin()?, initdb, settings).await?;
        self.fill(&server.target("app", "app")).await?;
        server.sql("app", "CHECKPOINT").await?;
        Ok(server)
    }
}

pub async fn start_nodes() -> anyhow::Result<Testbed> {
    let config = Pinned::node_config(&[Pinned::V15, Pinned::V17])?;
    Testbed::start_with(Setup { nodes: 3, config, ..Setup::default() }).await
}

/// Runs `pgstead cluster VERB app OPTIONS`.
pub async fn cluster(bed: &Testbed, verb: &str, options: &[&str]) -> anyhow::Result<()> {
    let said = bed.pgstead(&[&["cluster", verb, CLUSTER], options].concat()).await?;
    said.output().map(drop).with_context(|| format!("cluster {verb}"))
}

/// The longest time without a commit while the command runs. Fails if an acknowledged row is lost.
pub async fn pause_of(bed: &Testbed, target: &Target, verb: &str, options: &[&str]) -> anyhow::Result<Duration> {
    bed.wait_healthy(CLUSTER, PATIENCE).await?;
    target.in_a_session(async |client| client.batch_execute("DROP TABLE IF EXISTS written").await).await?;
    let (writers, begun) = (warm_up(target, LOAD, 1).await?, Tick::now());
    cluster(bed, verb, options).await?;
    let written = wind_down(writers).await?;
    let lost = check(target, &written.acknowledged).await?.lost;
    ensure!(lost.is_empty(), "cluster {verb} lost the rows {lost:?}");
    Ok(written.longest_gap(begun).length)
}
