//! Tests with a TCP connection whether a peer's daemon can be reached inside the mesh, and outside of it.
//!
//! Probes do not show that rules, firewalls and the translation let TCP through. The source port of a check decides its way at both ends.

use super::pair::Reached;
use pgstead_types::network::mesh::{INSIDE_CHECK_PORT, OUTSIDE_CHECK_PORT, PathHealth};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpSocket;

/// Long enough for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// `health` is that of the pair's path.
pub async fn check(local: Ipv4Addr, daemon: SocketAddr, health: PathHealth) -> Reached {
    let tries = match health {
        PathHealth::Healthy => 2,
        PathHealth::Silent => 1,
        // A handshake would get through, and WAL would not.
        PathHealth::DropsLargePackets => 0,
    };
    for _ in 0..tries {
        if connects((local, INSIDE_CHECK_PORT).into(), daemon).await {
            return Reached::Inside;
        }
    }
    if connects_outside(local, daemon).await { Reached::OnlyOutside } else { Reached::Nowhere }
}

pub async fn connects_outside(local: Ipv4Addr, daemon: SocketAddr) -> bool {
    connects((local, OUTSIDE_CHECK_PORT).into(), daemon).await
}

async fn connects(from: SocketAddr, to: SocketAddr) -> bool {
    let connect = async {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        // Closing sends a reset. In TIME_WAIT, the same addresses and ports could not be used again.
        rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
        socket.bind(from)?;
        socket.connect(to).await
    };
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_)))
}
