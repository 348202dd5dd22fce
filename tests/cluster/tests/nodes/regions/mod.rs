//! Real nodes in several regions, each in a network namespace of its own, with lines that have delay and can break.

mod addresses;
mod bad_lines;
mod copies;
mod detours;
mod edges;
mod failovers;
mod home;
mod lines;
mod mesh;
mod names;
mod reads;
mod traffic;
mod witness;

use crate::support::{Bed, LONG_LEASE, with_own_network};
use pgstead_cluster_tests::{Setup, Wan};
use std::sync::Arc;

/// Runs a test with one joined node for each letter of `nodes`, in the region of that name. There is no cluster yet.
fn in_regions(nodes: &str, test: impl AsyncFnOnce(Bed, Arc<Wan>) -> anyhow::Result<()> + Send) -> anyhow::Result<()> {
    in_prepared_regions(nodes, async |mut bed, wan| {
        bed.found_and_join().await?;
        test(bed, wan).await
    })
}

/// Like [`in_regions`], but only the nodes' configuration files exist.
fn in_prepared_regions(
    nodes: &str,
    test: impl AsyncFnOnce(Bed, Arc<Wan>) -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    let setup = Setup { nodes: nodes.len(), config: LONG_LEASE.to_string(), ..Setup::default() }.with_short_waits();
    with_own_network(
        || Wan::enter(nodes),
        async |wan: Arc<Wan>| test(Bed::prepared(Setup { wan: Some(wan.clone()), ..setup }).await?, wan).await,
    )
}
