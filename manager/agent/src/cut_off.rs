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
    /// When the node asked for the newest lease that it holds.
    pub renewed: Tick,
    /// This long after one renewal, the next has failed.
    pub renewal_time_max: Duration,
}

#[derive(Default)]
pub struct CutOffWatch {
    /// The epoch in which clients are held, and the end of the WAL once they were gone.
    held: Option<(Epoch, Option<Lsn>)>,
    /// When the leader will count as cut off, unless it hears something before.
    due: Option<Tick>,
    /// No silence counts from before this time, at which the member did not yet serve or this daemon did not yet look.
    since: Option<Tick>,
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
        if set.is_none() {
            self.since = Some(now);
        }
        let (Some(set), Some(primary)) = (set, seen.as_primary()) else { return self.held.is_some() };
        // The daemon before this one may have begun a hold.
        if self.since.is_none() && primary.access == ClientAccess::Holding {
            self.held = Some((cluster.epoch, None));
        }
        let since = *self.since.get_or_insert(now);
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
        let unrenewed = contact.renewed.max(since) + contact.wait.max(contact.renewal_time_max);
        let due = unrenewed.max(nth_reply(contact, set, needed) + contact.wait);
        if can_be_replaced && seen.lease.is_some() && primary.access == ClientAccess::Open {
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

    /// The leader at second 100. The last renewal, and the last replies of its standbys, were this many seconds before.
    fn look(watch: &mut CutOffWatch, cluster: &ClusterRecord, seen: &MemberReport, ages: [u64; 3]) -> bool {
        let [renewed, b, c] = ages.map(|age| Tick::from_millis(100_000 - age * 1000));
        let replies = BTreeMap::from([(B, b), (C, c)].map(|(member, at)| (Incarnation { member, number: 1 }, at)));
        let (wait, renewal_time_max) = (Duration::from_secs(4), Duration::from_secs(3));
        watch.look(
            cluster,
            seen,
            &Contact { replies: &replies, wait, renewed, renewal_time_max },
            Tick::from_millis(100_000),
        )
    }

    fn old_watch() -> CutOffWatch {
        CutOffWatch { since: Some(Tick::default()), ..Default::default() }
    }

    fn leased() -> MemberReport {
        MemberReport { lease: Some(LeaseSeen { remaining_ms: 5000 }), ..leads(&[B, C]) }
    }

    fn holding(flushed_by_standbys: u64) -> MemberReport {
        let mut seen = leased();
        let PostgresSeen::Primary(primary) = &mut seen.postgres else { unreachable!("it leads") };
        (primary.access, primary.flushed) = (ClientAccess::Holding, Lsn(900));
        primary.senders.iter_mut().for_each(|sender| sender.flushed = Some(Lsn(flushed_by_standbys)));
        seen
    }

    #[test]
    fn only_a_replaceable_leader_that_hears_nobody_holds_its_clients() {
        let holds = |cluster: &ClusterRecord, ages| look(&mut old_watch(), cluster, &leased(), ages);
        assert!(holds(&record(), [4, 4, 9]));
        assert!(!holds(&record(), [9, 3, 9]), "it serves without a quorum");
        assert!(!holds(&record(), [3, 9, 9]), "it serves reads without standbys");
        assert!(!holds(&alone(), [9, 9, 9]), "its lease delays any successor");
        let mut pair = record();
        pair.configs[0].sync_set.members.retain(|standby| standby.member == B);
        assert!(!holds(&pair, [9, 9, 9]), "a successor would need it");
    }

    #[test]
    fn a_restarted_daemon_keeps_a_hold_and_begins_none_at_once() {
        let holds = |seen| look(&mut CutOffWatch::default(), &record(), &seen, [100; 3]);
        assert_eq!([holds(holding(800)), holds(leased())], [true, false]);
    }

    #[test]
    fn clients_return_only_when_a_standby_has_the_commits_that_were_waiting() {
        let mut watch = old_watch();
        let mut next = |mut seen: MemberReport, ages| {
            seen.service.is_cut_off = look(&mut watch, &record(), &seen, ages);
            crate::decide(&record(), A, &seen).action
        };
        assert_eq!(next(leased(), [9, 9, 9]), Some(Action::HoldClients { by: None }));
        let actions = [next(holding(900), [0, 9, 9]), next(holding(800), [0; 3]), next(holding(900), [0, 0, 9])];
        assert_eq!(actions, [None, None, Some(Action::OpenClients)]);
    }
}
