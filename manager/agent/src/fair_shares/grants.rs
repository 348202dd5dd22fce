//! Decides each cluster's CPU weight, protected memory and rates from the latest measurements. Rates exist only under contention.

use super::amounts::Resource::{Cpu, Disk, Memory, Network};
use super::amounts::{Amounts, Resource, scale};
use super::division::{Claim, divide, split};
use pgstead_types::{Bytes, ClusterId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A resource is contended if processes wait for it during more than this part of the time.
const PRESSURE_PERCENT: u64 = 10;
/// Contention ends after this long without a sign of it. A load that comes in waves keeps its limits in between.
const CALM_TIME: Duration = Duration::from_secs(30);
/// The kernel reports no pressure for the network, so contention begins at this use.
const NETWORK_FULL_PERCENT: u64 = 90;
/// Below this use, waiting for a disk is only its latency. While a rate binds, [`DEMAND_PERCENT`] keeps the use above this.
const BUSY_PERCENT: u64 = 60;
/// A cluster's demand, in relation to its use. The margin lets a cluster grow that its neighbours have held back.
const DEMAND_PERCENT: u64 = 150;
/// A burst ends when the 5-minute average reaches this part of the cluster's share. An average only approaches the whole share.
const BURST_SPENT_PERCENT: u64 = 90;
/// The next burst is earned below this part of the share. The distance to the value above prevents flapping.
const BURST_EARNED_PERCENT: u64 = 50;
/// A weight or rate stays as it is, unless it is off by more than this.
const TOLERANCE_PERCENT: u64 = 5;
/// The `cpu.weight` for a whole host. Guards have ten times as much.
const CPU_WEIGHT_OF_HOST: u64 = 1000;
/// At a lower rate, a checkpoint could delay a write for so long that the disk counts as failed.
const DISK_RATE_MIN: u64 = 8 << 20;
const NETWORK_RATE_MIN: u64 = 64 << 10;

#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// A resource whose capacity is unknown has 0, and is not divided.
    pub capacity: Amounts,
    /// `None` during a gap in the measurements.
    pub pressure_percent: Option<Amounts>,
}

/// A cluster with a member on the host, or with sessions at its gateway.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tenant {
    pub weight: u32,
    pub reserved: Amounts,
    /// The average use over 10 seconds.
    pub recent: Amounts,
    /// The average use over 5 minutes.
    pub sustained: Amounts,
    /// The writes in `recent[Disk]`.
    pub written: u64,
    /// False for a standby, whose writes are replication. The neighbours' rates then make room for them.
    pub may_limit_writes: bool,
}

/// What a cluster gets on this host. Rates are per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// From 1 to 1,000.
    pub cpu_weight: u64,
    /// The kernel takes page cache from the member below this only as a last resort.
    pub protected_memory: Bytes,
    pub read_rate: Option<Bytes>,
    pub write_rate: Option<Bytes>,
    pub network_rate: Option<Bytes>,
}

/// One decision, with all that the next one needs of the past.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shares {
    pub grants: BTreeMap<ClusterId, Grant>,
    /// The contended resources, each with the time of the last sign.
    contended: BTreeMap<Resource, Tick>,
    /// The clusters that have spent their burst.
    spent: BTreeSet<ClusterId>,
}

impl Shares {
    pub fn contended(&self) -> Vec<Resource> {
        self.contended.keys().copied().collect()
    }

    pub fn decide_next(&self, host: &Host, tenants: &BTreeMap<ClusterId, Tenant>, now: Tick) -> Self {
        let used = Amounts::total(tenants.values().map(|tenant| tenant.recent));
        let mut next = Self { contended: self.contended.clone(), ..Self::default() };
        next.contended.retain(|_, at| now.since(*at) < CALM_TIME);
        let signs = Resource::ALL.into_iter().filter(|&of| self.shows_contention(host, of, used[of]));
        next.contended.extend(signs.map(|of| (of, now)));
        if host.pressure_percent.is_none() && !next.contended.is_empty() {
            // A gap changes nothing until the contention has expired.
            return self.clone();
        }
        let mut claims = calc_claims(host.capacity, tenants);
        let parts = next.calc_parts(host.capacity, &claims);
        for (at, (id, tenant)) in tenants.iter().enumerate() {
            let percent = if self.spent.contains(id) { BURST_EARNED_PERCENT } else { BURST_SPENT_PERCENT };
            let has_spent =
                |&of: &Resource| of != Memory && tenant.sustained[of] >= scale(parts[at][of], percent, 100).max(1);
            if next.contended.keys().any(has_spent) {
                next.spent.insert(*id);
            } else {
                claims[at].weight *= 2;
            }
        }
        let shares = next.calc_shares(host.capacity, &claims);
        for (at, (id, tenant)) in tenants.iter().enumerate() {
            // On a host that is reserved in full, the other members must still answer and replicate. They get a tenth at most.
            let weight_min = (CPU_WEIGHT_OF_HOST / 10 / tenants.len() as u64).max(1);
            let weight = |cpu: u64| scale(CPU_WEIGHT_OF_HOST, cpu, host.capacity[Cpu]).max(weight_min);
            let (share, reserved, before) = (shares[at], claims[at].reserved, self.grants.get(id));
            let rate = |of: Resource, wanted: u64, held: fn(&Grant) -> Option<Bytes>| {
                let wanted = wanted.max(if of == Disk { DISK_RATE_MIN } else { NETWORK_RATE_MIN });
                next.contended
                    .contains_key(&of)
                    .then(|| Bytes(steady(before.and_then(held).map(|rate| rate.0), wanted)))
            };
            // The kernel limits reads and writes apart. Each gets the share less the other's use, and at least half.
            let beside = |other: u64| share[Disk] - other.min(share[Disk] / 2);
            let read = tenant.recent[Disk].saturating_sub(tenant.written);
            let memory = match next.contended.get(&Memory) {
                Some(_) => steady(before.map(|grant| grant.protected_memory.0), share[Memory]),
                None => 0,
            };
            let grant = Grant {
                cpu_weight: steady(before.map(|grant| grant.cpu_weight), weight(share[Cpu])).max(weight(reserved[Cpu])),
                protected_memory: Bytes(memory.max(reserved[Memory])),
                read_rate: rate(Disk, beside(tenant.written), |grant| grant.read_rate),
                write_rate: rate(Disk, beside(read), |grant| grant.write_rate).filter(|_| tenant.may_limit_writes),
                network_rate: rate(Network, share[Network], |grant| grant.network_rate),
            };
            next.grants.insert(*id, grant);
        }
        next
    }

    fn shows_contention(&self, host: &Host, of: Resource, used: u64) -> bool {
        let Some(pressure) = host.pressure_percent.filter(|_| host.capacity[of] > 0) else { return false };
        let (waits, used_percent) = (pressure[of] > PRESSURE_PERCENT, scale(100, used, host.capacity[of]));
        match of {
            Cpu | Memory => waits,
            // The rates take the pressure away, so its absence must not end them.
            Disk | Network if self.contended.contains_key(&of) => used_percent >= BUSY_PERCENT,
            Disk => waits && used_percent >= BUSY_PERCENT,
            Network => used_percent >= NETWORK_FULL_PERCENT,
        }
    }

    /// Splits each resource on its own. Under contention only the clusters that use a resource count.
    fn calc_parts(&self, capacity: Amounts, claims: &[Claim]) -> Vec<Amounts> {
        let mut parts = vec![Amounts::default(); claims.len()];
        for of in Resource::ALL.into_iter().filter(|of| *of == Cpu || self.contended.contains_key(of)) {
            let competes = |claim: &Claim| !self.contended.contains_key(&of) || claim.demand[of] > capacity[of] / 100;
            // Writes that cannot be limited must not push a neighbour below its part.
            let plain =
                |claim: &Claim| if of == Disk { Claim { reserved: Amounts::default(), ..*claim } } else { *claim };
            let claims: Vec<Claim> = claims.iter().map(plain).collect();
            for (part, amount) in parts.iter_mut().zip(split(capacity[of], of, &claims, competes)) {
                part[of] = amount;
            }
        }
        parts
    }

    /// The most that each claim may use of the contended resources.
    fn calc_shares(&self, capacity: Amounts, claims: &[Claim]) -> Vec<Amounts> {
        let mut shares = self.calc_parts(capacity, claims);
        if self.contended.is_empty() {
            return shares;
        }
        // The use of a plentiful resource harms no neighbour, so it does not count against a cluster.
        let granted =
            divide(Amounts::from_fn(|of| if self.contended.contains_key(&of) { capacity[of] } else { 0 }), claims);
        let total = Amounts::total(granted.iter().copied());
        for &of in self.contended.keys() {
            let is_short = |at: usize| granted[at][of] < claims[at].demand[of];
            let short = (0..claims.len()).filter(|&at| is_short(at)).count() as u64;
            let spare = capacity[of].saturating_sub(total[of]) / short.max(1);
            for (at, share) in shares.iter_mut().enumerate() {
                let fair = granted[at][of].saturating_add(spare);
                share[of] = match of {
                    // The kernel passes unused CPU time on. So a weight only falls, for a cluster that dominates another resource.
                    Cpu if is_short(at) => fair.clamp(share[of] / 2, share[of]),
                    Cpu => share[of],
                    Memory => granted[at][of],
                    Disk | Network => fair.max(share[of]),
                };
            }
        }
        shares
    }
}

fn calc_claims(capacity: Amounts, tenants: &BTreeMap<ClusterId, Tenant>) -> Vec<Claim> {
    let reserved = |tenant: &Tenant| {
        let mut reserved = tenant.reserved;
        reserved[Disk] = if tenant.may_limit_writes { 0 } else { scale(tenant.written, DEMAND_PERCENT, 100) };
        reserved
    };
    let total = Amounts::total(tenants.values().map(reserved));
    let claim = |tenant: &Tenant| Claim {
        demand: Amounts::from_fn(|of| scale(tenant.recent[of], DEMAND_PERCENT, 100)),
        // On an overcommitted host, all reservations shrink by the same factor.
        reserved: Amounts::from_fn(|of| scale(reserved(tenant)[of], capacity[of], total[of].max(capacity[of]))),
        weight: tenant.weight.max(1).into(),
    };
    tenants.values().map(claim).collect()
}

fn steady(held: Option<u64>, wanted: u64) -> u64 {
    held.filter(|held| held.abs_diff(wanted) <= scale(wanted, TOLERANCE_PERCENT, 100)).unwrap_or(wanted)
}

#[cfg(test)]
mod tests;
