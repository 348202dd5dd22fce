//! Reads the gateways' reports about a planned change, and finds the hosts whose build cannot keep sessions.

use crate::observed::{NodeSeen, Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::record::{
    CONSOLE, ClusterRecord, FLEET, MOVING, NodeRecord, REGIONS, RIGHTS, RUNTIMES, Record, SESSIONS,
};
use pgstead_types::routes::sessions::ParkReport;
use pgstead_types::{Finding, NodeId};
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

/// What an operator must do before this node knows the record's format version `form`.
fn upgrade_needed(seen: Option<&NodeSeen>, form: u32) -> Option<&'static str> {
    match seen.map(|seen| &seen.report) {
        // A host that is off counts too. With an older build, its daemon would stop at the first new entry.
        None => Some("has not reported; start it, or remove it"),
        Some(report) if report.record_form < form => Some("runs an older version of pgstead; upgrade it"),
        Some(report) if report.trust.gateway_form.is_some_and(|known| known < form) => {
            Some("runs the gateway of an older version; restart that gateway")
        }
        Some(_) => None,
    }
}

/// Whether the record may begin to keep sessions now: every daemon and every running gateway knows how.
pub fn may_keep_sessions(record: &Record, observed: &Observed) -> bool {
    record.knows_access()
        && !record.knows_sessions()
        && record.accepted_nodes().all(|node| upgrade_needed(observed.nodes.get(&node.id), SESSIONS).is_none())
}

/// Whether the record may begin the format for regions now.
pub fn may_begin_regions(record: &Record, observed: &Observed) -> bool {
    record.knows_access() && !record.knows_regions() && why_no_regions(record, observed).is_none()
}

/// Names a host that keeps the record from the format for regions, and says what to do.
pub fn why_no_regions(record: &Record, observed: &Observed) -> Option<String> {
    let why =
        |node: &NodeRecord| Some(format!("{} {}", node.name, upgrade_needed(observed.nodes.get(&node.id), REGIONS)?));
    record.accepted_nodes().find_map(why)
}

/// Whether the record may begin the format for projects, webhooks and events with fields now.
pub fn may_begin_console(record: &Record, observed: &Observed) -> bool {
    record.knows_access() && !record.knows_console() && why_no_console(record, observed).is_none()
}

/// Names a host that keeps the record from that format, and says what to do. A gateway needs only the format before it.
pub fn why_no_console(record: &Record, observed: &Observed) -> Option<String> {
    why_daemons_lack(CONSOLE, record, observed)
}

/// Whether the record may begin the format for standby clusters, links and upgrades of Postgres now.
pub fn may_begin_moving(record: &Record, observed: &Observed) -> bool {
    record.knows_access() && !record.knows_moving() && why_no_moving(record, observed).is_none()
}

/// Names a host that keeps the record from that format, and says what to do.
pub fn why_no_moving(record: &Record, observed: &Observed) -> Option<String> {
    why_daemons_lack(MOVING, record, observed)
}

/// Whether the record may begin the format for reservations, sleep, autoscaling and large deployments now.
pub fn may_begin_fleet(record: &Record, observed: &Observed) -> bool {
    record.knows_access() && !record.knows_fleet() && why_no_fleet(record, observed).is_none()
}

/// Names a host that keeps the record from that format, and says what to do.
pub fn why_no_fleet(record: &Record, observed: &Observed) -> Option<String> {
    why_daemons_lack(FLEET, record, observed)
}

/// Whether the record may begin the format for images and containers now.
pub fn may_begin_runtimes(record: &Record, observed: &Observed) -> bool {
    record.knows_access() && !record.knows_runtimes() && why_no_runtimes(record, observed).is_none()
}

/// Names a host that keeps the record from that format, and says what to do.
pub fn why_no_runtimes(record: &Record, observed: &Observed) -> Option<String> {
    why_daemons_lack(RUNTIMES, record, observed)
}

/// Whether the record may begin the format in which rights follow a cluster's name.
pub fn may_begin_rights(record: &Record, observed: &Observed) -> bool {
    record.knows_access() && !record.knows_rights() && why_no_rights(record, observed).is_none()
}

/// Names a host that keeps the record from that format, and says what to do.
pub fn why_no_rights(record: &Record, observed: &Observed) -> Option<String> {
    why_daemons_lack(RIGHTS, record, observed)
}

fn why_daemons_lack(form: u32, record: &Record, observed: &Observed) -> Option<String> {
    let why = |node: &NodeRecord| {
        let seen = observed.nodes.get(&node.id);
        let is_older = seen.is_none_or(|seen| seen.report.record_form < form);
        Some(format!("{} {}", node.name, upgrade_needed(seen, form).filter(|_| is_older)?))
    };
    let for_gateways = || why_no_regions(record, observed).filter(|_| !record.knows_regions());
    record.accepted_nodes().find_map(why).or_else(for_gateways)
}

/// Names each host because of which planned changes still end all sessions.
pub fn sessions_not_kept(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let finding = |node: &NodeRecord| {
        let seen = observed.nodes.get(&node.id);
        let needed =
            upgrade_needed(seen, SESSIONS).filter(|_| seen.is_some() || !observed.may_report_soon(node.id, policy))?;
        let text = format!("switchovers and restarts still end all sessions, because {} {needed}", node.name);
        Some(Finding::info("sessions_not_kept", text).on_node(node.id))
    };
    record.accepted_nodes().filter(|_| !record.knows_sessions()).filter_map(finding).collect()
}
