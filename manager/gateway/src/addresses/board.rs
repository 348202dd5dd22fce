//! The facts that the keepers of shared addresses exchange with the rest of the gateway.

use super::fitness::{Subnet, Surroundings, Unfit};
use pgstead_types::ClusterId;
use pgstead_types::network::addresses::AddressesSeen;
use pgstead_types::network::lines::Lines;
use pgstead_types::routes::network::RouteNetwork;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// A duplicate of each client's socket, with the shared address that the client has dialled.
type Connections = Arc<Mutex<BTreeMap<RawFd, (IpAddr, OwnedFd)>>>;

#[derive(Default)]
pub struct Board {
    /// For the daemon's report.
    pub seen: watch::Sender<AddressesSeen>,
    connections: Connections,
    daemon: Mutex<Daemon>,
}

#[derive(Default)]
struct Daemon {
    is_connected: bool,
    /// Whether the last search for each cluster's leader since the daemon left has succeeded.
    leaders_found: BTreeMap<ClusterId, bool>,
}

/// Keeps a client's connection on the board. Drop it with the connection.
pub struct Tracked(Connections, RawFd);

impl Drop for Tracked {
    fn drop(&mut self) {
        lock(&self.0).remove(&self.1);
    }
}

impl Board {
    /// `None` for a client that has dialled the host's own address.
    pub fn track(&self, network: &RouteNetwork, stream: &TcpStream) -> Option<Tracked> {
        let shared = &network.directory.settings.addresses;
        if shared.is_empty() {
            return None;
        }
        let dialled = stream.local_addr().ok()?.ip().to_canonical();
        shared.values().find(|shared| shared.address == dialled)?;
        let socket = stream.as_fd().try_clone_to_owned().ok()?;
        let key = socket.as_raw_fd();
        lock(&self.connections).insert(key, (dialled, socket));
        Some(Tracked(self.connections.clone(), key))
    }

    /// Disconnects the clients of an address that leaves this host. Their transactions would hold locks until TCP's keepalive gives up.
    pub(super) fn disconnect(&self, address: IpAddr) {
        for (_, socket) in lock(&self.connections).values().filter(|(dialled, _)| *dialled == address) {
            // It fails only if the client has left already.
            let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
        }
    }

    pub fn on_daemon_connected(&self) {
        *lock(&self.daemon) = Daemon { is_connected: true, leaders_found: BTreeMap::new() };
    }

    pub fn on_daemon_lost(&self) {
        lock(&self.daemon).is_connected = false;
    }

    pub fn on_leader_found(&self, cluster: ClusterId) {
        self.note_search(cluster, true);
    }

    pub fn on_leader_missed(&self, cluster: ClusterId) {
        self.note_search(cluster, false);
    }

    fn note_search(&self, cluster: ClusterId, is_found: bool) {
        let mut daemon = lock(&self.daemon);
        if !daemon.is_connected {
            daemon.leaders_found.insert(cluster, is_found);
        }
    }

    /// Whether this gateway is cut off from the deployment, so that it must not attract clients.
    pub fn is_isolated(&self, network: &RouteNetwork) -> bool {
        self.surroundings(network, None).isolation().is_some()
    }

    /// The reason why clients are better off at another gateway.
    pub fn trouble(&self, network: &RouteNetwork) -> Option<Unfit> {
        self.surroundings(network, None).trouble()
    }

    pub(super) fn surroundings<'a>(&self, network: &'a RouteNetwork, subnet: Option<Subnet>) -> Surroundings<'a> {
        static UNKNOWN: LazyLock<Lines> = LazyLock::new(Lines::default);
        let lines = if self.has_daemon() { &network.lines } else { &*UNKNOWN };
        Surroundings { network, lines, subnet, has_dead_routes: self.has_dead_routes() }
    }

    /// Without the daemon, the lines in the routes are out of date.
    pub fn has_daemon(&self) -> bool {
        lock(&self.daemon).is_connected
    }

    /// Whether the daemon is gone, and the routes that it left have led clients to no leader.
    pub(super) fn has_dead_routes(&self) -> bool {
        let daemon = lock(&self.daemon);
        !daemon.leaders_found.is_empty() && daemon.leaders_found.values().all(|is_found| !is_found)
    }
}

/// No change under these locks can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_dead_only_without_the_daemon_and_without_any_leader() {
        let (board, app, shop) = (Board::default(), ClusterId::from_u128(1), ClusterId::from_u128(2));
        board.on_daemon_connected();
        board.on_leader_missed(app);
        assert!(!board.has_dead_routes(), "a failover");
        board.on_daemon_lost();
        assert!(!board.has_dead_routes(), "a daemon's restart");
        board.on_leader_missed(app);
        assert!(board.has_dead_routes());
        board.on_leader_found(shop);
        assert!(!board.has_dead_routes(), "one cluster is still served");
        board.on_leader_missed(shop);
        board.on_daemon_connected();
        assert!(!board.has_dead_routes());
    }
}
