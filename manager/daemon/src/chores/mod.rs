//! The controller's chores: its work beside the failover's loop. `pgstead_core::chores` lists them, and `runner` runs them.
//! Most have their decisions there too, which `decided` drives. The chores that work on keys or on other servers have a file here.

mod ca_schedule;
mod certificate_stages;
mod decided;
mod former_sources;
mod jobs;
mod links;
mod lock_outs;
mod node_keys;
mod runner;
mod table_recoveries;

use crate::admin_requests::node_backend::NodeBackend;
use decided::Decided;
use pgstead_core::chores::{ChoreKind, Subject, drill_findings, kept_aside_findings};
use pgstead_core::{Hosts, Observed, drain_findings, minor_findings, sessions_not_kept, stage_findings};
use pgstead_types::Finding;
use pgstead_types::record::Record;
use runner::{Chore, Runner};
use tokio::sync::{mpsc, oneshot, watch};

/// A test's order to run a chore now. The answer comes at the end of that run, unless this node is not the controller until then.
pub type ChoreOrder = (ChoreKind, oneshot::Sender<()>);

fn new_chore(kind: ChoreKind, subject: Subject) -> Box<dyn Chore> {
    let decided = || Decided::new(kind, kind.decider(subject).expect("each chore without a file here has a decider"));
    match kind {
        ChoreKind::CaSchedule => Box::new(ca_schedule::CaSchedule::default()),
        ChoreKind::CertificateStages => Box::new(certificate_stages::CertificateStages(decided())),
        ChoreKind::FormerSources => Box::new(former_sources::FormerSource),
        ChoreKind::Links => Box::new(links::LinkDriver::default()),
        ChoreKind::LockOuts => Box::new(lock_outs::LockOuts::default()),
        ChoreKind::NodeKeys => Box::new(node_keys::NodeKeys::default()),
        ChoreKind::TableRecoveries => Box::new(table_recoveries::TableRecoveries::default()),
        _ => Box::new(decided()),
    }
}

/// Runs until `stop`. On a node that is not the controller, only a change of the Raft leader wakes it.
pub async fn run(node: NodeBackend, mut orders: mpsc::Receiver<ChoreOrder>, mut stop: watch::Receiver<bool>) {
    let (mut records, mut leadership) = (node.consensus.watch_record(), node.consensus.watch_leadership());
    let mut runner = Runner::new(node.clone(), ChoreKind::subjects, new_chore, node.chore_findings.clone());
    let mut order: Option<ChoreOrder> = None;
    loop {
        let raft = leadership.get();
        runner.adjust(raft.am_leader.then_some(raft.term), &records.get()).await;
        if let Some((kind, ended)) = order.take().filter(|_| raft.am_leader) {
            let (run, consensus, term) = (runner.run_now(kind), node.consensus.clone(), raft.term);
            crate::tasks::spawn(async move {
                run.await;
                let raft = consensus.leadership();
                if raft.am_leader && raft.term == term {
                    let _ = ended.send(());
                }
            });
        }
        tokio::select! {
            Some(next) = orders.recv() => order = Some(next),
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = leadership.changed() => if changed.is_err() { return },
            changed = records.changed(), if raft.am_leader => if changed.is_err() { return },
        }
    }
}

/// The findings of all chores. Those that need no memory are made for each reader, whether their chore runs or not.
pub fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
    let policy = &node.policy;
    let mut findings = Vec::from_iter(node.chore_findings.borrow().values().flatten().cloned());
    findings.extend(ca_schedule::findings(node, record));
    findings.extend(stage_findings(record, observed, policy));
    findings.extend(drain_findings(record, observed, policy));
    findings.extend(drill_findings(record));
    findings.extend(links::findings(node, record, observed));
    findings.extend(lock_outs::findings(node, record, observed));
    if record.maintenance.lock.is_some() {
        let (voters, witness) = (node.consensus.membership().voters, node.reachability.witness.answering(record));
        findings.extend(Hosts { record, observed, policy }.findings(&voters, witness));
    }
    findings.extend(minor_findings(record));
    findings.extend(node_keys::findings(record, observed));
    findings.extend(sessions_not_kept(record, observed, policy));
    findings.extend(pgstead_core::installations_passed_over(record, observed));
    findings.extend(kept_aside_findings(record));
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_chore_can_be_started() {
        ChoreKind::ALL.iter().for_each(|kind| drop(new_chore(*kind, 0)));
    }
}
