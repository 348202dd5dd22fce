//! Stops a reader that has moved from a standby to the leader before it lifts `default_transaction_read_only`.
//! It catches the usual statements of applications and drivers. It is no privilege check: a routine can still switch the mode.

use super::effects::Effects;
use super::lexer::Dialect;
use super::scanner::scan;
use crate::protocol::messages::{Parameters, read_parameter, take_text};
use crate::relay::{Answer, Check, Reply, Request, Tap};

const DEFAULT_READ_ONLY: &str = "default_transaction_read_only";

pub struct WriteGuard {
    dialect: Dialect,
    /// Postgres has reported that new transactions may write. A move restores a `SET` that had no effect on the standby.
    is_writable: bool,
    /// The guard has halted the relay before a request.
    pub has_halted: bool,
}

impl WriteGuard {
    pub fn new(parameters: &Parameters) -> Self {
        let is_writable = parameters.get(DEFAULT_READ_ONLY) == Some(b"off".as_slice());
        Self { dialect: Dialect::of(parameters), is_writable, has_halted: false }
    }
}

impl Tap for WriteGuard {
    fn check(&mut self, request: &Request<'_>) -> Check {
        let mut text = request.head;
        let has_sql = request.kind == b'Q' || (request.kind == b'P' && take_text(&mut text).is_some());
        let runs = matches!(request.kind, b'Q' | b'B' | b'E' | b'F');
        if (runs && self.is_writable) || (has_sql && asks_to_write(text, self.dialect)) {
            self.has_halted = true;
            return Check::Halt;
        }
        if has_sql && !request.is_whole() { Check::Gather } else { Check::Pass }
    }

    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        if answer.kind == b'S'
            && let Some((name, value)) = read_parameter(answer.body)
        {
            self.dialect.note(name, value);
            if name == DEFAULT_READ_ONLY.as_bytes() {
                self.is_writable = value == b"off";
            }
        }
        Reply::Pass
    }
}

fn asks_to_write(text: &[u8], dialect: Dialect) -> bool {
    let sql = text.split(|byte| *byte == 0).next().unwrap_or_default();
    scan(sql, dialect, &mut |_| {}).effects.has(Effects::READ_WRITE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_statement_that_lifts_the_read_only_mode_counts() {
        for sql in [
            "BEGIN ISOLATION LEVEL READ COMMITTED READ /* now */ WRITE",
            "set session characteristics as transaction read write; select 1",
            "begin; set local transaction_read_only to false",
            "SET default_transaction_read_only=off",
            "do $$ begin set transaction_read_only = off; end $$",
            "select pg_catalog.set_config('default_transaction_read_only', 'OFF', false)",
        ] {
            assert!(asks_to_write(sql.as_bytes(), Dialect::default()), "{sql}");
        }
        for sql in [
            "begin read only",
            "show transaction_read_only",
            "set default_transaction_read_only = on",
            "set jit = off",
            "select read, write, 'read write' from rights -- read write",
            "select current_setting('transaction_read_only') = 'off'",
        ] {
            assert!(!asks_to_write(sql.as_bytes(), Dialect::default()), "{sql}");
        }
    }
}
