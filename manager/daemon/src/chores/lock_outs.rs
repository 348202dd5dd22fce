//! Finishes a lock-out, in this order: it records that Raft has dropped the node, announces new CAs, and removes the node
//! from the record when its members are replaced. It also records which nodes have heard, and lifts the denial of a reused address.

use super::runner::{Chore, Next};
use crate::admin_requests::lock_out;
use crate::admin_requests::node_backend::NodeBackend;
use crate::network::address_check;
use crate::pki::authority::announcement;
use async_trait::async_trait;
use futures::future::join_all;
use pgstead_core::Observed;
use pgstead_types::record::{ClusterRecord, Command, Record};
use pgstead_types::report::{MemberReport, NodeReport, PostgresSeen};
use pgstead_types::trust::authority::RotationPhase;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::trust::lock_out::FollowUp;
use pgstead_types::{ClusterId, Finding, Tick, WallTime};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// The interval while Raft still has a locked-out node. No secret can be changed until then.
const CHECK_SOON: Duration = Duration::from_millis(100);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a cluster's new CA waits for a change of leader to end. A cluster that cannot elect gets it after this time.
const ELECTION_PATIENCE: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct LockOuts {
    /// The nodes' hosts at the last look for a reused address. Their names are resolved again only when they change.
    resolved: BTreeSet<String>,
    /// Since when announcements have been due.
    due_since: Option<Tick>,
}

pub fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
    lock_out::findings::findings(record, node.consensus.node(), observed.wall)
}

#[async_trait]
impl Chore for LockOuts {
    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        self.finish(node).await;
        let is_urgent = node.consensus.record().trust.lock_outs.still_in_raft().next().is_some();
        Some(Next::after(if is_urgent { CHECK_SOON } else { CHECK_EVERY }))
    }
}

impl LockOuts {
    async fn finish(&mut self, node: &NodeBackend) {
        let record = node.consensus.record();
        let mut done = dropped_from_raft(node, &record);
        done.extend(informed(node, &record));
        if !done.is_empty() {
            propose_trust(node, TrustChange::CloseFollowUps { done }).await;
        }
        let record = node.consensus.record();
        if record.trust.lock_outs.still_in_raft().next().is_some() {
            return;
        }
        let (due, now) = (due_announcements(&record), Tick::now());
        self.due_since = (!due.is_empty()).then_some(self.due_since.unwrap_or(now));
        let waited = now.since(self.due_since.unwrap_or(now));
        for (cluster, replaces) in due {
            if cluster.and_then(|id| record.clusters.get(&id)).is_some_and(|held| must_wait(&record, held, waited)) {
                continue;
            }
            match announcement(&record, cluster, replaces, node.peers.clock().now()) {
                Ok(change) => {
                    if !propose_trust(node, change).await {
                        return;
                    }
                }
                Err(error) => tracing::error!(%error, "cannot make a successor of {}", record.describe_ca(cluster)),
            }
        }
        let is_empty = |node| record.clusters_on(node).all(|(cluster, _)| cluster.lifecycle.is_deleting());
        let emptied: Vec<_> =
            record.nodes.keys().filter(|node| record.is_locked_out(**node) && is_empty(**node)).collect();
        for &emptied in emptied {
            propose(node, Command::RemoveNode { at: WallTime::now(), node: emptied }).await;
        }
        self.allow_reused_addresses(node, &record).await;
    }

    async fn allow_reused_addresses(&mut self, node: &NodeBackend, record: &Record) {
        let lock_outs = &record.trust.lock_outs;
        let hosts: BTreeSet<String> = record.accepted_nodes().map(|node| node.host.clone()).collect();
        if hosts == self.resolved || lock_outs.denied_addresses().is_empty() {
            return;
        }
        let found = join_all(hosts.iter().map(|host| address_check::resolve(host))).await;
        let reused = found.iter().flatten().filter(|address| lock_outs.denies(**address));
        let done: BTreeSet<FollowUp> =
            reused.map(|address| FollowUp::Deny { address: address.to_canonical() }).collect();
        let is_recorded = done.is_empty() || propose_trust(node, TrustChange::CloseFollowUps { done }).await;
        if is_recorded && found.iter().all(|addresses| !addresses.is_empty()) {
            self.resolved = hosts;
        }
    }
}

/// The controller proposes this follow-up after the change of membership. Raft commits entries in order, so that change is
/// committed when a node applies the follow-up.
fn dropped_from_raft(node: &NodeBackend, record: &Record) -> BTreeSet<FollowUp> {
    let members = node.consensus.membership().addresses;
    let dropped = record.trust.lock_outs.still_in_raft().filter(|lock_out| !members.contains_key(&lock_out.node));
    dropped.map(|lock_out| FollowUp::DropFromRaft { node: lock_out.node }).collect()
}

fn informed(node: &NodeBackend, record: &Record) -> Vec<FollowUp> {
    let open = &record.trust.lock_outs.open;
    if !open.iter().any(|work| matches!(work, FollowUp::Inform { .. })) {
        return Vec::new();
    }
    let Some(view) = node.controller.view() else { return Vec::new() };
    let is_done = |work: &&FollowUp| match work {
        FollowUp::Inform { node, serial } => {
            record.removed_nodes.contains(node)
                || view.observed.nodes.get(node).is_some_and(|seen| has_loaded(&seen.report, *serial))
        }
        _ => false,
    };
    open.iter().filter(is_done).cloned().collect()
}

async fn propose_trust(node: &NodeBackend, change: TrustChange) -> bool {
    propose(node, Command::Trust { at: WallTime::now(), change }).await
}

/// Returns whether the command was applied. If not, the next step decides again.
async fn propose(node: &NodeBackend, command: Command) -> bool {
    let result = node.propose(command).await;
    result.inspect_err(|why| tracing::info!(%why, "a step after a lock-out is not recorded yet")).is_ok()
}

/// Whether the node's daemon, its gateway and its running members have all loaded this trust serial.
fn has_loaded(report: &NodeReport, serial: u64) -> bool {
    let is_safe =
        |member: &MemberReport| member.trust_serial >= serial || matches!(member.postgres, PostgresSeen::Down { .. });
    report.trust.serial.min(report.trust.gateway_serial) >= serial && report.members.iter().all(is_safe)
}

/// A new CA makes every member reload Postgres, which would delay a change of leader.
fn must_wait(record: &Record, cluster: &ClusterRecord, waited: Duration) -> bool {
    let leader = cluster.leadership.leader().and_then(|leader| cluster.members.get(&leader));
    let keeps_leader = leader.is_some_and(|leader| !record.is_locked_out(leader.node));
    let is_calm = keeps_leader && cluster.has_stable_roles() && cluster.switchover.is_none();
    !is_calm && waited < ELECTION_PATIENCE
}

/// The CAs that need a successor which the intruder has not seen, each with the announcement that it replaces.
/// An exposed successor that signs already cannot be replaced. An operator retires the old CA first, and a second rotation follows.
fn due_announcements(record: &Record) -> Vec<(Option<ClusterId>, Option<u64>)> {
    let clusters = record.clusters.values().filter(|cluster| cluster.is_in_service()).map(|cluster| Some(cluster.id));
    let is_exposed = |key| record.trust.lock_outs.is_exposed(key);
    let due = |cluster: Option<ClusterId>| {
        let cas = record.authorities_of(cluster)?;
        let replaces = match cas.rotation() {
            None if is_exposed(cas.oldest().key_pem) => None,
            Some(next) if next.phase == RotationPhase::Announced && is_exposed(&next.next_key_pem) => Some(next.serial),
            _ => return None,
        };
        record.check_can_rotate(cluster).is_ok().then_some((cluster, replaces))
    };
    std::iter::once(None).chain(clusters).filter_map(due).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::Secret;
    use pgstead_types::record::Leadership;
    use pgstead_types::trust::authority::RotationStep;

    fn apply(record: &mut Record, change: TrustChange) {
        record.apply(&Command::Trust { at: WallTime(0), change }).unwrap();
    }
    fn announce(record: &mut Record, key: &str, replaces: Option<u64>) {
        apply(
            record,
            TrustChange::AnnounceCa { cluster: None, cert_pem: key.into(), key_pem: Secret::new(key), replaces },
        );
    }
    fn step(record: &mut Record, step: RotationStep) {
        let serial = record.trust.rotation.as_ref().unwrap().serial;
        apply(record, TrustChange::StepCa { cluster: None, step, serial });
    }
    fn lock_out(record: &mut Record) {
        let node = record.accepted_nodes().last().unwrap().id;
        apply(record, TrustChange::LockOut { node, denied: BTreeSet::new() });
    }
    fn deployment() -> Record {
        let mut record = pgstead_api::fake::record();
        record.clusters.clear();
        record.trust.keys_enforced = true;
        record.deployment.as_mut().unwrap().ca_key_pem = Secret::new("first");
        record
    }

    #[test]
    fn an_exposed_ca_gets_one_successor_and_an_exposed_successor_is_replaced() {
        let mut record = deployment();
        assert_eq!(due_announcements(&record), []);
        lock_out(&mut record);
        assert_eq!(due_announcements(&record), [(None, None)]);
        announce(&mut record, "second", None);
        let announced = record.trust.serial;
        assert_eq!(due_announcements(&record), []);
        lock_out(&mut record);
        assert_eq!(due_announcements(&record), [(None, Some(announced))]);
        announce(&mut record, "third", Some(announced));
        assert_eq!(due_announcements(&record), []);
    }

    #[test]
    fn a_clusters_ca_waits_for_a_change_of_leader_but_not_for_ever() {
        let mut cluster = pgstead_api::fake::record().clusters.into_values().next().unwrap();
        let mut record = deployment();
        let (leader, node) = cluster.members.values().map(|member| (member.id, member.node)).next().unwrap();
        cluster.leadership = Leadership::Promoted { leader };
        assert!(must_wait(&record, &cluster, Duration::ZERO));
        assert!(!must_wait(&record, &cluster, ELECTION_PATIENCE));
        cluster.leadership = Leadership::Confirmed { leader };
        assert!(!must_wait(&record, &cluster, Duration::ZERO));
        apply(&mut record, TrustChange::LockOut { node, denied: BTreeSet::new() });
        assert!(must_wait(&record, &cluster, Duration::ZERO), "its election is about to begin");
    }

    #[test]
    fn an_exposed_successor_that_signs_already_needs_a_second_rotation() {
        let mut record = deployment();
        announce(&mut record, "second", None);
        step(&mut record, RotationStep::Switch);
        lock_out(&mut record);
        assert_eq!(due_announcements(&record), []);
        step(&mut record, RotationStep::Retire);
        assert_eq!(due_announcements(&record), [(None, None)]);
    }
}
