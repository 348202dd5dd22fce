//! Why members have not left their nodes yet, and when each move is tried again.

use super::replacements::Replacements;
use pgstead_core::{Observed, Policy, obstacle_to_leaving, outlasts_drains};
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, NodeService, Record};
use pgstead_types::{ClusterId, Finding, NodeId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The delay before a refused move or switchover is tried again.
const AGAIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The reasons why members cannot leave draining or lost nodes. Only the controller has entries.
#[derive(Clone, Debug, Default)]
pub struct Draining {
    waits: Arc<Mutex<BTreeMap<Key, Waits>>>,
    pub(crate) replacements: Replacements,
}

/// Identifies a member that must leave its node. If `leads` is set, the member must first hand over the leadership.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) leads: bool,
}

#[derive(Clone, Debug)]
struct Waits {
    /// Why the move or switchover could not start.
    why: Option<String>,
    until: Tick,
    /// The delay before a started move that failed is started again. It doubles with each attempt.
    pause: Duration,
}

/// The finding for a member of a deleted cluster that is still kept. No Postgres runs that could copy it, so a drain does not move it.
fn stopped_member(
    record: &Record,
    cluster: &ClusterRecord,
    node: &NodeRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<Finding> {
    let (name, host, until) = (&cluster.spec.name, &node.name, cluster.deleted()?.until);
    let remove = format!("`pgstead cluster delete {name} --now`");
    let finding = if !cluster.is_kept_by_upgrade() {
        let text = format!(
            "cluster {name} is deleted, but its member stays on the draining node {host} until {until}; bring the \
             cluster back (`pgstead cluster undelete {name}`), or remove it ({remove})"
        );
        Finding::warning("drain_blocked", text)
    } else if outlasts_drains(record, cluster, observed, policy) {
        let text = format!(
            "a stopped member of {name}, which an upgrade has kept, stays on {host}. An undo works without it, so the host may be \
             shut down. The node can be removed after {until}, or after {remove}"
        );
        Finding::info("kept_copy_stays", text).on_member(cluster.member_on(node.id)?.id)
    } else {
        let text = format!(
            "{name} is kept until {until} for the undo of an upgrade, and its members on other hosts are too few for that; keep \
             {host} running, or give up the undo with {remove}"
        );
        Finding::warning("drain_blocked", text)
    };
    Some(finding.on_cluster(cluster.id).on_node(node.id))
}

/// The reason why each member of a draining node has not begun to leave it, or has not left yet.
pub fn waiting_members(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let draining = record.nodes.values().filter(|node| node.service == NodeService::Draining);
    let members = draining.flat_map(|node| record.clusters_on(node.id).map(move |held| (node, held)));
    let finding = |(node, (cluster, member)): (&NodeRecord, (&ClusterRecord, &MemberRecord))| {
        stopped_member(record, cluster, node, observed, policy).or_else(|| {
            let why = obstacle_to_leaving(cluster, member, observed, policy)?;
            Some(Finding::info("drain_waits", format!("{} has not left yet: {why}", member.name)).on_node(member.node))
        })
    };
    members.filter_map(finding).collect()
}

impl Draining {
    fn held(&self) -> std::sync::MutexGuard<'_, BTreeMap<Key, Waits>> {
        // Each change of the map is a single operation, so a poisoned mutex can be ignored.
        self.waits.lock().unwrap_or_else(PoisonError::into_inner)
    }
    pub(crate) fn retain(&self, keep: impl Fn(&Key) -> bool) {
        self.held().retain(|key, _| keep(key));
    }
    pub(crate) fn waits_still(&self, key: Key, now: Tick) -> bool {
        self.held().get(&key).is_some_and(|waits| now < waits.until)
    }
    /// Forgets why a member's move off its node was last refused. Called when the member is not due to move now, so that the old reason is
    /// no longer reported.
    pub(crate) fn is_not_due(&self, key: Key) {
        self.held().entry(key).and_modify(|waits| waits.why = None);
    }
    pub(crate) fn refused(&self, key: Key, why: String, now: Tick) {
        let mut held = self.held();
        let pause = held.get(&key).map_or(AGAIN, |waits| waits.pause);
        held.insert(key, Waits { why: Some(why), until: now + AGAIN, pause });
    }
    /// Delays the next attempt, without a finding.
    pub(crate) fn put_off(&self, key: Key, now: Tick) {
        self.held().insert(key, Waits { why: None, until: now + AGAIN, pause: AGAIN });
    }
    pub(crate) fn begun(&self, key: Key, now: Tick) {
        let mut held = self.held();
        let pause = held.get(&key).map_or(AGAIN, |waits| (waits.pause * 2).min(PAUSE_MAX));
        held.insert(key, Waits { why: None, until: now + pause, pause });
    }

    /// Returns findings about the progress of drains, and about members that cannot leave a draining or lost node.
    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let mut findings = Vec::new();
        for node in record.nodes.values().filter(|node| node.service == NodeService::Draining) {
            let (members, held) = (record.clusters_on(node.id).count(), record.held_on(node.id).count());
            let text = match (members, held) {
                (0, 0) => format!("{} is drained: it holds nothing any more, and takes no new members", node.name),
                (0, left) => {
                    format!(
                        "{} is drained except for {left} volumes of departed members, which are removed \
                         automatically",
                        node.name
                    )
                }
                (members, _) => format!("{} is being drained: {members} members are still on it", node.name),
            };
            findings.push(Finding::info("draining", text).on_node(node.id));
        }
        for (key, waits) in self.held().iter() {
            // The reason for a refused switchover ends with the member's leadership, and that for a refused move begins after it.
            let is_current = record.clusters.get(&key.cluster).is_some_and(|cluster| {
                let member = cluster.member_on(key.node);
                member.is_some_and(|member| (cluster.leadership.leader() == Some(member.id)) == key.leads)
            });
            let Some(why) = waits.why.as_ref().filter(|_| is_current) else { continue };
            let held = record.nodes.get(&key.node);
            let name = held.map_or("?", |node| node.name.as_str());
            let finding = match held.is_some_and(|node| node.service == NodeService::Draining) {
                true => {
                    let text = format!("the member on {name}, which is being drained, cannot leave it now: {why}");
                    Finding::warning("drain_blocked", text)
                }
                false => {
                    let text = format!("the member on {name}, which is lost, is not being replaced: {why}");
                    Finding::error("member_not_replaced", text)
                }
            };
            findings.push(finding.on_cluster(key.cluster).on_node(key.node));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::Backend;
    use pgstead_api::fake::{APP, Fake, node};

    #[test]
    fn a_refused_switchover_is_reported_only_while_the_member_leads() {
        let (record, draining) = (Fake::new(1).record(), Draining::default());
        for n in [1, 2] {
            draining.refused(Key { node: node(n), cluster: APP, leads: true }, "no target".into(), Tick::default());
        }
        assert_eq!(Vec::from_iter(draining.findings(&record).iter().map(|found| found.node)), [Some(node(1))]);
    }
}
