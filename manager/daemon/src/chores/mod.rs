//! The controller's chores: its work beside the failover's loop. Each has a file and a line in `ALL`, and `runner` runs them.

mod autoscaling;
mod ca_schedule;
mod certificate_stages;
mod drains;
mod drills;
mod extra_standbys;
mod former_sources;
mod home_regions;
mod links;
mod lock_outs;
mod maintenance;
mod minor_upgrades;
mod node_keys;
mod notices;
mod pauses;
mod promotions;
mod rebalancing;
mod record_format;
mod rollbacks;
mod runner;
mod table_recoveries;
mod upgrade_forks;

use crate::admin_requests::node_backend::NodeBackend;
use pgstead_core::Observed;
use pgstead_types::Finding;
use pgstead_types::record::Record;
use runner::{Listed, Runner, listed};
use tokio::sync::watch;

const ALL: &[Listed<NodeBackend>] = &[
    listed::<_, autoscaling::Autoscaling>(),
    listed::<_, ca_schedule::CaSchedule>(),
    listed::<_, certificate_stages::CertificateStages>(),
    listed::<_, drains::Draining>(),
    listed::<_, drills::Drills>(),
    listed::<_, extra_standbys::ExtraStandbys>(),
    listed::<_, former_sources::FormerSource>(),
    listed::<_, home_regions::HomeRegions>(),
    listed::<_, links::LinkDriver>(),
    listed::<_, lock_outs::LockOuts>(),
    listed::<_, maintenance::HostsAway>(),
    listed::<_, minor_upgrades::MinorSteps>(),
    listed::<_, node_keys::NodeKeys>(),
    listed::<_, notices::Notices>(),
    listed::<_, pauses::Pauses>(),
    listed::<_, promotions::Promoting>(),
    listed::<_, rebalancing::Rebalancing>(),
    listed::<_, record_format::RecordFormat>(),
    listed::<_, rollbacks::Rollbacks>(),
    listed::<_, table_recoveries::TableRecoveries>(),
    listed::<_, upgrade_forks::UpgradeFork>(),
];

/// Runs until `stop`. On a node that is not the controller, only a change of the Raft leader wakes it.
pub async fn run(node: NodeBackend, mut stop: watch::Receiver<bool>) {
    let (mut records, mut leadership) = (node.consensus.watch_record(), node.consensus.watch_leadership());
    let mut runner = Runner::new(node.clone(), ALL, node.chore_findings.clone());
    loop {
        let raft = leadership.get();
        runner.adjust(raft.am_leader.then_some(raft.term), &records.get()).await;
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = leadership.changed() => if changed.is_err() { return },
            changed = records.changed(), if raft.am_leader => if changed.is_err() { return },
        }
    }
}

/// The findings of all chores.
pub fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
    let mut findings = Vec::from_iter(node.chore_findings.borrow().values().flatten().cloned());
    findings.extend(ALL.iter().flat_map(|chore| (chore.findings)(node, record, observed)));
    findings
}
