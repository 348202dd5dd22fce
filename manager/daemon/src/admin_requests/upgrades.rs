//! Accepts requests for major upgrades, and forks the cluster whenever an upgrade needs a copy. The controller decides all other steps.

use super::forking::Becomes;
use super::node_backend::NodeBackend;
use super::rollback::free_name;
use crate::tasks;
use pgstead_api::backend::{Accepted, ForkAsked, ForkOf, Rejected};
use pgstead_types::record::{Command, Record};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::upgrades::{Upgrade, UpgradeAsked, UpgradeChange, UpgradeKind, UpgradeStage};
use pgstead_types::{ClusterId, OperationId, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

/// While an upgrade needs a copy, a node checks this often whether it is the controller.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A failed fork is repeated, with doubling pauses. Together they outlast a failover and the removal of the rehearsal's volume.
const FORK_ATTEMPTS: u32 = 5;
const FORK_PAUSE_FIRST: Duration = Duration::from_secs(1);

fn forking(record: &Record) -> impl Iterator<Item = &Upgrade> {
    record.upgrades.values().filter(|upgrade| upgrade.stage == UpgradeStage::Forking && !upgrade.awaits_operator)
}

impl NodeBackend {
    pub(crate) async fn begin_upgrade(
        &self,
        of: ClusterId,
        asked: UpgradeAsked,
        image: Option<String>,
    ) -> Result<Accepted, Rejected> {
        self.check_knows_moving("an upgrade").await?;
        if asked.kind == UpgradeKind::Undo {
            self.check_kept_could_serve(of).await?;
        }
        let cluster = self.cluster(of)?;
        // The record refuses an image for a cluster without one.
        if image.is_some() && cluster.spec.image.is_some() {
            self.await_first_reports().await;
            self.check_hosts_run(&cluster, &ClusterSpec { image: image.clone(), ..cluster.spec.clone() })?;
        }
        let operation = OperationId::from_uuid(Uuid::now_v7());
        pgstead_api::audit::context::will_accept(operation, of);
        let change = UpgradeChange::Request { of, asked, image };
        self.propose(Command::Upgrade { at: WallTime::now(), operation, change }).await?;
        Ok(Accepted { operation, cluster: of })
    }

    async fn check_kept_could_serve(&self, of: ClusterId) -> Result<(), Rejected> {
        let kept = self.consensus.record().kept_for_undo(&self.cluster(of)?)?.clone();
        self.await_first_reports().await;
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        if pgstead_core::could_serve_again(&kept, &view.observed, &self.policy) {
            return Ok(());
        }
        let (name, major) = (&kept.spec.name, kept.postgres_major);
        let why = format!("too few members of {name} are reachable; bring their hosts back, with Postgres {major}");
        Err(Rejected::Conflict { why })
    }

    pub(crate) async fn abandon_upgrade(&self, operation: OperationId, why: String) -> Result<(), Rejected> {
        let change = UpgradeChange::Abandon { why, obstacles: Vec::new() };
        self.propose(Command::Upgrade { at: WallTime::now(), operation, change }).await.map(drop)
    }

    /// Makes the copies for upgrades until `stop`. It acts only while this node is the controller.
    pub async fn run_upgrade_forks(self, mut stop: watch::Receiver<bool>) {
        let mut record = self.consensus.watch_record();
        let mut tasks: BTreeMap<OperationId, JoinHandle<()>> = BTreeMap::new();
        loop {
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = record.wait_until(|record| forking(record).next().is_some()) => if changed.is_err() { return },
            }
            tasks.retain(|_, task| !task.is_finished());
            for upgrade in forking(&self.consensus.record()).filter(|_| self.controller.view().is_some()) {
                let (backend, wanted) = (self.clone(), upgrade.clone());
                tasks.entry(upgrade.operation).or_insert_with(|| tasks::spawn(backend.fork_or_abandon(wanted)));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn fork_or_abandon(self, upgrade: Upgrade) {
        let is_wanted =
            || self.controller.view().is_some() && forking(&self.consensus.record()).any(|it| *it == upgrade);
        let mut attempt = 1;
        while is_wanted() {
            let Err(why) = self.fork_for(&upgrade).await else { return };
            tracing::warn!(cluster = %upgrade.of, attempt, %why, "cannot fork for an upgrade");
            if attempt >= FORK_ATTEMPTS && is_wanted() {
                // If this fails too, the upgrade still needs its copy, and the attempts begin again.
                let _ =
                    self.abandon_upgrade(upgrade.operation, format!("the cluster could not be forked: {why}")).await;
                return;
            }
            tokio::time::sleep(FORK_PAUSE_FIRST * (1 << (attempt - 1))).await;
            attempt += 1;
        }
    }

    async fn fork_for(&self, upgrade: &Upgrade) -> Result<(), Rejected> {
        let old = self.cluster(upgrade.of)?;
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
            name: free_name(&self.consensus.record(), &old.spec.name, suffix)?,
            members,
            of: ForkOf::Member(leader),
            keeps_passwords: !upgrade.is_rehearsing(),
            renumbered: false,
        };
        self.make_fork(old.id, asked, becomes).await.map(drop)
    }
}
