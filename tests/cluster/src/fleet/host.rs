//! The parts of a simulated node's report that describe its host. They have the sizes and the intervals of a real daemon's.

use pgstead_types::report::software::{Installation, SoftwareSeen, locale_key};
use pgstead_types::report::storage::{CLASS_DEFAULT, PoolSeen, PoolState, StorageSeen};
use pgstead_types::resources::{Averages, Cpus, Figures, MemberUsage, NodeCapacity, NodeUsage};
use pgstead_types::{Bytes, MemberId, Tick};
use std::sync::Arc;

const MEMORY: Bytes = Bytes(512 << 30);
const POOL_BYTES: u64 = 8 << 40;

pub(super) fn software() -> Arc<SoftwareSeen> {
    let extensions = (0..47).map(|number| (format!("extension_{number}"), "1.0".to_string())).collect();
    let libraries = (0..90).map(|number| format!("library_{number}")).collect();
    Arc::new(SoftwareSeen {
        postgres: [(15, Installation { extensions, libraries, ..Installation::default() })].into(),
        locales: [locale_key("C.UTF-8")].into(),
        memory: Some(MEMORY),
        ..SoftwareSeen::default()
    })
}

pub(super) fn storage(used_bytes: u64) -> StorageSeen {
    let pool = PoolSeen {
        name: "default".into(),
        driver: "dir".into(),
        class: CLASS_DEFAULT.into(),
        total: Bytes(POOL_BYTES),
        used: Bytes(used_bytes),
        free: Bytes(POOL_BYTES - used_bytes),
        metadata_used: None,
        ballast: Bytes(0),
        copies_at_once: false,
        state: PoolState::Fine,
    };
    StorageSeen { pool, others: Vec::new(), orphans: Vec::new(), snapshots: Vec::new() }
}

pub(super) fn usage(members: impl Iterator<Item = MemberId>, every_ms: u32) -> Arc<NodeUsage> {
    let busy = Figures::from_array([500, 2 << 30, 300, 5 << 20, 5 << 20, 2 << 20, 80, 50, 5, 50, 400].map(Some));
    let cpu = Cpus::whole(64);
    Arc::new(NodeUsage {
        capacity: NodeCapacity { cpu, reservable_cpu: cpu, memory: MEMORY, disk_rate: None, network_rate: None },
        host: Averages { short: busy, long: busy },
        members: members.map(|id| (id, MemberUsage { short: busy, long: busy, peaks: Vec::new() })).collect(),
        every_ms,
        at: Tick::default(),
    })
}
