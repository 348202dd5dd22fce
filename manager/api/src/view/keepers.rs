//! The nodes that keep the full record.

use crate::schema::ToSchema;
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeepersView {
    /// Up to this many nodes, all keep the full record. A larger deployment has this many keepers, but at most seven.
    pub max: u8,
    /// The names of the keepers that vote.
    pub voters: Vec<String>,
    /// The names of the other keepers.
    pub spares: Vec<String>,
    /// The number of nodes that hold only their own clusters.
    pub workers: usize,
}

impl KeepersView {
    pub fn new(record: &Record, voters: &BTreeSet<NodeId>) -> Self {
        let names = |votes| {
            record
                .keeper_nodes()
                .filter(|node| voters.contains(&node.id) == votes)
                .map(|node| node.name.clone())
                .collect()
        };
        let workers = record.accepted_nodes().filter(|node| !record.is_keeper(node.id)).count();
        Self { max: record.keepers.max, voters: names(true), spares: names(false), workers }
    }
}
