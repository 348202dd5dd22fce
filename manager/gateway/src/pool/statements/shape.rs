//! A prepared statement as its client knows it: the text, the types of the parameters, and the columns.

use crate::protocol::messages::{self, Oid, take_text};
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicU64, Ordering};

/// Postgres turns these literals into a time when it parses a statement. Some may be followed by a time of day.
const CLOCK_LITERALS: [&[u8]; 4] = [b"'now'", b"'today", b"'tomorrow", b"'yesterday"];
/// Counts the statements with such a literal.
static CLOCK_READINGS: AtomicU64 = AtomicU64::new(0);

/// Equal for statements with the same text, parameter types and columns, unless the text has one of the [`CLOCK_LITERALS`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ShapeId(u128);

/// A digest of the names, types and type modifiers of a result. Postgres compares the same before it uses an old statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Columns(u128);

impl Columns {
    /// Reads the body of a RowDescription, or the empty body of NoData.
    pub fn read(body: &[u8]) -> Self {
        let mut digest = Sha256::new();
        let mut rest = body.get(2..).unwrap_or_default();
        while let Some(name) = take_text(&mut rest)
            && let Some((field, tail)) = rest.split_first_chunk::<18>()
        {
            digest.update(name);
            digest.update([0]);
            // The table and column number before, and the format after, may differ.
            digest.update(&field[6..16]);
            rest = tail;
        }
        Self(shorten(digest))
    }
}

pub struct Shape {
    pub id: ShapeId,
    pub text: Box<[u8]>,
    pub types: Vec<Oid>,
    pub columns: Columns,
    pub calls_set_config: bool,
}

impl Shape {
    pub fn new(text: Box<[u8]>, types: Vec<Oid>, columns: Columns) -> Self {
        let mut digest = Sha256::new().chain_update(columns.0.to_be_bytes()).chain_update(&text).chain_update([0]);
        types.iter().for_each(|oid| digest.update(oid.to_be_bytes()));
        if CLOCK_LITERALS.iter().any(|literal| contains(&text, literal)) {
            digest.update(CLOCK_READINGS.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        }
        Self { id: ShapeId(shorten(digest)), calls_set_config: calls_set_config(&text), text, types, columns }
    }

    /// The Parse for another backend. It names the old types, because the client encodes its values for them.
    pub fn parse(&self, name: &[u8]) -> Vec<u8> {
        messages::parse(name, &self.text, &self.types)
    }
}

/// `set_config` has no command tag, and Postgres reports only some of its changes, and only at the next ReadyForQuery.
pub fn calls_set_config(sql: &[u8]) -> bool {
    contains(sql, b"set_config")
}

fn contains(sql: &[u8], word: &[u8]) -> bool {
    sql.windows(word.len()).any(|window| window.eq_ignore_ascii_case(word))
}

/// The first 128 bits of a digest.
pub fn shorten(digest: Sha256) -> u128 {
    digest.finalize().iter().take(16).fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}
