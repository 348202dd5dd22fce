//! Reads the leading words of SQL statements, for the two things that a pool must know before it sends them: the name in a
//! `DEALLOCATE`, and whether a request is meant for the leader. A misreading costs a detour or gives an error from Postgres.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Token<'a> {
    Word(&'a [u8]),
    /// The text between double quotes.
    Quoted(&'a [u8]),
    Semicolon,
    Other,
}

impl Token<'_> {
    fn is(self, word: &str) -> bool {
        matches!(self, Self::Word(found) if found.eq_ignore_ascii_case(word.as_bytes()))
    }
}

fn tokens(mut sql: &[u8]) -> impl Iterator<Item = Token<'_>> {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    std::iter::from_fn(move || {
        loop {
            let token;
            (token, sql) = match sql.trim_ascii_start() {
                [] | [0, ..] => return None,
                [b'-', b'-', rest @ ..] => (None, split_at(rest, b"\n").1),
                [b'/', b'*', rest @ ..] => (None, split_at(rest, b"*/").1),
                [b';', rest @ ..] => (Some(Token::Semicolon), rest),
                [b'\'', rest @ ..] => (Some(Token::Other), split_at(rest, b"'").1),
                [b'"', rest @ ..] => {
                    let (name, rest) = split_at(rest, b"\"");
                    (Some(Token::Quoted(name)), rest)
                }
                all @ [first, ..] if is_in_word(first) => {
                    let (word, rest) = all.split_at(all.iter().take_while(|byte| is_in_word(byte)).count());
                    (Some(Token::Word(word)), rest)
                }
                [_, rest @ ..] => (Some(Token::Other), rest),
            };
            if token.is_some() {
                return token;
            }
        }
    })
}

/// The bytes before and after the first `end`.
fn split_at<'a>(bytes: &'a [u8], end: &[u8]) -> (&'a [u8], &'a [u8]) {
    match bytes.windows(end.len()).position(|window| window == end) {
        Some(at) => (&bytes[..at], &bytes[at + end.len()..]),
        None => (bytes, &[]),
    }
}

/// The statement's name, if `sql` starts with `DEALLOCATE name`.
pub fn deallocated_name(sql: &[u8]) -> Option<Vec<u8>> {
    let mut tokens = tokens(sql).take_while(|token| *token != Token::Semicolon);
    tokens.next().filter(|first| first.is("deallocate"))?;
    let second = tokens.next()?;
    match if second.is("prepare") { tokens.next().unwrap_or(second) } else { second } {
        all if all.is("all") => None,
        Token::Word(name) => Some(name.to_ascii_lowercase()),
        Token::Quoted(name) => Some(name.to_vec()),
        Token::Semicolon | Token::Other => None,
    }
}

/// Whether a statement of `sql` is plainly a write, or starts a block without `READ ONLY`.
pub fn is_for_leader(sql: &[u8]) -> bool {
    const WRITES: [&str; 10] =
        ["insert", "update", "delete", "merge", "truncate", "create", "alter", "drop", "notify", "listen"];
    let mut tokens = tokens(sql);
    while let Some(first) = tokens.find(|token| *token != Token::Semicolon) {
        if WRITES.iter().any(|word| first.is(word)) {
            return true;
        }
        let (mut before, mut is_read_only) = (first, false);
        for token in tokens.by_ref().take_while(|token| *token != Token::Semicolon) {
            is_read_only |= before.is("read") && token.is("only");
            before = token;
        }
        if (first.is("begin") || first.is("start")) && !is_read_only {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deallocated_name_is_read_as_postgres_reads_it() {
        let name = |sql: &str| deallocated_name(sql.as_bytes()).map(|name| String::from_utf8(name).unwrap());
        assert_eq!(name("DEALLOCATE _PG3_0\0").as_deref(), Some("_pg3_0"));
        assert_eq!(name(" /* x */ deallocate prepare \"S 1\";").as_deref(), Some("S 1"));
        assert_eq!(name("deallocate prepare").as_deref(), Some("prepare"));
        for sql in ["deallocate all", "DEALLOCATE PREPARE ALL", "deallocate", "select 'deallocate a'", "", "/*"] {
            assert_eq!(name(sql), None, "{sql}");
        }
    }

    #[test]
    fn only_reads_and_read_only_blocks_start_on_a_standby() {
        for sql in
            ["BEGIN", "start transaction read write", "select 1; begin; select 2", "-- x\nInsert into t values (1)"]
        {
            assert!(is_for_leader(sql.as_bytes()), "{sql}");
        }
        for sql in ["select '; begin'", "begin isolation level repeatable read, READ ONLY; select 1", "select f()", ";"]
        {
            assert!(!is_for_leader(sql.as_bytes()), "{sql}");
        }
    }
}
