//! Finds out that a leader is cut off from both the controller and its standbys, for so long that it has probably been replaced.
//!
//! Such a leader can acknowledge no commit, but it would answer reads with stale data until its lease ends. It holds its clients instead.
//! Its Postgres runs on, so it serves again without a restart if it was not replaced.

use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{ClientAccess, MemberReport};
use pgstead_types::spec::Durability;
use pgstead_types::{Epoch, Incarnation, Lsn, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// What the node knows beside the member's report.
pub struct Contact<'a> {
    /// When each standby last replied to the leader's WAL.
    pub replies: &'a BTreeMap<Incarnation, Tick>,
    /// The longest silence after which the controller replaces this leader.
    pub wait: Duration,
    /// With less of the lease left, a renewal has failed.
    pub lease_left_min: Duration,
}

#[derive(Default)]
pub struct CutOffWatch {
    /// The epoch in which clients are held, and the end of the WAL once they were gone.
    held: Option<(Epoch, Option<Lsn>)>,
    /// When the leader will count as cut off, unless it hears something before.
    due: Option<Tick>,
}

impl CutOffWatch {
    pub fn is_held(&self) -> bool {
        self.held.is_some()
    }

    pub fn due(&self) -> Option<Tick> {
        self.due
    }

    /// Returns whether the member must hold its clients.
    pub fn look(&mut self, cluster: &ClusterRecord, seen: &MemberReport, contact: &Contact<'_>, now: Tick) -> bool {
        self.due = None;
        let leads = cluster.is_confirmed() && cluster.leadership.leader() == Some(seen.member);
        // An asynchronous leader gets no successor before its lease has ended.
        let set = cluster.config().map(|config| config.loaded()).filter(|set| leads && set.needed > 0);
        self.held.take_if(|(epoch, _)| set.is_none() || *epoch != cluster.epoch);
        let (Some(set), Some(primary)) = (set, seen.as_primary()) else { return self.held.is_some() };
        let needed = usize::from(set.needed);
        if let Some((_, end)) = &mut self.held {
            // The hold has ended sessions whose commits were waiting. No client may see those before enough standbys have them.
            if primary.access == ClientAccess::Holding {
                let end = *end.get_or_insert(primary.flushed);
                let counted =
                    primary.senders.iter().filter(|it| it.incarnation.is_some_and(|of| set.members.contains(&of)));
                let have_all = counted.filter(|sender| sender.flushed >= Some(end)).count() >= needed;
                self.held.take_if(|_| have_all && nth_reply(contact, set, needed) + contact.wait > now);
            }
            return self.held.is_some();
        }
        let can_be_replaced = cluster.may_act_unasked()
            && (set.members.len() > needed || cluster.spec.durability == Durability::Available);
        let is_unrenewed = seen.lease.is_some_and(|it| Duration::from_millis(it.remaining_ms) < contact.lease_left_min);
        let due = nth_reply(contact, set, needed) + contact.wait;
        if can_be_replaced && is_unrenewed && primary.access == ClientAccess::Open {
            (self.held, self.due) = if now >= due { (Some((cluster.epoch, None)), None) } else { (None, Some(due)) };
        }
        self.held.is_some()
    }
}

/// The last time at which as many standbys replied as a commit needs.
fn nth_reply(contact: &Contact<'_>, set: &pgstead_types::record::SyncSet, needed: usize) -> Tick {
    let mut times = Vec::from_iter(set.members.iter().filter_map(|standby| contact.replies.get(standby)).copied());
    times.sort_unstable();
    times.iter().rev().nth(needed - 1).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Action;
    use crate::decide::tests::{A, B, C, alone, leads, record};
    use pgstead_types::report::{LeaseSeen, PostgresSeen};

    /// The leader at second 100. Its standbys last replied this many seconds before.
    fn look(watch: &mut CutOffWatch, cluster: &ClusterRecord, seen: &MemberReport, ages: [u64; 2]) -> bool {
        let reply =
            |(member, age): (_, u64)| (Incarnation { member, number: 1 }, Tick::from_millis(100_000 - age * 1000));
        let replies = BTreeMap::from_iter([B, C].into_iter().zip(ages).map(reply));
        let contact =
            Contact { replies: &replies, wait: Duration::from_secs(4), lease_left_min: Duration::from_secs(6) };
        watch.look(cluster, seen, &contact, Tick::from_millis(100_000))
    }

    fn with_lease(remaining_ms: u64) -> MemberReport {
        MemberReport { lease: Some(LeaseSeen { remaining_ms }), ..leads(&[B, C]) }
    }

    #[test]
    fn only_a_replaceable_leader_that_hears_nobody_holds_its_clients() {
        let holds = |cluster: &ClusterRecord, lease_ms, ages| {
            look(&mut CutOffWatch::default(), cluster, &with_lease(lease_ms), ages)
        };
        assert!(holds(&record(), 5000, [4, 9]));
        assert!(!holds(&record(), 5000, [3, 9]), "it serves without a quorum");
        assert!(!holds(&record(), 9000, [9, 9]), "it serves reads without standbys");
        assert!(!holds(&alone(), 5000, [9, 9]), "its lease delays any successor");
        let mut pair = record();
        pair.configs[0].sync_set.members.retain(|standby| standby.member == B);
        assert!(!holds(&pair, 5000, [9, 9]), "a successor would need it");
    }

    #[test]
    fn clients_return_only_when_a_standby_has_the_commits_that_were_waiting() {
        let (mut watch, mut seen) = (CutOffWatch::default(), with_lease(5000));
        seen.service.is_cut_off = look(&mut watch, &record(), &seen, [9, 9]);
        assert_eq!(crate::decide(&record(), A, &seen).action, Some(Action::HoldClients { by: None }));
        let mut next = |flushed: u64, ages| {
            let mut seen = with_lease(9000);
            let PostgresSeen::Primary(primary) = &mut seen.postgres else { unreachable!("it leads") };
            (primary.access, primary.flushed) = (ClientAccess::Holding, Lsn(900));
            primary.senders.iter_mut().for_each(|sender| sender.flushed = Some(Lsn(flushed)));
            seen.service.is_cut_off = look(&mut watch, &record(), &seen, ages);
            crate::decide(&record(), A, &seen).action
        };
        assert_eq!([next(900, [9, 9]), next(800, [0, 0]), next(900, [0, 9])], [None, None, Some(Action::OpenClients)]);
    }
}
