//! Simulates the load that nodes measure, for autoscaling and rebalancing. Nodes measure only while a spec asks for one of them.

use crate::world::{World, node_id};
use pgstead_types::Bytes;
use pgstead_types::record::Record;
use pgstead_types::resources::{Cpus, Figures, MemberUsage, NodeCapacity, NodeUsage};
use pgstead_types::storage::{PoolSeen, PoolState, StorageSeen};
use std::sync::Arc;
use std::time::Duration;

const MEASURED_EVERY: Duration = Duration::from_secs(2);
const SPACE: Bytes = Bytes(64 << 30);

#[derive(Default)]
pub struct Load {
    /// The readers' sessions of each cluster. Its standbys share them.
    pub sessions: u32,
    /// The machine that has one core instead of eight. Any member makes it busy.
    pub small_host: Option<usize>,
}

impl World {
    /// A new measurement of node `n`, if one is due.
    pub(crate) fn measure(&mut self, n: usize, record: &Record) -> Option<(Arc<NodeUsage>, StorageSeen)> {
        record
            .clusters
            .values()
            .find(|cluster| cluster.spec.rebalance == Some(true) || !cluster.spec.autoscale.is_off())?;
        let now = self.own(n);
        let daemon = self.machines[n].daemon.as_mut()?;
        if daemon.measured_at.is_some_and(|at| now.since(at) < MEASURED_EVERY) {
            return None;
        }
        daemon.measured_at = Some(now);
        let is_small = self.load.small_host == Some(n);
        let capacity = NodeCapacity::of(Cpus::whole(if is_small { 1 } else { 8 }), SPACE);
        let mut usage = NodeUsage { capacity, every_ms: MEASURED_EVERY.as_millis() as u32, ..NodeUsage::default() };
        for (cluster, member) in record.clusters_on(node_id(n)) {
            let (leads, readable) = (cluster.leadership.leader() == Some(member.id), cluster.readable_standbys());
            let cpu = Some(Cpus(if leads || is_small { 850 + 600 * u32::from(leads) } else { 300 }));
            let sessions = if readable.contains(&member.id) { self.load.sessions / readable.len() as u32 } else { 0 };
            let figures = Figures { cpu, client_cpu: cpu, sessions: Some(sessions), ..Figures::default() };
            usage.members.insert(member.id, MemberUsage { short: figures, long: figures, ..MemberUsage::default() });
        }
        let pool = PoolSeen {
            name: "default".into(),
            driver: "directory".into(),
            class: "default".into(),
            total: SPACE,
            used: Bytes(0),
            free: SPACE,
            metadata_used: None,
            ballast: Bytes(0),
            copies_at_once: false,
            state: PoolState::Fine,
        };
        Some((Arc::new(usage), StorageSeen { pool, others: Vec::new(), orphans: Vec::new(), snapshots: Vec::new() }))
    }
}
