//! Forwards a cancel request to the gateway that issued its key. A cancel is a new connection, so a router or a detour can take it elsewhere.
//! The key's tag may fit several nodes. Each of them gets the cancel, and only the issuer knows the secret.

use super::choice::other_gateways;
use super::handshake::{Hop, dial};
use super::header::Header;
use super::probes::find_port;
use crate::connections::cancel::{NodeTag, SESSION_DEADLINE};
use crate::protocol::startup::CancelKey;
use crate::routing_table::RouteTable;
use pgstead_types::Tick;
use pgstead_types::network::directory::DirectoryCluster;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;

/// A cancel needs no login, and each forward costs two gateways a TLS handshake. Further cancels are dropped.
const PER_SECOND_MAX: u32 = 200;
/// A gateway that does not answer holds each of them for seconds.
const UNDER_WAY_MAX: usize = 256;

pub struct CancelForwarder {
    /// The start of the present second, and the forwards in it.
    counted: Mutex<(Tick, u32)>,
    under_way: Semaphore,
}

impl Default for CancelForwarder {
    fn default() -> Self {
        Self { counted: Mutex::new((Tick::now(), 0)), under_way: Semaphore::new(UNDER_WAY_MAX) }
    }
}

impl CancelForwarder {
    fn try_count(&self, now: Tick) -> bool {
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        if now.since(counted.0) >= Duration::from_secs(1) {
            *counted = (now, 0);
        }
        counted.1 = counted.1.saturating_add(1);
        if counted.1 == PER_SECOND_MAX + 1 {
            tracing::warn!(
                "more than {PER_SECOND_MAX} cancel requests in a second are for other gateways; dropping some"
            );
        }
        counted.1 <= PER_SECOND_MAX
    }

    /// Returns when the other gateways have dealt with the cancel, because its client may then send the next statement.
    /// `dialled` is the cluster whose port the client has dialled.
    pub async fn forward(&self, table: &RouteTable, dialled: Option<&DirectoryCluster>, key: &CancelKey) {
        let header = &Header::Cancel { id: key.pid, secret: key.secret.clone() };
        let issuers = other_gateways(&table.network).filter(|node| NodeTag::of(*node) == NodeTag::of_session(key.pid));
        let port_at = |node| match dialled {
            Some(cluster) => table.network.directory.serves(node, cluster).then_some(cluster.read_write_port),
            None => find_port(table, node),
        };
        let hops = issuers.filter_map(|node| Some(Hop { node, port: port_at(node)? }));
        let forwards: Vec<_> = hops.map(|hop| self.forward_to(table, hop, header)).collect();
        futures::future::join_all(forwards).await;
    }

    async fn forward_to(&self, table: &RouteTable, hop: Hop, header: &Header) {
        let Ok(_permit) = self.under_way.try_acquire() else { return };
        if !table.cuts.is_silent(hop.node)
            && self.try_count(Tick::now())
            && let Err(why) = dial(table, hop, header, &[], SESSION_DEADLINE).await
        {
            tracing::info!(node = %hop.node, %why, "cannot forward a cancel request to another gateway");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwards_are_limited_in_each_second() {
        let (forwarder, now) = (CancelForwarder::default(), Tick::now());
        for second in 1..3 {
            let passed = (0..1000).filter(|_| forwarder.try_count(now + Duration::from_secs(second))).count();
            assert_eq!(passed, PER_SECOND_MAX as usize);
        }
    }
}
