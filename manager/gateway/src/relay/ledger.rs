//! Which messages Postgres has still to answer, and so whether its session is at a safe point.
//! After an error Postgres skips to the next Sync, and during COPY FROM it ignores Syncs. An answer that fits no request makes the
//! ledger give up for good: the session is never safe again. It is still relayed, unless it needs safe points.
//! The rules: <https://www.postgresql.org/docs/current/protocol-flow.html>.

use super::tap::{Outcome, Sent, Tap};
use std::collections::VecDeque;

/// The client waits when this many messages are unanswered. Postgres sends its answers at the latest when it has 8 KiB of them,
/// which are 1,639 of the shortest.
const ENTRIES_MAX: usize = 16 * 1024;
/// The room that an idle session keeps.
const ENTRIES_KEPT: usize = 16;

fn ends_copy(sent: &Sent) -> bool {
    matches!(sent.kind, b'c' | b'f')
}

/// What Postgres has done since its last ReadyForQuery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Unsynced {
    Nothing,
    /// Only Parse, Describe and Close.
    Described,
    Executed,
    /// An error, so it skips to the next Sync. That Sync has not been sent.
    Skipping,
}

#[derive(Debug)]
pub struct Ledger {
    entries: VecDeque<Sent>,
    /// Of the last ReadyForQuery.
    status: u8,
    unsynced: Unsynced,
    /// The oldest entry is a Query, FunctionCall or Sync that has failed. Its ReadyForQuery follows.
    has_failed: bool,
    is_copying: bool,
    /// Syncs that were sent during a COPY that failed. Postgres answers those that it had not read by then, and does not say how
    /// many. Any answer to a later message ends the doubt.
    doubtful_syncs: usize,
    is_lost: bool,
    /// A hidden message was unanswered when the ledger gave up, or was sent later.
    has_lost_hidden: bool,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            status: b'I',
            unsynced: Unsynced::Nothing,
            has_failed: false,
            is_copying: false,
            doubtful_syncs: 0,
            is_lost: false,
            has_lost_hidden: false,
        }
    }
}

impl Ledger {
    pub fn oldest(&self) -> Option<Sent> {
        self.entries.front().copied()
    }

    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    pub fn has_lost_hidden(&self) -> bool {
        self.has_lost_hidden
    }

    pub fn is_skipping(&self) -> bool {
        self.unsynced == Unsynced::Skipping
    }

    pub fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
    }

    /// The last thing that Postgres did was to send ReadyForQuery, and it will send no other answer.
    pub fn is_ready(&self) -> bool {
        self.entries.is_empty() && self.unsynced == Unsynced::Nothing && self.doubtful_syncs == 0 && !self.is_lost
    }

    pub fn is_safe(&self) -> bool {
        self.is_ready() && self.status == b'I'
    }

    /// A Sync would lead to a safe point, and would commit nothing that the client has run.
    pub fn lacks_only_sync(&self) -> bool {
        self.entries.is_empty() && self.unsynced == Unsynced::Described && self.status == b'I' && !self.is_lost
    }

    /// Everything is answered, except perhaps Syncs of a failed COPY.
    pub fn has_only_doubts(&self) -> bool {
        self.entries.is_empty() && self.unsynced == Unsynced::Nothing && self.doubtful_syncs > 0 && !self.is_lost
    }

    /// Every entry will be answered without a further message, unless an error or a COPY changes that.
    pub fn awaits_ready(&self) -> bool {
        let last = self.entries.iter().rev().find(|entry| !ends_copy(entry));
        !self.is_copying && last.is_some_and(|entry| matches!(entry.kind, b'S' | b'Q' | b'F'))
    }

    pub fn on_sent(&mut self, sent: Sent, tap: &mut impl Tap) {
        match sent.kind {
            b'H' | b'd' => return,
            b'c' | b'f' if self.entries.is_empty() => return,
            b'c' | b'f' | b'P' | b'B' | b'D' | b'E' | b'C' | b'S' | b'Q' | b'F' => {}
            _ => return self.give_up(tap),
        }
        if self.is_skipping() && sent.kind != b'S' && self.doubtful_syncs > 0 {
            self.give_up(tap);
        }
        if self.is_lost {
            self.has_lost_hidden |= sent.is_hidden;
            return tap.on_outcome(sent, Outcome::Unknown);
        }
        if self.is_skipping() {
            if sent.kind != b'S' {
                return tap.on_outcome(sent, Outcome::Skipped);
            }
            self.unsynced = Unsynced::Executed;
        }
        self.entries.push_back(sent);
        // Postgres answers neither of these, so waiting for room could last for ever.
        if self.is_full() && (self.is_copying || ends_copy(&sent)) {
            self.give_up(tap);
        }
    }

    /// A message came that is no notice, notification or ParameterStatus, and no ReadyForQuery.
    pub fn on_answer(&mut self, kind: u8, tap: &mut impl Tap) {
        self.doubtful_syncs = 0;
        let Some(request) = self.entries.front().map(|entry| entry.kind) else { return self.give_up(tap) };
        match (request, kind) {
            (b'Q' | b'E', b'D' | b'd' | b'c' | b'H') | (b'Q', b'T' | b'I') | (b'D', b't') | (b'F', b'V') => {}
            (b'P', b'1') | (b'C', b'3') | (b'D', b'T' | b'n') => self.finish(Unsynced::Described, tap),
            (b'B', b'2') | (b'E', b'I' | b's') => self.finish(Unsynced::Executed, tap),
            (b'Q' | b'E', b'G') => {
                self.is_copying = true;
                if self.is_full() {
                    self.give_up(tap);
                }
            }
            (b'Q' | b'E', b'C') => {
                let syncs = self.end_copy();
                if request == b'E' {
                    self.finish(Unsynced::Executed, tap);
                }
                syncs.into_iter().for_each(|sync| tap.on_outcome(sync, Outcome::Skipped));
            }
            (_, b'E') => self.on_error(request, tap),
            _ => self.give_up(tap),
        }
    }

    /// Whether a ReadyForQuery that comes now answers a doubtful Sync, not the oldest entry.
    pub fn is_ready_doubtful(&self) -> bool {
        self.doubtful_syncs > 0 && !self.has_failed && self.entries.front().is_none_or(|entry| entry.kind != b'S')
    }

    pub fn on_ready(&mut self, status: u8, tap: &mut impl Tap) {
        if self.is_ready_doubtful() {
            self.doubtful_syncs -= 1;
        } else if self.entries.front().is_some_and(|entry| matches!(entry.kind, b'S' | b'Q' | b'F')) {
            let outcome = if std::mem::take(&mut self.has_failed) { Outcome::Failed } else { Outcome::Done };
            self.pop(outcome, tap);
        } else {
            self.give_up(tap);
        }
        self.status = status;
        self.unsynced = Unsynced::Nothing;
        if self.entries.is_empty() {
            self.entries.shrink_to(ENTRIES_KEPT);
        }
    }

    fn on_error(&mut self, request: u8, tap: &mut impl Tap) {
        let syncs = self.end_copy();
        self.doubtful_syncs = syncs.len();
        let skips = !matches!(request, b'S' | b'Q' | b'F');
        if skips {
            self.pop(Outcome::Failed, tap);
        } else {
            self.has_failed = true;
        }
        syncs.into_iter().for_each(|sync| tap.on_outcome(sync, Outcome::Skipped));
        while skips && self.entries.front().is_some_and(|entry| entry.kind != b'S') {
            if self.doubtful_syncs > 0 {
                // A doubtful Sync may have ended the skipping, so Postgres may run this message or not.
                return self.give_up(tap);
            }
            self.pop(Outcome::Skipped, tap);
        }
        if skips {
            self.unsynced = if self.entries.is_empty() { Unsynced::Skipping } else { Unsynced::Executed };
        }
    }

    /// Removes and returns the Syncs that were sent between the oldest entry and the end of its COPY data.
    fn end_copy(&mut self) -> Vec<Sent> {
        if !std::mem::take(&mut self.is_copying) {
            return Vec::new();
        }
        let count = self.entries.iter().skip(1).take_while(|entry| entry.kind == b'S').count();
        let syncs = self.entries.drain(1..1 + count).collect();
        if self.entries.get(1).is_some_and(ends_copy) {
            self.entries.remove(1);
        }
        syncs
    }

    fn finish(&mut self, did: Unsynced, tap: &mut impl Tap) {
        // A Sync may commit what the gateway itself has run.
        let is_hidden = self.oldest().is_some_and(|sent| sent.is_hidden);
        self.unsynced = self.unsynced.max(if is_hidden { Unsynced::Described } else { did });
        self.pop(Outcome::Done, tap);
    }

    fn pop(&mut self, outcome: Outcome, tap: &mut impl Tap) {
        if let Some(entry) = self.entries.pop_front() {
            tap.on_outcome(entry, outcome);
        }
        // Postgres ignores these outside a COPY.
        while self.entries.front().is_some_and(ends_copy) {
            self.entries.pop_front();
        }
    }

    fn give_up(&mut self, tap: &mut impl Tap) {
        let has_lost_hidden = self.has_lost_hidden || self.entries.iter().any(|entry| entry.is_hidden);
        let lost = Self { status: self.status, is_lost: true, has_lost_hidden, ..Self::default() };
        let entries = std::mem::replace(self, lost).entries;
        for entry in entries.iter().filter(|entry| !ends_copy(entry)) {
            tap.on_outcome(*entry, Outcome::Unknown);
        }
    }
}
