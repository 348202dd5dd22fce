//! Moves the clusters of older builds from one shared certificate to certificates that each host signs. A stage begins only when every
//! process that depends on the previous one has loaded it, so no login and no stream fails on the way.

use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::record::{ACCESS, Chore, ClusterRecord, NodeRecord, Record};
use pgstead_types::trust::change::TrustChange;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::trust::seen::TrustSeen;
use pgstead_types::{Finding, FindingCode, NodeId};
use std::collections::BTreeSet;

/// Whether [`decide_stages`] can still have work. It reads only the record, so a deployment at rest pays nothing else.
pub fn has_stages_left(record: &Record) -> bool {
    record.trust.keys_enforced && (!record.trust.gateways_rebind || unfinished(record).next().is_some())
}

/// The changes that are due: first the note that every gateway is new enough, then the next stage of each cluster that is ready for it.
pub fn decide_stages(record: &Record, observed: &Observed) -> Vec<TrustChange> {
    if !record.trust.keys_enforced {
        return Vec::new();
    }
    if !record.trust.gateways_rebind {
        return old_gateways(record, observed)
            .is_empty()
            .then_some(TrustChange::NoteGatewaysRebind)
            .into_iter()
            .collect();
    }
    let ready = unfinished(record).filter(|held| is_calm(record, held) && awaited(record, observed, held).is_empty());
    let raise = |held: &ClusterRecord| {
        Some(TrustChange::RaiseStage {
            cluster: held.id,
            revision: held.revision,
            stage: held.secrets.trust.stage.next()?,
        })
    };
    ready.filter_map(raise).collect()
}

/// Names the gateways to restart, and the unreachable nodes for which a cluster waits.
pub fn stage_findings(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let is_old =
        |node: NodeId| seen(observed, node).and_then(|seen| seen.gateway_form).is_some_and(|form| form < ACCESS);
    let restart = |node: &NodeRecord| {
        let text = format!(
            "the gateway of {} runs an older pgstead, which keeps clusters from getting short-lived certificates, rules for \
             clients and rotation of CAs. End the process `pgstead gateway` on that host; the daemon starts a new one, and \
             its clients must reconnect",
            node.name
        );
        Finding::warning(FindingCode::GatewayNeedsRestart, text).on_node(node.id)
    };
    let mut findings: Vec<Finding> = nodes(record).filter(|node| is_old(node.id)).map(restart).collect();
    if !record.trust.keys_enforced {
        return findings;
    }
    let is_away = |node: NodeId| matches!(observed.presence(node, policy), Presence::Gone | Presence::Silent { .. });
    for cluster in unfinished(record) {
        let awaited = awaited(record, observed, cluster).into_iter().filter(|node| is_old(*node) || is_away(*node));
        let names: Vec<&str> =
            awaited.filter_map(|node| record.nodes.get(&node)).map(|node| node.name.as_str()).collect();
        if !names.is_empty() {
            let text = format!(
                "{} keeps the shared certificate of an older pgstead, and waits for {}. Restart an older gateway, and start or \
                 remove a host that is off",
                cluster.spec.name,
                names.join(", ")
            );
            findings.push(Finding::info(FindingCode::CertificateShared, text).on_cluster(cluster.id));
        }
    }
    findings
}

fn unfinished(record: &Record) -> impl Iterator<Item = &ClusterRecord> {
    record.clusters_with_chore(Chore::TrustStage).filter(|cluster| !cluster.lifecycle.is_deleting())
}

/// A new stage reloads every member, which must not delay a change of leader. A rollback hands the stage from one cluster to another.
fn is_calm(record: &Record, cluster: &ClusterRecord) -> bool {
    let has_leader = cluster.has_stable_roles() && cluster.switchover.is_none();
    let rolls_back = cluster.takes_place.is_some() || record.pending_rollback_of(cluster.id).is_some();
    (has_leader || cluster.deleted().is_some()) && !rolls_back
}

/// The nodes that keep a cluster from its next stage.
fn awaited(record: &Record, observed: &Observed, cluster: &ClusterRecord) -> BTreeSet<NodeId> {
    let serial = cluster.secrets.trust.stage_serial;
    let members = cluster.members.values().filter(|member| !record.removed_nodes.contains(&member.node));
    let members =
        members.filter(|member| observed.last(cluster, member.id).is_none_or(|seen| seen.trust_serial < serial));
    let members = members.map(|member| member.node);
    match cluster.secrets.trust.stage {
        TrustStage::Shared if record.trust.gateways_rebind => BTreeSet::new(),
        TrustStage::Shared => old_gateways(record, observed),
        // A gateway without its signer cannot read verifiers. Logins through it would fail once a member has its own leaf.
        TrustStage::BothTrusted => {
            let lacks_signer = |node: &NodeId| seen(observed, *node).is_none_or(|seen| seen.gateway_serial < serial);
            nodes(record).map(|node| node.id).filter(lacks_signer).chain(members).collect()
        }
        // A standby that still has a replication certificate from the cluster's CA could not reconnect.
        TrustStage::OwnLeaves => members.collect(),
        TrustStage::NodeKeys => BTreeSet::new(),
    }
}

/// The nodes whose running gateway is not known to rebind SCRAM. A gateway outlives its daemon, so an unreachable node counts too.
fn old_gateways(record: &Record, observed: &Observed) -> BTreeSet<NodeId> {
    let is_old =
        |node: &NodeId| seen(observed, *node).and_then(|seen| seen.gateway_form).is_none_or(|form| form < ACCESS);
    nodes(record).map(|node| node.id).filter(is_old).collect()
}

/// A node that is locked out stays in the record for a while, but never reports again.
fn nodes(record: &Record) -> impl Iterator<Item = &NodeRecord> {
    record.nodes.values().filter(|node| !record.removed_nodes.contains(&node.id))
}

fn seen(observed: &Observed, node: NodeId) -> Option<&TrustSeen> {
    observed.nodes.get(&node).map(|seen| &seen.report.trust)
}

#[cfg(test)]
mod tests;
