//! A prepared statement as its client knows it: the text, the types of the parameters, and the columns.

use crate::protocol::messages::{self, Oid};
use crate::state::{Columns, shorten};
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the statements that are not shared.
static UNSHARED: AtomicU64 = AtomicU64::new(0);

/// Equal for statements with the same text, parameter types and columns, unless the text [`depends_on_its_parse`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ShapeId(u128);

pub struct Shape {
    pub id: ShapeId,
    pub text: Box<[u8]>,
    pub types: Vec<Oid>,
    pub columns: Columns,
}

impl Shape {
    pub fn new(text: Box<[u8]>, types: Vec<Oid>, columns: Columns) -> Self {
        let mut digest = Sha256::new().chain_update(columns.0.to_be_bytes()).chain_update(&text).chain_update([0]);
        types.iter().for_each(|oid| digest.update(oid.to_be_bytes()));
        if depends_on_its_parse(&text) {
            digest.update(UNSHARED.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        }
        Self { id: ShapeId(shorten(digest)), text, types, columns }
    }

    /// The Parse for another backend. It names the old types, because the client encodes its values for them.
    pub fn parse(&self, name: &[u8]) -> Vec<u8> {
        messages::parse(name, &self.text, &self.types)
    }
}

/// Whether the meaning of `sql` may depend on the time or the settings of its Parse. Any routine can change a setting unseen.
/// `search_path` is no reason, because Postgres parses a statement again when it runs under another path.
fn depends_on_its_parse(sql: &[u8]) -> bool {
    let count = |word: &[u8]| sql.windows(word.len()).filter(|window| window.eq_ignore_ascii_case(word)).count();
    let has_literal = sql.contains(&b'\'') || sql.windows(2).any(|pair| pair[0] == b'$' && !pair[1].is_ascii_digit());
    // The last two depend on `client_encoding` and `transform_null_equals`.
    has_literal || !sql.is_ascii() || count(b"null") > count(b" is null") + count(b" is not null")
}
