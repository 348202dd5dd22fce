//! Keeps this node's tunnels: one loop sends and receives probes, and another applies their result to the kernel.
//! They are apart so that a slow program or disk never delays a probe.

use super::checks;
use super::device::{Extent, Wanted};
use super::handle::{Mesh, Part};
use super::own::Own;
use super::setup::device_name;
use super::tunnels::Tunnels;
use crate::host::mesh_config::PROBE_PORT;
use pgstead_types::network::mesh::MTU_RANGE;
use pgstead_types::{Tick, WallTime};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

const PROBE_EVERY: Duration = Duration::from_millis(100);
/// How soon a lost device is noticed. Looking for it starts no program.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const REPAIR_EVERY: Duration = Duration::from_secs(5);

/// Ends at once on a node without `[mesh]`, after removing what an earlier configuration has left.
pub(super) async fn keep_tunnels(mesh: Mesh) {
    if mesh.config.mesh.is_none() {
        return mesh.remove_device().await;
    }
    let own = loop {
        match mesh.find_own().await {
            Some(own) => break own,
            None => sleep(REPAIR_EVERY).await,
        }
    };
    let mut plans = mesh.plans.subscribe();
    loop {
        let issued = plans.borrow_and_update().clone();
        let Some(plan) = issued.including(mesh.me, &own.offer).cloned() else {
            mesh.remove_device().await;
            let _ = plans.changed().await;
            continue;
        };
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PROBE_PORT)).await;
        let trouble =
            socket.as_ref().err().map(|error| format!("cannot use UDP port {PROBE_PORT} for probes: {error}"));
        mesh.note(Part::Probes, trouble);
        let Ok(socket) = socket else {
            sleep(REPAIR_EVERY).await;
            continue;
        };
        let saved = mesh.device.lock().await.saved().cloned();
        // Start from the saved plan, so that a peer that has changed since then loses its state.
        let (before, steering) = saved.map(|saved| (saved.issued.plan, saved.steering)).unwrap_or_default();
        let mut tunnels = Tunnels::new(mesh.me, before.unwrap_or_else(|| plan.clone()), &steering, session());
        tunnels.on_plan(&plan);
        let (sender, wanted) = watch::channel(Wanted { issued, local: own.local, steering: tunnels.steering() });
        tokio::join!(probe(&mesh, &own, socket, tunnels, sender), apply(&mesh, &own, wanted));
        let mut seen = mesh.seen();
        seen.tunnels.clear();
        seen.faults.clear();
    }
}

fn session() -> u64 {
    WallTime::now().0.cast_unsigned()
}

/// Ends when the plan no longer has this node.
async fn probe(mesh: &Mesh, own: &Own, socket: UdpSocket, mut tunnels: Tunnels, wanted: watch::Sender<Wanted>) {
    let mut plans = mesh.plans.subscribe();
    plans.mark_changed();
    let mut rounds = interval(PROBE_EVERY);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (device, mut is_bound) = (device_name(mesh.me), false);
    let mut message = vec![0; usize::from(*MTU_RANGE.end())];
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            Ok(()) = plans.changed() => {
                let issued = plans.borrow_and_update().clone();
                let Some(plan) = issued.including(mesh.me, &own.offer) else { return };
                tunnels.on_plan(plan);
                wanted.send_replace(Wanted { issued, local: own.local, steering: tunnels.steering() });
            }
            received = socket.recv_from(&mut message), if is_bound => {
                if let Ok((length, SocketAddr::V4(source))) = received {
                    tunnels.on_datagram(*source.ip(), &message[..length], Tick::now());
                }
            }
            Some(Ok((peer, reached))) = running.join_next() => tunnels.on_checked(peer, reached, Tick::now()),
            _ = rounds.tick() => {
                is_bound = bind_to(&socket, &device, is_bound);
                let now = Tick::now();
                for (address, probe) in tunnels.next_round(now).into_iter().filter(|_| is_bound) {
                    // Sending fails for a peer that has no endpoint yet. That is silence like any other.
                    let _ = socket.try_send_to(&probe, (address, PROBE_PORT).into());
                }
                // Without the device, a check would leave by the ordinary route and prove nothing.
                for (peer, daemon, health) in if is_bound { tunnels.begin_checks(now) } else { Vec::new() } {
                    let local = own.local;
                    running.spawn(async move { (peer, checks::check(local, daemon, health).await) });
                }
                publish(mesh, &tunnels, &wanted, now);
            }
        }
    }
}

/// Admits only packets that WireGuard has authenticated. It is repeated, because a device that was created again has another index.
fn bind_to(socket: &UdpSocket, device: &str, was_bound: bool) -> bool {
    let is_bound = socket.bind_device(Some(device.as_bytes())).is_ok();
    // Until now, datagrams could come from anywhere.
    while is_bound && !was_bound && socket.try_recv_from(&mut [0]).is_ok() {}
    is_bound
}

fn publish(mesh: &Mesh, tunnels: &Tunnels, wanted: &watch::Sender<Wanted>, now: Tick) {
    let steering = tunnels.steering();
    wanted.send_if_modified(|wanted| {
        for (node, to) in steering.iter().filter(|(node, to)| wanted.steering.get(*node) != Some(*to)) {
            tracing::info!(%node, relay = ?to.relay, through_mesh = to.carries_traffic, "the way to a node has changed");
        }
        std::mem::replace(&mut wanted.steering, steering) != wanted.steering
    });
    let mut seen = mesh.seen();
    seen.tunnels = tunnels.seen();
    seen.faults = tunnels.lasting_faults(now);
}

/// Ends when the probes have ended.
async fn apply(mesh: &Mesh, own: &Own, mut wanted: watch::Receiver<Wanted>) {
    let mut repaired_at = Tick::default();
    wanted.mark_changed();
    let mut has_failed = false;
    loop {
        let has_changed = match timeout(LOOK_EVERY, wanted.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_)) => return,
            Err(_) => false,
        };
        let mut device = mesh.device.lock().await;
        let extent = if Tick::now().since(repaired_at) >= REPAIR_EVERY { Extent::Everything } else { Extent::Changes };
        if extent == Extent::Everything {
            repaired_at = Tick::now();
        } else if !has_changed && (has_failed || device.exists()) {
            continue;
        }
        let state = wanted.borrow_and_update().clone();
        let ensured = device.ensure(own, &state, extent).await;
        has_failed = ensured.is_err();
        mesh.note(Part::Device, ensured.err().map(|why| format!("{why:#}")));
    }
}
