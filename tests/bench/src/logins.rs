//! `make bench-logins` measures logins per second through a gateway, with TLS, SCRAM and channel binding. `BESIDE` names another `pgstead`
//! binary. Both deployments then run at the same time and take turns, so a change in the machine's speed affects both alike.

use crate::figures::{binaries, ratio, rounds_or, summary};
use anyhow::{Context, bail};
use pgstead_cluster_tests::{Setup, Testbed, postgres_bin, run};
use pgstead_types::spec::ClusterSpec;
use std::path::{Path, PathBuf};

const CLUSTER: &str = "app";
const ROUND_SECONDS: &str = "3";
/// One client shows the duration of a login. Four keep two cores busy, and show its CPU time.
const CLIENTS: [&str; 2] = ["1", "4"];

#[tokio::main(flavor = "current_thread")]
pub async fn main() -> anyhow::Result<()> {
    let (rounds, binaries) = (rounds_or(10)?, binaries()?);
    tokio::select! {
        result = bench(&binaries, rounds) => result,
        // Cancelling the benchmark drops the testbeds, which kills every process of the nodes.
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

/// One node with a cluster of one member.
struct Deployment {
    url: String,
    script: String,
    _bed: Testbed,
}

impl Deployment {
    async fn start(binary: &Path) -> anyhow::Result<Self> {
        let bed = Testbed::start_of(binary, Setup { nodes: 1, ..Setup::default() }).await?;
        bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named(CLUSTER) }).await?;
        let connection = bed.connection(CLUSTER).await?;
        let (ca, script) = (bed.folder().join("ca.pem"), bed.folder().join("select.sql"));
        std::fs::write(&ca, &connection.ca_pem)?;
        std::fs::write(&script, "select 1")?;
        let options = format!("sslrootcert={}&channel_binding=require", ca.display());
        let url = connection.read_write.url.replace("sslrootcert=ca.pem", &options);
        Ok(Self { url, script: script.display().to_string(), _bed: bed })
    }

    /// The subject of the certificate that the gateway presents to the member. It is empty before the cluster uses node keys.
    async fn gateway_subject(&self) -> anyhow::Result<String> {
        let sql = "select client_dn from pg_stat_ssl where pid = pg_backend_pid()";
        let said = run(&postgres_bin()?.join("psql"), &["-XAt", "-c", sql, &self.url], &[]).await?;
        Ok(said.output().context("psql")?.trim().to_string())
    }

    async fn logins_per_second(&self, clients: &str) -> anyhow::Result<f64> {
        let args = ["-n", "-C", "-c", clients, "-j", clients, "-T", ROUND_SECONDS, "-f", &self.script, &self.url];
        let output = run(&postgres_bin()?.join("pgbench"), &args, &[]).await?.output().context("pgbench")?;
        let rate = output.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.with_context(|| format!("pgbench printed no rate: {output}"))
    }
}

async fn bench(binaries: &[PathBuf], rounds: usize) -> anyhow::Result<()> {
    let mut deployments = Vec::new();
    for binary in binaries {
        let deployment = Deployment::start(binary).await.with_context(|| binary.display().to_string())?;
        println!("{}: the gateway's certificate is {:?}", binary.display(), deployment.gateway_subject().await?);
        // The first logins fill the caches.
        deployment.logins_per_second(CLIENTS[0]).await?;
        deployments.push(deployment);
    }
    println!(
        "\nLogins per second: the median of {rounds} rounds of {ROUND_SECONDS} s, with the lowest and the highest.\n"
    );
    println!("| clients | this build | beside | ratio within a round |\n|--:|--:|--:|--:|");
    for clients in CLIENTS {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..rounds {
            for turn in 0..deployments.len() {
                let index = (round + turn) % deployments.len();
                rates[index].push(deployments[index].logins_per_second(clients).await?);
            }
        }
        let [ours, beside] = rates;
        println!("| {clients} | {} | {} | {} |", summary(&ours, 0), summary(&beside, 0), ratio(&ours, &beside));
    }
    Ok(())
}
