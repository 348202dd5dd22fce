//! `make bench-scale` measures the controller of a large deployment, the cost at rest, a wake from sleep, a warm standby, and the
//! cache of a new leader.
//!
//! `PARTS` names some of the parts, and `ROUNDS` repeats their measurements. `NODES` lists the sizes of the large deployments.

mod cache;
mod fleet;
mod idle;
mod patroni;
mod slow_disk;
mod wake;
mod warm;

use crate::figures;
use anyhow::{Context, bail};

const PARTS: &str = "fleet,idle,wake,warm,cache";
const NODES: &str = "100,1000";

#[tokio::main]
pub async fn main() -> anyhow::Result<()> {
    let setting =
        |name, default: &str| std::env::var(name).ok().filter(|text| !text.is_empty()).unwrap_or(default.into());
    let (names, sizes) = (setting("PARTS", PARTS), setting("NODES", NODES));
    let sizes: Option<Vec<usize>> = sizes.split(',').map(|size| size.parse().ok().filter(|size| *size >= 3)).collect();
    let sizes = sizes.context("NODES must list numbers from 3 on, such as 100,1000")?;
    let rounds = figures::rounds_or(3)?;
    for part in names.split(',') {
        match part {
            "fleet" => {
                for nodes in &sizes {
                    fleet::measure(*nodes, rounds).await?;
                }
            }
            "idle" => idle::measure(rounds).await?,
            "wake" => wake::measure(rounds).await?,
            "warm" => warm::measure(rounds).await?,
            "cache" => cache::measure(rounds).await?,
            unknown => bail!("PARTS names {unknown:?}; known are {PARTS}"),
        }
    }
    Ok(())
}
