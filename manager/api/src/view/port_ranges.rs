//! The ranges from which clusters get their ports, and their use.

use crate::schema::ToSchema;
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};

/// Both ends belong to the range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PortRangeView {
    #[schema(minimum = 1024, maximum = 65535)]
    pub first: u16,
    #[schema(minimum = 1024, maximum = 65535)]
    pub last: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PortRangesView {
    pub ranges: Vec<PortRangeView>,
    /// A cluster uses three ports, or one if its spec has `gateway.own_ports = false`.
    pub used: usize,
    pub free: usize,
}

impl PortRangesView {
    pub fn new(record: &Record) -> Self {
        let ranges = record.port_ranges();
        let used = record.clusters.values().flat_map(|cluster| cluster.ports.all()).count();
        let free = ranges.iter().map(|range| range.ports().len()).sum::<usize>().saturating_sub(used);
        Self {
            ranges: ranges.iter().map(|range| PortRangeView { first: range.first, last: range.last }).collect(),
            used,
            free,
        }
    }
}
