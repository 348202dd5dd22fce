//! A node's measurements, as its reports carry them. They never enter the record.

use super::capacity::NodeCapacity;
use super::figures::Figures;
use super::peaks::Peak;
use crate::ids::MemberId;
use crate::time::Tick;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The means over the last 10 s and the last 5 min. After a start they cover only the time since.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Averages {
    pub short: Figures,
    pub long: Figures,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MemberUsage {
    /// The means over 10 s.
    #[serde(rename = "s")]
    pub short: Figures,
    /// The means over 5 min.
    #[serde(rename = "l")]
    pub long: Figures,
    /// The known peaks among [`super::HalfHour::precedents`] of the present. Only members of autoscaled clusters report them.
    #[serde(rename = "p", default, skip_serializing_if = "Vec::is_empty")]
    pub peaks: Vec<Peak>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct NodeUsage {
    pub capacity: NodeCapacity,
    /// The whole host, with its other programs.
    pub host: Averages,
    /// A member whose Postgres does not run has no entry.
    pub members: BTreeMap<MemberId, MemberUsage>,
    /// The node reports its usage at this interval.
    pub every_ms: u32,
    /// On the node, the time of the measurement. On the controller, the arrival of the report.
    #[serde(skip)]
    pub at: Tick,
}

impl NodeUsage {
    /// The interval for a node with `autoscaled` members, in a deployment of `nodes`. Autoscaling acts within a minute, and needs a few
    /// figures in that time.
    pub fn calc_every_ms(nodes: usize, autoscaled: usize) -> u32 {
        match (nodes, autoscaled) {
            (..=16, _) => 2000,
            (_, 1..) => 20_000,
            (_, 0) => 60_000,
        }
    }

    /// False if two reports of usage in a row are missing. The figures then count as not measured; the capacity stays valid.
    pub fn is_fresh(&self, now: Tick) -> bool {
        /// A measurement waits for the next heartbeat, and a busy host is late.
        const SLACK: Duration = Duration::from_secs(6);
        now.since(self.at) <= Duration::from_millis(2 * u64::from(self.every_ms)) + SLACK
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::HalfHour;

    #[test]
    fn the_usage_of_thirty_thousand_busy_members_stays_within_its_budget() {
        let per_second = |autoscaled: usize| {
            let busy =
                Figures::from_array([1500, 2 << 30, 300, 5 << 20, 5 << 20, 2 << 20, 80, 50, 5, 50, 1200].map(Some));
            let past = HalfHour(990_000).precedents().map(|at| Peak::from((at, Some(1500), Some(3000), Some(160))));
            let past = Vec::from_iter(past);
            let member = |n| MemberUsage {
                short: busy,
                long: busy,
                peaks: if n < autoscaled { past.clone() } else { Vec::new() },
            };
            let members = (0..30).map(|n| (MemberId::from_u128(n as u128), member(n))).collect();
            let usage = NodeUsage { members, host: Averages { short: busy, long: busy }, ..NodeUsage::default() };
            let bytes = serde_json::to_vec(&usage).unwrap().len();
            1000 * bytes * 1000 / NodeUsage::calc_every_ms(1000, autoscaled) as usize
        };
        assert!(per_second(0) < 100_000, "{}", per_second(0));
        assert!(per_second(30) < 520_000, "{}", per_second(30));
    }

    #[test]
    fn figures_outlast_one_lost_report_but_not_two() {
        let usage = NodeUsage { every_ms: 20_000, ..NodeUsage::default() };
        assert!(usage.is_fresh(Tick::from_millis(41_000)) && !usage.is_fresh(Tick::from_millis(50_000)));
    }
}
