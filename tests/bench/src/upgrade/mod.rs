//! `make bench-upgrade` measures upgrades and imports on three real nodes, each beside its reference in the same round.
//!
//! `PARTS` names some of the parts, and `ROUNDS` repeats them. `MEGABYTES` is the size for the part `bytes`. The large database of the
//! other parts has a tenth of it, and the small one a thousandth. `TABLES` is the size of the schema for `online`.

mod deployment;
mod imports;
mod table;
mod upgrades;

use crate::figures;
use anyhow::{Context, bail};
use deployment::Size;
use table::Table;

const PARTS: [&str; 5] = ["pause", "bytes", "physical", "logical", "online"];

#[tokio::main]
pub async fn main() -> anyhow::Result<()> {
    let names = std::env::var("PARTS").ok().filter(|names| !names.is_empty()).unwrap_or_else(|| PARTS.join(","));
    if let Some(unknown) = names.split(',').find(|name| !PARTS.contains(name)) {
        bail!("PARTS names {unknown:?}; known are {}", PARTS.join(","));
    }
    let (rounds, kilobytes) = (figures::rounds_or(3)?, number("MEGABYTES", 2048)? * 1024);
    let [small, large, whole] = [1000, 10, 1].map(|share| Size { tables: 10, kilobytes: kilobytes / share });
    let wide = Size { tables: number("TABLES", 2000)?, ..small };
    let (mut table, mut failed) = (Table::default(), Vec::new());
    for part in names.split(',') {
        // The size of the delta does not vary.
        for round in 1..=if part == "bytes" { 1 } else { rounds } {
            eprintln!("{part}, round {round}");
            let measured = match part {
                "pause" => upgrades::pause(&mut table, small, large).await,
                "bytes" => upgrades::bytes(&mut table, whole).await,
                "physical" => imports::physical(&mut table, large).await,
                "logical" => imports::logical(&mut table, small).await,
                _ => upgrades::online(&mut table, wide).await,
            };
            if let Err(error) = measured {
                eprintln!("{error:#}");
                failed.push(part);
                break;
            }
        }
    }
    println!(
        "\n{table}\nFigures are medians, with the lowest and the highest round. A pause is the longest time without a commit."
    );
    anyhow::ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    println!("No acknowledged row was lost.");
    Ok(())
}

fn number(name: &str, default: u64) -> anyhow::Result<u64> {
    let Ok(text) = std::env::var(name) else { return Ok(default) };
    text.parse::<u32>()
        .ok()
        .filter(|number| *number > 0)
        .map(u64::from)
        .with_context(|| format!("{name} must be a number above 0"))
}
