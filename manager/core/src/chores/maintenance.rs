//! Hands over the leaders of the host that is in maintenance, and ends a maintenance or a shutdown when the host is back.
//! `Hosts` judges the hosts.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::observed::Observed;
use crate::situations::maintenance::{Hosts, SHUTDOWN_TIME_MAX};
use pgstead_types::record::{Command, MaintenanceStep, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// The switchovers of one host that run together. Each writes a checkpoint.
pub const HAND_OVERS_MAX: usize = 8;
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A refused switchover is asked for again after this time, so that it holds up no other cluster.
const AFTER_REFUSAL: Duration = Duration::from_secs(3);
/// Clients notice each switchover, so one that has failed is not repeated at once.
const AFTER_ATTEMPT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct HostsAway {
    /// The host whose leaders have to go.
    host: Option<NodeId>,
    /// For each of its leaders: when to ask again, and why its last switchover was refused.
    tried: BTreeMap<ClusterId, (Tick, Option<String>)>,
    /// When this controller first saw each shutdown, by node and session.
    shutdowns: BTreeMap<(NodeId, u64), Tick>,
}

impl Decider for HostsAway {
    fn decide(&mut self, Seen { record, observed, policy, .. }: Seen<'_>) -> Option<Round> {
        let (hosts, lock) = (Hosts { record, observed, policy }, record.maintenance.lock);
        let (mut round, mut ends) = (Round::every(CHECK_EVERY), self.ended_shutdowns(record, observed));
        let host = lock.filter(|lock| !lock.returning).map(|lock| lock.node);
        if std::mem::replace(&mut self.host, host) != host {
            self.tried.clear();
        }
        round.jobs.extend(host.map(|host| self.hand_overs(&hosts, host)).filter(|jobs| !jobs.is_empty()));
        let is_back = lock.filter(|lock| lock.returning && hosts.unhealthy(lock.node).is_empty());
        ends.extend(is_back.map(|lock| (lock.node, MaintenanceStep::End)));
        round.findings = self.refusals();
        let at = observed.wall;
        Some(round.with(ends.into_iter().map(|(node, step)| Job::Propose(Command::Maintenance { at, node, step }))))
    }

    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        match (job, outcome.err()) {
            (Job::HandOver { cluster, .. }, failure) => {
                let name = seen.name_of(cluster);
                let refused =
                    failure.map(|why| format!("{name}: {why}; see `pgstead cluster switchover {name} --dry-run`"));
                let wait = if refused.is_some() { AFTER_REFUSAL } else { AFTER_ATTEMPT };
                self.tried.insert(cluster, (seen.observed.now + wait, refused));
                round.findings = self.refusals();
            }
            (Job::Propose(Command::Maintenance { node, .. }), Some(why)) => {
                round.note(Level::Debug, format!("the return of the host is not recorded yet why={why} node={node}"));
            }
            _ => {}
        }
    }
}

impl HostsAway {
    fn ended_shutdowns(&mut self, record: &Record, observed: &Observed) -> Vec<(NodeId, MaintenanceStep)> {
        let since = |key: (NodeId, u64)| (key, self.shutdowns.get(&key).copied().unwrap_or(observed.now));
        self.shutdowns = record.maintenance.shutdowns.iter().map(|(host, session)| since((*host, *session))).collect();
        let is_over = |host: NodeId, session: u64, since: Tick| {
            observed.now.since(since) >= SHUTDOWN_TIME_MAX
                || observed.nodes.get(&host).is_some_and(|seen| seen.report.session != session)
        };
        let over = self.shutdowns.iter().filter(|((host, session), since)| is_over(*host, *session, **since));
        over.map(|((host, _), _)| (*host, MaintenanceStep::Started)).collect()
    }

    fn hand_overs(&mut self, hosts: &Hosts<'_>, host: NodeId) -> Vec<Job> {
        let led = hosts.led(host);
        self.tried.retain(|id, _| led.iter().any(|(cluster, _)| cluster.id == *id));
        let room =
            HAND_OVERS_MAX.saturating_sub(led.iter().filter(|(cluster, _)| cluster.switchover.is_some()).count());
        let mut due: Vec<(ClusterId, MemberId)> = hosts.hand_overs(host);
        let again = |id: ClusterId| self.tried.get(&id).map(|(again, _)| *again);
        due.retain(|(id, _)| again(*id).is_none_or(|again| again <= hosts.observed.now));
        due.sort_by_key(|(id, _)| again(*id));
        due.truncate(room);
        due.into_iter().map(|(cluster, to)| Job::HandOver { cluster, revision: None, targets: vec![to] }).collect()
    }

    fn refusals(&self) -> Vec<Finding> {
        let refusals = self.tried.values().filter_map(|(_, why)| self.host.zip(why.clone()));
        refusals.map(|(host, why)| Finding::info(FindingCode::MaintenanceWaits, why).on_node(host)).collect()
    }
}
