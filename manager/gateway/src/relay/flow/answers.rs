//! Walks the member's messages. Rows stream through; all others are collected, judged, and shown to the taps.

use super::{Flow, HEADER_BYTES, Rest, header};
use crate::checks::commit_watch::{InBatch, NoticeScan};
use crate::protocol::buffer;
use crate::protocol::messages::Parameters;
use crate::protocol::wire::{encode_message, error_field};
use crate::relay::halt::{Halt, Violation};
use crate::relay::tap::{Answer, HEAD_BYTES, Reply, Sent, Tap, WHOLE_BYTES_MAX};
use pgstead_types::Tick;

/// The member closes the connection after this message. A backend that is killed in a crash sends only a warning.
fn is_last_word(kind: u8, body: &[u8]) -> bool {
    match kind {
        b'E' => matches!(error_field(body, b'V'), Some(b"FATAL" | b"PANIC")),
        b'N' => error_field(body, b'R') == Some(b"quickdie"),
        _ => false,
    }
}

impl Flow {
    /// Moves the member's messages from `unread` to `to_client`. After `Halt::Withheld`, no later byte may ever reach the client.
    pub fn pass_answers(
        &mut self,
        unread: &mut Vec<u8>,
        parameters: &mut Parameters,
        tap: &mut impl Tap,
    ) -> Result<(), Halt> {
        let (mut used, mut result) = (0, Ok(()));
        while used < unread.len() && result.is_ok() {
            buffer::lend(&mut self.to_client);
            let before = used;
            result = self.pass_answer(&unread[used..], &mut used, parameters, tap);
            self.release_recording_if_due();
            result = result.and_then(|()| self.check_step().map_err(Halt::from));
            if used == before {
                break;
            }
        }
        unread.drain(..used);
        result
    }

    /// Handles one message, or a piece of one, and adds its length to `used`.
    fn pass_answer(
        &mut self,
        bytes: &[u8],
        used: &mut usize,
        parameters: &mut Parameters,
        tap: &mut impl Tap,
    ) -> Result<(), Halt> {
        if self.answer.bytes > 0 {
            let piece = &bytes[..self.answer.bytes.min(bytes.len())];
            if let Some(scan) = &mut self.notice {
                scan.feed(piece)?;
            }
            if !self.answer.is_dropped {
                self.give(piece);
            }
            self.answer.bytes -= piece.len();
            *used += piece.len();
            return Ok(());
        }
        let Some((kind, total)) = header(bytes)? else { return Ok(()) };
        let to = self.ledger.oldest().filter(|_| kind != b'Z' || !self.ledger.is_ready_doubtful());
        let is_hidden = to.is_some_and(|to| to.is_hidden);
        let streams = kind == b'd' || (matches!(kind, b'D' | b'V') && !is_hidden);
        let needed = match total - HEADER_BYTES {
            _ if streams => HEADER_BYTES,
            0..=WHOLE_BYTES_MAX => total,
            _ if matches!(kind, b'C' | b'Z' | b'S') => {
                return Err(Violation::NotAMessage { kind, length: (total - 1) as u32 }.into());
            }
            _ => HEADER_BYTES + HEAD_BYTES,
        };
        if bytes.len() < needed {
            return Ok(());
        }
        let arrived = &bytes[..total.min(bytes.len())];
        let (body, is_whole) = (&arrived[HEADER_BYTES..], arrived.len() == total);
        if is_whole && is_last_word(kind, body) {
            // The client gets the earlier answers first.
            if !self.to_client.is_empty() {
                return Ok(());
            }
            *used += total;
            return Err(Halt::MemberLost { last_words: Some(arrived.to_vec()) });
        }
        let in_batch = match to.filter(|_| kind == b'C' && !is_hidden) {
            Some(to) => self.watch.judge_batch(body.strip_suffix(&[0]).unwrap_or(body), to.kind, &bytes[total..]),
            None => InBatch::No,
        };
        if in_batch == InBatch::NotYetKnown {
            return Ok(());
        }
        self.watch_answer(kind, body, is_hidden || in_batch != InBatch::No, parameters)?;
        *used += arrived.len();
        let can_replay = self.recording.as_ref().is_some_and(|recording| !recording.request.is_empty());
        let reply = if streams { Reply::Pass } else { tap.on_answer(&Answer { kind, body, to, can_replay }) };
        // Drivers know their own notifications by the process id that they got at the login.
        let reply = match body.strip_prefix(&self.backend_pid.to_be_bytes()).filter(|_| kind == b'A' && is_whole) {
            Some(rest) if !self.is_taking_back() => {
                Reply::Replace(encode_message(b'A', &[&self.client_pid.to_be_bytes(), rest]))
            }
            _ if in_batch == InBatch::Fails => Reply::Replace(Vec::new()),
            _ => reply,
        };
        let halts = matches!(reply, Reply::Halt);
        let is_dropped = !self.reply(arrived, to, reply, can_replay);
        self.answer = Rest { bytes: total - arrived.len(), is_dropped };
        match kind {
            b'N' | b'A' | b'S' => {}
            b'Z' => self.on_ready(body.first().copied().unwrap_or(0), tap),
            _ => self.ledger.on_answer(kind, tap),
        }
        if halts { Err(Halt::Tap) } else { Ok(()) }
    }

    /// Fails if the message may report a commit whose wait for standbys was cancelled.
    fn watch_answer(
        &mut self,
        kind: u8,
        body: &[u8],
        tells_no_commit: bool,
        parameters: &mut Parameters,
    ) -> Result<(), Halt> {
        self.notice = None;
        match kind {
            b'C' => {
                let verdict = self.watch.on_command_complete(body.strip_suffix(&[0]).unwrap_or(body));
                if !tells_no_commit {
                    verdict?;
                }
            }
            b'Z' => self.watch.on_ready(body.first().copied().unwrap_or(0))?,
            b'N' => self.notice.insert(NoticeScan::new()).feed(body)?,
            b'S' => {
                self.watch.on_parameter(body);
                parameters.note(body);
            }
            _ => self.watch.on_server_message(kind),
        }
        Ok(())
    }

    /// Gives the client its share of a message, and returns whether that is the message itself.
    fn reply(&mut self, arrived: &[u8], to: Option<Sent>, reply: Reply, can_replay: bool) -> bool {
        let kind = arrived[0];
        match reply {
            Reply::Halt => return false,
            Reply::Replay if can_replay => {
                self.recording.iter_mut().for_each(|recording| recording.is_taken_back = true)
            }
            Reply::Replace(messages) => {
                self.give(&messages);
                self.release_recording_at(kind);
                return false;
            }
            Reply::Pass | Reply::Replay => {}
        }
        if self.is_taking_back() {
            // The client's parameters must stay those of the backend.
            if kind == b'S' {
                self.to_client.extend_from_slice(arrived);
            }
            return false;
        }
        if to.is_some_and(|to| to.is_hidden) && !matches!(kind, b'E' | b'A' | b'S') {
            return false;
        }
        self.give(arrived);
        self.release_recording_at(kind);
        true
    }

    /// The client has to react to an error, and to the start of a COPY.
    fn release_recording_at(&mut self, kind: u8) {
        if matches!(kind, b'E' | b'G') {
            self.release_recording();
        }
    }

    fn give(&mut self, bytes: &[u8]) {
        match &mut self.recording {
            Some(recording) if !recording.request.is_empty() => recording.answer.extend_from_slice(bytes),
            _ => self.to_client.extend_from_slice(bytes),
        }
    }

    fn on_ready(&mut self, status: u8, tap: &mut impl Tap) {
        self.ledger.on_ready(status, tap);
        if self.ledger.is_ready() {
            self.on_ledger_ready();
        } else if status == b'I' {
            // The next transaction of a pipeline.
            self.transaction_began = Some(Tick::now());
        }
        if self.watch.is_idle() {
            tap.on_idle();
        }
    }
}
