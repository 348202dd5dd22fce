//! The state of a relayed session, without any connection: bytes go in, bytes come out.
//! `requests` walks the client's messages, and `answers` the member's.

mod answers;
mod requests;

use super::halt::{Halt, Until, Violation};
use super::ledger::Ledger;
use super::recording::Recording;
use super::tap::{HEAD_BYTES, Request, RequestId, Sent};
use crate::checks::commit_watch::{CommitWatch, NoticeScan};
use crate::protocol::messages::READY_IDLE;
use pgstead_types::Tick;

/// Type byte and length word.
const HEADER_BYTES: usize = 5;

#[derive(Default)]
pub struct Flow {
    /// Read, and not yet sent or dropped.
    pub from_client: Vec<u8>,
    /// Cleared for writing.
    pub to_client: Vec<u8>,
    pub to_member: Vec<u8>,
    pub watch: CommitWatch,
    /// The held request may start a transaction.
    pub is_admitted: bool,
    pub has_client_closed: bool,
    /// The session must end if the ledger gives up.
    pub needs_safe_points: bool,
    /// The process ids of the present backend, and of the client's cancel key.
    pub backend_pid: u32,
    pub client_pid: u32,
    ledger: Ledger,
    request: Rest,
    answer: Rest,
    /// The length of the client's next message, if a tap wants all of it.
    gathered_bytes: usize,
    /// A refused request is dropped up to its Sync.
    is_refusing: bool,
    /// Scans a notice that is too large to collect.
    notice: Option<NoticeScan>,
    /// Hidden messages that follow the client's current one.
    appended: Vec<(Sent, Vec<u8>)>,
    recording: Option<Box<Recording>>,
    last_id: u64,
    forwarded: u64,
    transaction_began: Option<Tick>,
}

/// The rest of a message whose start has been handled.
#[derive(Default)]
struct Rest {
    bytes: usize,
    is_dropped: bool,
}

/// The type and the whole length of the message at the front. `None` until five bytes are there.
fn header(bytes: &[u8]) -> Result<Option<(u8, usize)>, Violation> {
    let Some(&[kind, a, b, c, d]) = bytes.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]);
    if length < 4 || length > i32::MAX as u32 {
        return Err(Violation::NotAMessage { kind, length });
    }
    Ok(Some((kind, length as usize + 1)))
}

impl Flow {
    pub fn messages_forwarded(&self) -> u64 {
        self.forwarded
    }

    pub fn transaction_began(&self) -> Option<Tick> {
        self.transaction_began
    }

    /// Every request is answered, no transaction is open, no cancel request can hit, and no message is half sent.
    pub fn is_safe(&self) -> bool {
        self.ledger.is_safe()
            && !self.watch.has_cancel()
            && self.to_member.is_empty()
            && self.answer.bytes == 0
            && (self.request.bytes == 0 || self.request.is_dropped)
    }

    /// The client has been given whole messages only, and no part of another.
    pub fn is_between_messages(&self) -> bool {
        self.to_client.is_empty() && (self.answer.bytes == 0 || self.answer.is_dropped || self.recording.is_some())
    }

    /// The client's next message, if its head has arrived.
    fn next_message(&self) -> Option<Request<'_>> {
        let (kind, total) = header(&self.from_client).ok()?.filter(|_| self.request.bytes == 0)?;
        let has_head = self.from_client.len() >= total.min(HEADER_BYTES + HEAD_BYTES);
        has_head.then(|| self.request_at(&self.from_client, kind, total))
    }

    fn request_at<'a>(&self, bytes: &'a [u8], kind: u8, total: usize) -> Request<'a> {
        Request {
            id: RequestId(self.last_id + 1),
            kind,
            head: &bytes[HEADER_BYTES..total.min(bytes.len())],
            body_bytes: total - HEADER_BYTES,
            is_first: self.ledger.is_safe(),
            is_skipping: self.ledger.is_skipping(),
        }
    }

    pub fn held_request(&self) -> Option<Request<'_>> {
        self.next_message().filter(|next| next.kind != b'X' && !self.is_dropped(next.kind))
    }

    /// Postgres would ignore Flush and COPY messages at a safe point, so they need no backend.
    fn is_dropped(&self, kind: u8) -> bool {
        kind != b'X' && (self.is_refusing || (matches!(kind, b'H' | b'd' | b'c' | b'f') && self.ledger.is_safe()))
    }

    /// Reading on while a request waits shows whether the client has left. The limit keeps a pipeline in the client's socket.
    pub fn wants_client_bytes(&self) -> bool {
        !self.has_client_closed
            && self.to_member.is_empty()
            && self.from_client.len() < self.gathered_bytes.max(HEADER_BYTES + HEAD_BYTES)
    }

    /// Nothing more will go to the member, and the client waits for nothing.
    pub fn has_client_left(&self) -> bool {
        let is_over = match self.next_message() {
            Some(next) if next.kind == b'X' => {
                self.has_client_closed || (!self.ledger.awaits_ready() && self.to_client.is_empty())
            }
            Some(_) => self.has_client_closed && self.from_client.len() < self.gathered_bytes,
            None => self.has_client_closed,
        };
        is_over && self.to_member.is_empty()
    }

    /// The client's next message is Terminate, and all earlier ones have left.
    pub fn is_at_terminate(&self) -> bool {
        self.to_member.is_empty() && self.next_message().is_some_and(|next| next.kind == b'X')
    }

    /// Fails the held request as Postgres would. Does nothing outside a safe point, or without a request.
    pub fn refuse_request(&mut self, error: &[u8]) {
        let Some(next) = self.held_request().filter(|_| self.ledger.is_safe()) else { return };
        let (kind, total) = (next.kind, HEADER_BYTES + next.body_bytes);
        self.to_client.extend_from_slice(error);
        if matches!(kind, b'Q' | b'F') {
            self.to_client.extend_from_slice(READY_IDLE);
            self.request = Rest { bytes: total, is_dropped: true };
        } else {
            self.is_refusing = true;
        }
        self.gathered_bytes = 0;
        self.end_admission();
    }

    pub fn record(&mut self) {
        if self.ledger.is_safe() {
            self.recording = Some(Box::default());
        }
    }

    /// An admission and a recording that were not used do not carry over to a later request.
    pub fn end_admission(&mut self) {
        self.is_admitted = false;
        self.recording.take_if(|recording| recording.request.is_empty());
    }

    pub fn is_taking_back(&self) -> bool {
        self.recording.as_ref().is_some_and(|recording| recording.is_taken_back)
    }

    /// Gives the client the held answer. No replay is possible after that.
    pub fn release_recording(&mut self) {
        if let Some(recording) = self.recording.take_if(|recording| !recording.is_taken_back) {
            self.to_client.extend_from_slice(&recording.answer);
        }
    }

    fn release_recording_if_due(&mut self) {
        if self.recording.as_ref().is_some_and(|recording| recording.is_due(&self.ledger)) {
            self.release_recording();
        }
    }

    /// Whether the run has reached its goal. The caller has written all bytes.
    pub fn take_halt(&mut self, until: Until) -> Option<Halt> {
        if self.is_taking_back() {
            return self.try_rewind();
        }
        // No safe point will ever come, so the next request would be held for good.
        if until != Until::Signal && self.watch.has_lost_cancel() && self.ledger.is_safe() {
            return Some(Violation::LostCancel.into());
        }
        if self.is_admitted || matches!(until, Until::Signal | Until::Hold) || !self.is_safe() {
            return None;
        }
        match until {
            Until::NextRequest => self.held_request().map(|_| Halt::Request),
            _ => Some(Halt::SafePoint),
        }
    }

    fn try_rewind(&mut self) -> Option<Halt> {
        if !self.ledger.is_ready() || self.request.bytes > 0 || self.answer.bytes > 0 {
            return None;
        }
        let recording = self.recording.take()?;
        self.from_client.splice(..0, recording.request);
        let is_backend_clean = self.ledger.is_safe();
        (self.ledger, self.watch, self.transaction_began) = (Ledger::default(), CommitWatch::default(), None);
        self.gathered_bytes = 0;
        Some(Halt::Replay { is_backend_clean })
    }
}
