//! Remembers whether placement has a node for each member of an unreachable node, so that a status can tell before `replace_after`.
//!
//! Every read of the observations needs the answers, and the loss of a zone leaves thousands of such members. So placement is asked
//! about a few at a time.

use pgstead_types::{MemberId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// An older answer is renewed, so that a host that joins or fills up shows soon.
const ANSWER_LASTS: Duration = Duration::from_secs(3);
/// A placement reads every node, and the read of the observations waits for it.
const PLACEMENTS_PER_ROUND: usize = 16;
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// Only the controller has entries.
#[derive(Clone, Debug, Default)]
pub struct Replacements(Arc<Mutex<Answers>>);

#[derive(Debug, Default)]
struct Answers {
    /// When placement was asked, and whether it found a node.
    by_member: BTreeMap<MemberId, (Tick, bool)>,
    last_round: Option<Tick>,
}

impl Replacements {
    /// The answers for the members in `lost`. A member is missing until its first turn. New members go first, then the oldest answers.
    pub(crate) fn refresh(
        &self,
        lost: &BTreeSet<MemberId>,
        now: Tick,
        can_replace: &dyn Fn(MemberId) -> bool,
    ) -> BTreeMap<MemberId, bool> {
        // Each answer stands alone, so a poisoned mutex can be ignored.
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.by_member.retain(|member, _| lost.contains(member));
        if held.last_round.is_none_or(|at| now >= at + ROUND_PAUSE) {
            let asked = lost.iter().map(|member| (held.by_member.get(member).map(|(at, _)| *at), *member));
            let mut due = Vec::from_iter(asked.filter(|(at, _)| at.is_none_or(|at| now >= at + ANSWER_LASTS)));
            due.sort_unstable();
            for (_, member) in due.into_iter().take(PLACEMENTS_PER_ROUND) {
                held.by_member.insert(member, (now, can_replace(member)));
                held.last_round = Some(now);
            }
        }
        held.by_member.iter().map(|(member, (_, has_node))| (*member, *has_node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lost_member_gets_its_turn_and_its_answer_is_renewed() {
        let (all, began) = (Replacements::default(), Tick::default());
        let lost: BTreeSet<MemberId> = (1..=20).map(MemberId::from_u128).collect();
        let counted = |after: Duration, has_node: bool| {
            let answers = all.refresh(&lost, began + after, &|_| has_node);
            (answers.len(), answers.values().filter(|has_node| **has_node).count())
        };
        assert_eq!(counted(Duration::ZERO, false), (16, 0));
        assert_eq!(counted(ROUND_PAUSE / 2, true), (16, 0), "more reads cost no more placements");
        assert_eq!(counted(ROUND_PAUSE, true), (20, 4));
        assert_eq!(counted(ANSWER_LASTS, true), (20, 20));
        assert!(all.refresh(&BTreeSet::new(), began + ANSWER_LASTS, &|_| true).is_empty());
    }
}
