//! Takes an upgraded deployment to node keys: it begins the record's new format, records each node's key, and enforces the list.
//! It also repeats removals that a quorum recovery has lost, and publishes the median of the nodes' clocks.

use super::runner::{Chore, Next};
use crate::admin_requests::node_backend::NodeBackend;
use crate::controller::clocks::Clocks;
use crate::network::peers::PeerAddress;
use crate::pki::presented::{NodeRoot, PublicKey};
use async_trait::async_trait;
use pgstead_core::Observed;
use pgstead_types::record::{ACCESS, Command, NodeRecord, Record};
use pgstead_types::trust::change::TrustChange;
use pgstead_types::trust::seen::TrustSeen;
use pgstead_types::{Finding, FindingCode, NodeId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The last report of each node: its newest format version, and its trust.
type Reported<'a> = BTreeMap<NodeId, (u32, &'a TrustSeen)>;

fn reported(observed: &Observed) -> Reported<'_> {
    observed.nodes.iter().map(|(node, seen)| (*node, (seen.report.record_form, &seen.report.trust))).collect()
}

#[derive(Default)]
pub struct NodeKeys {
    logged_reasons: Vec<String>,
}

pub fn findings(record: &Record, observed: &Observed) -> Vec<Finding> {
    let mut findings = Clocks::of(record, observed, observed.now).findings(record);
    if !record.trust.keys_enforced {
        findings.extend(describe_waits(record, &reported(observed)));
    }
    findings
}

#[async_trait]
impl Chore for NodeKeys {
    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let (view, record) = (node.controller.view()?, node.consensus.record());
        if let Some(median) = Clocks::of(&record, &view.observed, Tick::now()).median() {
            node.peers.clock().note_median(median);
        }
        let mut reasons = Vec::new();
        for change in decide(&record, &reported(&view.observed)) {
            reasons.extend(try_record(node, &record, change).await.err());
        }
        for why in reasons.iter().filter(|why| !self.logged_reasons.contains(*why)) {
            tracing::info!(%why, "a change of the key list is not recorded yet");
        }
        self.logged_reasons = reasons;
        Some(Next::after(crate::host::pace::calc_next_beat(CHECK_EVERY)))
    }
}

async fn try_record(backend: &NodeBackend, record: &Record, change: TrustChange) -> Result<(), String> {
    if let TrustChange::RecordKey { node, root_pem } = &change
        && let Some(node) = record.nodes.get(node)
    {
        // Until the list is enforced, any holder of the CA's key can report in a node's name. The source address of a report proves
        // little behind NAT, so call the recorded address and look at the key there.
        let found = backend.peers.key_at(&PeerAddress::from(node)).await.map_err(|error| error.to_string())?;
        if PublicKey::of_pem(root_pem).ok() != Some(found) {
            return Err(format!("the daemon at the address of {} has another key than its report", node.name));
        }
    }
    backend.propose(Command::Trust { at: WallTime::now(), change }).await.map(drop).map_err(|why| why.to_string())
}

/// The valid root that a node offers in its report, with its key.
fn offered<'a>(reported: &Reported<'a>, node: NodeId) -> Option<(&'a str, PublicKey)> {
    let root_pem = reported.get(&node)?.1.root_pem.as_deref()?;
    let root = NodeRoot::check(root_pem).ok().filter(|root| root.node == node)?;
    Some((root_pem, root.key))
}

fn has_conflict(record: &Record, reported: &Reported<'_>, node: NodeId) -> bool {
    let (Some(recorded), Some((_, key))) = (record.trust.node_keys.get(&node), offered(reported, node)) else {
        return false;
    };
    PublicKey::of_pem(&recorded.root_pem).ok() != Some(key)
}

fn is_upgraded(reported: &Reported<'_>, node: NodeId) -> bool {
    reported.get(&node).is_some_and(|(form, _)| *form >= ACCESS)
}

fn decide(record: &Record, reported: &Reported<'_>) -> Vec<TrustChange> {
    let nodes: Vec<NodeId> = record.accepted_nodes().map(|node| node.id).collect();
    if nodes.is_empty() {
        return Vec::new();
    }
    if !record.has_format(ACCESS) {
        // A host that is off counts too. With an older build, its daemon would stop at the first new entry.
        let all_are_upgraded = nodes.iter().all(|node| is_upgraded(reported, *node));
        return if all_are_upgraded { vec![TrustChange::Begin] } else { Vec::new() };
    }
    let removals = nodes.iter().filter_map(|node| reported.get(node)).flat_map(|(_, seen)| &seen.unrecorded_removals);
    let removals: BTreeSet<NodeId> = removals.filter(|node| !record.removed_nodes.contains(*node)).copied().collect();
    let mut changes: Vec<TrustChange> = removals.into_iter().map(|node| TrustChange::RepeatRemoval { node }).collect();
    let keyless: Vec<NodeId> =
        nodes.iter().copied().filter(|node| !record.trust.node_keys.contains_key(node)).collect();
    for &node in &keyless {
        changes.extend(offered(reported, node).map(|(root, _)| TrustChange::RecordKey { node, root_pem: root.into() }));
    }
    // Enforcement would cut off a node whose recorded key is not its own.
    if !record.trust.keys_enforced
        && keyless.is_empty()
        && !nodes.iter().any(|node| has_conflict(record, reported, *node))
    {
        changes.push(TrustChange::EnforceKeys);
    }
    changes
}

/// Names each host that delays the enforcement of the key list.
fn describe_waits(record: &Record, reported: &Reported<'_>) -> Vec<Finding> {
    let of = |node: &NodeRecord| {
        let name = &node.name;
        if has_conflict(record, reported, node.id) {
            let text = format!(
                "a daemon reports as {name} with another key than the recorded one, so node keys are not enforced. If two hosts run \
                 as {name}, stop the wrong one. Otherwise drain and remove {name}, and join the host again"
            );
            return Some(Finding::error(FindingCode::NodeKeyConflict, text).on_node(node.id));
        }
        let remedy = if record.trust.node_keys.contains_key(&node.id) {
            return None;
        } else if !reported.contains_key(&node.id) {
            "has not reported; start its daemon with this version of pgstead, or remove the node"
        } else if !is_upgraded(reported, node.id) {
            "runs an older version of pgstead; upgrade it"
        } else if record.has_format(ACCESS) {
            "has no recorded key yet; the controller records it as soon as it reaches the node's daemon"
        } else {
            return None;
        };
        let text = format!("node keys and short-lived certificates wait for {name}, which {remedy}");
        Some(Finding::info(FindingCode::NodeKeysPending, text).on_node(node.id))
    };
    record.accepted_nodes().filter_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::node_key::NodeSigner;
    use crate::pki::node_leaf::make_key;

    fn id(n: u128) -> NodeId {
        NodeId::from_u128(n)
    }

    fn two_nodes() -> Record {
        let node = |n| NodeRecord {
            id: id(n),
            name: format!("n{n}"),
            host: format!("127.0.{n}.1"),
            port: 7480,
            region: "r".into(),
            zone: "z".into(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: vec![],
            joined_at: WallTime(0),
            service: Default::default(),
        };
        Record { nodes: [1, 2].map(|n| (id(n), node(n))).into(), ..Record::default() }
    }

    fn offer(n: u128) -> TrustSeen {
        let signer = NodeSigner::new(id(n), &make_key().unwrap()).unwrap();
        TrustSeen { root_pem: Some(signer.root_pem().into()), ..TrustSeen::default() }
    }

    /// Decides once, and applies the changes. Returns their number.
    fn step(record: &mut Record, reported: &Reported<'_>) -> usize {
        let changes = decide(record, reported);
        for change in &changes {
            record.apply(&Command::Trust { at: WallTime(0), change: change.clone() }).unwrap();
        }
        changes.len()
    }

    fn waits(record: &Record, reported: &Reported<'_>) -> String {
        let findings = describe_waits(record, reported);
        findings
            .iter()
            .map(|finding| format!("{:?} {}: {}\n", finding.severity, finding.code, finding.message))
            .collect()
    }

    #[test]
    fn nothing_is_recorded_until_every_host_is_upgraded_and_then_keys_are_enforced() {
        let (mut record, first, second) = (two_nodes(), offer(1), offer(2));
        let mut reported: Reported<'_> = [(id(1), (ACCESS, &first))].into();
        assert_eq!(step(&mut record, &reported), 0);
        let said = waits(&record, &reported);
        assert!(said.starts_with("Info node_keys_pending") && said.contains("n2, which has not reported"), "{said}");
        reported.insert(id(2), (ACCESS - 1, &second));
        assert_eq!(step(&mut record, &reported), 0);
        let said = waits(&record, &reported);
        assert!(said.contains("n2, which runs an older version") && !said.contains("n1"), "{said}");

        reported.insert(id(2), (ACCESS, &second));
        assert_eq!([(); 4].map(|()| step(&mut record, &reported)), [1, 2, 1, 0]);
        assert!(record.trust.keys_enforced);
        assert_eq!(waits(&record, &reported), "");
    }

    #[test]
    fn the_root_of_another_node_is_not_recorded_and_a_second_key_stops_enforcement() {
        let (mut record, first, second, other) = (Record { form: ACCESS, ..two_nodes() }, offer(1), offer(2), offer(2));
        let mut reported: Reported<'_> = [(id(1), (ACCESS, &other)), (id(2), (ACCESS, &second))].into();
        assert_eq!(step(&mut record, &reported), 1);
        reported.extend([(id(1), (ACCESS, &first)), (id(2), (ACCESS, &other))]);
        assert_eq!([(); 2].map(|()| step(&mut record, &reported)), [1, 0]);
        assert!(waits(&record, &reported).starts_with("Error node_key_conflict: a daemon reports as n2"));
    }

    #[test]
    fn a_removal_is_repeated_only_for_a_recorded_node() {
        let mut record = Record { form: ACCESS, ..two_nodes() };
        let seen = TrustSeen { unrecorded_removals: [id(2)].into(), ..TrustSeen::default() };
        assert_eq!(step(&mut record, &[(id(9), (ACCESS, &seen))].into()), 0);
        assert_eq!([(); 2].map(|()| step(&mut record, &[(id(1), (ACCESS, &seen))].into())), [1, 0]);
        assert_eq!(record.removed_nodes, [id(2)].into());
    }
}
