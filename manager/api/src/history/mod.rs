//! The nodes' part in a cluster's history. Each node keeps files about its own members, and copies of their leaders'. A route first asks
//! which node has what, then asks those nodes for the content.

pub mod causes;
pub(crate) mod diagnosis;
pub mod figures;
pub mod grid;
pub(crate) mod log_filter;
pub(crate) mod merge;
pub mod messages;
pub mod sentences;
pub mod workload;

use async_trait::async_trait;
use messages::{Answer, Question};
use pgstead_types::NodeId;
use std::collections::BTreeMap;

#[async_trait]
pub trait HistoryService: Send + Sync {
    /// Asks these nodes, within a few seconds. A node that gave no answer is missing from the result.
    async fn ask(&self, nodes: &[NodeId], question: &Question) -> BTreeMap<NodeId, Answer>;
}
