//! Decides which requests of a `pgstead.writes=forward` session go to the leader: at once, or after a standby has refused them.

use super::statements::Names;
use crate::protocol::messages::{each_message, take_text};
use crate::relay::{Answer, Reply, Tap};

/// Judges the request at the start of `held`. `needs_leader` judges each of its texts.
/// A standby grants advisory locks that exclude no client of the leader, so any doubt is for the leader.
pub fn goes_to_leader(held: &[u8], names: &Names, needs_leader: impl Fn(&[u8]) -> bool) -> bool {
    let mut parsed = Vec::new();
    for (kind, mut body) in each_message(held) {
        let (first, second) = (take_text(&mut body).unwrap_or_default(), take_text(&mut body).unwrap_or_default());
        let sql = match kind {
            b'Q' => Some(first),
            b'P' => {
                parsed.push(first);
                Some(second)
            }
            b'B' if !parsed.contains(&second) => names.text(second),
            // Large objects use FunctionCall, and it names no routine that could be judged.
            b'F' => return true,
            _ => None,
        };
        if sql.is_some_and(&needs_leader) {
            return true;
        }
        if matches!(kind, b'Q' | b'S' | b'H') {
            return false;
        }
    }
    true
}

/// Takes a recorded request back when a standby refuses it. A standby commits nothing, and gets no `VOLATILE` routine of a user, so the
/// request has had no effect. An error with a context comes from within a routine. The catalog has misjudged that one, so it may have acted.
pub struct ReplayWrites;

impl Tap for ReplayWrites {
    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        let routine = || answer.error_field(b'R').unwrap_or_default();
        let is_refused = answer.error_field(b'C').is_some_and(|code| is_refusal(code, routine()));
        if is_refused && answer.can_replay && answer.error_field(b'W').is_none_or(is_of_portal) {
            Reply::Replay
        } else {
            Reply::Pass
        }
    }
}

/// `log_parameter_max_length_on_error` gives errors the portal as their outermost context. A translated text counts as a routine's.
fn is_of_portal(context: &[u8]) -> bool {
    context.starts_with(b"unnamed portal ") || context.starts_with(b"portal \"")
}

/// Whether a standby gives this error because it is a standby. The text may be translated, so the code and the routine decide.
/// Functions that control a server, such as `pg_switch_wal`, are left out: their caller may mean the standby.
fn is_refusal(code: &[u8], routine: &[u8]) -> bool {
    match code {
        b"25006" => true,
        // The other source of this code is a stale statement, which the driver prepares again.
        b"0A000" => routine != b"RevalidateCachedQuery",
        b"XX000" => matches!(routine, b"GetNewObjectId" | b"GetNewTransactionId" | b"XLogBeginInsert"),
        b"55000" => matches!(
            routine,
            b"LockAcquireExtended"
                | b"pg_current_wal_lsn"
                | b"pg_current_wal_insert_lsn"
                | b"pg_current_wal_flush_lsn"
                | b"pg_walfile_name"
                | b"pg_walfile_name_offset"
        ),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::{Parameters, SYNC, query, statement};
    use crate::state::Tracker;

    #[test]
    fn a_general_code_is_a_refusal_only_from_a_known_routine() {
        assert!(is_refusal(b"XX000", b"GetNewObjectId") && is_refusal(b"55000", b"LockAcquireExtended"));
        assert!(!is_refusal(b"XX000", b"exec_stmt_raise") && !is_refusal(b"55000", b"currval_oid"));
        assert!(!is_refusal(b"53200", b"LockAcquireExtended") && !is_refusal(b"XX000", b""));
    }

    #[test]
    fn only_a_whole_request_without_writes_and_locks_starts_on_a_standby() {
        let tracker = Tracker::pooled(&Parameters::default());
        let goes = |held: &[u8]| goes_to_leader(held, &Names::default(), |sql| tracker.needs_leader(sql));
        let read = statement("select 1", &[]);
        assert!(!goes(&[query("select 1"), query("begin")].concat()));
        assert!(!goes(&[&read[..], SYNC].concat()));
        assert!(goes(&read));
        assert!(goes(&[&read[..], &statement("delete from t", &[]), SYNC].concat()));
        for sql in [
            "select pg_advisory_lock(1)",
            "BEGIN",
            "start transaction read write",
            "select 1; begin; select 2",
            "-- x\nInsert into t values (1)",
            "listen c",
            "select $$it's$$; begin",
            "select E'\\''; begin",
        ] {
            assert!(goes(&query(sql)), "{sql}");
        }
        for sql in ["select '; begin'", "begin isolation level repeatable read, READ ONLY; select 1", "select f()", ";"]
        {
            assert!(!goes(&query(sql)), "{sql}");
        }
    }
}
