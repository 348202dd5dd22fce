//! Records changes of the sync set (the standbys that acknowledge commits) while the leader keeps running.
//!
//! An election uses the recorded set, and each WAL sender uses the set that it has loaded. The two differ until the last sender has
//! reloaded. That is safe while every election quorum overlaps every commit quorum: `q + k_p > |S_r ∪ S_p|`, for `q` promises from the
//! recorded set `S_r` and `k_p` acknowledgements from a loaded set `S_p`.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::Incarnation;
use crate::position::Epoch;
use crate::record::refusal::conflict;
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::leadership::{EpochReason, Leadership, SetChange, SyncSet};
use crate::record::{MemberRecord, Refusal};
use crate::spec::Durability;
use std::collections::BTreeSet;

impl ClusterRecord {
    /// Whether the sync set can change without an election. An asynchronous leader has no sync set, and a change between synchronous and
    /// asynchronous needs a new epoch.
    pub fn changes_in_place(&self) -> bool {
        !self.spec.is_asynchronous() && self.config().is_some_and(|config| !config.asynchronous)
    }

    /// Begins a change by recording a set that is safe for both the old and the new sync set. If that is the new set itself (a standby is
    /// added, or fewer acknowledgements are needed), the change is complete.
    pub(crate) fn set_sync_set(&mut self, epoch: Epoch, set: &SyncSet, outcome: &mut Outcome) -> Result<(), Refusal> {
        let leader = self.in_epoch(epoch)?;
        if matches!(self.leadership, Leadership::Chosen { .. }) {
            return Err(conflict("the sync set can change only once the leader has been promoted"));
        }
        if !self.changes_in_place() {
            return Err(conflict("the sync set of an asynchronous cluster changes only with its epoch"));
        }
        let known: BTreeSet<Incarnation> =
            self.members.values().filter(|member| member.id != leader).map(MemberRecord::current).collect();
        if let Some(unknown) = set.members.iter().find(|incarnation| !known.contains(incarnation)) {
            return Err(conflict(format!("{unknown} is not a present incarnation of a standby")));
        }
        if let Some(extra) = set.members.iter().find(|incarnation| self.is_extra(incarnation.member)) {
            return Err(conflict(format!(
                "{} is an extra standby, and stays outside the sync set",
                self.member_name(extra.member)
            )));
        }
        if set.members.len() < usize::from(set.needed) {
            return Err(conflict("the sync set has fewer members than the number of acknowledgements required"));
        }
        let Some(config) = self.configs.last() else { return Err(conflict("no configuration")) };
        let may_commit_without_standby = self.spec.needed() == 0 || self.spec.durability == Durability::Available;
        if set.needed < config.sync_set.needed && set.needed < self.spec.needed() && !may_commit_without_standby {
            return Err(conflict(format!("durability strict requires {} acknowledgements", self.spec.needed())));
        }
        if config.loaded() == set {
            return Err(conflict("the sync set already matches the request"));
        }
        // The revision that the cluster's record will have once this change of the sync set is applied.
        let revision = self.revision + 1;
        let before = config.sync_set.clone();
        let recorded = before.widened(set);
        let done = recorded == *set;
        let fewer = set.needed < before.needed && set.needed < self.spec.needed();
        if fewer {
            outcome.event(EventKind::DurabilityDegraded, self.degraded_text(set));
        }
        let degrades = fewer && self.spec.durability == Durability::Available;
        let joined: Vec<String> =
            set.members.difference(&before.members).map(|incarnation| self.member_name(incarnation.member)).collect();
        if !joined.is_empty() {
            outcome.event(EventKind::SyncSetGrew, format!("{} counts in the sync set", joined.join(", ")));
        } else if done && set.needed < before.needed && set.needed >= self.spec.needed() {
            outcome
                .event(EventKind::SyncSetChanged, format!("a commit needs {} of {}", set.needed, self.names_of(set)));
        }
        if let Some(config) = self.configs.last_mut() {
            config.degraded = (config.degraded || degrades) && recorded.needed < self.spec.needed();
            config.sync_set = recorded;
            config.target = (!done).then(|| SetChange { set: set.clone(), revision });
        }
        Ok(())
    }

    /// Completes a change: every WAL sender uses the new set, and `k` of its standbys have flushed all WAL acknowledged before.
    pub(crate) fn settle_sync_set(
        &mut self,
        epoch: Epoch,
        set: &SyncSet,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.in_epoch(epoch)?;
        let Some(config) = self.configs.last_mut() else { return Err(conflict("no configuration")) };
        if config.target.as_ref().map(|change| &change.set) != Some(set) {
            return Err(conflict("no such change of the sync set is under way"));
        }
        let before = std::mem::replace(&mut config.sync_set, set.clone());
        config.target = None;
        config.degraded &= set.needed < self.spec.needed();
        self.overrides.at_risk_in = None;
        let left: Vec<String> = before
            .members
            .difference(&set.members)
            .filter(|incarnation| !set.members.iter().any(|kept| kept.member == incarnation.member))
            .map(|incarnation| self.member_name(incarnation.member))
            .collect();
        if !left.is_empty() {
            outcome.event(EventKind::SyncSetShrank, format!("{} no longer counts in the sync set", left.join(", ")));
        }
        if set.needed > before.needed {
            let text = format!("a commit needs {} of {}", set.needed, self.names_of(set));
            // If commits need more acknowledgements only because the spec changed, the event is not `durability_restored`.
            let restored = set.needed >= self.spec.needed() && self.updating.is_none();
            outcome.event(if restored { EventKind::DurabilityRestored } else { EventKind::SyncSetChanged }, text);
        }
        Ok(())
    }

    /// Whether the cluster stays degraded under a new leader with the sync set `set`: it was degraded before, `set` needs fewer
    /// acknowledgements than the spec asks for, and the failover was not forced.
    pub(crate) fn stays_degraded(&self, set: &SyncSet) -> bool {
        let forced = matches!(self.leadership, Leadership::Electing { reason: EpochReason::Forced, .. });
        let before = self.configs.last().is_some_and(|config| config.degraded);
        before && !forced && set.needed < self.spec.needed()
    }

    /// After a spec change, clears the degraded mark if the sync set now needs as many acknowledgements as the spec.
    pub(crate) fn update_degraded(&mut self) {
        let wanted = self.spec.needed();
        for config in &mut self.configs {
            config.degraded &= config.sync_set.needed < wanted;
        }
    }

    fn names_of(&self, set: &SyncSet) -> String {
        let names: Vec<String> = set.members.iter().map(|incarnation| self.member_name(incarnation.member)).collect();
        names.join(", ")
    }

    fn degraded_text(&self, set: &SyncSet) -> String {
        match set.needed {
            0 => "commits are acknowledged by the leader alone: no standby is there to have them too".to_string(),
            needed => format!(
                "commits are acknowledged with {needed} of {}, instead of {} standbys",
                self.names_of(set),
                self.spec.needed()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::MemberId;

    /// Every possible set of standbys that can be drawn from four test members.
    fn subsets() -> impl Iterator<Item = BTreeSet<Incarnation>> {
        (0u32..16).map(|bits| {
            let named = (0..4).filter(|n| bits & (1 << n) != 0);
            named.map(|n| Incarnation { member: MemberId::from_u128(n), number: 1 }).collect()
        })
    }
    fn sets() -> Vec<SyncSet> {
        let all = subsets().flat_map(|members| {
            (0..=members.len() as u8).map(move |needed| SyncSet { members: members.clone(), needed })
        });
        all.collect()
    }
    /// Whether an election among the standbys of the sync set `recorded` can miss a commit that the sync set `loaded` acknowledged.
    /// The old leader takes no part in that election.
    fn misses(recorded: &SyncSet, loaded: &SyncSet) -> bool {
        if recorded.needed == 0 {
            return false; // Nobody elects but the leader itself.
        }
        let electors = || {
            subsets().filter(|those| those.is_subset(&recorded.members) && those.len() >= recorded.promises_needed())
        };
        let ackers =
            subsets().filter(|those| those.is_subset(&loaded.members) && those.len() >= usize::from(loaded.needed));
        ackers.into_iter().any(|ackers| electors().any(|electors| electors.is_disjoint(&ackers)))
    }

    #[test]
    fn the_invariant_says_exactly_whether_an_election_can_miss_a_commit() {
        for recorded in sets() {
            for loaded in sets() {
                assert_eq!(recorded.covers(&loaded), !misses(&recorded, &loaded), "{recorded:?} {loaded:?}");
            }
        }
    }

    #[test]
    fn a_widened_set_covers_the_old_and_the_new_one() {
        for old in sets() {
            for new in sets() {
                let recorded = old.widened(&new);
                assert!(recorded.covers(&old) && recorded.covers(&new), "{old:?} {new:?}");
            }
        }
    }

    #[test]
    fn a_change_that_is_replaced_by_another_covers_all_three() {
        for old in sets() {
            for between in sets() {
                for new in sets() {
                    let recorded = old.widened(&between).widened(&new);
                    for loaded in [&old, &between, &new] {
                        assert!(recorded.covers(loaded), "{old:?} {between:?} {new:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn adding_a_member_and_needing_fewer_are_done_with_the_record_alone() {
        let set = |members: &[u128], needed| SyncSet {
            members: members.iter().map(|n| Incarnation { member: MemberId::from_u128(*n), number: 1 }).collect(),
            needed,
        };
        let old = set(&[1, 2], 2);
        for new in [set(&[1, 2, 3], 2), set(&[1, 2], 1), set(&[1, 2, 3], 1)] {
            assert_eq!(old.widened(&new), new);
        }
        for new in [set(&[1], 1), set(&[1, 3], 2), set(&[1, 2, 3], 3)] {
            assert_ne!(old.widened(&new), new);
        }
    }
}
