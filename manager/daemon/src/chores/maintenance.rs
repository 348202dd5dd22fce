//! Hands over the leaders of the host that is in maintenance, and ends a maintenance or a shutdown when the host is back.
//! `pgstead_core::Hosts` decides.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::leader_changes::AskedBy;
use crate::admin_requests::maintenance::HAND_OVERS_MAX;
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::SwitchoverAsked;
use pgstead_core::{Hosts, Observed, SHUTDOWN_TIME_MAX};
use pgstead_types::record::{Command, MaintenanceStep, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A refused switchover is asked for again after this time, so that it holds up no other cluster.
const AFTER_REFUSAL: Duration = Duration::from_secs(3);
/// Clients notice each switchover, so one that has failed is not repeated at once.
const AFTER_ATTEMPT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct HostsAway {
    /// For each leader that has to go: when to ask again, and why its last switchover was refused.
    tried: BTreeMap<(NodeId, ClusterId), (Tick, Option<String>)>,
    /// When this controller first saw each shutdown, by node and session.
    shutdowns: BTreeMap<(NodeId, u64), Tick>,
}

#[async_trait]
impl Chore for HostsAway {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn has_work(record: &Record) -> bool {
        !record.maintenance.is_unused()
    }

    fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
        match record.maintenance.lock {
            Some(_) => Hosts { record, observed, policy: &node.policy }
                .findings(&node.consensus.membership().voters, node.reachability.witness.answering(record)),
            None => Vec::new(),
        }
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let (record, observed) = (node.consensus.record(), node.observed_now().ok()?);
        let hosts = Hosts { record: &record, observed: &observed, policy: &node.policy };
        let mut ends = self.ended_shutdowns(&record, &observed);
        match record.maintenance.lock {
            Some(lock) if !lock.returning => self.hand_over(node, &hosts, lock.node).await,
            lock => {
                self.tried.clear();
                ends.extend(
                    lock.filter(|lock| hosts.unhealthy(lock.node).is_empty())
                        .map(|lock| (lock.node, MaintenanceStep::End)),
                );
            }
        }
        for (host, step) in ends {
            if let Err(why) = node.propose(Command::Maintenance { at: WallTime::now(), node: host, step }).await {
                tracing::debug!(%why, node = %host, "the return of the host is not recorded yet");
            }
        }
        let refusals = self.tried.iter().filter_map(|((host, _), (_, why))| Some((*host, why.clone()?)));
        let findings = refusals.map(|(host, why)| Finding::info(FindingCode::MaintenanceWaits, why).on_node(host));
        Some(Next::after(CHECK_EVERY).with(findings.collect()))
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

    async fn hand_over(&mut self, node: &NodeBackend, hosts: &Hosts<'_>, host: NodeId) {
        let led = hosts.led(host);
        self.tried.retain(|(of, id), _| *of == host && led.iter().any(|(cluster, _)| cluster.id == *id));
        let room =
            HAND_OVERS_MAX.saturating_sub(led.iter().filter(|(cluster, _)| cluster.switchover.is_some()).count());
        let mut due: Vec<(ClusterId, MemberId)> = hosts.hand_overs(host);
        let again = |id: ClusterId| self.tried.get(&(host, id)).map(|(again, _)| *again);
        due.retain(|(id, _)| again(*id).is_none_or(|again| again <= hosts.observed.now));
        due.sort_by_key(|(id, _)| again(*id));
        due.truncate(room);
        let mut asked = Vec::new();
        for (id, to) in &due {
            asked.push(node.begin_switchover(
                *id,
                SwitchoverAsked { to: Some(*to), when: None, overrule: false },
                AskedBy::Drain,
                None,
            ));
        }
        let answers = futures::future::join_all(asked).await;
        for ((id, _), answer) in due.into_iter().zip(answers) {
            let name = hosts.record.clusters.get(&id).map_or("", |cluster| cluster.spec.name.as_str());
            let refused =
                answer.err().map(|why| format!("{name}: {why}; see `pgstead cluster switchover {name} --dry-run`"));
            let wait = if refused.is_some() { AFTER_REFUSAL } else { AFTER_ATTEMPT };
            self.tried.insert((host, id), (Tick::now() + wait, refused));
        }
    }
}
