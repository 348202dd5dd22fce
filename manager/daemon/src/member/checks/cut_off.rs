//! Gives the agent's watch for a cut-off leader its times. A member in a microVM has no such watch, and answers until its lease ends.

use crate::member::context::NodeContext;
use pgstead_agent::cut_off::{Contact, CutOffWatch};
use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use pgstead_types::{Finding, FindingCode, Tick};
use std::time::Duration;

/// A renewal waits for the next heartbeat, and then for a quorum.
const RENEWAL_TIME_MAX: Duration = Duration::from_millis(1500);

/// Notes in the report whether the member must hold its clients.
pub fn look(
    watch: &mut CutOffWatch,
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    seen: &mut MemberReport,
) {
    let Ok(postgres) = instance.on_host() else { return };
    let record = context.consensus.record();
    let contact = Contact {
        replies: &postgres.standby_replies(),
        wait: context.silence_allowed(&record),
        renewed: context.leases.watch().borrow().usable_at(record.revision).asked,
        renewal_time_max: record.base_lease().renew_after() + RENEWAL_TIME_MAX,
    };
    let (was_held, is_held) = (watch.is_held(), watch.look(cluster, seen, &contact, Tick::now()));
    if is_held && !was_held {
        tracing::warn!(cluster = %cluster.spec.name, member = %seen.member, "the leader hears neither a controller nor its standbys, and may have been replaced; it disconnects its clients");
    }
    seen.service.is_cut_off = is_held;
    if is_held && seen.as_primary().is_some_and(|primary| primary.senders.is_empty()) {
        let text = "the leader admits no clients until its standbys have caught up, because it was cut off from them and from the controller";
        seen.findings
            .push(Finding::error(FindingCode::CutFromStandbys, text).on_cluster(cluster.id).on_member(seen.member));
    }
}
