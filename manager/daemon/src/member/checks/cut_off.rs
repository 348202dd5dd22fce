//! Gives the agent's watch for a cut-off leader its times. A member in a microVM has no such watch, and answers until its lease ends.

use crate::member::context::NodeContext;
use pgstead_agent::cut_off::{Contact, CutOffWatch};
use pgstead_replication::AnyInstance;
use pgstead_types::Tick;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use std::time::Duration;

/// A renewal waits for the next heartbeat, and then for a quorum.
const RENEWAL_TIME_MAX: Duration = Duration::from_millis(1500);

/// Returns whether the member must hold its clients.
pub fn look(
    watch: &mut CutOffWatch,
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    seen: &MemberReport,
) -> bool {
    let Ok(postgres) = instance.on_host() else { return false };
    let record = context.consensus.record();
    let (base, replies) = (record.base_lease(), postgres.standby_replies());
    let lease_left_min = record.patience.lease(base).lease.saturating_sub(base.renew_after() + RENEWAL_TIME_MAX);
    let contact = Contact { replies: &replies, wait: context.silence_allowed(&record), lease_left_min };
    let (was_held, is_held) = (watch.is_held(), watch.look(cluster, seen, &contact, Tick::now()));
    if is_held && !was_held {
        tracing::warn!(cluster = %cluster.spec.name, member = %seen.member, "the leader hears neither a controller nor its standbys, and may have been replaced; it disconnects its clients");
    }
    is_held
}
