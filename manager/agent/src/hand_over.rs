//! Decides which of the old leader's steps in a switchover may be left out or put off. Clients wait for none of them, and each competes
//! with the promotion for the processor and the disk.

use pgstead_types::MemberId;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PrimarySeen;

/// Whether a draining leader may shut down without holding its clients first. A fast shutdown refuses and ends clients too, but it would
/// wait for the consumers of logical slots.
pub(crate) fn stops_without_hold(cluster: &ClusterRecord, primary: &PrimarySeen) -> bool {
    cluster.sessions.is_some()
        && !cluster.spec.logical_replication
        && primary.senders.iter().all(|sender| sender.incarnation.is_some())
}

/// Whether the standbys of a draining leader can elect its successor and confirm the epoch without it.
pub fn is_dispensable(cluster: &ClusterRecord, primary: &PrimarySeen) -> bool {
    // A rolling restart ends with its switchover, so it must have started the old leader by then.
    let hands_over =
        cluster.switchover.as_ref().is_some_and(|switchover| switchover.draining && !switchover.for_restart);
    let Some(set) = cluster.config().map(|config| &config.sync_set).filter(|_| hands_over) else { return false };
    let streams = |member| primary.senders.iter().any(|sender| sender.streaming && sender.incarnation == Some(member));
    cluster.spec.survive.is_host()
        && set.needed > 0
        && set.members.len() > usize::from(set.needed)
        && set.members.iter().copied().all(streams)
}

/// Whether a dispensable old leader may still stay down: the switchover is under way, and nothing has come to need that member.
pub fn may_start_later(cluster: &ClusterRecord, member: MemberId) -> bool {
    let is_own_epoch = cluster.switchover.as_ref().is_some_and(|switchover| {
        switchover.from == member && switchover.draining && switchover.epoch.next() == cluster.epoch
    });
    is_own_epoch
        && cluster.config().is_none_or(|config| {
            config.leader.member != member && config.sync_set.members.iter().all(|standby| standby.member != member)
        })
}
