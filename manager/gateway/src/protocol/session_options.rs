//! The `pgstead.*` options of a connection. They are written like settings of Postgres, but only the gateway reads them.

use pgstead_types::spec::gateway::{PoolMode, SessionPolicy};
use pgstead_types::wait::Wait;
use std::time::Duration;

const PREFIX: &[u8] = b"pgstead.";
/// An error quotes no more of a client's text than this.
const QUOTED_BYTES_MAX: usize = 63;

/// The options that a client has given. `None` leaves the choice to its role and the spec.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SessionOptions {
    pub pool: Option<PoolMode>,
    pub sessions: Option<SessionPolicy>,
    pub max_lag: Option<Duration>,
    /// `pgstead.writes=forward`.
    pub forward: bool,
    /// `pgstead.cluster`: the cluster that a client of the shared port asks for.
    pub cluster: Option<Box<str>>,
    /// `pgstead.access`.
    pub read_only: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadOption {
    #[error(
        "unknown connection option {0:?}; expected pgstead.pool, pgstead.sessions, pgstead.max_lag, pgstead.writes, \
         pgstead.cluster or pgstead.access"
    )]
    Name(String),
    #[error("invalid value {value:?} for the connection option {name}; expected {expected}")]
    Value { name: String, value: String, expected: &'static str },
}

impl SessionOptions {
    pub fn owns(name: &[u8]) -> bool {
        name.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
    }

    /// Case does not matter, and a dash in the name stands for an underscore, as in Postgres.
    pub fn set(&mut self, name: &[u8], value: &[u8]) -> Result<(), BadOption> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(QUOTED_BYTES_MAX)]).into_owned();
        let (name, value) = (text(name).to_ascii_lowercase().replace('-', "_"), text(value));
        let bad = |expected| BadOption::Value { name: name.clone(), value: value.clone(), expected };
        match (name.as_str(), value.to_ascii_lowercase().as_str()) {
            ("pgstead.pool", "session") => self.pool = Some(PoolMode::Session),
            ("pgstead.pool", "transaction") => self.pool = Some(PoolMode::Transaction),
            ("pgstead.pool", _) => return Err(bad("session or transaction")),
            ("pgstead.sessions", "keep") => self.sessions = Some(SessionPolicy::Keep),
            ("pgstead.sessions", "cut") => self.sessions = Some(SessionPolicy::Cut),
            ("pgstead.sessions", _) => return Err(bad("keep or cut")),
            ("pgstead.writes", "forward") => self.forward = true,
            ("pgstead.writes", "refuse") => self.forward = false,
            ("pgstead.writes", _) => return Err(bad("forward or refuse")),
            ("pgstead.cluster", "") => return Err(bad("the name of a cluster")),
            ("pgstead.cluster", name) => self.cluster = Some(name.into()),
            ("pgstead.access", "read-write") => self.read_only = Some(false),
            ("pgstead.access", "read-only") => self.read_only = Some(true),
            ("pgstead.access", _) => return Err(bad("read-write or read-only")),
            ("pgstead.max_lag", time) => {
                let expected = "0, or a whole number with ms, s or m, such as 2s, and at most 60m";
                self.max_lag = Some(time.parse::<Wait>().map_err(|_| bad(expected))?.0);
            }
            _ => return Err(BadOption::Name(name.clone())),
        }
        Ok(())
    }

    /// Reads the gateway's options from the start-up parameter `options`. Returns the other words, or `None` if it found no option.
    pub fn take_from(&mut self, options: &[u8]) -> Result<Option<Vec<u8>>, BadOption> {
        let words = split_words(options);
        let (mut others, mut rest) = (Vec::new(), words.as_slice());
        while let [first, tail @ ..] = rest {
            let (setting, length) = match (first.text.as_slice(), tail) {
                (b"-c", [second, ..]) => (second.text.as_slice(), 2),
                ([b'-', b'c' | b'-', setting @ ..], _) => (setting, 1),
                _ => (b"".as_slice(), 1),
            };
            let (taken, tail) = rest.split_at(length);
            if Self::owns(setting) {
                let mut parts = setting.splitn(2, |byte| *byte == b'=');
                self.set(parts.next().unwrap_or_default(), parts.next().unwrap_or_default())?;
            } else {
                others.extend(taken.iter().map(|word| word.raw));
            }
            rest = tail;
        }
        Ok((others.len() < words.len()).then(|| others.join(&b' ')))
    }
}

struct Word<'a> {
    raw: &'a [u8],
    /// Without its backslashes.
    text: Vec<u8>,
}

/// Splits as Postgres' `pg_split_opts` does: at white space, unless a backslash precedes it.
fn split_words(mut rest: &[u8]) -> Vec<Word<'_>> {
    let is_space = |byte: u8| byte.is_ascii_whitespace() || byte == 0x0b;
    let mut words = Vec::new();
    while let Some(start) = rest.iter().position(|byte| !is_space(*byte)) {
        rest = &rest[start..];
        let (mut text, mut length, mut is_escaped) = (Vec::new(), 0, false);
        for &byte in rest {
            if is_space(byte) && !is_escaped {
                break;
            }
            is_escaped = byte == b'\\' && !is_escaped;
            if !is_escaped {
                text.push(byte);
            }
            length += 1;
        }
        let (raw, tail) = rest.split_at(length);
        words.push(Word { raw, text });
        rest = tail;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn take(text: &str) -> Result<(SessionOptions, Option<String>), BadOption> {
        let mut options = SessionOptions::default();
        let others = options.take_from(text.as_bytes())?;
        Ok((options, others.map(|bytes| String::from_utf8(bytes).unwrap())))
    }

    #[test]
    fn every_spelling_of_postgres_is_understood() {
        let expected = SessionOptions { max_lag: Some(Duration::from_secs(2)), ..SessionOptions::default() };
        for text in ["-c pgstead.max_lag=2s", "-cpgstead.max_lag=2s", " --PgStead.max-lag=2\\ S "] {
            assert_eq!(take(text), Ok((expected.clone(), Some(String::new()))), "{text}");
        }
    }

    #[test]
    fn other_words_stay_as_they_were_written() {
        let (options, others) = take("-c search_path=a,\\ b  -c pgstead.writes=forward -d 1 --geqo=off").unwrap();
        assert!(options.forward);
        assert_eq!(others.unwrap(), "-c search_path=a,\\ b -d 1 --geqo=off");
        for text in ["-c app.note=x\\ -cpgstead.pool=1", "-c --pgstead.pool=session", "-c", ""] {
            assert_eq!(take(text), Ok((SessionOptions::default(), None)), "{text}");
        }
    }

    #[test]
    fn a_mistake_is_refused_with_the_valid_choices() {
        assert!(take("-c pgstead.pol=session").unwrap_err().to_string().contains("expected pgstead.pool,"));
        assert!(take("-c pgstead.pool=statement").unwrap_err().to_string().ends_with("session or transaction"));
        for text in ["-c pgstead.pool", "--pgstead.max_lag=2", "--pgstead.sessions=", "--pgstead.writes=on"] {
            assert!(matches!(take(text), Err(BadOption::Value { .. })), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(22023), ..ProptestConfig::default() })]

        #[test]
        fn no_option_is_left_for_postgres(text in "(-c|--| |\\\\|=|pgstead\\.sessions=cut|geqo|\\PC){0,12}") {
            if let Ok((_, Some(others))) = take(&text) {
                prop_assert_eq!(take(&others), Ok((SessionOptions::default(), None)));
            }
        }
    }
}
