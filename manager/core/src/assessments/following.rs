//! Compares the WAL of the members of a cluster that has a head, and prepares the election that ends following.

use super::health;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, FollowingEnd, MemberRecord, Source};
use pgstead_types::report::following::{FollowingSeen, WalHistory};
use pgstead_types::report::{MemberReport, StandbySeen, Upstream};
use pgstead_types::{MemberId, Position, Timeline};

/// A reachable member that runs as a standby on the data of its current incarnation.
#[derive(Clone, Copy)]
pub(crate) struct Replaying<'a> {
    cluster: &'a ClusterRecord,
    pub member: &'a MemberRecord,
    pub report: &'a MemberReport,
    pub standby: &'a StandbySeen,
    pub seen: &'a FollowingSeen,
}

impl<'a> Replaying<'a> {
    pub fn of(cluster: &'a ClusterRecord, observed: &'a Observed, policy: &Policy, id: MemberId) -> Option<Self> {
        let member = cluster.members.get(&id)?;
        let report = observed.fresh(cluster, id, policy).filter(|seen| seen.incarnation() == Some(member.current()))?;
        Some(Self { cluster, member, report, standby: report.as_standby()?, seen: report.following.as_ref()? })
    }

    pub fn all(cluster: &'a ClusterRecord, observed: &'a Observed, policy: &Policy) -> Vec<Self> {
        cluster.members.keys().filter_map(|id| Self::of(cluster, observed, policy, *id)).collect()
    }

    pub fn replayed(&self) -> WalHistory {
        self.seen.wal.replayed_to(self.standby.replayed)
    }

    /// Whether the member has this epoch's upstream, and so gets WAL from nowhere else.
    pub fn has_upstream(&self) -> bool {
        self.standby.upstream == self.cluster.leadership.head().map(|head| Upstream::of(head, self.cluster.epoch))
    }

    /// Whether the member gets all WAL that its upstream has. A head without a server to stream from needs no WAL receiver.
    pub fn is_following(&self) -> bool {
        let is_head = self.cluster.leadership.head() == Some(self.member.id);
        let needs_no_stream = is_head && matches!(self.cluster.source(), None | Some(Source::Repository(_)));
        let streams = self.standby.receiver.is_some_and(|receiver| receiver.streaming);
        self.has_upstream() && self.seen.problem.is_none() && (streams || needs_no_stream)
    }
}

/// The end of the WAL that a running member has replayed.
pub fn replayed_by(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
) -> Option<Position> {
    Replaying::of(cluster, observed, policy, member).map(|member| member.replayed().end)
}

/// Whether `wal` has every commit that the cluster acknowledged while it had a leader.
pub(crate) fn has_own_commits(cluster: &ClusterRecord, wal: &WalHistory) -> bool {
    let seal = cluster.sealed_at().or(cluster.following.as_ref().and_then(|following| following.own_seal));
    seal.is_none_or(|seal| wal.has_record_at(seal))
}

/// The healthy member with the most WAL, which should be the head. Of equal members, one that stays is chosen.
pub(crate) fn best_head<'a>(
    cluster: &'a ClusterRecord,
    observed: &'a Observed,
    policy: &Policy,
) -> Option<Replaying<'a>> {
    let unfit = health::unfit(cluster, observed);
    let candidates = Replaying::all(cluster, observed, policy).into_iter();
    candidates
        .filter(|one| has_own_commits(cluster, &one.seen.wal) && !unfit.contains(&one.member.id))
        .max_by_key(|one| (one.seen.wal.end, !cluster.is_leaving(one.member.id), !cluster.never_leads(one.member.id)))
}

/// The facts for promoting a standby cluster with all WAL that its head has now. `None` if the promotion must wait for a member.
/// The caller decides whether the source has stopped, and gives the highest timeline that it knows of there.
pub fn following_end(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    last_timeline: Timeline,
) -> Option<FollowingEnd> {
    let head = Replaying::of(cluster, observed, policy, cluster.leadership.head()?)?;
    if cluster.following.is_none() || cluster.begins() || !has_own_commits(cluster, &head.seen.wal) {
        return None;
    }
    let (wal, position) = (&head.seen.wal, head.seen.wal.end);
    let last_timeline = last_timeline.max(head.standby.expects.unwrap_or_default());
    let mut end = FollowingEnd { position, holders: [].into(), rebuild: [].into(), last_timeline, preferred: None };
    for member in cluster.members.values().filter(|member| member.id != head.member.id) {
        match Replaying::of(cluster, observed, policy, member.id) {
            // Reports differ in age, so a member that streams from the head can seem to be ahead of it.
            Some(other) if other.seen.wal.contains(wal) => {
                end.holders.insert(member.current());
            }
            Some(other) if wal.contains(&other.seen.wal) => {
                // The record knows none of the source's forks, so the election rebuilds a member that promises on an older timeline.
                // One that streams and replays reaches the head's timeline sooner than a copy would.
                let own = other.seen.wal.end;
                if own.timeline < position.timeline && other.is_following() && other.standby.replayed >= own.lsn {
                    return None;
                }
            }
            // An unreachable member may be a former head that still streams from the source, even a timeline that this cluster will assign.
            _ => {
                end.rebuild.insert(member.id);
            }
        }
    }
    Some(end)
}
