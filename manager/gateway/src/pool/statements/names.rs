//! The prepared statements of one pooled client, by the names that the client gave them.

use super::shape::Shape;
use super::shelf::Number;
use crate::protocol::messages::{self, Oid, take_text};
use crate::protocol::wire::encode_message;
use crate::state::Columns;
use std::collections::HashMap;
use std::sync::Arc;

/// The memory for one client's statements. Further statements stay on their backend, and pin the client.
const BYTES_MAX: usize = 4 << 20;
/// What a statement costs besides its text.
const ENTRY_BYTES: usize = 256;
/// Postgres ignores the rest of a longer name.
const NAME_BYTES_MAX: usize = 63;

pub fn truncate(name: &[u8]) -> &[u8] {
    &name[..name.len().min(NAME_BYTES_MAX)]
}

#[derive(Clone)]
pub enum Known {
    /// Any backend can prepare it.
    Portable(Arc<Shape>),
    /// Only the present backend has it.
    Local(Number),
}

impl Known {
    fn bytes(&self) -> usize {
        match self {
            Self::Portable(shape) => ENTRY_BYTES + shape.text.len() + shape.types.len() * size_of::<Oid>(),
            Self::Local(_) => ENTRY_BYTES,
        }
    }
}

/// The client's unnamed statement. Some drivers parse it in one transaction and bind it in the next.
#[derive(Clone, Default)]
pub struct Unnamed {
    /// The body of the client's Parse. Empty if there is no statement, or if it was too long to keep.
    pub parse: Vec<u8>,
    /// The body of the ParameterDescription, if the client has asked for it.
    pub types: Vec<u8>,
    pub columns: Option<Columns>,
}

impl Unnamed {
    pub fn clear(&mut self) {
        self.parse.clear();
        self.types.clear();
        self.columns = None;
    }

    /// The text, and the types that the client has named.
    pub fn split(&self) -> Option<(&[u8], &[u8])> {
        let mut rest = self.parse.get(1..)?;
        Some((take_text(&mut rest)?, rest))
    }

    /// The message that gives another backend the same unnamed statement, or none.
    pub fn message(&self) -> Vec<u8> {
        let Some((text, named_types)) = self.split() else { return messages::close_statement("") };
        // A ParameterDescription has the same layout as the end of a Parse.
        encode_message(b'P', &[b"\0", text, b"\0", if self.types.is_empty() { named_types } else { &self.types }])
    }
}

/// The changes of a request that may be sent again.
#[derive(Default)]
struct Undo {
    named: Vec<(Box<[u8]>, Option<Known>)>,
    unnamed: Unnamed,
}

#[derive(Default)]
pub struct Names {
    named: HashMap<Box<[u8]>, Known>,
    bytes: usize,
    locals: usize,
    pub unnamed: Unnamed,
    undo: Option<Box<Undo>>,
}

impl Names {
    pub fn get(&self, name: &[u8]) -> Option<&Known> {
        self.named.get(name)
    }

    /// The text of a statement. The empty name is the unnamed statement.
    pub fn text(&self, name: &[u8]) -> Option<&[u8]> {
        match self.get(truncate(name)) {
            Some(Known::Portable(shape)) => Some(&shape.text),
            _ => self.unnamed.split().filter(|_| name.is_empty()).map(|(text, _)| text),
        }
    }

    /// The name and text of each statement that any backend can prepare.
    pub fn texts(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let names = self.named.keys().map(|name| &**name).chain([&[][..]]);
        names.filter_map(|name| Some((name, self.text(name)?)))
    }

    pub fn has_room(&self, text_bytes: usize) -> bool {
        self.bytes + text_bytes <= BYTES_MAX
    }

    /// Whether the client must keep its backend for the sake of a statement.
    pub fn has_local(&self) -> bool {
        self.locals > 0
    }

    /// Adds or removes a statement, and returns the one that had the name.
    pub fn set(&mut self, name: Box<[u8]>, known: Option<Known>) -> Option<Known> {
        let weigh = |known: &Option<Known>| {
            (known.as_ref().map_or(0, Known::bytes), usize::from(matches!(known, Some(Known::Local(_)))))
        };
        let before = self.named.remove(&name);
        let (added, removed) = (weigh(&known), weigh(&before));
        (self.bytes, self.locals) = (self.bytes + added.0 - removed.0, self.locals + added.1 - removed.1);
        if let Some(undo) = &mut self.undo {
            undo.named.push((name.clone(), before.clone()));
        }
        self.named.extend(known.map(|known| (name, known)));
        before
    }

    pub fn clear_named(&mut self) {
        let named = std::mem::take(&mut self.named);
        (self.bytes, self.locals) = (0, 0);
        if let Some(undo) = &mut self.undo {
            undo.named.extend(named.into_iter().map(|(name, known)| (name, Some(known))));
        }
    }

    /// Remembers the present statements for [`Self::roll_back`].
    pub fn mark(&mut self) {
        self.undo = Some(Box::new(Undo { named: Vec::new(), unnamed: self.unnamed.clone() }));
    }

    pub fn unmark(&mut self) {
        self.undo = None;
    }

    /// Returns to the marked statements, because the client never saw the answers since then.
    pub fn roll_back(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        self.unnamed = undo.unnamed;
        for (name, known) in undo.named.into_iter().rev() {
            self.set(name, known);
        }
    }
}
