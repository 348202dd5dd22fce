//! Runs a keeper for each shared address of the routes, and reports their states. It has no timer while there is no address.

use super::board::Board;
use super::election::PROBE_EVERY;
use super::keeper::{Keeper, Situation};
use crate::processes::Stage;
use crate::routing_table::RouteTable;
use pgstead_types::Tick;
use pgstead_types::network::addresses::{AddressKind, AddressSeen, AddressState};
use pgstead_types::routes::network::RouteNetwork;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The kernel answers in microseconds. A lost answer must not cost more than one renewal.
const ROUND_DEADLINE: Duration = Duration::from_secs(1);

type Listening = BTreeMap<String, Result<(), String>>;

#[derive(Clone)]
pub struct Inputs {
    pub board: Arc<Board>,
    pub routes: watch::Receiver<Arc<RouteTable>>,
    pub stage: watch::Receiver<Stage>,
    /// Whether each socket is bound, by its address.
    pub listening: watch::Receiver<Listening>,
}

#[derive(Clone, PartialEq, Eq)]
struct Wanted {
    name: String,
    address: IpAddr,
    kind: AddressKind,
}

struct Running {
    wanted: Wanted,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// Runs until `stop` returns. A process that still accepts clients then gives its addresses up.
pub async fn keep_all(mut inputs: Inputs, stop: impl Future) {
    let (mut running, mut stop) = (Vec::new(), pin!(stop));
    loop {
        let table = inputs.routes.borrow_and_update().clone();
        // The API has checked them already, but a loopback or multicast address must never reach a device.
        let all = table.network.directory.settings.addresses.iter().filter(|(_, one)| one.check().is_ok());
        let wanted = all.map(|(name, one)| Wanted { name: name.clone(), address: one.address, kind: one.kind });
        running = ensure(running, wanted.collect(), &inputs).await;
        drop(table);
        tokio::select! {
            _ = &mut stop => break,
            changed = inputs.routes.changed() => if changed.is_err() { break },
        }
    }
    ensure(running, Vec::new(), &inputs).await;
}

/// Old keepers end before new ones start, because an address may have changed only its name or its kind.
async fn ensure(running: Vec<Running>, wanted: Vec<Wanted>, inputs: &Inputs) -> Vec<Running> {
    let (mut kept, ended): (Vec<_>, Vec<_>) = running.into_iter().partition(|one| wanted.contains(&one.wanted));
    for Running { wanted, stop, task } in ended {
        drop(stop);
        let _ = task.await;
        inputs.board.seen.send_if_modified(|seen| seen.remove(&wanted.name).is_some());
    }
    for wanted in wanted {
        if !kept.iter().any(|one| one.wanted == wanted) {
            let (stop, stopped) = oneshot::channel();
            kept.push(Running { task: tokio::spawn(keep(wanted.clone(), inputs.clone(), stopped)), wanted, stop });
        }
    }
    kept
}

async fn keep(wanted: Wanted, mut inputs: Inputs, mut stopped: oneshot::Receiver<()>) {
    let mut keeper = Keeper::new(wanted.address, wanted.kind);
    loop {
        let began = Tick::now();
        if *inputs.stage.borrow_and_update() == Stage::Serving {
            let seen = run_round(&mut keeper, wanted.address, &mut inputs).await;
            report(&inputs.board, &wanted.name, seen);
        } else {
            let _ = timeout(ROUND_DEADLINE, keeper.watch(&inputs.board)).await;
        }
        let due = async {
            // No flood of frames or routes makes rounds more frequent than this.
            tokio::time::sleep((began + PROBE_EVERY).since(Tick::now())).await;
            tokio::select! {
                () = keeper.due(began) => {}
                Ok(()) = inputs.routes.changed() => {}
                Ok(()) = inputs.stage.changed() => {}
            }
        };
        tokio::select! {
            () = due => {}
            _ = &mut stopped => break,
        }
    }
    if *inputs.stage.borrow() != Stage::Serving {
        return;
    }
    match timeout(ROUND_DEADLINE, keeper.release(&inputs.board)).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(()) => tracing::info!(name = wanted.name, "no longer keeps the shared address"),
        Err(why) => tracing::warn!(name = wanted.name, %why, "cannot remove the shared address; it expires in 3 s"),
    }
}

async fn run_round(keeper: &mut Keeper, address: IpAddr, inputs: &mut Inputs) -> AddressSeen {
    let network = inputs.routes.borrow_and_update().network.clone();
    let (can_listen, port_error) = check_ports(&network, &inputs.listening.borrow(), address);
    let situation = Situation { network: &network, board: &inputs.board, can_listen };
    let (state, reason) = match timeout(ROUND_DEADLINE, keeper.keep(&situation)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(why)) => (AddressState::Failed, Some(why.to_string())),
        Err(_) => (AddressState::Failed, Some("the kernel did not answer within 1 s".to_string())),
    };
    AddressSeen { state, reason, port_error }
}

/// Returns whether the gateway can serve on the address, and the first port that it cannot bind there. One taken port is no reason to
/// withdraw: it may be taken on every host.
fn check_ports(network: &RouteNetwork, listening: &Listening, address: IpAddr) -> (bool, Option<String>) {
    let has_own_sockets = network.shared_hosts().any(|host| host == address);
    let host = has_own_sockets.then_some(address);
    let sockets = || listening.iter().filter(|(socket, _)| network.on_shared_host(socket).map(|at| at.ip()) == host);
    let error = sockets().find_map(|(socket, state)| Some(format!("{socket}: {}", state.as_ref().err()?)));
    (error.is_none() || sockets().any(|(_, state)| state.is_ok()), error.filter(|_| has_own_sockets))
}

fn report(board: &Board, name: &str, seen: AddressSeen) {
    board.seen.send_if_modified(|all| {
        let is_new = all.get(name) != Some(&seen);
        if is_new {
            tracing::info!(name, state = seen.state.as_str(), reason = seen.reason, "a shared address has changed");
            all.insert(name.to_string(), seen);
        }
        is_new
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::network::addresses::SharedAddress;

    #[test]
    fn only_an_address_without_any_port_cannot_serve() {
        let address = IpAddr::from([192, 0, 2, 10]);
        let check = |listen_host: &str, sockets: &[(&str, bool)]| {
            let mut network = RouteNetwork { listen_host: listen_host.into(), ..RouteNetwork::default() };
            let shared = SharedAddress { address, kind: AddressKind::Anycast, names: Vec::new() };
            network.directory.settings.addresses.insert("db".into(), shared);
            let state =
                |(socket, is_bound): &(&str, bool)| (socket.to_string(), is_bound.then_some(()).ok_or("taken".into()));
            check_ports(&network, &sockets.iter().map(state).collect(), address)
        };
        let taken = Some("192.0.2.10:1: taken".to_string());
        assert_eq!(check("10.0.0.1", &[]), (true, None));
        assert_eq!(check("10.0.0.1", &[("192.0.2.10:1", false), ("192.0.2.10:2", true)]), (true, taken.clone()));
        assert_eq!(check("10.0.0.1", &[("192.0.2.10:1", false), ("10.0.0.1:1", true)]), (false, taken));
        assert_eq!(check("0.0.0.0", &[("0.0.0.0:1", false)]), (false, None), "the own port has its own finding");
    }
}
