//! The arithmetic of elections: which promises are enough.
//!
//! An election must satisfy the last confirmed configuration, and every later one that was chosen but not confirmed. Each needs the
//! promise of its leader, whose WAL holds every commit that it acknowledged, or of `n - k + 1` members of its sync set.
//!
//! A leader's promise also satisfies all earlier configurations. When it was chosen, promises had fenced them, and its WAL held all
//! their acknowledged commits. Without this rule, a chosen leader that restarts would wait forever for members that were rebuilt
//! for its set, because their new incarnations cannot promise for the earlier configurations.

use pgstead_types::record::{EpochConfig, SyncSet};
use pgstead_types::{Epoch, Incarnation};
use std::collections::BTreeSet;

/// The promises that an election still lacks for one configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Missing {
    pub epoch: Epoch,
    pub leader: Incarnation,
    /// The members of the configuration's sync set that have not promised.
    pub absent: BTreeSet<Incarnation>,
    /// How many more members of the sync set must promise before a leader can be elected.
    pub more: usize,
}

/// Checks that `promised` satisfies every configuration. The error says what the oldest unsatisfied one lacks.
/// An empty list of configurations is never satisfied, because no member's promise would be required.
pub fn electable(configs: &[EpochConfig], promised: &BTreeSet<Incarnation>) -> Result<(), Option<Missing>> {
    electable_except(configs, promised, &BTreeSet::new())
}

/// Like [`electable`], but skips the asynchronous configurations of the epochs in `over`. Their leaders can no longer commit,
/// and they have no standby that acknowledged.
pub(crate) fn electable_except(
    configs: &[EpochConfig],
    promised: &BTreeSet<Incarnation>,
    over: &BTreeSet<Epoch>,
) -> Result<(), Option<Missing>> {
    let mut missing = None;
    // The epochs are checked from newest to oldest, because the promise of one epoch's leader also covers all earlier epochs.
    for (earlier, config) in configs.iter().enumerate().rev() {
        if promised.contains(&config.leader) {
            break;
        }
        if config.asynchronous && config.sync_set.members.is_empty() && over.contains(&config.epoch) {
            continue;
        }
        if earlier > 0 && has_empty_sync_set(config) {
            continue;
        }
        let promised_count = config.sync_set.members.intersection(promised).count();
        let needed = promises_needed(&config.sync_set);
        if promised_count < needed {
            let mut absent: BTreeSet<Incarnation> = config.sync_set.members.difference(promised).copied().collect();
            if config.commits_without_standby() {
                // The leader committed without a standby, so no standby's promise would help.
                absent.clear();
            }
            // If several epochs lack promises, the error describes the oldest, because that is the epoch that has acknowledged commits.
            missing =
                Some(Missing { epoch: config.epoch, leader: config.leader, absent, more: needed - promised_count });
        }
    }
    match missing {
        Some(missing) => Err(Some(missing)),
        // An election needs at least one candidate, even if no earlier epoch requires a promise.
        None if configs.is_empty() || promised.is_empty() => Err(None),
        None => Ok(()),
    }
}

/// Whether a synchronous epoch's sync set has shrunk to empty. An election skips such an epoch unless it is the confirmed one.
/// An unconfirmed epoch has admitted no clients and acknowledged nothing, and cannot be confirmed now that the next epoch is open.
fn has_empty_sync_set(config: &EpochConfig) -> bool {
    config.sync_set.needed == 0 && !config.asynchronous
}

fn promises_needed(set: &SyncSet) -> usize {
    // With `k` = 0, as in a cluster of one, only the leader's own promise can elect. No number of standbys is enough.
    if set.needed == 0 { usize::MAX } else { set.promises_needed() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{MemberId, Position, Timeline};

    fn incarnation(n: u128) -> Incarnation {
        Incarnation { member: MemberId::from_u128(n), number: 1 }
    }
    fn incarnations(all: &[u128]) -> BTreeSet<Incarnation> {
        all.iter().map(|n| incarnation(*n)).collect()
    }
    fn config(epoch: u64, leader: u128, set: &[u128], needed: u8) -> EpochConfig {
        EpochConfig {
            epoch: Epoch(epoch),
            leader: incarnation(leader),
            timeline: Timeline(epoch as u32 + 1),
            start: Position::default(),
            sync_set: SyncSet { members: incarnations(set), needed },
            asynchronous: false,
            possible_loss: None,
            degraded: false,
            target: None,
        }
    }
    fn alone(epoch: u64, leader: u128) -> EpochConfig {
        EpochConfig { asynchronous: true, ..config(epoch, leader, &[], 0) }
    }

    #[test]
    fn two_standbys_and_one_acknowledgement_need_both_promises() {
        let configs = [config(1, 1, &[2, 3], 1)];
        assert!(electable(&configs, &incarnations(&[2])).is_err());
        assert!(electable(&configs, &incarnations(&[2, 3])).is_ok());
    }

    #[test]
    fn the_leaders_own_promise_is_enough() {
        assert!(electable(&[config(1, 1, &[2, 3], 1)], &incarnations(&[1])).is_ok());
    }

    #[test]
    fn an_unconfirmed_epoch_does_not_excuse_the_one_before() {
        // Only member 2 acknowledged a commit of leader 1. Member 2 was then elected with the sync set {3}, and died before member 3 had
        // the commit. So the promise of member 3 alone must not elect.
        let configs = [config(1, 1, &[2, 3], 1), config(2, 2, &[3], 1)];
        let missing = electable(&configs, &incarnations(&[3])).unwrap_err().unwrap();
        assert_eq!((missing.epoch, missing.more), (Epoch(1), 1));
        assert!(electable(&configs, &incarnations(&[1, 3])).is_ok());
    }

    #[test]
    fn a_later_leaders_promise_speaks_for_the_earlier_configurations() {
        // Member 2 was elected with the next incarnation of member 1 in its sync set, and restarts before the epoch is confirmed. Its own
        // promise is enough to elect again.
        let reborn = Incarnation { member: MemberId::from_u128(1), number: 2 };
        let mut second = config(2, 2, &[], 1);
        second.sync_set.members.insert(reborn);
        let configs = [config(1, 1, &[2, 3], 1), second];
        assert!(electable(&configs, &incarnations(&[2])).is_ok());
        assert!(electable(&configs, &incarnations(&[3])).is_err());
    }

    #[test]
    fn an_earlier_leaders_promise_does_not_speak_for_a_later_configuration() {
        let configs = [config(1, 1, &[2, 3], 1), config(2, 2, &[3], 1)];
        assert!(electable(&configs, &incarnations(&[1])).is_err());
    }

    #[test]
    fn another_incarnation_does_not_count() {
        let reborn = Incarnation { member: MemberId::from_u128(2), number: 2 };
        let promised = [reborn, incarnation(3)].into_iter().collect();
        assert!(electable(&[config(1, 1, &[2, 3], 1)], &promised).is_err());
    }

    #[test]
    fn a_member_alone_is_elected_only_by_itself() {
        let configs = [config(1, 1, &[], 0)];
        assert!(electable(&configs, &incarnations(&[])).is_err());
        assert!(electable(&configs, &incarnations(&[1])).is_ok());
    }

    #[test]
    fn a_leader_alone_that_was_never_confirmed_has_acknowledged_nothing() {
        // Member 2 succeeded leader 1. Its sync set shrank to empty, but it died before its epoch was confirmed, so the next election does
        // not need its promise.
        let configs = [config(1, 1, &[2], 1), config(2, 2, &[], 0)];
        assert!(electable(&configs, &incarnations(&[1])).is_ok());
        assert!(electable(&configs, &incarnations(&[2])).is_ok(), "its own promise still speaks for everything before");
        assert_eq!(electable(&configs, &incarnations(&[3])).unwrap_err().unwrap().epoch, Epoch(1));
        // Once the epoch with the empty sync set is confirmed, an election cannot skip it: its leader may have committed without a standby.
        assert!(electable(&configs[1..], &incarnations(&[1, 3])).is_err());
        assert_eq!(electable(&configs[1..], &incarnations(&[])).unwrap_err().unwrap().epoch, Epoch(2));
        // An election without any candidate fails, even if no earlier epoch requires a promise.
        let configs = [alone(1, 1), config(2, 2, &[], 0)];
        assert_eq!(electable_except(&configs, &incarnations(&[]), &[Epoch(1)].into()), Err(None));
        assert!(electable_except(&configs, &incarnations(&[3]), &[Epoch(1)].into()).is_ok());
    }

    #[test]
    fn an_asynchronous_leaders_promise_is_needed_until_it_has_stopped() {
        let configs = [alone(1, 1)];
        assert!(electable(&configs, &incarnations(&[2, 3])).is_err());
        assert!(electable(&configs, &incarnations(&[1])).is_ok());
        let over = [Epoch(1)].into();
        assert!(electable_except(&configs, &incarnations(&[2]), &over).is_ok());
        assert!(electable_except(&configs, &incarnations(&[]), &over).is_err());
    }

    #[test]
    fn a_lease_that_is_over_excuses_no_synchronous_configuration() {
        let configs = [config(1, 1, &[2, 3], 1), alone(2, 2)];
        let over = [Epoch(1), Epoch(2)].into();
        assert!(electable_except(&configs, &incarnations(&[3]), &over).is_err());
        assert!(
            electable_except(&configs, &incarnations(&[2]), &over).is_ok(),
            "the later leader speaks for the earlier one"
        );
        // If a synchronous leader's `k` was 0, an election needs its promise even after its lease has expired, unlike an asynchronous
        // leader's.
        assert!(electable_except(&[config(1, 1, &[2, 3], 0)], &incarnations(&[2, 3]), &[Epoch(1)].into()).is_err());
    }

    #[test]
    fn any_electing_quorum_meets_any_acknowledging_one() {
        for n in 1..=6usize {
            for k in 1..=n {
                let set: Vec<u128> = (2..2 + n as u128).collect();
                let configs = [config(1, 1, &set, k as u8)];
                for bits in 0u32..(1 << n) {
                    let promised: BTreeSet<_> = set
                        .iter()
                        .enumerate()
                        .filter(|(i, _)| bits & (1 << i) != 0)
                        .map(|(_, m)| incarnation(*m))
                        .collect();
                    let others = n - promised.len();
                    let could_acknowledge_without_them = others >= k;
                    assert_eq!(electable(&configs, &promised).is_ok(), !could_acknowledge_without_them, "n={n} k={k}");
                }
            }
        }
    }
}
