//! Opens a tunnel, from either end. It takes three round trips: TCP, TLS, and the header with its confirmation.
//! The client's first bytes travel with the header, and the answer to them with the confirmation.

use super::header::Header;
use crate::connections::sockets;
use crate::protocol::startup::tunnel_request;
use crate::routing_table::RouteTable;
use crate::tls::gateways;
use crate::tls::stream::TlsStream;
use pgstead_types::NodeId;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The one byte with which the last gateway takes a tunnel. To refuse, it closes the connection.
const CONFIRMATION: u8 = b'Y';
/// The longest round trip that pgstead supports. It stands in for one that is not measured.
const ROUND_TRIP_UNKNOWN: Duration = Duration::from_millis(300);
/// The kernel repeats a lost SYN after 1 s.
const ONE_LOST_PACKET: Duration = Duration::from_millis(1200);

/// Another node's gateway, and the port of a cluster there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hop {
    pub node: NodeId,
    pub port: u16,
}

pub fn round_trip(table: &RouteTable, node: NodeId) -> Duration {
    table.network.round_trip(node).unwrap_or(ROUND_TRIP_UNKNOWN)
}

/// Returns when the other gateway has confirmed. `work` is the time that it may take for that.
pub async fn dial(
    table: &RouteTable,
    hop: Hop,
    header: &Header,
    first_bytes: &[u8],
    work: Duration,
) -> io::Result<TlsStream> {
    let signer = table.signer().ok_or_else(no_key)?;
    let (host, root_pem) = find(table, hop.node)?;
    let patience = 3 * round_trip(table, hop.node) + ONE_LOST_PACKET;
    let opening = async {
        let mut socket = TcpStream::connect((host, hop.port)).await?;
        sockets::ensure_alive_checked(&socket, &sockets::SESSION)?;
        socket.write_all(&tunnel_request(table.network.here)).await?;
        gateways::connect(socket, signer, root_pem).await
    };
    let mut tunnel = tokio::time::timeout(patience, opening).await??;
    let confirmed = async {
        tunnel.write_all(&[&header.encode()?[..], first_bytes].concat()).await?;
        tunnel.flush().await?;
        tunnel.read_u8().await
    };
    match tokio::time::timeout(patience + work, confirmed).await?? {
        CONFIRMATION => Ok(tunnel),
        _ => Err(io::Error::other("the gateway gave an unknown answer")),
    }
}

/// Checks that the caller is the gateway of `caller`, and reads its header. The caller of this function sets the deadline.
pub async fn answer(table: &RouteTable, socket: TcpStream, caller: NodeId) -> io::Result<(TlsStream, Header)> {
    if table.is_edge() {
        return Err(io::Error::other("an edge takes no tunnels"));
    }
    let signer = table.signer().ok_or_else(no_key)?;
    let mut tunnel = gateways::accept(socket, signer, find(table, caller)?.1).await?;
    let header = Header::read(&mut tunnel).await?;
    Ok((tunnel, header))
}

pub async fn confirm(tunnel: &mut TlsStream) -> io::Result<()> {
    tunnel.write_all(&[CONFIRMATION]).await?;
    tunnel.flush().await
}

/// A node's host and root.
fn find(table: &RouteTable, node: NodeId) -> io::Result<(&str, &str)> {
    let listed = table.network.directory.nodes.get(&node);
    let found = listed.and_then(|listed| Some((listed.host.as_str(), listed.root_pem.as_deref()?)));
    found.ok_or_else(|| io::Error::other("the other node or its key is not in this gateway's routes"))
}

fn no_key() -> io::Error {
    io::Error::other("this node's key is not recorded yet")
}
