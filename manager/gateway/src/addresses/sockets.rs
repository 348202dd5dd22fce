//! The listening sockets on shared addresses. They are bound all the time, so an address serves from the moment it arrives.

use crate::routing_table::{RouteTable, Service};
use rustix::net::sockopt;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket};

/// The kernel lowers it to `net.core.somaxconn`. All clients of a shared address reconnect at once when it moves.
const BACKLOG: u32 = 4096;

/// What a listening socket serves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Served {
    pub service: Service,
    /// The same port on the gateway's own host. Sessions compare it with the routes, to notice that a port has changed its cluster.
    pub own_address: String,
    /// Set for a socket on a shared address.
    pub shared: Option<SocketAddr>,
}

/// The sockets for some addresses of the gateway's own host: each address that the table has, and its port on every shared address.
pub fn calc_sockets(table: &RouteTable, own: &[String]) -> BTreeMap<String, Served> {
    let mut sockets = BTreeMap::new();
    for own_address in own.iter().filter(|address| table.network.on_shared_host(address).is_none()) {
        let Some(service) = table.ports.service_at(own_address) else { continue };
        let port = own_address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let served = Served { service, own_address: own_address.clone(), shared: None };
        for shared in table.network.shared_hosts().filter_map(|host| Some(SocketAddr::new(host, port?))) {
            sockets.insert(shared.to_string(), Served { shared: Some(shared), ..served.clone() });
        }
        sockets.insert(served.own_address.clone(), served);
    }
    sockets
}

impl Served {
    pub async fn bind(&self) -> std::io::Result<TcpListener> {
        let Some(address) = self.shared else { return TcpListener::bind(&self.own_address).await };
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        // Linux applies this option to IPv6 sockets too.
        sockopt::set_ip_freebind(&socket, true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    }
}
