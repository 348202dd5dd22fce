//! `make bench-gateway` measures the gateway beside direct connections, PgBouncer and HAProxy, and the pause of a change of leader beside
//! a scripted pair of servers. `PARTS` names some of the measurements. `BESIDE` names another `pgstead` binary, which takes turns with this one.

mod deployment;
mod large_schema;
mod memory;
mod pauses;
mod proxies;
mod selects;

use crate::figures::{binaries, rounds_or};
use anyhow::bail;
use deployment::Deployment;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const PARTS: [&str; 4] = ["selects", "memory", "pauses", "schema"];

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub async fn main() -> anyhow::Result<()> {
    let parts = crate::figures::parts_of(&PARTS)?;
    // This process and the proxies that it starts each hold a socket per client.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    tokio::select! {
        result = bench(&parts) => result,
        // Cancelling the benchmark drops the testbeds and the proxies, which kills their processes.
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

async fn bench(parts: &[&str]) -> anyhow::Result<()> {
    let (rounds, binaries) = (rounds_or(10)?, binaries()?);
    for part in parts {
        if *part == "pauses" {
            pauses::measure(&binaries, rounds).await?;
            continue;
        }
        // Each part gets new processes, so that memory that an earlier part has freed does not hide what a client costs.
        let ours = Deployment::start(&binaries[0]).await?;
        let beside = match binaries.get(1) {
            Some(binary) => Some(Deployment::start(binary).await?),
            None => None,
        };
        match *part {
            "selects" => selects::measure(&ours, beside.as_ref(), rounds).await?,
            "schema" => large_schema::measure(&ours, beside.as_ref(), rounds).await?,
            _ => memory::measure(&ours, beside.as_ref()).await?,
        }
    }
    Ok(())
}
