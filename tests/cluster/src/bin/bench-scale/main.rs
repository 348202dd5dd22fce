//! `make bench-scale` measures the cost at rest, a wake from sleep, and a warm standby.
//!
//! `PARTS` names some of the parts, and `ROUNDS` repeats their measurements.

mod idle;
mod wake;
mod warm;

use anyhow::bail;
use pgstead_cluster_tests::figures;

const PARTS: &str = "idle,wake,warm";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let names = std::env::var("PARTS").ok().filter(|names| !names.is_empty()).unwrap_or_else(|| PARTS.to_string());
    let rounds = figures::rounds_or(3)?;
    for part in names.split(',') {
        match part {
            "idle" => idle::measure(rounds).await?,
            "wake" => wake::measure(rounds).await?,
            "warm" => warm::measure(rounds).await?,
            unknown => bail!("PARTS names {unknown:?}; known are {PARTS}"),
        }
    }
    Ok(())
}
