//! The prepared statements of one shared backend. They have the gateway's names, so the names of clients never collide.

use super::shape::{Shape, ShapeId};
use std::collections::HashMap;
use std::sync::Arc;

/// A plan takes tens of KiB in Postgres. The statement that was used longest ago is closed first.
const STATEMENTS_MAX: usize = 500;
/// The gateway keeps the texts too.
const TEXT_BYTES_MAX: usize = 8 << 20;

/// Starts the name of every statement that the gateway prepares on a shared backend.
pub const PREFIX: &[u8] = b"pgstead_";
/// No backend has a statement of this name.
pub const MISSING: &[u8] = b"pgstead_missing";

/// Names one statement of one backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Number(u64);

impl Number {
    /// Appends the name, without a zero byte.
    pub fn write_name(self, to: &mut Vec<u8>) {
        to.extend(PREFIX);
        let digits = self.0.checked_ilog10().unwrap_or(0);
        to.extend((0..=digits).rev().map(|place| b'0' + (self.0 / 10u64.pow(place) % 10) as u8));
    }

    pub fn name(self) -> Vec<u8> {
        let mut name = Vec::new();
        self.write_name(&mut name);
        name
    }
}

/// The settings under which a statement was parsed. They decide what a literal such as `'01/02/03'` means.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Context {
    /// A digest of the session's settings.
    Settings(u128),
    /// The transaction had changed a setting, so only this client may use the statement.
    Client(u64),
}

struct Entry {
    number: Number,
    shape: Arc<Shape>,
    used_at: u64,
}

#[derive(Default)]
pub struct Shelf {
    entries: HashMap<(ShapeId, Context), Entry>,
    text_bytes: usize,
    /// Counts names and uses.
    clock: u64,
    /// The names of statements that no client needs. They are closed before the next request.
    pub to_close: Vec<Vec<u8>>,
    /// The backend's unnamed statement is the present client's, or neither has one.
    pub has_clients_unnamed: bool,
    /// The statements of the reset are prepared.
    pub has_reset: bool,
}

impl Shelf {
    pub fn next_number(&mut self) -> Number {
        self.clock += 1;
        Number(self.clock)
    }

    pub fn find(&mut self, shape: ShapeId, context: Context) -> Option<Number> {
        let entry = self.entries.get_mut(&(shape, context))?;
        self.clock += 1;
        entry.used_at = self.clock;
        Some(entry.number)
    }

    /// Adds a statement in place of an equal one. Returns the shape that the client should keep, so that clients share its text.
    pub fn put(&mut self, shape: Arc<Shape>, context: Context, number: Number) -> Arc<Shape> {
        let shape = self.remove((shape.id, context)).unwrap_or(shape);
        while self.entries.len() >= STATEMENTS_MAX || self.text_bytes + shape.text.len() > TEXT_BYTES_MAX {
            let Some((&oldest, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.used_at) else { break };
            self.remove(oldest);
        }
        self.text_bytes += shape.text.len();
        self.clock += 1;
        self.entries.insert((shape.id, context), Entry { number, shape: shape.clone(), used_at: self.clock });
        shape
    }

    fn remove(&mut self, key: (ShapeId, Context)) -> Option<Arc<Shape>> {
        let entry = self.entries.remove(&key)?;
        self.text_bytes -= entry.shape.text.len();
        self.to_close.push(entry.number.name());
        Some(entry.shape)
    }

    /// Postgres has dropped all statements.
    pub fn forget_all(&mut self) {
        self.entries.clear();
        (self.text_bytes, self.has_reset) = (0, false);
    }

    /// Closes all statements, because it is unknown which of them Postgres still has.
    pub fn close_all(&mut self) {
        self.to_close.extend(self.entries.values().map(|entry| entry.number.name()));
        self.forget_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Columns;

    #[test]
    fn the_statement_that_was_used_longest_ago_is_closed() {
        let shape = |at: usize| Arc::new(Shape::new(at.to_string().as_bytes().into(), Vec::new(), Columns::read(&[])));
        let (mut shelf, context) = (Shelf::default(), Context::Settings(0));
        let mut numbers = Vec::new();
        for at in 0..=STATEMENTS_MAX {
            numbers.push(shelf.next_number());
            shelf.put(shape(at), context, numbers[at]);
            assert_eq!(shelf.find(shape(0).id, context), Some(numbers[0]));
        }
        assert_eq!(shelf.to_close, [numbers[1].name()]);
        assert_eq!(shelf.find(shape(1).id, context), None);
        assert_eq!(shelf.find(shape(2).id, Context::Client(7)), None);
        assert_eq!(Number(1090).name(), b"pgstead_1090");
    }
}
