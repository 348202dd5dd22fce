//! Measures the round-trip times from a joining host to the deployment's nodes, and warns if they are too long for the configured timing.

use futures::future::join_all;
use pgstead_api::backend::Peer;
use pgstead_types::timing::TimingConfig;
use pgstead_types::{NodeId, Tick};
use std::time::Duration;
use tokio::net::TcpStream;

/// The most nodes that `node join` measures. The daemon measures all nodes later.
const PEERS_MAX: usize = 16;
/// How often a slow handshake is repeated, because one slow handshake may be a lost packet or a busy host.
const ATTEMPTS: usize = 3;
/// The time limit for a connection. A node that is down delays `node join` by this much.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Returns a warning about the farthest node, if its round-trip time is too long for `timing`.
pub async fn warning(peers: &[Peer], me: NodeId, timing: &TimingConfig) -> Option<String> {
    let others = peers.iter().filter(|peer| peer.node != me).take(PEERS_MAX);
    let measured = join_all(others.map(async |peer| Some((round_trip(peer, timing).await?, &peer.host)))).await;
    let (took, host) = measured.into_iter().flatten().max()?;
    timing.check_round_trip(took).err().map(|why| format!("this host is too far from {host}: {why}"))
}

/// Measures the time of a TCP handshake, and repeats it only while the result is too long.
async fn round_trip(peer: &Peer, timing: &TimingConfig) -> Option<Duration> {
    let mut shortest = Duration::MAX;
    for _ in 0..ATTEMPTS {
        let begun = Tick::now();
        tokio::time::timeout(ANSWER_TIME_MAX, TcpStream::connect((peer.host.as_str(), peer.port))).await.ok()?.ok()?;
        shortest = shortest.min(Tick::now().since(begun));
        if timing.check_round_trip(shortest).is_ok() {
            break;
        }
    }
    Some(shortest)
}
