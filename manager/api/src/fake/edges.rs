//! The edges of a fake deployment.

use super::Fake;
use pgstead_types::NodeId;
use pgstead_types::WallTime;
use pgstead_types::network::edges::{EdgeRecord, EdgeSeen};
use std::sync::Arc;

impl Fake {
    /// Adds the edge `e<number>`. `seen` is its last ping.
    pub fn add_edge(&self, number: u128, seen: Option<EdgeSeen>) {
        let id = NodeId::from_u128(700 + number);
        let edge = EdgeRecord {
            name: format!("e{number}"),
            host: format!("e{number}.example"),
            port: 7480,
            region: "far".into(),
            root_pem: "root".into(),
            joined_at: WallTime(0),
        };
        let mut record = self.record.lock().expect("no test panics while it holds the record");
        Arc::make_mut(&mut record).network.edges.insert(id, edge);
        drop(record);
        self.state().edges.extend(seen.map(|seen| (id, seen)));
    }
}
