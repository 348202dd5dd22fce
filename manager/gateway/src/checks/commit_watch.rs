//! Decides per session whether a success may reach the client. If a commit's wait for standbys is cancelled, Postgres reports success with
//! a warning that the client may have switched off. The gateway never passes that success on.
//!
//! It withholds everything from a notice whose routine field is `SyncRepWaitForLSN` onwards. While a forwarded cancel request may still
//! take effect, it also withholds every success that may be a commit (see `transaction`). That period starts with the request's first byte,
//! because connecting to the member takes longer than many statements. The client's next request waits until the cancel has ended, so that
//! the cancel cannot hit it. An earlier statement of a batch is no commit, which the next message shows.
//! A wait that is cancelled by other means (`pg_cancel_backend`, a timeout in a procedure that commits) is missed if `client_min_messages`
//! hides the warning. Such commits are found in the server log.

use super::transaction::{Transaction, commits_by_itself};
use crate::protocol::messages::Parameters;
use crate::protocol::wire::{error_field, split_message};

/// The routine that Postgres names in the warning; the one field that is neither translated nor configurable.
const ROUTINE: &[u8] = b"SyncRepWaitForLSN";

/// A doubtful success is withheld if this many bytes of notices follow it.
const AHEAD_BYTES_MAX: usize = 1 << 20;

/// Whether a doubtful success belongs to a statement after which its implicit transaction goes on. It is then no commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InBatch {
    Yes,
    No,
    /// An error follows. It could be that of a second cancel after a commit, so the client gets only the error.
    Fails,
    NotYetKnown,
}

/// Why a success was withheld.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Withheld {
    /// Postgres said that a wait for acknowledgement was cancelled.
    WaitCancelled,
    /// A cancel was forwarded while this statement ran, and the success may be a commit.
    CancelInFlight,
}

/// The outcome of forwarding a cancel request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// No byte of the cancel request was sent.
    NotSent,
    /// The member has closed the cancel's connection, so the signal is sent.
    Delivered,
    /// The outcome will never be known, so the cancel request may hit any later statement.
    Unknown,
}

/// The state of one session, from its first ReadyForQuery on.
#[derive(Debug, Default)]
pub struct CommitWatch {
    transaction: Transaction,
    /// Requests sent to the server that ReadyForQuery ends: Query, FunctionCall and Sync.
    sent: u64,
    /// Whether messages follow the last of these, to be ended by a Sync that is still to come.
    unfinished: bool,
    last_was_sync: bool,
    /// ReadyForQuery messages seen.
    ready: u64,
    /// An error since the last ReadyForQuery.
    error: bool,
    /// The server replays another one's log, so nothing is committed here. Members end all sessions before they are promoted.
    is_standby: bool,
    /// The number of cancel requests that have begun and whose outcome is still open.
    under_way: u32,
    /// Cancels that have left and are not known to be delivered.
    may_hit: u32,
    /// The client's requests up to this number may be hit by a delivered cancel request.
    suspect_until: u64,
}

impl CommitWatch {
    /// A delivered cancel request hits only running or queued statements, because Postgres ignores it on an idle backend.
    fn is_suspect(&self) -> bool {
        !self.is_standby && (self.may_hit > 0 || self.ready < self.suspect_until)
    }

    /// Every request has got its ReadyForQuery.
    pub fn is_answered(&self) -> bool {
        self.ready >= self.sent && !self.unfinished
    }

    /// A cancel request is under way, or its outcome is unknown.
    pub fn has_cancel(&self) -> bool {
        self.under_way > 0 || self.may_hit > 0
    }

    /// A cancel request has ended with an unknown outcome. It may hit any later statement.
    pub fn has_lost_cancel(&self) -> bool {
        self.under_way == 0 && self.may_hit > 0
    }

    /// Corrects the count when it is certain that no answer is outstanding. Postgres skips a Query after an error, for example.
    pub fn on_all_answered(&mut self) {
        self.sent = self.ready;
        self.unfinished = false;
        self.suspect_until = self.suspect_until.min(self.ready);
    }

    /// Names the backend that a cancel request will go to.
    pub fn on_member(&mut self, parameters: &Parameters) {
        self.is_standby = parameters.is_standby();
    }

    /// A message of this type is about to be sent to the server.
    pub fn on_client_message(&mut self, kind: u8) {
        match kind {
            b'Q' | b'F' | b'S' => {
                self.sent += 1;
                self.unfinished = false;
                self.last_was_sync = kind == b'S';
            }
            b'P' | b'B' | b'E' | b'D' | b'C' | b'H' => self.unfinished = true,
            _ => {}
        }
    }

    /// A CommandComplete with this tag came.
    pub fn on_command_complete(&mut self, tag: &[u8]) -> Result<(), Withheld> {
        let may_commit = self.transaction.on_command_complete(tag);
        if may_commit && self.is_suspect() { Err(Withheld::CancelInFlight) } else { Ok(()) }
    }

    /// Judges a CommandComplete before [`Self::on_command_complete`] gets it. It answers a message of the type `to`.
    /// `following` has the server's later bytes.
    pub fn judge_batch(&self, tag: &[u8], to: u8, following: &[u8]) -> InBatch {
        if !self.is_suspect() || !self.transaction.clone().on_command_complete(tag) || commits_by_itself(tag, to) {
            return InBatch::No;
        }
        // The commit needs a Sync, and the client may wait for this answer before it sends one.
        if to == b'E' && self.ready >= self.sent {
            return InBatch::Yes;
        }
        let mut rest = following;
        loop {
            match (rest.first(), split_message(rest)) {
                (Some(b'Z'), _) => return InBatch::No,
                (_, Some((b'N' | b'A' | b'S' | b'3', _, tail))) => rest = tail,
                (_, Some((b'E', body, _))) if error_field(body, b'V') == Some(b"ERROR") => return InBatch::Fails,
                (None | Some(b'N' | b'A' | b'S' | b'3' | b'E'), None) if following.len() < AHEAD_BYTES_MAX => {
                    return InBatch::NotYetKnown;
                }
                (None | Some(b'N' | b'A' | b'S' | b'3' | b'E'), _) => return InBatch::No,
                _ => return InBatch::Yes,
            }
        }
    }

    /// A ParameterStatus came: a name and a value, each with a zero at its end.
    pub fn on_parameter(&mut self, body: &[u8]) {
        if let Some(value) = body.strip_prefix(b"in_hot_standby\0") {
            self.is_standby = value == b"on\0";
        }
    }

    /// Handles the other server messages, of which only the type matters.
    pub fn on_server_message(&mut self, kind: u8) {
        match kind {
            b'E' => {
                self.transaction.on_error();
                self.error = true;
            }
            b's' | b'V' => self.transaction.on_result_without_end(),
            // COPY FROM swallows the Sync that was sent along with it; another follows the data.
            b'G' if self.last_was_sync && self.sent > self.ready => {
                self.sent = self.ready;
                self.unfinished = true;
            }
            _ => {}
        }
    }

    /// Handles a ReadyForQuery with this status byte. In the extended protocol, this message reports the commit of an implicit transaction.
    pub fn on_ready(&mut self, status: u8) -> Result<(), Withheld> {
        if self.transaction.on_ready(status) && self.is_suspect() {
            return Err(Withheld::CancelInFlight);
        }
        self.error = false;
        self.ready += 1;
        self.sent = self.sent.max(self.ready);
        Ok(())
    }

    /// Nothing is running and no transaction is open: the session loses nothing when it ends now.
    pub fn is_idle(&self) -> bool {
        self.is_answered() && !self.transaction.is_in_block()
    }

    /// True if the client's next request must wait: all requests are answered, and a pending cancel would hit the next one.
    /// An error counts as an answer, because some clients do not wait for the ReadyForQuery that follows it.
    pub fn is_held(&self) -> bool {
        let answered = self.ready + u64::from(self.error);
        self.under_way > 0 && answered >= self.sent && !self.unfinished
    }

    /// Called as soon as a cancel is asked for.
    pub fn on_cancel_begins(&mut self) {
        self.under_way += 1;
    }

    /// Called before the first byte of a cancel leaves. `false` when everything is answered by now: Postgres would drop the
    /// cancel, so it need not leave, and no success comes under suspicion.
    pub fn try_cancel_leaves(&mut self) -> bool {
        let needed = !self.is_answered();
        self.may_hit += u32::from(needed);
        needed
    }

    /// Records the final outcome of a cancel request.
    pub fn on_cancel_ends(&mut self, delivery: Delivery) {
        self.under_way = self.under_way.saturating_sub(1);
        if delivery == Delivery::Delivered {
            self.may_hit = self.may_hit.saturating_sub(1);
            self.suspect_until = self.suspect_until.max(self.sent + u64::from(self.unfinished));
        }
    }
}

/// Finds the routine field in a NoticeResponse body that comes in pieces.
#[derive(Debug)]
pub struct NoticeScan {
    /// The field that the next byte belongs to; `None` where a field's type byte is expected.
    field: Option<u8>,
    /// How much of `ROUTINE` the routine field has matched; `None` once it differs.
    matched: Option<usize>,
}

impl NoticeScan {
    pub fn new() -> Self {
        Self { field: None, matched: Some(0) }
    }

    pub fn feed(&mut self, piece: &[u8]) -> Result<(), Withheld> {
        for byte in piece {
            match (self.field, *byte) {
                (None, 0) => {}
                (None, kind) => {
                    self.field = Some(kind);
                    self.matched = Some(0);
                }
                (Some(b'R'), 0) if self.matched == Some(ROUTINE.len()) => return Err(Withheld::WaitCancelled),
                (Some(_), 0) => self.field = None,
                (Some(b'R'), byte) => {
                    self.matched = self.matched.filter(|at| ROUTINE.get(*at) == Some(&byte)).map(|at| at + 1);
                }
                (Some(_), _) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After start-up, with `Z` seen once.
    fn ready_session() -> CommitWatch {
        let mut watch = CommitWatch::default();
        watch.on_ready(b'I').unwrap();
        watch
    }

    fn cancelled(watch: &mut CommitWatch) {
        watch.on_cancel_begins();
        let sent = watch.try_cancel_leaves();
        watch.on_cancel_ends(if sent { Delivery::Delivered } else { Delivery::NotSent });
    }

    /// Simulates a cancel request whose first byte has been sent.
    fn cancel_leaves(watch: &mut CommitWatch) {
        watch.on_cancel_begins();
        assert!(watch.try_cancel_leaves());
    }

    #[test]
    fn without_a_cancel_every_success_passes() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()));
        assert_eq!(watch.on_ready(b'I'), Ok(()));
        assert!(watch.is_idle());
    }

    #[test]
    fn a_write_that_was_cancelled_is_withheld() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        cancelled(&mut watch);
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn an_error_settles_the_cancel() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        cancelled(&mut watch);
        watch.on_server_message(b'E');
        assert_eq!(watch.on_ready(b'I'), Ok(()));
        watch.on_client_message(b'Q');
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()));
        assert_eq!(watch.on_ready(b'I'), Ok(()));
    }

    #[test]
    fn a_cancel_on_its_way_taints_later_statements_too() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        cancel_leaves(&mut watch);
        watch.on_server_message(b'E');
        assert_eq!(watch.on_ready(b'I'), Ok(()));
        watch.on_client_message(b'Q');
        assert_eq!(watch.on_command_complete(b"UPDATE 1"), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn a_success_from_before_the_cancel_left_passes_and_the_cancel_stays() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        watch.on_cancel_begins();
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()), "the signal did not exist yet");
        assert_eq!(watch.on_ready(b'I'), Ok(()));
        assert!(watch.is_held());
        assert!(!watch.try_cancel_leaves(), "there is nothing left to cancel");
        watch.on_cancel_ends(Delivery::NotSent);
        assert!(!watch.is_held());
        watch.on_client_message(b'Q');
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()));
    }

    #[test]
    fn commits_after_the_end_of_a_block_are_withheld_within_the_same_request() {
        for (status, request) in [(b'T', b"Q".as_slice()), (b'E', b"Q"), (b'T', b"PBEPBES"), (b'E', b"PBEPBES")] {
            let mut watch = ready_session();
            watch.on_client_message(b'Q');
            watch.on_ready(status).unwrap();
            request.iter().for_each(|kind| watch.on_client_message(*kind));
            cancelled(&mut watch);
            assert_eq!(watch.on_command_complete(b"ROLLBACK"), Ok(()));
            assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Err(Withheld::CancelInFlight));
        }
    }

    #[test]
    fn a_commit_after_the_end_of_a_block_is_withheld_at_its_sync() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        watch.on_ready(b'T').unwrap();
        b"PBEPBES".iter().for_each(|kind| watch.on_client_message(*kind));
        watch.on_command_complete(b"ROLLBACK").unwrap();
        watch.on_command_complete(b"INSERT 0 1").unwrap();
        cancelled(&mut watch);
        assert_eq!(watch.on_ready(b'I'), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn a_standby_commits_nothing() {
        let mut watch = CommitWatch::default();
        watch.on_parameter(b"in_hot_standby\0on\0");
        watch.on_ready(b'I').unwrap();
        watch.on_client_message(b'Q');
        cancelled(&mut watch);
        assert_eq!(watch.on_command_complete(b"SELECT 1"), Ok(()));
        watch.on_parameter(b"in_hot_standby\0off\0");
        assert_eq!(watch.on_command_complete(b"SELECT 1"), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn the_next_request_waits_for_the_end_of_a_cancel_but_not_for_one_that_is_lost() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        cancel_leaves(&mut watch);
        assert!(!watch.is_held(), "it is meant for what runs");
        watch.on_server_message(b'E');
        assert!(watch.is_held(), "nothing more is needed for the ReadyForQuery");
        watch.on_ready(b'I').unwrap();
        assert!(watch.is_held());
        watch.on_cancel_ends(Delivery::Delivered);
        assert!(!watch.is_held());
        watch.on_client_message(b'Q');
        cancel_leaves(&mut watch);
        watch.on_server_message(b'E');
        watch.on_ready(b'I').unwrap();
        watch.on_cancel_ends(Delivery::Unknown);
        assert!(!watch.is_held());
        watch.on_client_message(b'Q');
        assert_eq!(watch.on_command_complete(b"UPDATE 1"), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn what_the_server_needs_to_go_on_is_not_held() {
        let mut watch = ready_session();
        for kind in *b"PBEH" {
            watch.on_client_message(kind);
        }
        watch.on_cancel_begins();
        watch.on_server_message(b'E');
        assert!(!watch.is_held(), "a Sync has to come");
        watch.on_client_message(b'S');
        assert!(watch.is_held());
    }

    #[test]
    fn a_cancel_that_found_the_session_idle_is_forgotten() {
        let mut watch = ready_session();
        cancelled(&mut watch);
        watch.on_client_message(b'Q');
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()));
    }

    #[test]
    fn an_implicit_commit_at_sync_is_withheld_at_ready_for_query() {
        let mut watch = ready_session();
        for kind in *b"PBES" {
            watch.on_client_message(kind);
        }
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()), "executed, not yet committed");
        cancelled(&mut watch);
        assert_eq!(watch.on_ready(b'I'), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn messages_before_their_sync_are_suspect_as_well() {
        let mut watch = ready_session();
        for kind in *b"PBEH" {
            watch.on_client_message(kind);
        }
        cancelled(&mut watch);
        watch.on_client_message(b'S');
        assert_eq!(watch.on_command_complete(b"DELETE 3"), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn inside_a_transaction_only_the_commit_is_withheld() {
        let mut watch = ready_session();
        watch.on_client_message(b'Q');
        watch.on_command_complete(b"BEGIN").unwrap();
        watch.on_ready(b'T').unwrap();
        watch.on_client_message(b'Q');
        cancelled(&mut watch);
        assert_eq!(watch.on_command_complete(b"INSERT 0 1"), Ok(()));
        assert_eq!(watch.on_ready(b'T'), Ok(()));
        watch.on_client_message(b'Q');
        cancelled(&mut watch);
        assert_eq!(watch.on_command_complete(b"COMMIT"), Err(Withheld::CancelInFlight));
    }

    #[test]
    fn copy_in_does_not_leave_the_session_suspect_for_ever() {
        let mut watch = ready_session();
        for kind in *b"PBES" {
            watch.on_client_message(kind);
        }
        watch.on_server_message(b'G');
        for kind in *b"ddcS" {
            watch.on_client_message(kind);
        }
        watch.on_command_complete(b"COPY 2").unwrap();
        watch.on_ready(b'I').unwrap();
        assert!(watch.is_idle());
    }

    #[test]
    fn the_notice_is_known_however_it_is_cut() {
        let notice = b"SWARNING\0C01000\0Mcanceling wait\0Fsyncrep.c\0L287\0RSyncRepWaitForLSN\0\0";
        for at in 0..notice.len() {
            let mut scan = NoticeScan::new();
            let found = scan.feed(&notice[..at]).and_then(|()| scan.feed(&notice[at..]));
            assert_eq!(found, Err(Withheld::WaitCancelled));
        }
    }

    #[test]
    fn other_notices_pass_whatever_their_text() {
        for notice in [
            b"SNOTICE\0MRSyncRepWaitForLSN\0Rexec_stmt_raise\0\0".as_slice(),
            b"RSyncRepWaitForLSNx\0\0",
            b"RSyncRep\0\0",
            b"\0",
        ] {
            assert_eq!(NoticeScan::new().feed(notice), Ok(()));
        }
    }
}
