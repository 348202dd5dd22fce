//! Follows a session's transactions command by command, to know which success may tell of a commit. Between two
//! ReadyForQuery messages a session can leave one transaction and commit others: `ROLLBACK; INSERT ...` in one query does,
//! and so does a pipeline.
//!
//! Command tags leave doubts, and a doubt counts as a commit: `ROLLBACK` may stand for `ROLLBACK TO SAVEPOINT`, `COMMIT`
//! for `COMMIT AND CHAIN`, and a `SELECT` may call a function that writes.
//! Which message ends what: <https://www.postgresql.org/docs/current/protocol-flow.html>, "Pipelining" and "Multiple
//! Statements in a Simple Query".

/// The state of the current transaction, as inferred from the server's messages.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// Certainly in a block, which lasts only by `COMMIT` or `PREPARE TRANSACTION`.
    in_block: bool,
    /// Outside a block: something may have been written since the last commit. The last command of a simple query commits it,
    /// or the next Sync.
    uncommitted: bool,
}

impl Transaction {
    const OUTSIDE: Self = Self { in_block: false, uncommitted: false };
    const IN_BLOCK: Self = Self { in_block: true, uncommitted: false };

    /// Whether a transaction block is certainly open.
    pub fn is_in_block(&self) -> bool {
        self.in_block
    }

    /// A CommandComplete with this tag came. Returns whether it may tell of a commit.
    pub fn on_command_complete(&mut self, tag: &[u8]) -> bool {
        match tag {
            // Writes of an implicit transaction before BEGIN become part of the block. SAVEPOINT and RELEASE occur only in a block.
            b"BEGIN" | b"START TRANSACTION" | b"SAVEPOINT" | b"RELEASE" => {
                *self = Self::IN_BLOCK;
                false
            }
            b"COMMIT" | b"PREPARE TRANSACTION" | b"COMMIT PREPARED" | b"ROLLBACK PREPARED" => {
                *self = Self::OUTSIDE;
                true
            }
            b"ROLLBACK" => {
                *self = Self::OUTSIDE;
                false
            }
            _ if self.in_block => false,
            // These commands write nothing durable, but may be the last command of an implicit transaction that did.
            b"SET" | b"RESET" | b"SHOW" | b"LISTEN" | b"UNLISTEN" | b"DEALLOCATE" | b"DEALLOCATE ALL"
            | b"CLOSE CURSOR" | b"CLOSE CURSOR ALL" | b"DISCARD ALL" | b"DISCARD PLANS" | b"DISCARD SEQUENCES"
            | b"DISCARD TEMP" => self.uncommitted,
            _ => {
                self.uncommitted = true;
                true
            }
        }
    }

    /// Handles a suspended portal or the result of a function call. Its writes are committed by a later message.
    pub fn on_result_without_end(&mut self) {
        self.uncommitted = !self.in_block;
    }

    /// An error rolls back the uncommitted writes.
    pub fn on_error(&mut self) {
        self.uncommitted = false;
    }

    /// A ReadyForQuery with this status came, which settles every doubt. Returns whether it may tell of a commit.
    pub fn on_ready(&mut self, status: u8) -> bool {
        let in_block = matches!(status, b'T' | b'E');
        let may_commit = self.uncommitted && !in_block;
        *self = if in_block { Self::IN_BLOCK } else { Self::OUTSIDE };
        may_commit
    }
}

/// Whether a command with this tag may commit although its request goes on. `to` is the type of the client's message.
/// Several statements in a Query form a block. An Execute of DDL, `CALL` or `DO` may commit at once.
pub fn commits_by_itself(tag: &[u8], to: u8) -> bool {
    let first_word = tag.split(|byte| *byte == b' ').next().unwrap_or_default();
    match to {
        b'Q' => matches!(first_word, b"COMMIT" | b"ROLLBACK") || tag == b"PREPARE TRANSACTION",
        b'E' => !matches!(
            first_word,
            b"SELECT" | b"INSERT" | b"UPDATE" | b"DELETE" | b"MERGE" | b"COPY" | b"FETCH" | b"SET"
        ),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of these commands may tell of a commit, after a ReadyForQuery with that status; then, whether the next one may.
    fn telling(status: u8, tags: &[&str], end: u8) -> (Vec<bool>, bool) {
        let mut transaction = Transaction::default();
        transaction.on_ready(status);
        let told = tags.iter().map(|tag| transaction.on_command_complete(tag.as_bytes())).collect();
        (told, transaction.on_ready(end))
    }

    #[test]
    fn whatever_follows_the_end_of_a_block_may_be_committed() {
        for status in *b"TE" {
            assert_eq!(telling(status, &["ROLLBACK", "INSERT 0 1"], b'I'), (vec![false, true], true));
            assert_eq!(telling(status, &["ROLLBACK", "SET", "CALL"], b'I'), (vec![false, false, true], true));
        }
        assert_eq!(telling(b'T', &["COMMIT", "UPDATE 1"], b'I'), (vec![true, true], true));
        assert_eq!(telling(b'T', &["PREPARE TRANSACTION", "DO"], b'I'), (vec![true, true], true));
    }

    #[test]
    fn a_block_is_committed_by_its_end_alone() {
        assert_eq!(telling(b'T', &["INSERT 0 1", "SELECT 1", "DO"], b'T'), (vec![false; 3], false));
        assert_eq!(telling(b'I', &["BEGIN", "INSERT 0 1", "COMMIT"], b'I'), (vec![false, false, true], false));
        assert_eq!(telling(b'I', &["START TRANSACTION", "COPY 3"], b'T'), (vec![false, false], false));
        assert_eq!(
            telling(b'T', &["COMMIT", "INSERT 0 1"], b'T'),
            (vec![true, true], false),
            "AND CHAIN leaves a doubt"
        );
        assert_eq!(telling(b'T', &["ROLLBACK", "SAVEPOINT", "INSERT 0 1"], b'T'), (vec![false; 3], false));
        assert_eq!(telling(b'T', &["ROLLBACK"], b'I'), (vec![false], false));
    }

    #[test]
    fn what_writes_nothing_may_still_end_an_implicit_transaction() {
        assert_eq!(telling(b'I', &["SET", "SHOW", "DEALLOCATE ALL"], b'I'), (vec![false; 3], false));
        assert_eq!(telling(b'I', &["INSERT 0 1", "SET"], b'I'), (vec![true, true], true));
        assert_eq!(telling(b'I', &["INSERT 0 1", "BEGIN"], b'T'), (vec![true, false], false));
        assert_eq!(telling(b'I', &["INSERT 0 1", "ROLLBACK", "SET"], b'I'), (vec![true, false, false], false));
    }

    #[test]
    fn two_phase_ends_outside_a_block_may_commit() {
        for tag in ["COMMIT PREPARED", "ROLLBACK PREPARED", "VACUUM", "SELECT 1", "???"] {
            assert!(telling(b'I', &[tag], b'I').0[0], "{tag}");
        }
    }

    #[test]
    fn results_without_an_end_are_committed_by_the_sync_after_them() {
        let mut transaction = Transaction::default();
        transaction.on_result_without_end();
        assert!(transaction.on_ready(b'I'));
        transaction.on_result_without_end();
        transaction.on_error();
        assert!(!transaction.on_ready(b'I'));
        transaction.on_ready(b'T');
        transaction.on_result_without_end();
        assert!(!transaction.on_ready(b'T'));
    }
}
