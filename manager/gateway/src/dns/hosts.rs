//! The addresses of nodes whose `host` is a name. They are looked up ahead of queries, so that no query waits for another DNS server.

use crate::routing_table::RouteTable;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A container gets a new address at each start. This equals the answers' TTL.
const LOOK_UP_EVERY: Duration = Duration::from_secs(5);

/// The hosts that were looked up. The list of a host is empty if no look-up has succeeded yet.
#[derive(Default)]
pub struct Hosts(pub BTreeMap<String, Vec<IpAddr>>);

impl Hosts {
    pub fn addresses(&self, host: &str) -> Vec<IpAddr> {
        host.parse().map_or_else(|_| self.0.get(host).cloned().unwrap_or_default(), |address| vec![address])
    }

    pub fn has_all_of(&self, table: &RouteTable) -> bool {
        table.network.directory.nodes.values().all(|node| self.0.contains_key(&node.host))
    }

    pub fn unresolved(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, addresses)| addresses.is_empty()).map(|(host, _)| host.as_str())
    }
}

fn hosts_of(table: &RouteTable) -> BTreeSet<&str> {
    table.network.directory.nodes.values().map(|node| node.host.as_str()).collect()
}

/// Keeps `hosts` current. It runs no timer while every host is an IP address.
pub async fn keep_resolved(mut routes: watch::Receiver<Arc<RouteTable>>, hosts: &watch::Sender<Hosts>) -> ! {
    loop {
        let table = routes.borrow_and_update().clone();
        let wanted = hosts_of(&table);
        hosts.send_modify(|hosts| hosts.0.retain(|host, _| wanted.contains(host.as_str())));
        // One at a time: a look-up takes one of the few threads that also resolve the members' hosts.
        for host in &wanted {
            let found = look_up(host).await;
            hosts.send_modify(|hosts| {
                let known = hosts.0.entry(host.to_string()).or_default();
                // A failed look-up keeps the last addresses.
                if !found.is_empty() {
                    *known = found;
                }
            });
        }
        let has_names = wanted.iter().any(|host| host.parse::<IpAddr>().is_err());
        let nodes = &table.network.directory.nodes;
        let has_other_nodes = |next: &Arc<RouteTable>| next.network.directory.nodes != *nodes;
        let changed = async { routes.wait_for(has_other_nodes).await.is_ok() };
        tokio::select! {
            true = changed => {}
            () = tokio::time::sleep(LOOK_UP_EVERY), if has_names => {}
            else => std::future::pending().await,
        }
    }
}

async fn look_up(host: &str) -> Vec<IpAddr> {
    let Ok(found) = tokio::net::lookup_host((host, 0)).await else { return Vec::new() };
    // Debian's /etc/hosts gives a host's own name the address 127.0.1.1, which is of no use to a client.
    let allows_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok();
    let found = found.map(|address| address.ip()).filter(|address| allows_loopback || !address.is_loopback());
    found.collect::<BTreeSet<_>>().into_iter().collect()
}
