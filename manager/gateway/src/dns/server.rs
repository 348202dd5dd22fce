//! Owns the two sockets for DNS: binds them when the routes ask for it, reports their state, and passes them on in a handover.
//!
//! They are apart from the listeners for clients, because a taken DNS port must not make the gateway unhealthy.

use super::hosts::{Hosts, keep_resolved};
use super::transport::{Source, serve_tcp, serve_udp};
use crate::addresses::Board;
use crate::processes::Stage;
use crate::routing_table::RouteTable;
use pgstead_types::network::dns::DnsSeen;
use pgstead_types::routes::network::RouteNetwork;
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

const BIND_RETRY: Duration = Duration::from_secs(1);
/// How long the first queries stay in the socket's queue while the hosts are looked up. Without addresses they would fail.
const FIRST_LOOK_UP_WAIT: Duration = Duration::from_millis(500);
/// The most hosts that a report names.
const NAMED_MAX: usize = 8;

pub struct DnsServer {
    routes: watch::Receiver<Arc<RouteTable>>,
    board: Arc<Board>,
    sockets: Mutex<Option<Arc<Sockets>>>,
    seen: watch::Sender<Option<DnsSeen>>,
}

struct Sockets {
    listen: SocketAddr,
    udp: UdpSocket,
    tcp: TcpListener,
}

/// The names of the sockets in a handover. A build without DNS closes sockets whose names it does not know.
fn handover_names(listen: SocketAddr) -> [String; 2] {
    ["udp", "tcp"].map(|protocol| format!("dns {protocol} {listen}"))
}

impl DnsServer {
    pub fn new(routes: watch::Receiver<Arc<RouteTable>>, board: Arc<Board>) -> Self {
        Self { routes, board, sockets: Mutex::default(), seen: watch::Sender::default() }
    }

    /// `None` while this process is not meant to serve DNS.
    pub fn seen(&self) -> watch::Receiver<Option<DnsSeen>> {
        self.seen.subscribe()
    }

    /// Duplicates the sockets for the next gateway process.
    pub fn copy_sockets(&self) -> io::Result<Vec<(String, OwnedFd)>> {
        let Some(sockets) = self.sockets().clone() else { return Ok(Vec::new()) };
        let copies = [sockets.udp.as_fd().try_clone_to_owned()?, sockets.tcp.as_fd().try_clone_to_owned()?];
        Ok(handover_names(sockets.listen).into_iter().zip(copies).collect())
    }

    /// Takes its sockets out of those of the previous gateway process. A handover wraps every descriptor as a `TcpListener`.
    pub fn inherit(&self, inherited: &mut BTreeMap<String, TcpListener>) {
        let Some(listen) = self.wanted() else { return };
        let [Some(udp), Some(tcp)] = handover_names(listen).map(|name| inherited.remove(&name)) else { return };
        match udp.into_std().and_then(|udp| UdpSocket::from_std(OwnedFd::from(udp).into())) {
            Ok(udp) => *self.sockets() = Some(Arc::new(Sockets { listen, udp, tcp })),
            Err(why) => tracing::warn!(%why, "cannot use the previous gateway's socket for DNS; will bind a new one"),
        }
    }

    /// Serves while the process is in the stage `Serving`.
    pub async fn run(&self, mut stage: watch::Receiver<Stage>) -> ! {
        let _ = stage.wait_for(|stage| *stage != Stage::Starting).await;
        let retired = async { stage.wait_for(|stage| *stage == Stage::Retired).await.is_ok() };
        tokio::select! {
            true = retired => {}
            never = self.follow_routes() => match never {},
        }
        self.close();
        pending().await
    }

    async fn follow_routes(&self) -> ! {
        let mut routes = self.routes.clone();
        loop {
            let wanted = self.wanted();
            let changed = async { routes.wait_for(|table| table.network.dns_listen != wanted).await.is_ok() };
            tokio::select! {
                true = changed => {}
                never = self.serve(wanted) => match never {},
            }
            self.close();
        }
    }

    async fn serve(&self, listen: Option<SocketAddr>) -> ! {
        let Some(listen) = listen else { pending().await };
        let sockets = self.ensure_bound(listen).await;
        tracing::info!(%listen, "answers DNS queries");
        let hosts = watch::Sender::new(Hosts::default());
        let source = Source { routes: self.routes.clone(), hosts: hosts.subscribe(), board: self.board.clone() };
        let answering = async {
            let (table, mut hosts) = (self.routes.borrow().clone(), hosts.subscribe());
            let looked_up = async { hosts.wait_for(|hosts| hosts.has_all_of(&table)).await.is_ok() };
            let _ = tokio::time::timeout(FIRST_LOOK_UP_WAIT, looked_up).await;
            drop(table);
            tokio::select! {
                never = serve_udp(&sockets.udp, &source) => never,
                never = serve_tcp(&sockets.tcp, &source) => never,
            }
        };
        tokio::select! {
            never = answering => never,
            never = keep_resolved(self.routes.clone(), &hosts) => never,
            never = self.keep_reported(listen, hosts.subscribe()) => never,
        }
    }

    async fn ensure_bound(&self, listen: SocketAddr) -> Arc<Sockets> {
        let inherited = self.sockets().take().filter(|sockets| sockets.listen == listen);
        let sockets = match inherited {
            Some(inherited) => inherited,
            None => Arc::new(self.bind(listen).await),
        };
        *self.sockets() = Some(sockets.clone());
        sockets
    }

    /// Tries until both sockets are bound.
    async fn bind(&self, listen: SocketAddr) -> Sockets {
        loop {
            let why = match tokio::try_join!(UdpSocket::bind(listen), TcpListener::bind(listen)) {
                Ok((udp, tcp)) => return Sockets { listen, udp, tcp },
                Err(why) => why,
            };
            if self.report(DnsSeen { address: listen, bind_error: Some(why.to_string()), unresolved: Vec::new() }) {
                tracing::warn!(%listen, %why, "cannot listen for DNS queries; will try again");
            }
            tokio::time::sleep(BIND_RETRY).await;
        }
    }

    async fn keep_reported(&self, listen: SocketAddr, mut hosts: watch::Receiver<Hosts>) -> ! {
        loop {
            let seen = calc_seen(listen, &self.routes.borrow(), &hosts.borrow_and_update());
            self.report(seen);
            if hosts.changed().await.is_err() {
                pending::<!>().await;
            }
        }
    }

    /// Returns whether the state is new.
    fn report(&self, seen: DnsSeen) -> bool {
        self.seen.send_if_modified(|held| held.replace(seen) != *held)
    }

    fn close(&self) {
        *self.sockets() = None;
        self.seen.send_if_modified(|held| held.take().is_some());
    }

    fn wanted(&self) -> Option<SocketAddr> {
        self.routes.borrow().network.dns_listen
    }

    fn sockets(&self) -> MutexGuard<'_, Option<Arc<Sockets>>> {
        self.sockets.lock().expect("nothing panics while it holds the sockets")
    }
}

fn calc_seen(listen: SocketAddr, table: &RouteTable, hosts: &Hosts) -> DnsSeen {
    let ip = calc_public_address(listen.ip(), &table.network, hosts);
    let unresolved = hosts.unresolved().take(NAMED_MAX).map(str::to_string).collect();
    DnsSeen { address: SocketAddr::new(ip, listen.port()), bind_error: None, unresolved }
}

/// The address that resolvers ask. The node's `host` stands for a wildcard, and for the node's `listen` address behind a 1:1 NAT.
fn calc_public_address(listen: IpAddr, network: &RouteNetwork, hosts: &Hosts) -> IpAddr {
    let own = network.own_node().map(|node| hosts.addresses(&node.host)).unwrap_or_default();
    let public = match listen.is_unspecified() {
        true => own.iter().find(|address| listen.is_ipv6() || address.is_ipv4()),
        false if own.contains(&listen) || network.listen_host.parse() != Ok(listen) => None,
        false => own.iter().find(|address| address.is_ipv6() == listen.is_ipv6()),
    };
    public.copied().unwrap_or(listen)
}

#[cfg(test)]
mod tests {
    use super::super::testing::network;
    use super::*;

    #[test]
    fn resolvers_get_the_host_of_a_node_behind_nat_or_with_a_wildcard() {
        let network = RouteNetwork { listen_host: "192.168.0.5".into(), ..network() };
        let asked =
            |listen: &str| calc_public_address(listen.parse().unwrap(), &network, &Hosts::default()).to_string();
        assert_eq!(["192.168.0.5", "0.0.0.0", "127.0.0.1"].map(asked), ["10.0.0.1", "10.0.0.1", "127.0.0.1"]);
    }
}
