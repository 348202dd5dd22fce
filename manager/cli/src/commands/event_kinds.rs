//! Warns of a misspelt kind of event. It is no error, because a newer node may record further kinds.

use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_types::EventKind;

/// The number of bytes that two words share at their starts and at their ends.
fn likeness(one: &str, other: &str) -> usize {
    let is_same = |(one, other): &(u8, u8)| one == other;
    let at_start = one.bytes().zip(other.bytes()).take_while(is_same).count();
    at_start + one.bytes().rev().zip(other.bytes().rev()).take_while(is_same).count()
}

pub(super) fn warn_of_unknown(kinds: &[String], screen: &mut Screen<'_>) -> Result<(), Failure> {
    let known = EventKind::KNOWN;
    for kind in kinds.iter().filter(|kind| !known.contains(&kind.as_str())) {
        let nearest = known.iter().copied().max_by_key(|one| likeness(one, kind)).unwrap_or_default();
        screen.warn(&format!(
            "this version knows no event of the kind {kind:?}, so the webhook may never get one; the nearest is {nearest}"
        ))?;
    }
    Ok(())
}
