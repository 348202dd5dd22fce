//! One deployment of the benchmark: nodes with default settings, a cluster that survives a region, and clients beside the gateways.

use crate::outage::{CLUSTER, PATIENCE, warm_up};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Line, Load, Place, Setup, Target, Testbed, Wan, Writers, Written, check};
use pgstead_types::Tick;
use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub const LINES: [(char, char); 3] = [('a', 'b'), ('a', 'c'), ('b', 'c')];
const LOAD: Load = Load { clients: 1, per_second: 50, retry: Duration::from_millis(20) };
/// The row ids of each group of writers.
const IDS_PER_START: i64 = 1_000_000;

/// The round trips of [`LINES`], in milliseconds.
#[derive(Clone, Copy, Default)]
pub struct Distances([u64; 3]);

impl Distances {
    pub fn from_env() -> anyhow::Result<Self> {
        let Some(text) = std::env::var("ROUND_TRIPS").ok().filter(|text| !text.is_empty()) else {
            return Ok(Self([30, 80, 150]));
        };
        let numbers: Option<Vec<u64>> = text.split(',').map(|number| number.parse().ok()).collect();
        let three = numbers.and_then(|numbers| numbers.try_into().ok());
        three.map(Self).with_context(|| format!("ROUND_TRIPS is {text:?}; expected three numbers, such as 30,80,150"))
    }

    pub fn between(self, one: char, other: char) -> Duration {
        let line = LINES.iter().position(|ends| *ends == (one, other) || *ends == (other, one));
        Duration::from_millis(line.map_or(0, |line| self.0[line]))
    }
}

impl fmt::Display for Distances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {} ms", self.0[0], self.0[1], self.0[2])
    }
}

/// The nodes 1, 2 and 3 are in the regions a, b and c.
pub struct Deployment {
    pub bed: Testbed,
    pub wan: Arc<Wan>,
    pub distances: Distances,
    starts: Cell<i64>,
}

impl Deployment {
    pub fn prepare(wan: Arc<Wan>, nodes: usize, distances: Distances) -> anyhow::Result<Self> {
        let bed = Testbed::prepare(Place::fresh(nodes)?, Setup { nodes, wan: Some(wan.clone()), ..Setup::default() })?;
        Ok(Self { bed, wan, distances, starts: Cell::new(0) })
    }

    pub fn configure_mesh(&self) -> anyhow::Result<()> {
        for node in self.bed.nodes() {
            let text = std::fs::read_to_string(node.config())?;
            std::fs::write(node.config(), format!("{text}\n[mesh]\nendpoint = \"{}:7481\"\n", node.host))?;
        }
        Ok(())
    }

    /// Starts the nodes, and a cluster with `members` members whose leader is on node 1.
    pub async fn start(&mut self, members: usize) -> anyhow::Result<()> {
        self.set_lines(None);
        self.bed.found_and_join().await?;
        self.pgstead(&["cluster", "create", CLUSTER, "--members", &members.to_string(), "--survive", "region"]).await?;
        self.lead_from(1).await
    }

    pub fn set_lines(&self, bits_per_second: Option<u64>) {
        for (one, other) in LINES {
            let line = Line { rtt: self.distances.between(one, other), bits_per_second, ..Line::default() };
            self.wan.set_line(one, other, line);
        }
    }

    pub async fn pgstead(&self, words: &[&str]) -> anyhow::Result<()> {
        self.bed.pgstead(words).await?.output().with_context(|| words.join(" ")).map(drop)
    }

    pub async fn switch_over_to(&self, node: usize) -> anyhow::Result<()> {
        let member = self.bed.member_on(CLUSTER, node).await?.name;
        self.pgstead(&["cluster", "switchover", CLUSTER, "--to", &member]).await
    }

    /// Moves the leader to the node, and waits until the controller has left it, as it does in any deployment at rest.
    pub async fn lead_from(&self, node: usize) -> anyhow::Result<()> {
        self.bed.wait_healthy(CLUSTER, PATIENCE).await?;
        if self.bed.leader_node(CLUSTER).await? != node {
            self.switch_over_to(node).await?;
        }
        let (client, name) = (self.bed.client()?, &self.bed.node(node).name);
        let is_elsewhere = async || match client.nodes().await.map_err(|error| error.to_string())? {
            nodes if nodes.iter().any(|node| node.controller && node.name != *name) => Ok(()),
            _ => Err("it has not".to_string()),
        };
        self.bed.wait_for("the controller leaves the leader's node", PATIENCE, is_elsewhere).await?;
        self.bed.wait_healthy(CLUSTER, PATIENCE).await.map(drop)
    }

    /// The read-write port of one gateway.
    pub async fn gateway(&self, node: usize) -> anyhow::Result<Target> {
        let (view, host) = (self.bed.connection(CLUSTER).await?, &self.bed.node(node).host);
        Ok(Target::under_name(&view, host, host.parse()?, view.read_write.port)?)
    }

    /// Starts one client beside each of these gateways. No client tries another gateway.
    pub async fn writers(&self, nodes: &[usize]) -> anyhow::Result<Vec<Writers>> {
        let mut writers = Vec::new();
        for node in nodes {
            let first_id = self.starts.replace(self.starts.get() + 1) * IDS_PER_START;
            writers.push(warm_up(&self.gateway(*node).await?, LOAD, first_id).await?);
        }
        Ok(writers)
    }

    /// Waits until all clients write again, stops them, and checks their rows through the gateway of `node`.
    pub async fn stop(&self, writers: Vec<Writers>, node: usize) -> anyhow::Result<Written> {
        let since = Tick::now();
        for group in &writers {
            group.all_write_again(since, PATIENCE).await?;
        }
        let mut all = Written { begun: since, ended: Tick::now(), acknowledged: vec![], errors: vec![], failures: 0 };
        for (client, mut written) in
            futures::future::join_all(writers.into_iter().map(Writers::stop)).await.into_iter().enumerate()
        {
            written.acknowledged.iter_mut().for_each(|ack| ack.client = client);
            all.acknowledged.append(&mut written.acknowledged);
            all.failures += written.failures;
        }
        let lost = check(&self.gateway(node).await?, &all.acknowledged).await?.lost;
        ensure!(lost.is_empty(), "acknowledged rows are lost: {lost:?}");
        Ok(all)
    }
}
