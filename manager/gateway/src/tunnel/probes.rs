//! Probes the hosts whose line is down, directly and through another gateway, and the standbys of hosts whose daemon is silent.
//! Nothing runs while all lines are up.
//! The daemon's word that a peer reaches the host is up to a second old, so it cannot tell a broken line from a host that has just died.

use super::choice::{other_gateways, rank_bypasses, rank_serving};
use super::handshake::{Hop, dial, round_trip};
use super::header::Header;
use crate::connections::cuts::{Cuts, Verdict, lacks_daemon};
use crate::connections::member::{self, ConnectError};
use crate::routing_table::RouteTable;
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// The pause between two probes of one host.
const PAUSE: Duration = Duration::from_secs(1);
/// The kernel of a busy host answers a SYN well within this, beyond the round trips.
const SLACK: Duration = Duration::from_millis(200);
/// The longest wait for another gateway's own probe.
const ONWARD_MAX: Duration = Duration::from_secs(1);
/// The mesh needs up to 2 s to route around a broken line, and TCP then has to repeat its packets.
const MESH_GRACE: Duration = Duration::from_secs(5);

/// A host that has answered must miss this many probes in a row. The daemon's word may be old, and one lost SYN must end no session.
const MISSES_AFTER_ANSWER: u8 = 3;
/// A host is frozen only if this many of its standbys are silent, or all that it has.
const STANDBYS_ASKED: usize = 3;

type Routes = watch::Receiver<Arc<RouteTable>>;

/// Calls `publish` whenever the verdicts differ from those in the routes. Returns when the routes are gone.
pub async fn follow(mut routes: Routes, publish: impl Fn(&Cuts)) {
    let (found, mut verdicts) = watch::channel(Cuts::default());
    let (mut tasks, mut probing) = (JoinSet::new(), BTreeMap::<(NodeId, bool), AbortHandle>::new());
    loop {
        let table = routes.borrow_and_update().clone();
        let network = &table.network;
        let is_doubtful = |&(node, is_down): &(NodeId, bool)| {
            (is_down || lacks_daemon(network, node)) && other_gateways(network).any(|other| other == node)
        };
        let peers = network.lines.peers.keys().map(|node| (*node, network.lines.is_down(*node)));
        let doubtful: BTreeSet<(NodeId, bool)> = peers.filter(is_doubtful).collect();
        probing.retain(|key, task| {
            if !doubtful.contains(key) {
                task.abort();
            }
            doubtful.contains(key)
        });
        for &(node, is_down) in &doubtful {
            probing.entry((node, is_down)).or_insert_with(|| match is_down {
                true => tasks.spawn(probe_for_ever(routes.clone(), node, found.clone())),
                false => tasks.spawn(watch_standbys(routes.clone(), node, found.clone())),
            });
        }
        found.send_modify(|cuts| cuts.0.retain(|node, is| doubtful.contains(&(*node, *is != Verdict::Frozen))));
        let cuts = verdicts.borrow_and_update().still_down(network);
        if cuts != *table.cuts {
            publish(&cuts);
        }
        drop(table);
        tokio::select! {
            changed = routes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            _ = verdicts.changed() => {}
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// The number of probes that a host may still miss.
#[derive(Default)]
struct Steady(u8);

impl Steady {
    fn judge(&mut self, probed: Verdict) -> Verdict {
        self.0 = if probed == Verdict::Answers { MISSES_AFTER_ANSWER } else { self.0.saturating_sub(1) };
        if self.0 > 0 { Verdict::Answers } else { probed }
    }
}

async fn probe_for_ever(routes: Routes, node: NodeId, found: watch::Sender<Cuts>) {
    let (began, mut steady) = (Tick::now(), Steady::default());
    loop {
        let table = routes.borrow().clone();
        let has_mesh = table.network.directory.settings.has_mesh() && !table.is_edge();
        let waits_for_mesh = has_mesh && Tick::now().since(began) < MESH_GRACE;
        if !waits_for_mesh && find_needed_port(&table, node).is_some() {
            let verdict = steady.judge(probe(&table, node).await);
            if found.send_if_modified(|cuts| cuts.0.insert(node, verdict) != Some(verdict)) {
                let node = table.network.directory.nodes.get(&node).map(|node| node.name.as_str());
                tracing::info!(node, ?verdict, "probed a host whose network path is down");
            }
        }
        drop(table);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn watch_standbys(routes: Routes, node: NodeId, found: watch::Sender<Cuts>) {
    loop {
        let table = routes.borrow().clone();
        if !is_frozen(&table, node).await {
            found.send_if_modified(|cuts| cuts.0.remove(&node).is_some());
        } else if found.send_if_modified(|cuts| cuts.0.insert(node, Verdict::Frozen).is_none()) {
            let node = table.network.directory.nodes.get(&node).map(|node| node.name.as_str());
            tracing::warn!(node, "neither the daemon nor the standbys of a host answer; their sessions leave");
        }
        drop(table);
        tokio::time::sleep(PAUSE).await;
    }
}

/// The kernel of a frozen host accepts connections, so Postgres itself must answer. A refusal is an answer too.
async fn is_frozen(table: &RouteTable, node: NodeId) -> bool {
    let mut attempts = JoinSet::new();
    for cluster in table.clusters.values() {
        let Some(listed) = table.network.directory.clusters.get(&cluster.route.cluster) else { continue };
        let standby = cluster.route.replicas.iter().find(|standby| listed.members.get(&standby.member) == Some(&node));
        if let Some((standby, tls)) = standby.zip(cluster.tls.as_ref()).filter(|_| attempts.len() < STANDBYS_ASKED) {
            let standby = member::Member { endpoint: standby.clone(), tls: tls.client.clone() };
            attempts.spawn(async move {
                let _ = member::connect(&standby).await?.shutdown().await;
                Ok::<(), ConnectError>(())
            });
        }
    }
    let results = attempts.join_all().await;
    !results.is_empty() && results.iter().all(|result| matches!(result, Err(ConnectError::Silent { .. })))
}

/// A port on which the gateway of `node` listens, and which the firewalls let this one reach.
pub fn find_port(table: &RouteTable, node: NodeId) -> Option<u16> {
    let (directory, is_edge) = (&table.network.directory, table.is_edge());
    let mut clusters =
        directory.clusters.values().filter(|cluster| cluster.has_own_ports() && (cluster.on_edges || !is_edge));
    let own = clusters.find(|cluster| directory.listens_for(node, cluster)).map(|cluster| cluster.read_write_port);
    own.or(directory.settings.shared_port)
}

async fn probe(table: &RouteTable, node: NodeId) -> Verdict {
    let through_another = async {
        // An edge has no sessions of its own, so it needs no bypass.
        let gateways = match table.network.directory.has_workers() {
            _ if table.is_edge() => Vec::new(),
            true => {
                rank_serving(&table.network, &table.cuts, None).into_iter().filter(|keeper| *keeper != node).collect()
            }
            false => rank_bypasses(&table.network, &[vec![node]]),
        };
        let header = Header::Probe { node };
        for gateway in gateways {
            let Some(port) = find_port(table, gateway) else { continue };
            if dial(table, Hop { node: gateway, port }, &header, &[], ONWARD_MAX).await.is_ok() {
                return Verdict::Bypassed;
            }
        }
        Verdict::Silent
    };
    let (answers, otherwise) = tokio::join!(host_answers(table, node), through_another);
    if answers { Verdict::Answers } else { otherwise }
}

/// The port that this gateway needs on a host. A firewall may treat the members' ports and the gateways' ports differently.
fn find_needed_port(table: &RouteTable, node: NodeId) -> Option<u16> {
    let mut clusters = table.network.directory.clusters.values().filter(|_| !table.is_edge());
    let with_member = clusters.find(|cluster| cluster.members.values().any(|host| *host == node));
    with_member.map(|cluster| cluster.postgres_port).or_else(|| find_port(table, node))
}

/// Whether the host's kernel accepts or refuses a connection in time.
pub async fn host_answers(table: &RouteTable, node: NodeId) -> bool {
    let Some(port) = find_needed_port(table, node) else { return false };
    port_answers(table, node, port).await
}

pub async fn port_answers(table: &RouteTable, node: NodeId, port: u16) -> bool {
    let Some(listed) = table.network.directory.nodes.get(&node).filter(|listed| !listed.is_edge) else { return false };
    let connect = TcpStream::connect((listed.host.as_str(), port));
    match tokio::time::timeout(2 * round_trip(table, node) + SLACK, connect).await {
        Ok(Ok(_)) => true,
        Ok(Err(why)) => why.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Answers, Bypassed};
    use super::*;

    #[test]
    fn the_first_probe_counts_at_once_and_a_host_that_has_answered_may_miss_two() {
        let mut steady = Steady::default();
        let judged = [Bypassed, Answers, Bypassed, Answers, Bypassed, Bypassed, Bypassed].map(|one| steady.judge(one));
        assert_eq!(judged, [Bypassed, Answers, Answers, Answers, Answers, Answers, Bypassed]);
    }
}
