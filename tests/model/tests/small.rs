//! Checks every state of small clusters, and shows that the check fails if disks lose flushed WAL, or if a preference overrules the WAL.

use pgstead_model::search::{Found, search};
use pgstead_model::state::{Bounds, Flaw};

/// The limit on states for a search in a test. `make model` runs the larger searches.
const STATES_MAX: usize = 2_000_000;

fn holds(bounds: Bounds) -> Found {
    let found = search(&bounds, STATES_MAX);
    let Found { states, complete, broken, confirmed_later, .. } = &found;
    println!("{bounds:?}: {states} states, {} changes of the set settled", found.settled);
    assert!(broken.is_none(), "{broken:#?}");
    assert!(*complete, "more than {states} states");
    assert!(*confirmed_later > 0, "no later epoch is ever confirmed: the model is stuck");
    found
}

#[test]
fn two_members_hold_through_three_epochs() {
    holds(Bounds { losses: 1, ..Bounds::of(2, 1, 3) });
}

#[test]
fn three_members_hold_through_two_epochs() {
    let found = holds(Bounds::of(3, 1, 2));
    assert!(found.settled > 0, "the set is never changed under its leader");
}

#[test]
fn two_members_keep_their_leader_and_their_rows_when_lines_break() {
    let found = holds(Bounds { crashes: 1, lines_break: true, ..Bounds::of(2, 1, 2) });
    assert!(found.held > 0, "no leader is ever kept");
}

#[test]
fn a_disk_that_lies_is_found_to_lose_a_row() {
    loses_a_row(Bounds { crashes: 1, flaw: Some(Flaw::DisksLie), ..Bounds::of(3, 1, 2) });
}

#[test]
fn a_preference_that_ignores_the_wal_is_found_to_lose_a_row() {
    loses_a_row(Bounds { lines_break: true, flaw: Some(Flaw::PreferenceIgnoresWal), ..Bounds::of(3, 1, 2) });
}

fn loses_a_row(bounds: Bounds) {
    let found = search(&bounds, STATES_MAX);
    let (why, path) = found.broken.expect("a row that was acknowledged and not kept is lost");
    assert!(why.contains("lacks the acknowledged rows"), "{why}: {path:#?}");
}
