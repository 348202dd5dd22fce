//! Forks a cluster whenever its major upgrade needs a copy.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::forking::Becomes;
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::rollback::free_name;
use async_trait::async_trait;
use pgstead_api::backend::{ForkAsked, ForkOf, Rejected};
use pgstead_types::record::Record;
use pgstead_types::upgrades::{Upgrade, UpgradeStage};
use std::time::Duration;
use uuid::Uuid;

/// A failed fork is repeated, with doubling pauses. Together they outlast a failover and the removal of the rehearsal's volume.
const FORK_ATTEMPTS: u32 = 5;
const FORK_PAUSE_FIRST: Duration = Duration::from_secs(1);

fn forking(record: &Record) -> impl Iterator<Item = &Upgrade> {
    record.upgrades.values().filter(|upgrade| upgrade.stage == UpgradeStage::Forking && !upgrade.awaits_operator)
}

#[derive(Default)]
pub struct UpgradeFork {
    failures: u32,
}

#[async_trait]
impl Chore for UpgradeFork {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn subjects(record: &Record) -> Vec<Uuid> {
        forking(record).map(|upgrade| upgrade.operation.as_uuid()).collect()
    }

    async fn step(&mut self, node: &NodeBackend, operation: Uuid) -> Option<Next> {
        let upgrade = forking(&node.consensus.record()).find(|it| it.operation.as_uuid() == operation)?.clone();
        let Err(why) = fork_for(node, &upgrade).await else { return Some(Next::after(FORK_PAUSE_FIRST)) };
        self.failures += 1;
        tracing::warn!(cluster = %upgrade.of, attempt = self.failures, %why, "cannot fork for an upgrade");
        let wait = FORK_PAUSE_FIRST * (1 << (self.failures - 1));
        if self.failures >= FORK_ATTEMPTS {
            // If this fails too, the upgrade still needs its copy, and the attempts begin again.
            self.failures = 0;
            if forking(&node.consensus.record()).any(|it| *it == upgrade) {
                let _ =
                    node.abandon_upgrade(upgrade.operation, format!("the cluster could not be forked: {why}")).await;
            }
        }
        Some(Next::after(wait))
    }
}

async fn fork_for(node: &NodeBackend, upgrade: &Upgrade) -> Result<(), Rejected> {
    let old = node.cluster(upgrade.of)?;
    let leader = old.leadership.leader().filter(|_| old.is_confirmed());
    let leader = leader.ok_or_else(|| Rejected::Conflict { why: "it has no leader".to_string() })?;
    let (operation, major) = (upgrade.operation, upgrade.asked.to_major);
    let (suffix, members, becomes) = match upgrade.is_rehearsing() {
        true => ("rehearsal", 1, Becomes::Rehearsal { operation }),
        false => ("upgrade", old.spec.members, Becomes::Upgraded { operation, major }),
    };
    let asked = ForkAsked {
        at: None,
        id: None,
        name: free_name(&node.consensus.record(), &old.spec.name, suffix)?,
        members,
        of: ForkOf::Member(leader),
        keeps_passwords: !upgrade.is_rehearsing(),
        renumbered: false,
    };
    node.make_fork(old.id, asked, becomes).await.map(drop)
}
