//! `make bench-history` measures what the history costs a busy and an idle cluster, what the tuning gains, and whether plain pgbench raises
//! a finding. Each deployment is one node with a cluster of one member, and the two of a comparison take turns.

use crate::figures::{parts_of, ratio, rounds_or, summary};
use crate::idle_usage::cpu_seconds_with_children;
use anyhow::{Context, bail, ensure};
use pgstead_api::client::EventQuery;
use pgstead_cluster_tests::{Setup, Testbed, postgres_bin, run};
use pgstead_types::spec::{ClusterSpec, Tuning};
use std::time::Duration;

const PARTS: [&str; 4] = ["cost", "idle", "tuning", "quiet"];
const CLUSTER: &str = "app";
/// The history looks at the sessions only after a sample has seen work, so a round needs several samples.
const ROUND: Duration = Duration::from_secs(30);
/// About 750 MB, which is six times Postgres' default of `shared_buffers`.
const LARGE_SCALE: &str = "50";
const SMALL_SCALE: &str = "10";

#[tokio::main(flavor = "current_thread")]
pub async fn main() -> anyhow::Result<()> {
    let (parts, rounds) = (parts_of(&PARTS)?, rounds_or(5)?);
    let all = async {
        for part in parts {
            match part {
                "cost" => cost(rounds).await?,
                "idle" => idle(rounds).await?,
                "tuning" => tuning(rounds).await?,
                _ => quiet().await?,
            }
        }
        Ok(())
    };
    tokio::select! {
        result = all => result,
        // Cancelling the benchmark drops the testbeds, which kills every process of the nodes.
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum History {
    On,
    /// No sample is ever due, so the series are off too.
    Off,
}

struct Deployment {
    bed: Testbed,
    url: String,
}

impl Deployment {
    async fn start(history: History, tuning: Tuning) -> anyhow::Result<Self> {
        let never = (history == History::Off).then(|| ("PGSTEAD_TEST_SAMPLE_MS".to_string(), u32::MAX.to_string()));
        let bed = Testbed::start_with(Setup { nodes: 1, env: Vec::from_iter(never), ..Setup::default() }).await?;
        let settings = [("shared_buffers".to_string(), "128MB".to_string())].into();
        bed.create_cluster(&ClusterSpec { members: 1, tuning: Some(tuning), settings, ..ClusterSpec::named(CLUSTER) })
            .await?;
        let (connection, ca) = (bed.connection(CLUSTER).await?, bed.folder().join("ca.pem"));
        std::fs::write(&ca, &connection.ca_pem)?;
        let url = connection.direct.url.replace("sslrootcert=ca.pem", &format!("sslrootcert={}", ca.display()));
        Ok(Self { bed, url })
    }

    async fn program(&self, name: &str, args: &[&str]) -> anyhow::Result<String> {
        let said = run(&postgres_bin()?.join(name), &[args, &[&self.url]].concat(), &[]).await?;
        said.output().context(name.to_string())
    }

    async fn fill(self, scale: &str) -> anyhow::Result<Self> {
        self.program("pgbench", &["--initialize", "--init-steps=dtGvp", "--scale", scale]).await?;
        Ok(self)
    }

    async fn wal_bytes(&self) -> anyhow::Result<f64> {
        Ok(self.program("psql", &["-XAtc", "SELECT pg_current_wal_lsn() - '0/0'"]).await?.trim().parse()?)
    }

    /// Runs TPC-B with eight clients. Returns the transactions in a second, and the bytes of WAL for each.
    async fn load(&self, time: Duration) -> anyhow::Result<[f64; 2]> {
        let (before, seconds) = (self.wal_bytes().await?, time.as_secs().to_string());
        let output = self.program("pgbench", &["--no-vacuum", "--client=8", "--time", &seconds]).await?;
        let rate = output.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse::<f64>().ok());
        let rate = rate.with_context(|| format!("pgbench printed no rate: {output}"))?;
        Ok([rate, (self.wal_bytes().await? - before) / (rate * time.as_secs_f64())])
    }

    fn cpu_seconds(&self) -> f64 {
        self.bed.processes(1).iter().filter_map(|process| cpu_seconds_with_children(process.pid).ok()).sum()
    }
}

/// For each figure of `Deployment::load`, the values of both deployments.
async fn compare(pair: &[Deployment; 2], rounds: usize, time: Duration) -> anyhow::Result<[[Vec<f64>; 2]; 2]> {
    let mut figures: [[Vec<f64>; 2]; 2] = Default::default();
    for round in 0..rounds {
        for index in [round % 2, 1 - round % 2] {
            let measured = pair[index].load(time).await?;
            figures.iter_mut().zip(measured).for_each(|(values, value)| values[index].push(value));
        }
    }
    Ok(figures)
}

fn print_row(name: &str, [first, second]: &[Vec<f64>; 2], decimals: usize) {
    println!("| {name} | {} | {} | {} |", summary(first, decimals), summary(second, decimals), ratio(first, second));
}

fn print_head(first: &str, second: &str) {
    println!("\n| figure | {first} | {second} | ratio within a round |\n|---|--:|--:|--:|");
}

async fn with_and_without_history() -> anyhow::Result<[Deployment; 2]> {
    Ok([Deployment::start(History::On, Tuning::Ssd).await?, Deployment::start(History::Off, Tuning::Ssd).await?])
}

async fn cost(rounds: usize) -> anyhow::Result<()> {
    let [on, off] = with_and_without_history().await?;
    let pair = [on.fill(SMALL_SCALE).await?, off.fill(SMALL_SCALE).await?];
    let [rates, _] = compare(&pair, rounds, ROUND).await?;
    for (deployment, has_history) in pair.iter().zip([true, false]) {
        let view = deployment.bed.client()?.why(CLUSTER, None, None, None).await?;
        ensure!(view.statements.is_empty() != has_history, "the history was not as asked: {}", view.answer);
    }
    print_head("history on", "history off");
    print_row("transactions per second", &rates, 0);
    Ok(())
}

/// Both rest at the same time.
async fn idle(rounds: usize) -> anyhow::Result<()> {
    let (pair, mut used) = (with_and_without_history().await?, [Vec::new(), Vec::new()]);
    for _ in 0..rounds {
        let before = pair.each_ref().map(Deployment::cpu_seconds);
        tokio::time::sleep(ROUND).await;
        for index in 0..2 {
            used[index].push(100.0 * (pair[index].cpu_seconds() - before[index]) / ROUND.as_secs_f64());
        }
    }
    print_head("history on", "history off");
    print_row("% of a core at rest, with Postgres", &used, 2);
    Ok(())
}

async fn tuning(rounds: usize) -> anyhow::Result<()> {
    let start = async |tuning| Deployment::start(History::On, tuning).await?.fill(LARGE_SCALE).await;
    let [rates, wal] = compare(&[start(Tuning::Ssd).await?, start(Tuning::Off).await?], rounds, ROUND).await?;
    print_head("tuning ssd", "tuning off");
    print_row("transactions per second", &rates, 0);
    print_row("bytes of WAL for a transaction", &wal, 0);
    Ok(())
}

async fn quiet() -> anyhow::Result<()> {
    let minutes =
        std::env::var("MINUTES").map_or(Ok(60), |text| text.parse::<u64>()).context("MINUTES must be a number")?;
    let deployment = Deployment::start(History::On, Tuning::Ssd).await?.fill(SMALL_SCALE).await?;
    let [rate, _] = deployment.load(Duration::from_secs(60 * minutes)).await?;
    let client = deployment.bed.client()?;
    let raised = EventQuery { after: Some(0), kinds: Some("finding_raised"), ..EventQuery::default() };
    let raised = client.event_page(raised, Duration::ZERO).await?.events;
    println!("\n{minutes} minutes of pgbench at {rate:.0} transactions per second raised {} findings.", raised.len());
    raised.iter().for_each(|event| println!("{} {}", event.at, event.message));
    println!("pgstead why: {}", client.why(CLUSTER, None, None, None).await?.answer);
    Ok(())
}
