//! Resolves a webhook's host at each attempt, and checks every address. The caller connects only to the returned addresses, so a name
//! that changes its address after the check gains nothing.

use crate::tasks;
use futures::StreamExt;
use pgstead_types::Tick;
use pgstead_types::record::Record;
use pgstead_types::webhooks::destination::{Allowed, OwnHosts, check_address, check_url};
use pgstead_types::webhooks::url::WebhookUrl;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};

/// How long the addresses of the nodes' own names are reused.
const NAMES_KEPT: Duration = Duration::from_secs(60);
const NAME_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUPS_MAX: usize = 16;
/// One for each webhook, test and node's name at a time. The members' work needs the rest of the 512 blocking threads.
const THREADS_MAX: usize = 128;

static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

#[derive(Default)]
pub(super) struct Resolver {
    /// The last known addresses of the nodes and edges that have a host name, with the time of the last look-up.
    own_names: Mutex<BTreeMap<String, (Tick, Vec<IpAddr>)>>,
}

impl Resolver {
    pub(super) async fn resolve(
        &self,
        record: &Record,
        url: &WebhookUrl,
        allowed: Allowed,
    ) -> Result<Vec<SocketAddr>, String> {
        let mut own = self.own_hosts(record).await;
        check_url(url, allowed, &own).map_err(|forbidden| forbidden.to_string())?;
        let addresses = match url.address() {
            Some(address) => vec![SocketAddr::new(address, url.port)],
            None => addresses_of(url.host.clone(), url.port).await.ok_or("the URL's host name does not resolve")?,
        };
        own.addresses.extend(addresses.iter().filter(|to| is_of_this_host(**to)).map(SocketAddr::ip));
        for to in &addresses {
            check_address(*to, allowed, &own).map_err(|forbidden| forbidden.to_string())?;
        }
        Ok(addresses)
    }

    async fn own_hosts(&self, record: &Record) -> OwnHosts {
        let names: BTreeSet<String> =
            record.host_names().filter(|host| host.parse::<IpAddr>().is_err()).map(str::to_string).collect();
        let (mut known, now) = (self.own_names.lock().await, Tick::now());
        known.retain(|name, _| names.contains(name));
        let is_due = |name: &String| known.get(name).is_none_or(|(at, _)| now.since(*at) >= NAMES_KEPT);
        let due: Vec<String> = names.into_iter().filter(is_due).collect();
        let mut lookups = futures::stream::iter(due).map(look_up).buffer_unordered(LOOKUPS_MAX);
        while let Some((name, found)) = lookups.next().await {
            let (at, addresses) = known.entry(name).or_default();
            *at = now;
            if let Some(found) = found {
                *addresses = found;
            }
        }
        let mut own = record.own_hosts();
        own.addresses.extend(known.values().flat_map(|(_, addresses)| addresses));
        own
    }
}

async fn look_up(name: String) -> (String, Option<Vec<IpAddr>>) {
    let found = tokio::time::timeout(NAME_TIMEOUT, addresses_of(name.clone(), 0)).await;
    (name, found.ok().flatten().map(|found| found.iter().map(SocketAddr::ip).collect()))
}

async fn addresses_of(name: String, port: u16) -> Option<Vec<SocketAddr>> {
    on_thread(&THREADS, move || (name, port).to_socket_addrs().ok().map(Vec::from_iter)).await?
}

/// A look-up cannot be cancelled, so it keeps its permit after its caller has given up. Each replay of a webhook starts another one.
async fn on_thread<T: Send + 'static>(
    threads: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let permit = threads.acquire().await.ok()?;
    let thread = tasks::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    thread.await.ok()
}

/// Whether one of this host's interfaces has the address. Connecting a UDP socket only chooses a route, and sends nothing.
fn is_of_this_host(to: SocketAddr) -> bool {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| source.ip() == to.ip())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn an_abandoned_look_up_counts_until_it_ends() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(on_thread(&ONE, move || ended.recv()).now_or_never().is_none());
        assert_eq!(ONE.available_permits(), 0);
        drop(end);
        assert_eq!(on_thread(&ONE, || 7).await, Some(7));
    }
}
