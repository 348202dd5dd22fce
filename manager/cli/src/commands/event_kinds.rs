//! Warns of a misspelt kind of event. It is no error, because a newer node may record further kinds.

use crate::exit::Failure;
use crate::screen::Screen;

/// The kinds are texts in many places of the code. The reference is their only list.
const REFERENCE: &str = include_str!("../../../../docs/reference/events.md");

/// The quoted words in the columns `kind` and `kinds`.
fn known_kinds() -> Vec<&'static str> {
    let (mut kinds, mut column) = (Vec::new(), None);
    for line in REFERENCE.lines() {
        let mut cells = line.split('|').map(str::trim);
        match column.filter(|_| line.starts_with('|')) {
            Some(column) => kinds.extend(cells.nth(column).unwrap_or_default().split('`').skip(1).step_by(2)),
            None => column = cells.position(|cell| matches!(cell, "kind" | "kinds")),
        }
    }
    kinds
}

/// The number of bytes that two words share at their starts and at their ends.
fn likeness(one: &str, other: &str) -> usize {
    let is_same = |(one, other): &(u8, u8)| one == other;
    let at_start = one.bytes().zip(other.bytes()).take_while(is_same).count();
    at_start + one.bytes().rev().zip(other.bytes().rev()).take_while(is_same).count()
}

pub(super) fn warn_of_unknown(kinds: &[String], screen: &mut Screen<'_>) -> Result<(), Failure> {
    let known = known_kinds();
    for kind in kinds.iter().filter(|kind| !known.contains(&kind.as_str())) {
        let nearest = known.iter().copied().max_by_key(|one| likeness(one, kind)).unwrap_or_default();
        screen.warn(&format!(
            "this version knows no event of the kind {kind:?}, so the webhook may never get one; the nearest is {nearest}"
        ))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_reference_has_each_kind_and_each_subject_once() {
        let (_, others) = REFERENCE.split_once("| subject | kinds |").unwrap();
        let subjects = others.lines().filter_map(|line| line.split('|').nth(1));
        let mut seen = BTreeSet::new();
        for word in known_kinds().into_iter().chain(subjects) {
            assert!(seen.insert(word), "{word} is there twice");
        }
    }
}
