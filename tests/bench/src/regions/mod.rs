//! `make bench-regions` measures real nodes in three regions, and the same nodes without delay. It needs root, for network namespaces.
//!
//! `PARTS` names some of the parts, `ROUNDS` repeats the changes of leader, and `ROUND_TRIPS` gives the delays a-b, a-c and b-c in ms.

mod bad_lines;
mod deployment;
mod leader_changes;
mod routes;
mod table;

use crate::figures;
use anyhow::{Context, bail};
use deployment::{Deployment, Distances};
use pgstead_cluster_tests::{Lab, Wan};
use table::Row;

/// Each part with the regions of its nodes.
const PARTS: [(&str, &str); 13] = [
    ("reads", "abca"),
    ("failover", "abc"),
    ("silence", "abc"),
    ("switchover", "abc"),
    ("line", "abc"),
    ("mesh", "abc"),
    ("copy", "abcc"),
    ("address", "abca"),
    ("break", "abc"),
    ("lossy", "abc"),
    ("broken-copy", "abc"),
    ("rejoin", "abc"),
    ("add", "abc"),
];

/// The later parts are on bad lines, and have no run without delay.
const CLEAN_PARTS: usize = 8;

pub fn main() -> anyhow::Result<()> {
    if let Some(why) = Lab::missing() {
        bail!("the benchmark needs network namespaces: {why}");
    }
    let (distances, rounds) = (Distances::from_env()?, figures::rounds_or(3)?);
    let mut table = table::heading(distances);
    for (part, nodes) in chosen_parts()? {
        let run = |distances| {
            eprintln!("{part}, at {distances}");
            in_own_network(part, nodes, distances, rounds).with_context(|| format!("{part}, at {distances}"))
        };
        let is_on_bad_lines = PARTS[CLEAN_PARTS..].contains(&(part, nodes));
        let near = if is_on_bad_lines { Vec::new() } else { run(Distances::default())? };
        let lines = table::lines(&near, &run(distances)?);
        eprint!("{lines}");
        table.push_str(&lines);
    }
    println!(
        "\n{table}\nNo acknowledged row was lost. Times are medians, with the lowest and the highest of several rounds."
    );
    Ok(())
}

fn chosen_parts() -> anyhow::Result<Vec<(&'static str, &'static str)>> {
    let Some(names) = std::env::var("PARTS").ok().filter(|names| !names.is_empty()) else { return Ok(PARTS.to_vec()) };
    let known = PARTS.map(|(name, _)| name).join(",");
    let find = |name: &str| {
        let part = PARTS.into_iter().find(|(part, _)| *part == name);
        part.with_context(|| format!("PARTS names {name:?}; known are {known}"))
    };
    names.split(',').map(find).collect()
}

/// A namespace applies to one thread and to the threads that it starts, so each run has a thread and a runtime of its own.
fn in_own_network(part: &str, nodes: &str, distances: Distances, rounds: usize) -> anyhow::Result<Vec<Row>> {
    let run = || {
        let wan = Wan::enter(nodes)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        runtime.block_on(async {
            tokio::select! {
                rows = async { measure(part, Deployment::prepare(wan, nodes.len(), distances)?, rounds).await } => rows,
                // Dropping the deployment kills every process of its nodes.
                _ = tokio::signal::ctrl_c() => {
                    eprintln!("interrupted");
                    Ok(Vec::new())
                }
            }
        })
    };
    let rows =
        std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    if rows.is_empty() {
        std::process::exit(130);
    }
    Ok(rows)
}

async fn measure(part: &str, mut deployment: Deployment, rounds: usize) -> anyhow::Result<Vec<Row>> {
    if part == "mesh" {
        deployment.configure_mesh()?;
    }
    match part {
        "break" | "add" => bad_lines::start(&mut deployment, &["--members-in", "a=1,b=1"]).await?,
        "lossy" | "rejoin" => bad_lines::start(&mut deployment, &["--survive", "region"]).await?,
        "broken-copy" => bad_lines::start(&mut deployment, &["--members-in", "a=1"]).await?,
        _ => deployment.start(if part == "copy" { 3 } else { deployment.bed.nodes().len() }).await?,
    }
    match part {
        "break" => bad_lines::two_sites(&deployment, rounds).await,
        "lossy" => bad_lines::region_lost(&mut deployment, rounds).await,
        "broken-copy" => bad_lines::broken_copy(&deployment).await,
        "rejoin" => bad_lines::rejoin(&deployment).await,
        "add" => bad_lines::added_member(&deployment).await,
        "reads" => routes::reads(&deployment).await,
        "failover" => leader_changes::killed_hosts(&mut deployment, rounds).await,
        "silence" => leader_changes::silent_region(&deployment).await,
        "switchover" => leader_changes::thin_switchovers(&deployment, rounds).await,
        "line" => routes::broken_line(&deployment, "one of three lines broken").await,
        "mesh" => {
            deployment.pgstead(&["mesh", "enable", "--network", "10.77.0.0/16"]).await?;
            routes::broken_line(&deployment, "the same with the mesh").await
        }
        "copy" => routes::near_copy(&deployment).await,
        _ => routes::hung_holder(&deployment).await,
    }
}
