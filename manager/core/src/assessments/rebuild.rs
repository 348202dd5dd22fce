//! Decides whether a member needs a new copy of the data, and gives the reason.

use super::promises::has_lost_data;
use super::{health, recovered_record};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::StandbySeen;
use pgstead_types::report::wal_marks::Replay;

/// The reason why a member must be rebuilt. `None` if it can continue with its data.
pub(crate) fn why_rebuild(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
) -> Option<String> {
    if has_lost_data(cluster, observed, policy, member.id).is_some() {
        return Some("its data is gone".to_string());
    }
    if recovered_record::unknown_incarnation(cluster, observed, policy, member).is_some() {
        return Some("its data is a copy that the recovered record does not know".to_string());
    }
    let report = observed.fresh(cluster, member.id, policy)?;
    if report.incarnation() != Some(member.current()) {
        return None;
    }
    if let Some(why) = health::lacks_wal(cluster, observed, policy, member.id) {
        return Some(why);
    }
    if let Some(why) = health::wants_other_data(cluster, observed, member.id) {
        return Some(why);
    }
    // Only the end of replay shows whether the WAL beyond the fork has whole records, which may prove a loss.
    let has_replayed = |standby: &&StandbySeen| standby.replay != Some(Replay::Continues);
    let position = report.as_standby().filter(|standby| standby.upstream.is_none()).filter(has_replayed)?.position?;
    match cluster.may_follow(position) {
        Some(false) => Some(format!("its log ends at {position}, outside the leader's history")),
        Some(true) | None => None,
    }
}
