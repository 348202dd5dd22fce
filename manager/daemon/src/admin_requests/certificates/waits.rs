//! Finds the nodes that have not loaded the current phase of a rotation, and decides which of them a step may leave behind.

use pgstead_types::record::{ClusterRecord, NodeRecord, Record};
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::trust::seen::TrustSeen;
use pgstead_types::{ClusterId, MemberId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A refusal names this many nodes at most. `pgstead ca status` lists all.
const NAMED_MAX: usize = 8;

/// The trust serials in a node's last report.
#[derive(Clone, Debug, Default)]
pub struct Heard {
    pub reachable: bool,
    pub trust: TrustSeen,
    pub members: BTreeMap<MemberId, u64>,
}

/// A node that has not reported to this controller has no entry.
pub type Reports = BTreeMap<NodeId, Heard>;

pub struct Behind<'a> {
    pub node: &'a NodeRecord,
    pub reachable: bool,
    /// "daemon", "gateway", or the name of a member.
    pub parts: Vec<String>,
}

pub fn find_behind<'a>(record: &'a Record, cluster: Option<ClusterId>, reports: &Reports) -> Vec<Behind<'a>> {
    let Some(rotation) = record.authorities_of(cluster).and_then(|held| held.rotation()) else { return Vec::new() };
    let held = cluster.and_then(|id| record.clusters.get(&id));
    let silent = Heard::default();
    let each = record.accepted_nodes().map(|node| {
        let heard = reports.get(&node.id).unwrap_or(&silent);
        let loaded: Vec<(&str, u64)> = match held {
            None => vec![("daemon", heard.trust.serial)],
            Some(held) => {
                // The members of a deleted cluster are stopped. They load the current certificates when they start.
                let here = held.members.values().filter(|member| member.node == node.id && held.deleted().is_none());
                let members = here
                    .map(|member| (member.name.as_str(), heard.members.get(&member.id).map_or(0, |serial| *serial)));
                members.chain([("gateway", heard.trust.gateway_serial)]).collect()
            }
        };
        let parts =
            loaded.into_iter().filter(|(_, serial)| *serial < rotation.serial).map(|(part, _)| part.to_string());
        Behind { node, reachable: heard.reachable, parts: parts.collect() }
    });
    each.filter(|behind| !behind.parts.is_empty()).collect()
}

/// Refuses the next step unless every node has loaded the current phase, or is in `without` and may be left behind.
pub fn check_loaded(
    record: &Record,
    cluster: Option<ClusterId>,
    reports: &Reports,
    without: &BTreeSet<NodeId>,
) -> Result<(), String> {
    let ca = record.describe_ca(cluster);
    let mut waiting = Vec::new();
    for Behind { node, reachable, parts } in find_behind(record, cluster, reports) {
        let name = &node.name;
        if !without.contains(&node.id) {
            waiting.push(format!("{name} ({}{})", parts.join(", "), if reachable { "" } else { "; unreachable" }));
        } else if cluster.and_then(|id| record.clusters.get(&id)).is_some_and(|held| is_led_on(held, node.id)) {
            return Err(format!(
                "node {name} holds the leader, so the rotation of {ca} cannot go on without it: standbys and gateways \
                 would refuse the leader, or be refused by it. Start its daemon, or switch over to another member"
            ));
        } else if cluster.is_none() && !is_known_to_enforce_keys(record, node.id, reports) {
            return Err(format!(
                "node {name} has not confirmed that it accepts the other nodes by their keys, so a new CA could shut \
                 it out for good; start its daemon, or remove the node"
            ));
        }
    }
    if waiting.is_empty() {
        return Ok(());
    }
    let more = if waiting.len() > NAMED_MAX { " and others" } else { "" };
    waiting.truncate(NAMED_MAX);
    Err(format!(
        "these nodes have not loaded the last step of the rotation of {ca}: {}{more}. Try again when they have, or \
         leave a node out with --without NODE",
        waiting.join(", ")
    ))
}

fn is_led_on(cluster: &ClusterRecord, node: NodeId) -> bool {
    let leader = cluster.leadership.leader().and_then(|leader| cluster.members.get(&leader));
    cluster.deleted().is_none() && leader.is_some_and(|leader| leader.node == node)
}

/// A new controller has no report of a node that is off, so the record must often tell.
fn is_known_to_enforce_keys(record: &Record, node: NodeId, reports: &Reports) -> bool {
    let since = record.trust.enforced_serial;
    let has_reported = reports.get(&node).is_some_and(|heard| heard.trust.serial >= since);
    let joined_later = record.trust.node_keys.get(&node).is_some_and(|key| key.serial > since);
    // A cluster leaves its shared certificate only after every node has loaded a step that follows the enforcement.
    let has_moved_on = |cluster: &ClusterRecord| {
        !cluster.secrets.server_hosts.is_empty() && cluster.secrets.trust.stage >= TrustStage::OwnLeaves
    };
    has_reported || joined_later || record.clusters.values().any(has_moved_on)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{announce, app, node, record};
    use super::*;

    /// Every node has loaded everything.
    fn current(record: &Record) -> Reports {
        let serial = record.trust.serial;
        let members: BTreeMap<_, _> = record.clusters[&app(record)].members.keys().map(|id| (*id, serial)).collect();
        let trust = TrustSeen { serial, gateway_serial: serial, ..TrustSeen::default() };
        let heard = Heard { reachable: true, trust, members };
        record.nodes.keys().map(|id| (*id, heard.clone())).collect()
    }

    #[test]
    fn a_step_waits_for_each_gateway_and_member_unless_its_node_is_left_out() {
        let mut record = record();
        let (cluster, before) = (Some(app(&record)), current(&record));
        announce(&mut record, cluster);
        let mut reports = current(&record);
        assert_eq!(check_loaded(&record, cluster, &reports, &BTreeSet::new()), Ok(()));

        reports.get_mut(&node(2)).unwrap().members = before[&node(2)].members.clone();
        reports.remove(&node(3));
        let why = check_loaded(&record, cluster, &reports, &BTreeSet::new()).unwrap_err();
        assert!(why.contains("n2 (app-2), n3 (app-3, gateway; unreachable)"), "{why}");
        assert!(check_loaded(&record, cluster, &reports, &[node(3)].into()).is_err());
        assert_eq!(check_loaded(&record, cluster, &reports, &[node(2), node(3)].into()), Ok(()));

        record.removed_nodes.insert(node(3));
        assert_eq!(check_loaded(&record, cluster, &reports, &[node(2)].into()), Ok(()), "n3 is locked out");
    }

    #[test]
    fn the_node_of_the_leader_is_never_left_out() {
        let mut record = record();
        let cluster = Some(app(&record));
        announce(&mut record, cluster);
        let mut reports = current(&record);
        reports.remove(&node(1));
        let why = check_loaded(&record, cluster, &reports, &[node(1)].into()).unwrap_err();
        assert!(why.contains("n1 holds the leader"), "{why}");
    }

    #[test]
    fn a_node_that_may_still_depend_on_the_ca_is_never_left_out() {
        let mut record = record();
        record.trust.enforced_serial = record.trust.serial;
        let mut reports = current(&record);
        announce(&mut record, None);
        let all: BTreeSet<NodeId> = record.nodes.keys().copied().collect();
        assert_eq!(check_loaded(&record, None, &reports, &all), Ok(()), "each has reported the enforcement");
        reports.remove(&node(3));
        assert!(check_loaded(&record, None, &reports, &all).unwrap_err().contains("n3 has not confirmed"));
        record.trust.enforced_serial = 0;
        assert_eq!(check_loaded(&record, None, &reports, &all), Ok(()), "it joined afterwards");
    }
}
