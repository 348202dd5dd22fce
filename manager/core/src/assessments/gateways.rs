//! Reads the gateways' reports about a planned change.

use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, SESSIONS};
use pgstead_types::routes::sessions::ParkReport;
use std::collections::BTreeSet;

/// The gateways' answers to one step of a planned change.
#[derive(Default)]
pub(crate) struct Answers {
    /// The sum over the gateways that have answered. A gateway reports only when a count becomes 0 or stops being 0, so no count is exact.
    pub sessions: ParkReport,
    /// The gateways that run and have not answered, each with the last step that it did answer.
    pub missing: Vec<Option<u64>>,
    /// Whether any gateway has reported sessions with `LISTEN`, for this step or an earlier one.
    pub has_listeners: bool,
}

/// Leaves out the gateways that cannot answer: those that are down, of an older build, or on an unreachable node.
pub(crate) fn answers(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, step: u64) -> Answers {
    let mut answers = Answers::default();
    // In a large deployment, the other nodes' gateways only relay bytes, and hold no session of the cluster.
    let nodes: BTreeSet<NodeId> = match observed.keepers.is_empty() {
        true => observed.places.keys().chain(observed.nodes.keys()).copied().collect(),
        false => cluster.members.values().map(|member| member.node).chain(observed.keepers.iter().copied()).collect(),
    };
    for node in &nodes {
        let Some(seen) = observed.nodes.get(node) else {
            // A new controller has no report from some nodes yet.
            if matches!(observed.presence(*node, policy), Presence::Doubtful { .. }) {
                answers.missing.push(None);
            }
            continue;
        };
        let can_answer = seen.report.trust.gateway_form.is_some_and(|form| form >= SESSIONS);
        if !can_answer || observed.presence(*node, policy) != Presence::Fresh {
            continue;
        }
        let report = seen.report.parking.get(&cluster.id);
        answers.has_listeners |= report.is_some_and(|report| report.listeners > 0);
        match report.filter(|report| report.step == step) {
            Some(report) => {
                let sum = &mut answers.sessions;
                sum.long_transactions = sum.long_transactions.saturating_add(report.long_transactions);
                sum.unparked = sum.unparked.saturating_add(report.unparked);
                sum.listeners = sum.listeners.saturating_add(report.listeners);
                sum.on_leaving = sum.on_leaving.saturating_add(report.on_leaving);
            }
            None => answers.missing.push(report.map(|report| report.step)),
        }
    }
    answers
}
