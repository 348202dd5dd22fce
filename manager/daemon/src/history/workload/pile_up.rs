//! Finds the session at the root of the largest tree of lock waits. Pure.

use super::texts::kept_form;
use pgstead_api::history::workload::{Blocker, PileUp};
use pgstead_types::queries::{BackendSeen, QueriesSeen};
use std::collections::BTreeMap;

/// A younger transaction is only the present holder of a row that many want.
const BLOCKER_AGE_US_MIN: i64 = 1_000_000;

/// `waited_ms` is the longest wait for a lock.
pub fn find_pile_up(seen: &QueriesSeen, waited_ms: f32) -> Option<PileUp> {
    let backends = BTreeMap::from_iter(seen.backends.iter().map(|backend| (backend.pid, backend)));
    // Blockers that wait for no lock come first in a backend's list.
    let blocker_of = |pid: &u32| backends.get(pid)?.blocked_by.first().copied();
    let (mut by_root, mut by_blocker) = (BTreeMap::<u32, u32>::new(), BTreeMap::<u32, u32>::new());
    for first in backends.keys().filter_map(blocker_of) {
        // A deadlock has no root, and Postgres ends it.
        let last = std::iter::successors(Some(first), blocker_of).take(backends.len() + 1).last();
        last.filter(|root| blocker_of(root).is_none())
            .into_iter()
            .for_each(|root| *by_root.entry(root).or_default() += 1);
        *by_blocker.entry(first).or_default() += 1;
    }
    let is_old = |backend: &&BackendSeen| {
        backend.transaction_started_us.is_none_or(|started| seen.at_us - started >= BLOCKER_AGE_US_MIN)
    };
    let roots = by_root.into_iter().filter(|(pid, _)| backends.get(pid).is_none_or(is_old));
    let (root, blocked) = roots.max_by_key(|(_, blocked)| *blocked)?;
    let blocker = backends.get(&root).map_or_else(|| other_process(seen, root), |backend| session(backend));
    let heads_queue = |backend: &&BackendSeen| {
        let behind = by_blocker.get(&backend.pid).copied().unwrap_or(0);
        backend.blocked_by.first() == Some(&root) && backend.wait.as_deref() == Some("relation") && 2 * behind > blocked
    };
    Some(PileUp { blocked, waited_ms, blocker, queue_head: seen.backends.iter().find(heads_queue).map(session) })
}

fn session(backend: &BackendSeen) -> Blocker {
    Blocker {
        pid: backend.pid,
        state: backend.state.clone(),
        wait: backend.wait.clone(),
        application: kept_form(&backend.application),
        text: kept_form(&backend.text),
    }
}

fn other_process(seen: &QueriesSeen, pid: u32) -> Blocker {
    let kind = seen.other_blockers.iter().find(|(other, _)| *other == pid).map_or("process", |(_, kind)| kind);
    Blocker { pid, state: kind.to_string(), ..Blocker::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each backend has its pid, its blocker or 0, and the age of its transaction in seconds.
    fn found(backends: &[(u32, u32, i64)]) -> Option<(u32, u32, Option<u32>)> {
        let backend = |&(pid, blocker, age): &(u32, u32, i64)| BackendSeen {
            pid,
            blocked_by: Vec::from_iter((blocker > 0).then_some(blocker)),
            wait: (blocker > 0).then(|| "relation".into()),
            transaction_started_us: Some(-age * 1_000_000),
            ..BackendSeen::default()
        };
        let seen = QueriesSeen { backends: backends.iter().map(backend).collect(), ..QueriesSeen::default() };
        find_pile_up(&seen, 5000.0).map(|pile| (pile.blocker.pid, pile.blocked, pile.queue_head.map(|head| head.pid)))
    }

    #[test]
    fn the_root_of_the_largest_tree_and_a_migration_below_it_are_found() {
        assert_eq!(found(&[(1, 0, 9), (2, 1, 5), (3, 2, 4), (4, 2, 4), (5, 0, 9), (6, 5, 9)]), Some((1, 3, Some(2))));
        assert_eq!(found(&[(1, 0, 9), (2, 1, 5), (3, 1, 4)]), Some((1, 2, None)));
        assert_eq!(found(&[(2, 77, 5)]), Some((77, 1, None)));
    }

    #[test]
    fn a_deadlock_and_a_young_holder_are_no_pile_up() {
        assert_eq!((found(&[(1, 2, 9), (2, 1, 9)]), found(&[(1, 0, 0), (2, 1, 5)]), found(&[])), (None, None, None));
    }
}
