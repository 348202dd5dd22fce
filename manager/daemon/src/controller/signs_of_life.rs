//! One node's part in an inquiry about a silent host: it asks that host's daemon and Postgres, and reads its own WAL receivers.
//! Any sign of life, and any doubt, ends the inquiry.

use crate::member_state::instances::Instances;
use crate::network::calls::{Call, Declined};
use crate::network::peers::{Lane, PeerAddress, Peers};
use crate::network::pulses::SILENCE_MAX;
use crate::tasks;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_core::{Witness, leader_replaceable_early};
use pgstead_types::report::{PostgresSeen, Upstream};
use pgstead_types::{MemberId, NodeId, Tick};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The answer names the standbys that have heard nothing. `None` if the host lives, or may live.
pub const LISTEN: Call<Question, Option<Vec<Witness>>> = Call::new("/internal/listen", SILENCE_MAX);

/// A timer that fires this late shows that this process has stalled. The other host may have stalled for the same reason.
pub(super) const LATE_MAX: Duration = Duration::from_millis(50);
/// The window grows by this many round trips. A probe takes two.
pub(super) const ROUND_TRIPS: u32 = 4;
/// The window is cut into steps, and every second one begins with a probe. Each probe is a new connection, so losses are independent.
const STEPS: u32 = 10;
/// The most addresses of one host name that are probed.
const ADDRESSES_MAX: usize = 4;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Question {
    pub node: NodeId,
    pub window_ms: u64,
}

/// A standby on this node that streams directly from a leader on the silent host.
struct Stream {
    standby: MemberId,
    upstream: Upstream,
    port: u16,
}

#[derive(Clone)]
pub struct Listener {
    pub consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
    pub instances: Instances,
}

impl Listener {
    pub async fn answer(&self, caller: NodeId, question: Question) -> Result<Option<Vec<Witness>>, Declined> {
        if !self.consensus.membership().voters.contains(&caller) {
            return Err("only a voter may ask about a silent host".to_string().into());
        }
        Ok(self.listen(caller, question).await)
    }

    pub(super) async fn listen(&self, caller: NodeId, Question { node, window_ms }: Question) -> Option<Vec<Witness>> {
        let (begun, record, me) = (Tick::now(), self.consensus.record(), self.consensus.node());
        // A node that is cut off for a lock-out must not be contacted.
        self.peers.keys().check_id(node).ok()?;
        let daemon = PeerAddress::from(record.nodes.get(&node).filter(|_| node != me)?);
        // The caller is in the silent host's region.
        let round_trip = self.peers.round_trips().to(node).or_else(|| self.peers.round_trips().to(caller));
        let window = Duration::from_millis(window_ms).min(SILENCE_MAX) + round_trip.unwrap_or_default() * ROUND_TRIPS;
        let mut streams = Vec::new();
        for (cluster, member) in record.clusters_on(me) {
            if let Some(leader) = leader_replaceable_early(cluster)
                && leader.node == node
                && cluster.relay_of(member.id).is_none()
            {
                let upstream = Upstream::of(leader.id, cluster.epoch);
                streams.push(Stream { standby: member.id, upstream, port: cluster.ports.postgres });
            }
        }
        self.probe_in_vain(&daemon, &streams, window).await?;
        let receivers = join_all(streams.iter().map(|stream| self.receiver_silence(stream))).await;
        let mut witnesses = Vec::new();
        for (stream, silence) in streams.iter().zip(receivers) {
            match silence {
                Some(silence) if silence < window => return None,
                Some(_) => witnesses.push((stream.standby, stream.upstream.epoch)),
                None => {}
            }
        }
        (!self.peers.pulses().is_heard_since(node, begun)).then_some(witnesses)
    }

    /// `Some` if nothing has answered for the whole window, and this process has run throughout.
    async fn probe_in_vain(&self, daemon: &PeerAddress, streams: &[Stream], window: Duration) -> Option<()> {
        // A silent name server must not pass for a silent host.
        let found = timeout(LATE_MAX, tokio::net::lookup_host((daemon.host.clone(), daemon.port))).await.ok()?.ok()?;
        let addresses: Vec<SocketAddr> = found.take(ADDRESSES_MAX).collect();
        let mut signs = FuturesUnordered::<BoxFuture<'_, bool>>::new();
        for step in 0..STEPS {
            match step {
                0 => signs.push(self.peers.ping(daemon, Lane::Api).boxed()),
                3 => signs.push(self.peers.ping(daemon, Lane::Ping).boxed()),
                _ => {}
            }
            // One Postgres that answers proves the host alive, so the number of probes does not grow with the clusters.
            if step % 2 == 0 && !streams.is_empty() {
                let port = streams[step as usize / 2 % streams.len()].port;
                for address in &addresses {
                    signs.push(postgres_may_live(SocketAddr::new(address.ip(), port)).boxed());
                }
            }
            let due = Tick::now() + window / STEPS;
            let any_sign = async {
                loop {
                    match signs.next().await {
                        Some(true) => return,
                        Some(false) => {}
                        None => std::future::pending::<()>().await,
                    }
                }
            };
            if timeout(window / STEPS, any_sign).await.is_ok() || Tick::now().since(due) > LATE_MAX {
                return None;
            }
        }
        Some(())
    }

    /// The time since the standby's last message from its leader. `None` if it is no standby of that leader, or is slow to say.
    async fn receiver_silence(&self, stream: &Stream) -> Option<Duration> {
        let instance = self.instances.get(stream.standby).ok()?;
        // In a task, so that the time limit does not interrupt a statement on the member's connection.
        let probe = tasks::spawn(async move { instance.probe().await });
        let PostgresSeen::Standby(standby) = timeout(2 * LATE_MAX, probe).await.ok()?.ok()? else { return None };
        let silence = standby.receiver.map_or(Duration::MAX, |receiver| Duration::from_millis(receiver.silent_ms));
        (standby.upstream == Some(stream.upstream)).then_some(silence)
    }
}

/// Opens a connection and ends it without a byte. The postmaster must fork a backend, which closes its end and logs no error. Returns false
/// if a router says that the host is unreachable, and never returns while the host is silent or its processes stand still.
async fn postgres_may_live(address: SocketAddr) -> bool {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.shutdown().await?;
        stream.read_u8().await
    };
    let is_unreachable =
        |error: io::Error| matches!(error.kind(), ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable);
    !exchange.await.is_err_and(is_unreachable)
}
