//! A node's decisions about the leader's lease: whether its Postgres needs one, which members the leader asks to refuse elections
//! when no controller answers, and whether a member agrees. The daemon and the simulation execute them.
//!
//! A leader continues past its lease only while the refusals make an election impossible. It needs them from `k` streaming standbys,
//! which leaves fewer than `n - k + 1` to promise. An asynchronous leader needs them from every other member.

use pgstead_types::lease::{LeaseTimes, RefusalRequest};
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle};
use pgstead_types::report::{MemberReport, PostgresSeen, SetBy, Upstream};
use pgstead_types::{Epoch, Incarnation, MemberId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// The epoch in which `member` leads, if its Postgres needs a lease. A cluster's only member needs none, because no other can be elected.
pub fn leads_under_lease(cluster: &ClusterRecord, member: MemberId) -> Option<Epoch> {
    let leads = cluster.lifecycle == Lifecycle::Active && cluster.leadership.leader() == Some(member);
    (leads && cluster.members.len() > 1).then_some(cluster.epoch)
}

/// Whether the member's node must keep renewing its lease. A leader that has become the only member also does so while its guard
/// still enforces a lease (`counted`). Otherwise the guard would stop Postgres.
pub fn renews_lease(cluster: &ClusterRecord, member: MemberId, counted: bool) -> bool {
    let leads = cluster.lifecycle == Lifecycle::Active && cluster.leadership.leader() == Some(member);
    leads_under_lease(cluster, member).is_some() || (leads && counted)
}

/// Whether the guard may drop its lease: Postgres is a standby of this epoch, or the primary of a cluster that now has one member.
/// A primary keeps the lease if it loaded its sync set or admitted standbys under a newer record, which may have more members.
pub fn may_forget_lease(cluster: &ClusterRecord, seen: &MemberReport) -> bool {
    match &seen.postgres {
        PostgresSeen::Standby(_) => seen.promised >= cluster.epoch,
        PostgresSeen::Primary(primary) => {
            cluster.lifecycle == Lifecycle::Active
                && cluster.leadership.leader() == Some(seen.member)
                && cluster.members.len() == 1
                && primary.epoch == Some(cluster.epoch)
                && seen.promised == cluster.epoch
                && seen.set_by <= Some(SetBy { epoch: cluster.epoch, revision: cluster.revision })
        }
        PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => false,
    }
}

/// The members that must agree to refuse elections, so that a leader can continue past its lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusals {
    pub epoch: Epoch,
    pub leader: Incarnation,
    /// The members that the leader asks to refuse elections.
    pub ask: BTreeSet<MemberId>,
    /// How many of the asked members must agree to refuse elections before the leader may continue past its lease.
    pub enough: usize,
}

/// Returns the refusals that let the leader continue past its lease. `None` if no refusal would help: its Postgres is not the
/// primary of a confirmed epoch, or too few standbys stream from it.
pub fn refusals_needed(cluster: &ClusterRecord, seen: &MemberReport) -> Option<Refusals> {
    let epoch = leads_under_lease(cluster, seen.member)?;
    let config = cluster.config()?;
    let PostgresSeen::Primary(primary) = &seen.postgres else { return None };
    if !cluster.is_confirmed() || primary.epoch != Some(epoch) || seen.promised != epoch {
        return None;
    }
    // Postgres loaded its sync set from a newer record than the node sees now, so the node cannot tell which members an election would ask.
    if seen.set_by > Some(SetBy { epoch, revision: cluster.revision }) {
        return None;
    }
    let (ask, enough): (BTreeSet<MemberId>, usize) = if config.asynchronous {
        let others: BTreeSet<MemberId> = cluster.members.keys().copied().filter(|id| *id != seen.member).collect();
        let all = others.len();
        (others, all)
    } else {
        // Refusals cannot protect a leader that commits without a standby, or whose loaded sync set is unknown during a change.
        if primary.sync_set.as_ref().is_none_or(|set| set.needed == 0) {
            return None;
        }
        let streams = |incarnation: &&Incarnation| {
            primary.senders.iter().any(|sender| sender.incarnation == Some(**incarnation) && sender.streaming)
        };
        // While the sync set changes, the leader asks only members of both the old and the new set to refuse elections. Elections switch to
        // the new set only after this leader has loaded it, so the switch cannot happen without the leader's knowledge.
        let (recorded, loaded) = (&config.sync_set, config.loaded());
        let counted = recorded
            .members
            .intersection(&loaded.members)
            .filter(streams)
            .map(|incarnation| incarnation.member)
            .collect();
        (counted, if recorded.needed == 0 { 0 } else { usize::from(recorded.needed.max(loaded.needed)) })
    };
    (enough > 0 && ask.len() >= enough).then_some(Refusals { epoch, leader: config.leader, ask, enough })
}

impl Refusals {
    pub fn request(&self, cluster: &ClusterRecord, member: MemberId, lease: LeaseTimes) -> RefusalRequest {
        RefusalRequest {
            cluster: cluster.id,
            member,
            leader: self.leader,
            epoch: self.epoch,
            revision: cluster.revision,
            members: cluster.members.keys().copied().collect(),
            for_ms: u64::try_from(lease.refusal().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// The time until which enough members refuse elections, and so until which the leader may continue.
    /// `until` has the end of each member's refusal, counted from the moment at which the request was sent.
    pub fn extended(&self, until: &BTreeMap<MemberId, Tick>) -> Option<Tick> {
        let mut ends: Vec<Tick> =
            until.iter().filter(|(member, _)| self.ask.contains(member)).map(|(_, end)| *end).collect();
        ends.sort_unstable();
        ends.len().checked_sub(self.enough).and_then(|at| ends.get(at).copied())
    }
}

/// Checks whether this member may refuse elections for the leader that asks. The error gives the reason if not.
/// The caller passes a fresh `seen`, and takes no action on the member until the refusal is durable.
pub fn may_refuse(cluster: Option<&ClusterRecord>, seen: &MemberReport, asked: &RefusalRequest) -> Result<(), String> {
    let Some(cluster) = cluster else { return Err("it does not know this cluster".to_string()) };
    if cluster.lifecycle != Lifecycle::Active {
        return Err("the cluster is being deleted".to_string());
    }
    let confirmed = matches!(cluster.leadership, Leadership::Confirmed { leader } if leader == asked.leader.member);
    if cluster.epoch != asked.epoch || !confirmed {
        return Err(format!("it knows of epoch {}, but not with that leader", cluster.epoch));
    }
    if !cluster.members.contains_key(&seen.member) {
        return Err("it is a member no more".to_string());
    }
    if seen.promised != asked.epoch {
        return Err(format!("it has promised epoch {}", seen.promised));
    }
    // A new member that the leader does not know of could be elected despite the refusals. A member that the leader's newer
    // record has removed cannot be elected.
    if cluster.revision > asked.revision && cluster.members.keys().any(|member| !asked.members.contains(member)) {
        return Err(format!("it knows revision {} of the cluster, which has more members", cluster.revision));
    }
    // A cascaded standby may refuse elections for the leader too: it acknowledges no commits, but a refusal concerns only elections.
    let is_from_leader = |upstream: Upstream| upstream.is_of(asked.leader.member, asked.epoch);
    match &seen.postgres {
        PostgresSeen::Standby(standby) if standby.upstream.is_some_and(is_from_leader) => match standby.receiver {
            Some(receiver) if receiver.streaming => Ok(()),
            _ => Err("it does not stream from that leader".to_string()),
        },
        _ => Err("its Postgres is not a standby of that leader".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::tests::{A, B, C, alone, leads, record, streams_from_a};
    use pgstead_types::record::SyncSet;

    #[test]
    fn a_synchronous_leader_asks_the_streaming_members_of_its_set() {
        let needed = refusals_needed(&record(), &leads(&[B, C])).unwrap();
        assert_eq!((needed.ask, needed.enough), ([B, C].into(), 1));
        assert_eq!(refusals_needed(&record(), &leads(&[C])).unwrap().ask, [C].into());
        assert_eq!(refusals_needed(&record(), &leads(&[])), None);
    }

    #[test]
    fn refusals_cannot_protect_a_leader_with_an_empty_set_or_a_stale_record() {
        let record = record();
        let with = |change: &dyn Fn(&mut MemberReport)| {
            let mut seen = leads(&[B, C]);
            change(&mut seen);
            refusals_needed(&record, &seen)
        };
        let loaded = |set: Option<SyncSet>| {
            move |seen: &mut MemberReport| match &mut seen.postgres {
                PostgresSeen::Primary(primary) => primary.sync_set.clone_from(&set),
                _ => unreachable!("it leads"),
            }
        };
        let by = |revision| move |seen: &mut MemberReport| seen.set_by = Some(SetBy { epoch: Epoch(2), revision });
        assert_eq!(with(&loaded(Some(SyncSet { members: [].into(), needed: 0 }))), None);
        assert_eq!(with(&loaded(None)), None);
        assert_eq!(with(&by(record.revision + 1)), None);
        assert!(with(&by(record.revision)).is_some());
    }

    #[test]
    fn an_asynchronous_leader_needs_every_member() {
        let needed = refusals_needed(&alone(), &leads(&[])).unwrap();
        assert_eq!((needed.ask.clone(), needed.enough), ([B, C].into(), 2));
        let until = |all: &[(MemberId, u64)]| all.iter().map(|(m, at)| (*m, Tick::from_millis(*at))).collect();
        assert_eq!(needed.extended(&until(&[(B, 5)])), None);
        assert_eq!(needed.extended(&until(&[(B, 5), (C, 9)])), Some(Tick::from_millis(5)));
    }

    #[test]
    fn the_longest_refusals_decide_how_long_the_leader_continues() {
        let needed = refusals_needed(&record(), &leads(&[B, C])).unwrap();
        let until = [(B, Tick::from_millis(5)), (C, Tick::from_millis(9))].into();
        assert_eq!(needed.extended(&until), Some(Tick::from_millis(9)));
        // The refusal of a member that the leader did not ask does not count.
        assert_eq!(needed.extended(&[(A, Tick::from_millis(50))].into()), None);
    }

    #[test]
    fn a_member_refuses_only_for_the_leader_that_it_streams_from() {
        let record = record();
        let asked = refusals_needed(&record, &leads(&[B])).unwrap().request(&record, B, LeaseTimes::default());
        assert_eq!(may_refuse(Some(&record), &streams_from_a(), &asked), Ok(()));
        let mut newer = streams_from_a();
        newer.promised = newer.promised.next();
        assert!(may_refuse(Some(&record), &newer, &asked).unwrap_err().contains("promised"));
        let open = ClusterRecord { epoch: Epoch(3), ..record.clone() };
        assert!(may_refuse(Some(&open), &streams_from_a(), &asked).is_err());
        let mut stranger = asked.clone();
        stranger.members.remove(&C);
        stranger.revision -= 1;
        assert!(may_refuse(Some(&record), &streams_from_a(), &stranger).unwrap_err().contains("more members"));
        assert!(may_refuse(Some(&record), &leads(&[]), &asked).is_err());
        // The standby agrees to refuse elections although it knows of a member that the leader does not. The leader's record is newer, so
        // that member has left the cluster and cannot be elected.
        stranger.revision = record.revision + 1;
        assert_eq!(may_refuse(Some(&record), &streams_from_a(), &stranger), Ok(()));
    }

    #[test]
    fn a_lease_is_forgotten_by_standbys_and_by_a_leader_that_is_known_to_be_alone() {
        assert!(may_forget_lease(&record(), &streams_from_a()));
        assert!(!may_forget_lease(&record(), &leads(&[B, C])), "others could be elected");
        let mut alone = record();
        alone.members.retain(|id, _| *id == A);
        assert!(may_forget_lease(&alone, &leads(&[])));
        let with = |change: &dyn Fn(&mut MemberReport)| {
            let mut seen = leads(&[]);
            change(&mut seen);
            may_forget_lease(&alone, &seen)
        };
        let by = |revision| Some(SetBy { epoch: Epoch(2), revision });
        assert!(with(&|seen| seen.set_by = by(alone.revision)));
        assert!(!with(&|seen| seen.set_by = by(alone.revision + 1)), "it has let others copy by a newer record");
        assert!(!with(&|seen| seen.promised = Epoch(3)));
    }

    #[test]
    fn a_member_that_has_left_does_not_refuse_elections() {
        let mut left = record();
        let asked = refusals_needed(&left, &leads(&[B])).unwrap().request(&left, B, LeaseTimes::default());
        assert_eq!(may_refuse(Some(&left), &streams_from_a(), &asked), Ok(()));
        left.members.remove(&B);
        assert!(may_refuse(Some(&left), &streams_from_a(), &asked).unwrap_err().contains("no more"));
    }

    #[test]
    fn a_member_alone_needs_no_lease() {
        let mut record = record();
        assert_eq!(leads_under_lease(&record, A), Some(Epoch(2)));
        assert_eq!(leads_under_lease(&record, B), None);
        assert!(renews_lease(&record, A, false) && !renews_lease(&record, B, true));
        record.members.retain(|id, _| *id == A);
        assert_eq!(leads_under_lease(&record, A), None);
        // The leader of a cluster that has shrunk to one member renews its lease until its guard no longer enforces it.
        assert!(renews_lease(&record, A, true) && !renews_lease(&record, A, false));
    }
}
