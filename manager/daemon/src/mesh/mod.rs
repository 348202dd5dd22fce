//! The WireGuard mesh: one device on each node, which carries pgstead's TCP connections and sends them around a broken line.
//!
//! `plan` is what the record says. `pair` and `tunnels` decide from probes, `setup` turns the result into routes, and `device` applies them.
//! No promise, lease or election depends on the mesh: it only moves packets.

mod change_over;
mod checks;
mod device;
mod exchange;
mod faults;
mod handle;
mod kernel;
mod own;
mod pair;
mod plan;
mod probe;
mod run;
mod setup;
mod tunnels;

pub use exchange::{Exchange, OFFER, STATE};
pub use handle::Mesh;

use crate::network::peers::PeerAddress;
use crate::network::reachability::Reachability;
use tokio::sync::watch;

/// Runs the mesh's tasks until the daemon stops. They sleep while the mesh is not used. The device stays afterwards.
pub async fn run(
    exchange: Exchange,
    reachability: Reachability,
    joined_by: Vec<PeerAddress>,
    mut stop: watch::Receiver<bool>,
) {
    let tunnels = run::keep_tunnels(exchange.mesh.clone());
    let all = futures::future::join3(tunnels, exchange.follow(reachability, joined_by), change_over::run(&exchange));
    tokio::select! {
        () = crate::stop_signal::stopped(&mut stop) => {}
        _ = all => {}
    }
}
