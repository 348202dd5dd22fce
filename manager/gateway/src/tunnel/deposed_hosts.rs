//! Probes the host of a leader that has just been deposed, for the clients that this gateway has passed to that host's gateway. If the
//! host is silent, it cannot end their sessions. The pings would show that only after the failover, and a worker pings few hosts.

use super::probes::{find_port, port_answers};
use crate::routing_table::RouteTable;
use pgstead_types::NodeId;
use pgstead_types::network::directory::{Directory, DirectoryCluster};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;

/// One lost SYN must end no session, so a second probe follows the first after this time.
const SECOND_PROBE_AFTER: Duration = Duration::from_millis(50);
/// A passage that misses a host beyond this many still has the pings.
const UNREAD_MAX: usize = 256;

/// Names each host that has failed these probes.
pub type SilentHosts = broadcast::Sender<NodeId>;

pub fn silent_hosts() -> SilentHosts {
    broadcast::channel(UNREAD_MAX).0
}

/// Probes nothing while no client is passed on. Returns when the routes are gone.
pub async fn follow(mut routes: watch::Receiver<Arc<RouteTable>>, silent: SilentHosts) {
    let mut before = routes.borrow_and_update().network.clone();
    let (mut tasks, mut probed) = (JoinSet::new(), BTreeSet::<NodeId>::new());
    loop {
        tokio::select! {
            changed = routes.changed() => if changed.is_err() { return },
            Some(Ok(node)) = tasks.join_next() => {
                probed.remove(&node);
            }
        }
        let table = routes.borrow_and_update().clone();
        let old = std::mem::replace(&mut before, table.network.clone());
        if silent.receiver_count() == 0 {
            continue;
        }
        for node in calc_deposed(&old.directory, &table.network.directory) {
            if probed.insert(node) {
                tasks.spawn(probe(table.clone(), node, silent.clone()));
            }
        }
    }
}

/// The hosts of the leaders whose epoch has ended between the two directories, without a planned change.
fn calc_deposed(old: &Directory, new: &Directory) -> BTreeSet<NodeId> {
    let host = |was: &DirectoryCluster, is: &DirectoryCluster| {
        was.members
            .get(&was.last_leader?)
            .copied()
            .filter(|_| is.epoch > was.epoch && is.change.is_none() && was.change.is_none())
    };
    let changed = new.clusters.changed_since(&old.clusters);
    changed.filter_map(|id| host(old.clusters.get(&id)?, new.clusters.get(&id)?)).collect()
}

async fn probe(table: Arc<RouteTable>, node: NodeId, silent: SilentHosts) -> NodeId {
    let Some(port) = find_port(&table, node) else { return node };
    let second = async {
        tokio::time::sleep(SECOND_PROBE_AFTER).await;
        port_answers(&table, node, port).await
    };
    if tokio::join!(port_answers(&table, node, port), second) == (false, false) {
        tracing::info!(%node, "the host of a deposed leader is silent");
        silent.send(node).ok();
    }
    node
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{ClusterId, Epoch, MemberId};

    #[test]
    fn only_the_host_of_a_leader_whose_epoch_has_ended_is_probed() {
        let directory = |epoch: u64, leader: u128| {
            let members = [1, 2].map(|n| (MemberId::from_u128(n), NodeId::from_u128(n))).into();
            let last_leader = Some(MemberId::from_u128(leader));
            let cluster = DirectoryCluster { epoch: Epoch(epoch), members, last_leader, ..Default::default() };
            let mut directory = Directory::default();
            directory.clusters.insert(ClusterId::from_u128(1), cluster);
            directory
        };
        assert_eq!(calc_deposed(&directory(4, 1), &directory(5, 2)), BTreeSet::from([NodeId::from_u128(1)]));
        assert!(calc_deposed(&directory(5, 1), &directory(5, 2)).is_empty());
        assert!(calc_deposed(&Directory::default(), &directory(5, 2)).is_empty());
    }
}
