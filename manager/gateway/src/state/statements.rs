//! A session's prepared statements: their text, their types, and the messages that prepare them again. It does no IO.

use super::ask::{Row, own_statement};
use super::lexer::{Dialect, Lexer, Sink, Token};
use crate::backend::Answer;
use crate::protocol::messages::{self, Oid, ServerError, read_parameter_types, take_text};
use sha2::{Digest, Sha256};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Stands in for a statement that no longer fits its tables, so that Close and `DEALLOCATE` still find the name.
///
/// It is prepared under [`PLACEHOLDER_PATH`], where the type is that of a view. Under the session's own path it is an array type of
/// `pg_catalog`. So each use makes Postgres raise "cached plan must not change result type", as the old backend did, and drivers
/// prepare the statement again. If both paths give the same type, the unknown setting still makes each use fail.
const PLACEHOLDER: &str = "SELECT NULL::_pg_user_mappings AS stale \
                           WHERE pg_catalog.current_setting('prepare this statement again') IS NULL -- pgstead: stale";
pub const PLACEHOLDER_PATH: &str = "information_schema, pg_catalog";

/// A digest of the names, types and type modifiers of a result. Postgres never changes them for a prepared statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Columns(pub u128);

impl Columns {
    /// Reads the body of a RowDescription, or the empty body of NoData.
    pub fn read(body: &[u8]) -> Self {
        let (count, mut rest) = body.split_at(body.len().min(2));
        let mut digest = Sha256::new().chain_update(count);
        while let Some(name) = take_text(&mut rest)
            && let Some((field, tail)) = rest.split_first_chunk::<18>()
        {
            // The table and column number before the type, and the format after it, may differ.
            digest = digest.chain_update(name).chain_update([0]).chain_update(&field[6..16]);
            rest = tail;
        }
        Self(shorten(digest))
    }
}

/// The first 128 bits of a digest.
pub fn shorten(digest: Sha256) -> u128 {
    digest.finalize().iter().take(16).fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}

#[derive(Clone)]
pub struct Statement {
    /// The name and the text are in the client's encoding. The unnamed statement has an empty name.
    pub name: Vec<u8>,
    pub text: Vec<u8>,
    pub types: Vec<Oid>,
    /// The text is the SQL command `PREPARE`.
    pub is_from_sql: bool,
    /// Differs from that of an earlier statement with this name.
    pub identity: u64,
    /// `None` if Postgres has not described the statement, or has refused to.
    pub columns: Option<Columns>,
}

impl Statement {
    /// Returns the statement with the time of its preparation, in microseconds.
    pub fn from_row(row: &Row) -> Option<(u64, Self)> {
        let (time, types) = row.text.split_once(' ')?;
        let types = types.split_whitespace().map(|oid| oid.parse().ok()).collect::<Option<_>>()?;
        let mut identity = DefaultHasher::new();
        (&row.name, &row.value, &row.text).hash(&mut identity);
        let is_from_sql = row.kind == "sql_statement" || row.value == placeholder_text(" PREPARE").as_bytes();
        let (name, text, identity) = (row.name.clone(), row.value.clone(), identity.finish());
        Some((time.replace('.', "").parse().ok()?, Self { name, text, types, is_from_sql, identity, columns: None }))
    }

    pub fn unnamed(text: Vec<u8>) -> Self {
        Self { name: Vec::new(), text, types: Vec::new(), is_from_sql: false, identity: 0, columns: None }
    }

    pub fn is_placeholder(&self) -> bool {
        self.text.starts_with(PLACEHOLDER.as_bytes())
    }

    /// Prepares and describes the statement. Parse refuses several commands, so no neighbour of a `PREPARE` can run.
    pub fn prepare_messages(&self) -> Vec<u8> {
        let prepare = if self.is_from_sql {
            own_statement(&self.text, &[]).concat()
        } else {
            messages::parse(&self.name, &self.text, &self.types)
        };
        [prepare, messages::describe_statement(&self.name)].concat()
    }

    pub fn placeholder_messages(&self) -> Vec<u8> {
        let text = placeholder_text(if self.is_from_sql { " PREPARE" } else { "" });
        [messages::close_statement(&self.name), messages::parse(&self.name, text, &self.types)].concat()
    }
}

fn placeholder_text(suffix: &str) -> String {
    format!("{PLACEHOLDER}{suffix}")
}

/// The answer to one Describe.
pub struct Description {
    pub types: Option<Vec<Oid>>,
    pub columns: Result<Columns, ServerError>,
}

/// The answers to a row of Describes. Postgres skips the rest after an error, so only the last one can have failed.
pub fn read_descriptions(answer: &Answer) -> Option<Vec<Description>> {
    let (mut descriptions, mut types) = (Vec::new(), None);
    for (kind, body) in answer.iter() {
        match kind {
            b't' => types = Some(read_parameter_types(body)?),
            b'T' | b'n' => descriptions.push(Description { types: types.take(), columns: Ok(Columns::read(body)) }),
            b'E' => {
                descriptions.push(Description { types, columns: Err(ServerError(body.to_vec())) });
                break;
            }
            _ => {}
        }
    }
    Some(descriptions)
}

/// Whether the statement itself is wrong now. Other errors, such as a timeout, say nothing about it.
pub fn is_statement_error(error: &ServerError) -> bool {
    ["0A", "22", "26", "3F", "42"].iter().any(|class| error.code().starts_with(class))
}

/// Postgres shows the whole request in which a `PREPARE` came. Returns the one command in it that prepares `name`.
pub fn find_prepare<'a>(request: &'a [u8], name: &[u8], dialect: Dialect) -> Option<&'a [u8]> {
    let (mut lexer, mut command) = (Lexer::new(dialect), Command { name, tokens: 0, matches: false, has_ended: false });
    let (mut start, mut end, mut found) = (0, 0, Vec::new());
    for piece in request.split_inclusive(|byte| *byte == b';') {
        end += piece.len();
        lexer.feed(piece, &mut command);
        if end == request.len() && !command.has_ended {
            lexer.finish(&mut command);
        }
        if command.has_ended {
            if command.matches && command.tokens > 2 {
                found.push(&request[start..end]);
            }
            (start, command) = (end, Command { name, tokens: 0, matches: false, has_ended: false });
        }
    }
    found.first().copied().filter(|_| found.len() == 1)
}

/// Checks whether one command starts with `PREPARE name`.
struct Command<'a> {
    name: &'a [u8],
    tokens: usize,
    matches: bool,
    has_ended: bool,
}

impl Sink for Command<'_> {
    fn on_token(&mut self, token: Token<'_>) {
        match (self.tokens, token) {
            (_, Token::Sign(b';') | Token::End) => self.has_ended = true,
            (0, _) => self.matches = token == Token::Word(b"prepare"),
            (1, _) => self.matches &= token == Token::Word(self.name) || token == Token::Quoted(self.name),
            // `PREPARE TRANSACTION 'id'` is another command.
            (2, _) => self.matches &= matches!(token, Token::Sign(b'(') | Token::Word(b"as")),
            _ => {}
        }
        self.tokens += 1;
    }
}

/// The statement's name, if `sql` starts with `DEALLOCATE name`. The text may end with a zero byte.
pub fn deallocated_name(sql: &[u8]) -> Option<Vec<u8>> {
    // Every statement of a pooled client passes here, and most are ruled out by their first letter.
    if sql.first().is_some_and(|first| first.is_ascii_alphabetic() && !first.eq_ignore_ascii_case(&b'd')) {
        return None;
    }
    let (mut lexer, mut found) = (Lexer::new(Dialect::default()), Deallocate::Start);
    for piece in sql.chunks(32).chain([b"\0".as_slice()]) {
        lexer.feed(piece, &mut found);
        if let Deallocate::Ended(name) = found {
            return name;
        }
    }
    None
}

/// How much of `DEALLOCATE [PREPARE] name` has been read.
enum Deallocate {
    Start,
    Command,
    Prepare,
    Ended(Option<Vec<u8>>),
}

impl Sink for Deallocate {
    fn on_token(&mut self, token: Token<'_>) {
        *self = match (&*self, token) {
            (Self::Ended(_), _) => return,
            (Self::Start, Token::Word(b"deallocate")) => Self::Command,
            (Self::Command, Token::Word(b"prepare")) => Self::Prepare,
            (Self::Start, _) | (_, Token::Word(b"all")) => Self::Ended(None),
            (_, Token::Word(name) | Token::Quoted(name)) => Self::Ended(Some(name.to_vec())),
            (Self::Prepare, _) => Self::Ended(Some(b"prepare".to_vec())),
            (Self::Command, _) => Self::Ended(None),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::wire::encode_message;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn a_prepare_is_found_without_its_neighbours() {
        let find = |request: &'static str, name: &str| {
            find_prepare(request.as_bytes(), name.as_bytes(), Dialect::default()).map(String::from_utf8_lossy)
        };
        let request = "insert into t values ('; prepare p as x'); /* ; */ PREPARE P(int) AS select ';', $1; prepare \"Q\" as select 2";
        assert_eq!(find(request, "p").unwrap(), " /* ; */ PREPARE P(int) AS select ';', $1;");
        assert_eq!(find(request, "Q").unwrap(), " prepare \"Q\" as select 2");
        assert_eq!(find(request, "q"), None);
        assert_eq!(find("prepare p as select 1; deallocate p; prepare p as select 2", "p"), None);
        assert_eq!(find("prepare transaction 'x'", "transaction"), None);
        assert_eq!(find("do $$ begin execute 'prepare p as select 1'; end $$", "p"), None);
    }

    #[test]
    fn a_deallocated_name_is_read_as_postgres_reads_it() {
        let name = |sql: &str| deallocated_name(sql.as_bytes()).map(|name| String::from_utf8(name).unwrap());
        assert_eq!(name("DEALLOCATE _PG3_0\0").as_deref(), Some("_pg3_0"));
        assert_eq!(name(" /* x /* y */ */ deallocate prepare \"S \"\"1\";").as_deref(), Some("S \"1"));
        assert_eq!(name("deallocate prepare").as_deref(), Some("prepare"));
        for sql in ["deallocate all", "DEALLOCATE PREPARE ALL", "deallocate", "select 'deallocate a'", "", "/*"] {
            assert_eq!(name(sql), None, "{sql}");
        }
    }

    #[test]
    fn columns_differ_by_name_and_type_but_not_by_table() {
        let columns = |name: &[u8], table: u8, type_oid: u8| {
            Columns::read(&[&[0, 1], name, &[0, 0, 0, 0, table, 0, 1, 0, 0, 0, type_oid], &[0; 8]].concat())
        };
        assert_eq!(columns(b"a", 1, 23), columns(b"a", 2, 23));
        assert_ne!(columns(b"a", 1, 23), columns(b"a", 1, 20));
        assert_ne!(columns(b"a", 1, 23), columns(b"b", 1, 23));
        assert_ne!(Columns::read(&[]), Columns::read(&[0, 0]), "no result, and a result without columns");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

        #[test]
        fn only_the_last_of_arbitrary_descriptions_has_failed(
            parts in prop::collection::vec(
                (prop::sample::select(b"tTnEZ".to_vec()), prop::collection::vec(0u8..3, 0..30)),
                0..6,
            ),
        ) {
            let messages = parts.iter().flat_map(|(kind, body)| encode_message(*kind, &[body.as_slice()])).collect();
            let descriptions = read_descriptions(&Answer { messages, ..Answer::default() }).unwrap_or_default();
            prop_assert!(descriptions.iter().rev().skip(1).all(|description| description.columns.is_ok()));
        }
    }
}
