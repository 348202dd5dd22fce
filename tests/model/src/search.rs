//! Searches all states breadth first, so that the first path found to a violation is a shortest one.

use crate::state::{Bounds, State, Transition};
use std::collections::HashSet;
use std::collections::VecDeque;

/// The result of a search.
#[derive(Debug)]
pub struct Found {
    pub states: usize,
    pub transitions: usize,
    /// The number of states in which an epoch after the first is confirmed.
    pub confirmed_later: usize,
    /// The number of transitions that settle a change of the sync set.
    pub settled: usize,
    /// The number of states in which the controller may keep a leader that it needs and does not hear.
    pub held: usize,
    /// False if the search stopped at the limit on states.
    pub complete: bool,
    /// The violated property, and the sequence of events that leads to the violation.
    pub broken: Option<(String, Vec<Transition>)>,
}

pub fn search(bounds: &Bounds, states_max: usize) -> Found {
    let start = State::start(bounds);
    let mut known = HashSet::from([start.hashes()]);
    // For each state, the index of its predecessor and the event that led to it.
    let mut from: Vec<(usize, Transition)> = vec![(0, Transition::BeginEpoch { preferred: None })];
    let mut open = VecDeque::from([(0usize, start)]);
    let mut found =
        Found { states: 1, transitions: 0, confirmed_later: 0, settled: 0, held: 0, complete: true, broken: None };
    while let Some((number, state)) = open.pop_front() {
        for (transition, after) in state.next(bounds) {
            found.transitions += 1;
            found.settled +=
                usize::from(matches!(transition, Transition::Decide { change: "settle the sync set", .. }));
            found.held += usize::from(transition == Transition::Hold);
            let after = match after {
                Ok(after) => after,
                Err(why) => {
                    found.broken = Some((why, path(&from, number, transition)));
                    return found;
                }
            };
            if !known.insert(after.hashes()) {
                continue;
            }
            if from.len() >= states_max {
                found.complete = false;
                return found;
            }
            found.states += 1;
            found.confirmed_later += usize::from(after.record.epoch.0 > 1 && after.record.is_confirmed());
            from.push((number, transition));
            open.push_back((from.len() - 1, after));
        }
    }
    found
}

fn path(from: &[(usize, Transition)], mut number: usize, last: Transition) -> Vec<Transition> {
    let mut path = vec![last];
    while number != 0 {
        let (before, transition) = &from[number];
        path.push(transition.clone());
        number = *before;
    }
    path.reverse();
    path
}
