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
    /// False if two reports of usage in a row are missing. The figures then count as not measured; the capacity stays valid.
    pub fn is_fresh(&self, now: Tick) -> bool {
        /// A measurement waits for the next heartbeat, and a busy host is late.
        const SLACK: Duration = Duration::from_secs(6);
        now.since(self.at) <= Duration::from_millis(2 * u64::from(self.every_ms)) + SLACK
    }
}
