//! A client that this gateway has passed to another one. It copies the bytes, and reads none of them.

use super::handshake::{Hop, dial};
use super::header::Header;
use crate::connections::admission::Admitted;
use crate::connections::{client, sockets};
use crate::routing_table::RouteTable;
use crate::tls::stream::TlsStream;
use pgstead_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;

pub struct Passage {
    pub client: TcpStream,
    pub tunnel: TlsStream,
    pub last_gateway: NodeId,
    pub _slot: Admitted,
}

/// Tries the gateways in order. A repeat is safe, because the client has had no answer yet, so no login has finished.
pub async fn dial_first(
    table: &RouteTable,
    hops: &[Hop],
    header: &Header,
    first_bytes: &[u8],
) -> Option<(NodeId, TlsStream)> {
    for hop in hops {
        match dial(table, *hop, header, first_bytes, Duration::ZERO).await {
            Ok(tunnel) => return Some((hop.node, tunnel)),
            Err(why) => {
                let node = table.network.directory.nodes.get(&hop.node).map(|node| node.name.as_str());
                tracing::info!(node, port = hop.port, %why, "another gateway did not take a client");
            }
        }
    }
    None
}

impl Passage {
    /// Returns when the last gateway has closed the tunnel, its host is silent, or `stopped` returns.
    pub async fn run(
        self: Box<Self>,
        mut routes: watch::Receiver<Arc<RouteTable>>,
        mut silent_hosts: broadcast::Receiver<NodeId>,
        stopped: impl Future<Output = ()>,
    ) {
        let Self { mut client, mut tunnel, last_gateway, _slot } = *self;
        let is_cut = {
            let (mut requests, mut to_client) = client.split();
            let (mut answers, mut to_gateway) = tokio::io::split(&mut tunnel);
            let upwards = async {
                let _ = tokio::io::copy(&mut requests, &mut to_gateway).await;
                let _ = to_gateway.shutdown().await;
                // The last gateway may still have an error for the client.
                std::future::pending::<()>().await;
            };
            let cut = async {
                let is_lost = |table: &Arc<RouteTable>| {
                    table.cuts.is_silent(last_gateway) || !table.network.directory.nodes.contains_key(&last_gateway)
                };
                routes.wait_for(is_lost).await.is_ok()
            };
            let is_silent = async {
                loop {
                    match silent_hosts.recv().await {
                        Ok(node) if node == last_gateway => break true,
                        Ok(_) | Err(RecvError::Lagged(_)) => {}
                        Err(RecvError::Closed) => break false,
                    }
                }
            };
            tokio::select! {
                _ = tokio::io::copy(&mut answers, &mut to_client) => false,
                () = upwards => false,
                () = stopped => false,
                is_cut = cut => is_cut,
                is_silent = is_silent => is_silent,
            }
        };
        if is_cut {
            tracing::info!(node = %last_gateway, "cut a session, because its last gateway is unreachable");
            // After an ordinary close, the kernel would deliver a waiting COMMIT when the line heals, long after the client has moved on.
            sockets::reset(tunnel.into_socket());
        }
        client::close(&mut client).await;
    }
}
