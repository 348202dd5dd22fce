//! Keeps the kernel's filter of isolated members' connections in line with the record. The filter stays while the daemon is down.

mod destinations;

use super::filter_rules;
use super::surroundings::Runtimes;
use super::wireguard::{self, DeviceChanges};
use crate::error_chain::chain;
use crate::host::command::{self, ToolError};
use crate::host::files;
use crate::tasks;
use futures::future::OptionFuture;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::Record;
use pgstead_types::spec::clients::Network;
use pgstead_types::spec::{Destination, DestinationHost};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// Names are resolved and the filter is loaded again this often. A firewall's reload may have flushed it.
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// A start of Postgres waits at most this long for a new name.
const FIRST_LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
/// The C library asks the next name server only after 5 s.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(30);
const DNS_PORT: u16 = 53;

/// The destinations of each uid.
type Wanted = BTreeMap<u32, BTreeSet<Destination>>;
type Addresses = BTreeMap<String, BTreeSet<IpAddr>>;

#[derive(Clone)]
pub struct Egress {
    consensus: Consensus<TokioRuntime>,
    runtimes: Runtimes,
    loaded: Arc<Mutex<Loaded>>,
    /// Keeps [`Known`] across restarts of the daemon.
    file: PathBuf,
}

struct Loaded {
    wanted: Option<Wanted>,
    known: Known,
    saved: Known,
    has_wg_failed: bool,
}

/// The last answers of the resolver and of `wg`. A failure of either must not cut a standby from its leader.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Known {
    addresses: Addresses,
    wireguard_ports: BTreeSet<u16>,
}

impl Loaded {
    async fn list_wireguard_ports(&mut self) {
        let listed = wireguard::configured_ports().await;
        let had_failed = std::mem::replace(&mut self.has_wg_failed, listed.is_err());
        match listed {
            Ok(ports) => self.known.wireguard_ports = ports,
            Err(_) if had_failed => {}
            Err(error) => tracing::error!(error = %chain(&error), "this node {}", wireguard::UNLISTED),
        }
    }
}

impl Egress {
    pub fn new(consensus: Consensus<TokioRuntime>, runtimes: Runtimes, file: PathBuf) -> Self {
        let known: Known = files::read_json(&file).ok().flatten().unwrap_or_default();
        let loaded = Loaded { wanted: Some(Wanted::new()), saved: known.clone(), known, has_wg_failed: false };
        Self { consensus, runtimes, loaded: Arc::new(Mutex::new(loaded)), file }
    }

    fn calc_wanted(&self, record: &Record) -> Wanted {
        let isolated = record.held_on(self.consensus.node()).filter_map(|(cluster, _)| {
            Some((
                self.runtimes.users().user(cluster.user?).ok()?.uid,
                destinations::calc_destinations(record, cluster),
            ))
        });
        isolated.collect()
    }

    /// Returns when the filter has the record's current destinations. An isolated Postgres starts only after that.
    pub async fn ensure(&self) -> Result<(), ToolError> {
        let mut loaded = self.loaded.lock().await;
        let wanted = self.calc_wanted(&self.consensus.record());
        if loaded.wanted.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let found = resolve(
            names_in(&wanted).filter(|name| !loaded.known.addresses.contains_key(*name)),
            FIRST_LOOKUP_TIME_MAX,
        )
        .await;
        loaded.known.addresses.extend(found);
        self.load(&mut loaded, wanted).await
    }

    async fn renew(&self) -> Result<(), ToolError> {
        let wanted = || self.calc_wanted(&self.consensus.record());
        // A slow resolver must delay neither this load nor, by holding the lock, a start.
        self.load(&mut *self.loaded.lock().await, wanted()).await?;
        let found = resolve(names_in(&wanted()), LOOKUP_TIME_MAX).await;
        let mut loaded = self.loaded.lock().await;
        if found.iter().all(|(name, addresses)| loaded.known.addresses.get(name) == Some(addresses)) {
            return Ok(());
        }
        loaded.known.addresses.extend(found);
        self.load(&mut loaded, wanted()).await
    }

    async fn load(&self, loaded: &mut Loaded, wanted: Wanted) -> Result<(), ToolError> {
        let names: BTreeSet<&String> = names_in(&wanted).collect();
        loaded.known.addresses.retain(|name, _| names.contains(name));
        loaded.list_wireguard_ports().await;
        let tunnels = wireguard::held_among(&loaded.known.wireguard_ports, |uid| wanted.contains_key(&uid));
        let name_servers = name_servers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
        let allowed = wanted.iter().map(|(uid, destinations)| {
            let dns = name_servers.iter().map(|address| (Network::from(*address), Some(DNS_PORT)));
            (*uid, destinations.iter().flat_map(|one| networks_of(one, &loaded.known.addresses)).chain(dns).collect())
        });
        let table = format!("pgstead_{}", self.consensus.node().short());
        let script = filter_rules::render(&table, &allowed.collect(), &tunnels);
        // If this call is cancelled, the filter may be the old one or the new one.
        loaded.wanted = None;
        command::network_tool("nft", &["--file", "-"], &script).await?;
        loaded.wanted = Some(wanted);
        if loaded.saved != loaded.known {
            let (file, known) = (self.file.clone(), loaded.known.clone());
            // The next load tries again after a failure.
            if let Ok(Ok(())) = tasks::spawn_blocking(move || files::write_json(&file, &known)).await {
                loaded.saved = loaded.known.clone();
            }
        }
        Ok(())
    }

    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let (mut watched, mut last_failure, mut is_due) = (self.consensus.watch_record(), None, false);
        let mut devices = None;
        loop {
            let wanted = self.calc_wanted(&watched.get());
            // Without the subscription, the next renewal finds a new device.
            devices = (!wanted.is_empty()).then(|| devices.or_else(|| DeviceChanges::subscribe().ok())).flatten();
            let work = async {
                let done = if is_due { self.renew().await } else { self.ensure().await };
                let failure = done.err().map(|error| chain(&error));
                if let Some(error) = failure.as_ref().filter(|_| failure != last_failure) {
                    tracing::error!(%error, "cannot load the filter for the connections of isolated clusters");
                }
                last_failure = failure;
                match wanted.is_empty() && last_failure.is_none() {
                    true => std::future::pending().await,
                    false => tokio::time::sleep(RENEW_EVERY).await,
                }
            };
            // A change of the record does not wait for a slow resolver.
            is_due = tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = watched.wait_until(|next| self.calc_wanted(next) != wanted) => match changed {
                    Ok(_) => false,
                    Err(_) => return,
                },
                Some(()) = OptionFuture::from(devices.as_ref().map(DeviceChanges::changed)) => true,
                () = work => true,
            };
        }
    }
}

fn names_in(wanted: &Wanted) -> impl Iterator<Item = &String> {
    wanted.values().flatten().filter_map(|destination| match &destination.host {
        DestinationHost::Name(name) => Some(name),
        DestinationHost::Network(_) => None,
    })
}

fn networks_of(destination: &Destination, addresses: &Addresses) -> Vec<(Network, Option<u16>)> {
    match &destination.host {
        DestinationHost::Network(network) => vec![(*network, destination.port)],
        DestinationHost::Name(name) => {
            addresses.get(name).into_iter().flatten().map(|address| ((*address).into(), destination.port)).collect()
        }
    }
}

/// A name that does not resolve is left out.
async fn resolve(names: impl Iterator<Item = &String>, limit: Duration) -> Addresses {
    let look_up = |name: String| async move {
        let found = tokio::time::timeout(limit, tokio::net::lookup_host((name.clone(), 0))).await;
        Some((name, found.ok()?.ok()?.map(|found| found.ip()).collect()))
    };
    let names: BTreeSet<String> = names.cloned().collect();
    futures::future::join_all(names.into_iter().map(look_up)).await.into_iter().flatten().collect()
}

fn name_servers(resolv_conf: &str) -> Vec<IpAddr> {
    let address =
        |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.split('%').next()?.parse().ok();
    resolv_conf.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_read_with_and_without_a_zone() {
        let found =
            name_servers("# nameserver 10.0.0.9\nsearch lan\nnameserver\t10.0.0.1\r\nnameserver fe80::1%eth0\n");
        assert_eq!(found, ["10.0.0.1", "fe80::1"].map(|text| text.parse::<IpAddr>().unwrap()));
    }
}
