//! The size of a fake deployment, and where its hosts and members are. Hosts and clusters are numbered from 1.

use pgstead_types::WallTime;

/// The time for which the lost host has been silent.
pub(super) const SILENT_MS: i64 = 252_000;

const REGIONS: [&str; 3] = ["eu-central", "eu-west", "us-east"];

/// The first clusters, with their hosts. The first host has the first leader.
const NAMED: [(&str, &[usize]); 5] = [
    ("billing", &[3, 5, 1]),
    ("orders", &[1, 2, 3, 4]),
    ("analytics", &[6, 5]),
    ("auth", &[2, 3, 4]),
    ("search", &[4, 5, 6]),
];

/// Hosts are named `db1`, `db2` and so on. The clusters are `billing`, `orders`, `analytics` (asynchronous), `auth`, `search`,
/// and then `shop-6`, `shop-7` and so on.
#[derive(Clone, Copy, Debug)]
pub struct Fleet {
    pub clusters: usize,
    pub hosts: usize,
    /// 1 to 3. The first region has half of the hosts.
    pub regions: usize,
    pub state: FleetState,
    /// The time of the observations. The record's events lie before it.
    pub now: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FleetState {
    Healthy,
    /// `db1` has been silent for four minutes, if there are three hosts or more, and its leaders have failed over. A pool is
    /// nearly full. `analytics` has a standby that is far behind, and a late drill.
    Trouble,
    /// The node has no controller, and most voters do not answer.
    NoQuorum,
}

impl Fleet {
    pub(super) fn host_numbers(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.hosts.max(1)
    }

    pub(super) fn controller(&self) -> usize {
        if self.hosts < 3 { 1 } else { 2 }
    }

    pub(super) fn lost_host(&self) -> Option<usize> {
        (self.state == FleetState::Trouble && self.hosts >= 3).then_some(1)
    }

    pub(super) fn voters(&self) -> Vec<usize> {
        match self.hosts {
            0..=2 => vec![1],
            3 | 4 => vec![1, 2, 3],
            hosts => vec![1, 2, hosts / 2 + 1, hosts / 2 + 2, hosts],
        }
    }

    /// The index of the host's region.
    pub(super) fn region_of(&self, host: usize) -> usize {
        let is_beyond = |sixths: usize| host > 1 && 6 * host > sixths * self.hosts;
        (usize::from(is_beyond(3)) + usize::from(is_beyond(5))).min(self.regions.saturating_sub(1))
    }

    /// The names of the host's region and zone.
    pub(super) fn place_of(&self, host: usize) -> (&'static str, &'static str) {
        let region = self.region_of(host);
        let before = (1..host).filter(|other| self.region_of(*other) == region).count();
        (REGIONS[region], ["a", "b", "c"][before % 3])
    }

    /// The cluster's name, and its members' hosts.
    pub(super) fn cluster(&self, number: usize) -> (String, Vec<usize>) {
        let (name, wanted) = match NAMED.get(number - 1) {
            Some((name, hosts)) => (name.to_string(), hosts.to_vec()),
            None => (format!("shop-{number}"), vec![number, number + 1, number + 2]),
        };
        let mut hosts = Vec::new();
        for host in wanted.into_iter().map(|host| (host - 1) % self.hosts.max(1) + 1) {
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        (name, hosts)
    }
}
