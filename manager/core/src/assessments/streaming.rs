//! Checks which standbys stream, from which upstream, and how much WAL they have flushed.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, EpochConfig, MemberRecord};
use pgstead_types::report::{PrimarySeen, StandbySeen, Upstream};
use pgstead_types::{Bytes, Incarnation, Lsn, MemberId};

/// Whether a member receives the current leader's WAL from its recorded upstream. This is read from the leader's report for a direct
/// standby, and from the member's own report for a cascaded one.
pub(crate) fn is_streaming(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    primary: &PrimarySeen,
    member: &MemberRecord,
) -> bool {
    match cluster.relay_of(member.id) {
        None => streams(primary, member),
        Some(relay) => observed
            .fresh(cluster, member.id, policy)
            .and_then(|report| report.as_standby())
            .is_some_and(|standby| receives(cluster, standby, Some(relay))),
    }
}

pub(crate) fn receives(cluster: &ClusterRecord, standby: &StandbySeen, relay: Option<MemberId>) -> bool {
    let Some(leader) = cluster.leadership.leader() else { return false };
    let expected = Upstream { leader, epoch: cluster.epoch, relay };
    standby.upstream == Some(expected) && standby.receiver.is_some_and(|receiver| receiver.streaming)
}

pub(crate) fn streams(primary: &PrimarySeen, member: &MemberRecord) -> bool {
    primary.senders.iter().any(|sender| sender.incarnation == Some(member.current()) && sender.streaming)
}

/// The number of standbys in the recorded sync set that stream from the leader.
pub(crate) fn acknowledging(primary: &PrimarySeen, config: &EpochConfig) -> usize {
    let streams = |incarnation: &&Incarnation| {
        primary.senders.iter().any(|s| s.incarnation == Some(**incarnation) && s.streaming)
    };
    config.sync_set.members.iter().filter(streams).count()
}

/// A standby counts as caught up if its flush LSN is within this distance of the leader's.
pub(crate) const CAUGHT_UP: Bytes = Bytes(1 << 20);

pub(crate) fn flushed_past(primary: &PrimarySeen, incarnation: Incarnation, lsn: Lsn) -> bool {
    primary.senders.iter().any(|sender| {
        sender.incarnation == Some(incarnation)
            && sender.streaming
            && sender.flushed.is_some_and(|flushed| flushed >= lsn)
    })
}

pub(crate) fn caught_up(primary: &PrimarySeen, incarnation: Incarnation) -> bool {
    primary.senders.iter().any(|sender| {
        sender.incarnation == Some(incarnation)
            && sender.streaming
            && sender.flushed.is_some_and(|flushed| primary.flushed.bytes_since(flushed) <= CAUGHT_UP)
    })
}
