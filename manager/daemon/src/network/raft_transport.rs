//! Sends Raft's messages to other nodes as `POST /internal/raft`. The peer's `consensus` computes the reply.
//! The witness has a route and a connection of its own.

use super::peers::{Lane, PeerAddress, Peers};
use super::witness;
use futures::FutureExt;
use futures::future::BoxFuture;
use pgstead_consensus::{RaftAddress, RaftCall, RaftReply, RaftRpc, Timing, Transport, TransportError};
use pgstead_types::NodeId;
use pgstead_types::timing::TimingConfig;
use std::time::Duration;

pub struct RaftTransport {
    pub peers: Peers,
}

pub fn raft_timing(config: &TimingConfig) -> Timing {
    Timing {
        heartbeat: Duration::from_millis(config.raft_heartbeat_ms),
        election_min: Duration::from_millis(config.raft_election_ms_min),
        election_max: Duration::from_millis(config.raft_election_ms_max),
        round_trip_max: config.round_trip_max(),
    }
}

fn failed(why: impl ToString) -> TransportError {
    TransportError { why: why.to_string() }
}

impl Transport for RaftTransport {
    fn round_trip(&self, to: NodeId) -> Duration {
        self.peers.round_trips().to(to).unwrap_or_default()
    }

    fn call(
        &self,
        to: NodeId,
        address: &RaftAddress,
        rpc: RaftRpc,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        let peers = self.peers.clone();
        let to = PeerAddress { node: to, host: address.host.clone(), port: address.port };
        async move {
            if matches!(rpc.call, RaftCall::Witness(_)) {
                return peers.ask(&to, witness::RAFT.within(timeout), &rpc).await.map_err(failed);
            }
            let body = serde_json::to_vec(&rpc).map_err(failed)?;
            let answer = peers.post_json(&to, Lane::Raft, "/internal/raft", body, timeout).await.map_err(failed)?;
            if !answer.status().is_success() {
                return Err(failed(format!("answered {}", answer.status())));
            }
            serde_json::from_slice(answer.body()).map_err(failed)
        }
        .boxed()
    }
}
