//! The findings about a pool's free space, its health, and its orphaned volumes.

use pgstead_types::storage::{OrphanState, PoolSeen, PoolState, StorageSeen};
use pgstead_types::{Finding, FindingCode};

pub fn findings(seen: &StorageSeen) -> Vec<Finding> {
    let PoolSeen { name, state, ballast, .. } = &seen.pool;
    let at_once = match ballast.0 {
        0 => String::new(),
        _ => format!("; `pgstead pool ballast release {name}` on that host gives it {ballast} more at once"),
    };
    let pool = match state {
        PoolState::Fine => None,
        PoolState::NearlyFull { why } => Some(Finding::warning(
            FindingCode::PoolNearlyFull,
            format!("the pool {name} accepts no new volumes: {why}; add disks to it, or remove unneeded data"),
        )),
        PoolState::Full { why } => Some(Finding::error(
            FindingCode::PoolFull,
            format!(
                "the pool {name} has little room left: {why}. Leaders on it have handed over, or accept no writes \
                 until there is room. Remove snapshots, forks and deleted clusters that are still kept, or add a \
                 disk{at_once}"
            ),
        )),
        PoolState::Brimming { why } => Some(Finding::error(
            FindingCode::PoolFull,
            format!(
                "all writes to the pool {name} are about to fail: {why}. Clusters whose leader is on it accept no \
                 clients until there is room. Act now: remove snapshots, forks and deleted clusters that are still \
                 kept, or add a disk{at_once}"
            ),
        )),
        PoolState::Unwell { why } => Some(Finding::error(
            FindingCode::PoolUnwell,
            format!("the pool {name} is unhealthy: {why}; check its disks"),
        )),
    };
    let orphans = seen.orphans.iter().filter_map(|orphan| match &orphan.state {
        OrphanState::Whole { cluster, member, .. } => Some(Finding::warning(
            FindingCode::OrphanedVolume,
            format!(
                "volume {0} at {1} belonged to member {member} of cluster {cluster}, which is not recorded on this \
                 node. It may hold data that exists nowhere else. To inspect it while that cluster is there, take a \
                 snapshot and fork it: pgstead snapshot create {cluster} --volume {0}; it is kept until a person \
                 removes it: pgstead volume remove {0}",
                orphan.id, orphan.path
            ),
        )),
        OrphanState::Unreadable { why } => Some(Finding::warning(
            FindingCode::UnreadableVolume,
            format!(
                "volume {} at {} cannot be read ({why}) and belongs to no member; inspect it on the host",
                orphan.id, orphan.path
            ),
        )),
        OrphanState::SetAside { .. } => None,
    });
    pool.into_iter().chain(orphans).collect()
}
