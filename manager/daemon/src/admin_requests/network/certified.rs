//! Waits until certificates have the recorded names, so that a client can verify a new name as soon as the command has returned.

use crate::admin_requests::node_backend::{NODES_AGAIN, NodeBackend};
use crate::controller::certificates::missing;
use pgstead_core::Connection;
use pgstead_types::Tick;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::report::{MemberReport, NodeReport, PostgresSeen};
use std::time::Duration;

/// Signing and a reload take under a second. A node that needs longer has a fault, and the operator should hear of it.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeBackend {
    /// Waits for the record's present trust serial, so a change that adds a name must raise that serial.
    /// Returns the names of the nodes that have not confirmed it. An unreachable node is not waited for.
    pub(crate) async fn await_new_names(&self) -> Vec<String> {
        let until = Tick::now() + LOAD_TIMEOUT;
        let mut wanted = None;
        loop {
            let (record, view, now) = (self.consensus.record(), self.controller.view(), Tick::now());
            // The renewal of a shared certificate raises the serial once more.
            wanted = wanted.or_else(|| are_shared_certificates_renewed(&record).then_some(record.trust.serial));
            let seen = |node: &NodeRecord| view.as_ref().and_then(|view| view.observed.nodes.get(&node.id));
            let is_behind = |node: &&NodeRecord| {
                !seen(node).zip(wanted).is_some_and(|(seen, serial)| has_loaded(&seen.report, serial))
            };
            let is_reachable = |node: &&NodeRecord| {
                seen(node).is_some_and(|seen| {
                    seen.connection == Connection::Open && now.since(seen.reported_at) < self.policy.suspicion
                })
            };
            let behind: Vec<&NodeRecord> = record.accepted_nodes().filter(is_behind).collect();
            if now >= until || !behind.iter().any(is_reachable) {
                return behind.into_iter().map(|node| node.name.clone()).collect();
            }
            tokio::time::sleep(NODES_AGAIN).await;
        }
    }
}

fn are_shared_certificates_renewed(record: &Record) -> bool {
    let mut shared = record.clusters.values().filter(|cluster| !cluster.secrets.trust.stage.has_own_leaves());
    shared.all(|cluster| missing(record, cluster).is_empty())
}

/// A Postgres that does not serve yet gets the new certificate before it does.
fn has_loaded(report: &NodeReport, serial: u64) -> bool {
    let is_current = |member: &MemberReport| {
        member.trust_serial >= serial || !matches!(member.postgres, PostgresSeen::Primary(_) | PostgresSeen::Standby(_))
    };
    report.trust.gateway_serial >= serial && report.members.iter().all(is_current)
}
