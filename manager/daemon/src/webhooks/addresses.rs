//! Resolves a webhook's host at each attempt, and checks every address. The caller connects only to the returned addresses, so a name
//! that changes its address after the check gains nothing.

use futures::StreamExt;
use pgstead_types::Tick;
use pgstead_types::record::Record;
use pgstead_types::webhooks::destination::{Allowed, OwnHosts, check_address, check_url};
use pgstead_types::webhooks::url::WebhookUrl;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::Mutex;

/// How long the addresses of the nodes' own names are reused.
const NAMES_KEPT: Duration = Duration::from_secs(60);
const NAME_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUPS_MAX: usize = 16;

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
        let found = lookup_host((url.host.as_str(), url.port)).await;
        let addresses: Vec<SocketAddr> =
            found.map_err(|_| "the URL's host name does not resolve".to_string())?.collect();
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
    let found = tokio::time::timeout(NAME_TIMEOUT, lookup_host((name.clone(), 0))).await;
    (name, found.ok().and_then(Result::ok).map(|found| found.map(|address| address.ip()).collect()))
}

/// Whether one of this host's interfaces has the address. Connecting a UDP socket only chooses a route, and sends nothing.
fn is_of_this_host(to: SocketAddr) -> bool {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| source.ip() == to.ip())
}
