//! The prepared statements that may leave state. Their text passes only once, but each Bind has their effects again.

use super::effects::{Argument, Effects, Findings, SetConfig};
use super::lexer::IDENTIFIER_BYTES_MAX;
use super::scanner::BOUND_CALLS_MAX;
use super::words::hash_bytes;
use crate::protocol::messages::take_text;

/// Any further statement is merged into one entry that every Bind uses.
const STATEMENTS_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Unnamed,
    Named(u64),
    Overflow,
}

impl Key {
    pub fn of(name: &[u8]) -> Self {
        match name {
            [] => Self::Unnamed,
            _ => Self::Named(hash_bytes(name.iter().copied().take(IDENTIFIER_BYTES_MAX))),
        }
    }
}

struct Entry {
    key: Key,
    effects: Effects,
    calls: Vec<SetConfig>,
}

/// Sorted by key. It is empty in most sessions.
#[derive(Default)]
pub struct Watched(Vec<Entry>);

impl Watched {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn position(&self, key: Key) -> Result<usize, usize> {
        self.0.binary_search_by_key(&key, |entry| entry.key)
    }

    /// Adds to what is known under this name, because a Parse fails if the name exists.
    pub fn add(&mut self, key: Key, effects: Effects, calls: Vec<SetConfig>) {
        if effects == Effects::NONE && calls.is_empty() {
            return;
        }
        let is_full = self.0.len() >= STATEMENTS_MAX && key != Key::Unnamed;
        let key = if is_full && self.position(key).is_err() { Key::Overflow } else { key };
        let at = self.position(key).unwrap_or_else(|at| {
            self.0.insert(at, Entry { key, effects, calls: Vec::new() });
            at
        });
        let entry = &mut self.0[at];
        entry.effects |= effects;
        for call in calls {
            match entry.calls.contains(&call) {
                true => {}
                false if entry.calls.len() < BOUND_CALLS_MAX => entry.calls.push(call),
                false => entry.effects |= Effects::COMPUTED | Effects::CHANGES,
            }
        }
    }

    pub fn remove(&mut self, key: Key) {
        if let Ok(at) = self.position(key) {
            self.0.remove(at);
        }
    }

    fn entries(&self, key: Key) -> impl Iterator<Item = &Entry> {
        [key, Key::Overflow].into_iter().filter_map(|key| self.position(key).ok()).map(|at| &self.0[at])
    }

    pub fn needs_values(&self, key: Key) -> bool {
        self.entries(key).any(|entry| !entry.calls.is_empty())
    }

    /// `rest` is the part of the Bind after the statement's name. It may be cut short.
    pub fn on_bind(&self, key: Key, rest: &[u8]) -> Findings {
        let mut findings = Findings::default();
        for entry in self.entries(key) {
            findings.effects |= entry.effects;
            for call in &entry.calls {
                findings.note_call(&call.each_ref().map(|argument| match argument {
                    Argument::Parameter(number) => read_value(rest, *number).map_or(Argument::Computed, Argument::Text),
                    other => other.clone(),
                }));
            }
        }
        findings
    }

    /// The SQL command `EXECUTE` can run any named statement, with values that the gateway does not see.
    pub fn on_execute(&self) -> Findings {
        let mut findings = Findings::default();
        for entry in self.0.iter().filter(|entry| entry.key != Key::Unnamed) {
            findings.effects |= entry.effects;
            entry.calls.iter().for_each(|call| findings.note_call(call));
        }
        findings
    }
}

/// The statement in a Bind, and the bytes after its name.
pub fn read_bind(mut body: &[u8]) -> Option<(Key, &[u8])> {
    take_text(&mut body)?;
    Some((Key::of(take_text(&mut body)?), body))
}

/// A text has the same bytes in both formats. NULL has no value.
fn read_value(rest: &[u8], number: u16) -> Option<Vec<u8>> {
    let (formats, rest) = rest.split_first_chunk::<2>()?;
    let (count, mut rest) = rest.get(2 * usize::from(u16::from_be_bytes(*formats))..)?.split_first_chunk::<2>()?;
    if number > u16::from_be_bytes(*count) {
        return None;
    }
    let mut value = None;
    for _ in 0..number {
        let (length, tail) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (bytes, tail) = tail.split_at_checked(length.unwrap_or(0))?;
        (value, rest) = (length.map(|_| bytes), tail);
    }
    value.filter(|value| value.len() <= VALUE_BYTES_MAX).map(<[u8]>::to_vec)
}
