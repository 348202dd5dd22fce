//! Walks the client's messages: holds back those that must wait, shows the others to the taps, and enters them in the ledger.

use super::{Flow, HEADER_BYTES, Rest, header};
use crate::protocol::buffer;
use crate::protocol::messages::{READY_IDLE, SYNC};
use crate::relay::halt::{Halt, Until, Violation};
use crate::relay::recording::RECORDED_BYTES_MAX;
use crate::relay::tap::{Check, Edit, HEAD_BYTES, Request, Sent, Tap, WHOLE_BYTES_MAX};
use pgstead_types::Tick;

/// Closes a portal that does not exist. Postgres answers it in any state.
const CLOSE_NOTHING: &[u8] = b"C\0\0\0\x15Ppgstead nothing\0";

/// The changes of all taps to one message.
struct Edited {
    head: Option<(usize, Vec<u8>)>,
    appended: Vec<(Sent, Vec<u8>)>,
}

impl Flow {
    /// Moves the client's messages to `to_member`, as far as they may go now.
    pub fn pass_requests(&mut self, until: Until, tap: &mut impl Tap) -> Result<(), Halt> {
        if !self.from_client.is_empty() {
            buffer::lend(&mut self.to_member);
            self.walk_requests(|flow, bytes| match flow.drop_request(bytes)? {
                0 => flow.pass_request(bytes, until, tap),
                dropped => Ok(dropped),
            })?;
        }
        if self.request.bytes == 0 && !self.ledger.is_ready() {
            self.finish_requests(until, tap);
        }
        self.release_recording_if_due();
        self.check_step().map_err(Halt::from)
    }

    /// Drops the messages that need no backend, up to the next request.
    pub fn drop_requests(&mut self) -> Result<(), Violation> {
        self.walk_requests(Self::drop_request)
    }

    /// `step` returns how many bytes it has used, and 0 to stop.
    fn walk_requests<E>(&mut self, mut step: impl FnMut(&mut Self, &[u8]) -> Result<usize, E>) -> Result<(), E> {
        let (mut bytes, mut used) = (std::mem::take(&mut self.from_client), 0);
        let mut result = Ok(());
        while used < bytes.len() {
            match step(self, &bytes[used..]) {
                Ok(0) => break,
                Ok(length) => used += length,
                Err(why) => {
                    result = Err(why);
                    break;
                }
            }
        }
        bytes.drain(..used);
        self.from_client = bytes;
        result
    }

    fn drop_request(&mut self, bytes: &[u8]) -> Result<usize, Violation> {
        if self.request.bytes == 0 {
            let Some((kind, total)) = header(bytes)?.filter(|(kind, _)| self.is_dropped(*kind)) else { return Ok(0) };
            if kind == b'S' {
                self.is_refusing = false;
                self.to_client.extend_from_slice(READY_IDLE);
            }
            self.request = Rest { bytes: total, is_dropped: true };
        }
        let length = if self.request.is_dropped { self.request.bytes.min(bytes.len()) } else { 0 };
        self.request.bytes -= length;
        Ok(length)
    }

    fn pass_request(&mut self, bytes: &[u8], until: Until, tap: &mut impl Tap) -> Result<usize, Halt> {
        if self.request.bytes > 0 {
            let piece = &bytes[..self.request.bytes.min(bytes.len())];
            self.request.bytes -= piece.len();
            tap.on_body(piece, self.request.bytes);
            self.to_member.extend_from_slice(piece);
            self.on_request_bytes(piece, tap);
            return Ok(piece.len());
        }
        let Some((kind, total)) = header(bytes)? else { return Ok(0) };
        if bytes.len() < total.min(HEADER_BYTES + HEAD_BYTES) || self.must_wait(kind, until) {
            return Ok(0);
        }
        let request = self.request_at(bytes, kind, total);
        match tap.check(&request) {
            Check::Gather if !request.is_whole() && request.body_bytes <= WHOLE_BYTES_MAX => {
                self.gathered_bytes = total;
                return Ok(0);
            }
            Check::Pass | Check::Gather => self.gathered_bytes = 0,
            Check::Wait => {
                self.edit(tap, |tap, edit| tap.on_wait(&request, edit));
                return if self.ledger.oldest().is_some() { Ok(0) } else { Err(Violation::OutOfStep.into()) };
            }
            Check::Halt => return Err(Halt::Tap),
        }
        let arrived = &bytes[..HEADER_BYTES + request.head.len()];
        self.send_request(&request, arrived, tap)?;
        Ok(arrived.len())
    }

    fn must_wait(&self, kind: u8, until: Until) -> bool {
        if kind == b'X' || self.watch.is_held() || self.ledger.is_full() || self.is_taking_back() {
            return true;
        }
        if matches!(kind, b'd' | b'c' | b'f' | b'H') {
            // These start nothing. A COPY that is on its way needs them, but a recording ends with its Sync.
            return self.is_recorded_request_open();
        }
        let is_held_back = match until {
            _ if self.is_admitted => false,
            Until::Signal => false,
            Until::Drained => self.ledger.is_safe(),
            Until::SafePoint | Until::NextRequest | Until::Hold => {
                self.ledger.is_safe() || self.ledger.awaits_ready() || self.ledger.has_only_doubts()
            }
        };
        is_held_back || self.is_recorded_request_open()
    }

    /// The recorded request has been sent to its end, and may still be taken back.
    fn is_recorded_request_open(&self) -> bool {
        self.recording.as_ref().is_some_and(|recording| recording.is_complete)
    }

    /// `arrived` is the message with its header, or its start.
    fn send_request(&mut self, request: &Request<'_>, arrived: &[u8], tap: &mut impl Tap) -> Result<(), Violation> {
        let Request { id, kind, head, body_bytes, .. } = *request;
        self.last_id = id.0;
        self.is_admitted = false;
        let edited = self.edit(tap, |tap, edit| tap.on_request(request, edit));
        self.request = Rest { bytes: body_bytes - head.len(), is_dropped: false };
        if let Some((old_bytes, new)) = edited.head {
            let kept = head.get(old_bytes..).ok_or(Violation::OutOfStep)?;
            let length = u32::try_from(4 + body_bytes - old_bytes + new.len()).map_err(|_| Violation::OutOfStep)?;
            for part in [&[kind][..], &length.to_be_bytes(), &new, kept] {
                self.to_member.extend_from_slice(part);
            }
        } else {
            self.to_member.extend_from_slice(arrived);
        }
        self.enter(Sent { id, kind, is_hidden: false }, tap);
        self.appended = edited.appended;
        if let Some(recording) = &mut self.recording {
            recording.on_request(id, kind);
            if recording.request.len() + HEADER_BYTES + body_bytes > RECORDED_BYTES_MAX {
                self.release_recording();
            }
        }
        self.on_request_bytes(arrived, tap);
        Ok(())
    }

    fn on_request_bytes(&mut self, bytes: &[u8], tap: &mut impl Tap) {
        if let Some(recording) = &mut self.recording {
            recording.request.extend_from_slice(bytes);
        }
        if self.request.bytes == 0 && !self.appended.is_empty() {
            for (sent, message) in std::mem::take(&mut self.appended) {
                self.to_member.extend_from_slice(&message);
                self.enter(sent, tap);
            }
        }
    }

    /// Lets the taps edit, and enters the messages that they insert.
    fn edit<T: Tap>(&mut self, tap: &mut T, call: impl FnOnce(&mut T, &mut Edit<'_>)) -> Edited {
        let mut hidden = Vec::new();
        let mut edit = Edit {
            last_id: &mut self.last_id,
            hidden: &mut hidden,
            to_member: &mut self.to_member,
            head: None,
            appended: Vec::new(),
        };
        call(tap, &mut edit);
        let Edit { head, appended, .. } = edit;
        for sent in hidden {
            self.enter(sent, tap);
        }
        Edited { head, appended }
    }

    /// Sends the messages of our own that a safe point or a replay needs.
    fn finish_requests(&mut self, until: Until, tap: &mut impl Tap) {
        // A driver may prepare a statement without a Sync. A limit must still see the Bind that comes later.
        let is_checked = until == Until::NextRequest && self.needs_safe_points;
        let wants_safe_point = (is_checked || matches!(until, Until::SafePoint | Until::Drained | Until::Hold))
            && self.from_client.is_empty();
        if self.ledger.has_only_doubts() {
            self.send_hidden(CLOSE_NOTHING, tap);
            self.send_hidden(SYNC, tap);
        } else if (self.is_taking_back() && self.ledger.oldest().is_none())
            || (wants_safe_point && self.ledger.lacks_only_sync())
        {
            self.send_hidden(SYNC, tap);
        }
    }

    fn send_hidden(&mut self, message: &[u8], tap: &mut impl Tap) {
        self.edit(tap, |_, edit| {
            edit.insert(message);
        });
    }

    fn enter(&mut self, sent: Sent, tap: &mut impl Tap) {
        if self.ledger.is_safe() {
            self.transaction_began = Some(Tick::now());
        }
        self.forwarded += 1;
        self.watch.on_client_message(sent.kind);
        self.ledger.on_sent(sent, tap);
        if self.ledger.is_ready() {
            self.on_ledger_ready();
        }
    }

    /// Without the ledger, the answers to hidden messages would reach the client, and no limit would see the next transaction.
    pub(super) fn check_step(&self) -> Result<(), Violation> {
        let needs_ledger = self.needs_safe_points || self.ledger.has_lost_hidden() || self.is_taking_back();
        if self.ledger.is_lost() && needs_ledger { Err(Violation::OutOfStep) } else { Ok(()) }
    }

    pub(super) fn on_ledger_ready(&mut self) {
        self.watch.on_all_answered();
        if self.ledger.is_safe() {
            self.transaction_began = None;
        }
    }
}
