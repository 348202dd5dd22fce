//! The task that divides the host after each measurement. `pgstead_agent::fair_shares` decides. This task tells the gateway, and each
//! member's task applies its own grant.

use super::cgroups::Groups;
use super::share::may_throttle;
use super::traffic::Traffic;
use crate::error_chain::chain;
use crate::gateway::health::GatewayHealth;
use crate::storage::Pools;
use crate::tasks;
use pgstead_agent::fair_shares::{Amounts, Host, Resource, Shares, Tenant};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::resources::{Figures, NodeUsage, Permille};
use pgstead_types::{Bytes, ClusterId, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// An older measurement counts as a gap. This is shorter than the life of a rate in the gateway.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(6);

pub struct Divider {
    pub consensus: Consensus<TokioRuntime>,
    pub usage: watch::Receiver<Arc<NodeUsage>>,
    pub gateway: GatewayHealth,
    pub storage: Pools,
    pub groups: Groups,
    pub shares: watch::Sender<Shares>,
}

impl Divider {
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let has_network_rate = self.usage.borrow().capacity.network_rate.is_some();
        if !has_network_rate && !self.groups.exist() {
            return;
        }
        let (mut traffic, mut protected) = (Traffic::default(), Bytes(0));
        loop {
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                Ok(()) = self.usage.changed() => {}
                () = tokio::time::sleep(MEASUREMENT_AGE_MAX) => {}
            }
            let shares = self.decide(&traffic);
            self.shares.send_replace(shares.clone());
            if has_network_rate {
                let rates = self.calc_gateway_rates(&shares);
                traffic.note(self.gateway.limit_bytes(&rates).await, Tick::now());
            }
            let total = Bytes(shares.grants.values().map(|grant| grant.protected_memory.0).sum());
            if total != protected {
                let groups = self.groups.clone();
                match tasks::spawn_blocking(move || groups.ensure_protected(total)).await {
                    Ok(Ok(true)) => protected = total,
                    Ok(Err(error)) => {
                        tracing::debug!(error = %chain(&error), "the members' page cache is not protected")
                    }
                    // The first member may not have made the parent cgroup yet.
                    Ok(Ok(false)) | Err(_) => {}
                }
            }
        }
    }

    fn decide(&self, traffic: &Traffic) -> Shares {
        let (usage, now) = (self.usage.borrow().clone(), Tick::now());
        let before = self.shares.borrow();
        let next = before.decide_next(&calc_host(&usage, traffic, now), &self.tenants(&usage, traffic), now);
        if next.contended() != before.contended() {
            tracing::info!(contended = ?next.contended(), "the contended resources of this host have changed");
        }
        next
    }

    fn tenants(&self, usage: &NodeUsage, traffic: &Traffic) -> BTreeMap<ClusterId, Tenant> {
        let (record, mut tenants) = (self.consensus.record(), BTreeMap::new());
        for (cluster, member) in record.clusters_on(self.consensus.node()) {
            let (short, long) = usage.members.get(&member.id).map(|used| (used.short, used.long)).unwrap_or_default();
            let reserved = cluster.reservation_of(member.id);
            // A leader gets more CPU only after its standbys.
            let cpu = reserved.cpu.min(cluster.cpu_of(member.id).unwrap_or_default());
            // On a shared file system, throttled writes would stall the journal, and with it the standbys of other clusters.
            let has_own_file_system = self.storage.limits_size(member.volume);
            let tenant = Tenant {
                weight: cluster.spec.share_weight().into(),
                reserved: Amounts([cpu.0.into(), reserved.memory.0, 0, 0]),
                recent: amounts(&short),
                sustained: amounts(&long),
                written: bytes(short.disk_write),
                may_limit_writes: has_own_file_system && cluster.leadership.leader() == Some(member.id),
            };
            tenants.insert(cluster.id, tenant);
        }
        for (id, rates) in &traffic.rates {
            let weight = record.clusters.get(id).map_or(1, |cluster| u32::from(cluster.spec.share_weight()));
            let tenant = tenants.entry(*id).or_insert(Tenant { weight, ..Tenant::default() });
            tenant.recent[Resource::Network] = rates.recent;
            tenant.sustained[Resource::Network] = rates.sustained;
        }
        tenants
    }

    fn calc_gateway_rates(&self, shares: &Shares) -> BTreeMap<ClusterId, Bytes> {
        let record = self.consensus.record();
        let rates = shares.grants.iter().filter_map(|(id, grant)| Some((*id, grant.network_rate?)));
        rates.filter(|(id, _)| record.clusters.get(id).is_some_and(may_throttle)).collect()
    }
}

fn bytes(figure: Option<Bytes>) -> u64 {
    figure.map_or(0, |bytes| bytes.0)
}

/// A missing figure counts as no use. The member then keeps its plain part, and takes nothing from a neighbour's.
fn amounts(used: &Figures) -> Amounts {
    Amounts([used.cpu.map_or(0, |cpus| cpus.0.into()), bytes(used.memory), bytes(used.disk()), 0])
}

fn calc_host(usage: &NodeUsage, traffic: &Traffic, now: Tick) -> Host {
    let (capacity, host) = (usage.capacity, usage.host.short);
    let percent = |wait: Option<Permille>| wait.map_or(0, |wait| u64::from(wait.0).div_ceil(10));
    let pressure = Amounts([percent(host.cpu_wait), percent(host.memory_wait), percent(host.disk_wait), 0]);
    // Replication and all other traffic come first, with a tenth of the line to grow into. Clients keep a quarter in any case.
    let line = bytes(capacity.network_rate);
    let other = bytes(host.network).saturating_sub(traffic.rates.values().map(|rates| rates.recent).sum());
    let for_clients = (line - line / 10).saturating_sub(other).max(line / 4);
    Host {
        capacity: Amounts([capacity.cpu.0.into(), capacity.memory.0, bytes(capacity.disk_rate), for_clients]),
        pressure_percent: (now.since(usage.at) < MEASUREMENT_AGE_MAX).then_some(pressure),
    }
}
