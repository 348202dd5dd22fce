//! A model of a Postgres backend, after `PostgresMain` and `CopyGetData`. It buffers its answers as Postgres does.
//!
//! A message's body is a serial number of four bytes, then letters up to a space. In a Query or Execute each letter is a statement:
//! `s` selects, `l` selects a large row, `n` sends a notice, `b` begins, `c` commits, `i` copies in, and `x` starts a COPY that fails
//! before it reads. `e` fails any message.

use crate::protocol::wire::{encode_message, split_message};
use crate::relay::tap::Outcome;
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub struct Model {
    pub input: Vec<u8>,
    pub output: Vec<u8>,
    /// By serial number.
    pub outcomes: BTreeMap<u32, Outcome>,
    unflushed: Vec<u8>,
    is_in_block: bool,
    has_block_failed: bool,
    /// Bind or Execute have run since the last ReadyForQuery.
    has_executed: bool,
    is_skipping: bool,
    /// The Query or Execute that waits for COPY data.
    copy: Option<Running>,
}

struct Running {
    kind: u8,
    serial: u32,
    statements: VecDeque<u8>,
}

/// 0 for a message of the gateway.
pub fn serial(body: &[u8]) -> u32 {
    body.first_chunk().filter(|bytes: &&[u8; 4]| bytes[0] == 0).map_or(0, |bytes| u32::from_be_bytes(*bytes))
}

impl Model {
    /// A new backend that adds to the same outcomes.
    pub fn successor(self) -> Self {
        Self { outcomes: self.outcomes, ..Self::default() }
    }

    pub fn is_copying(&self) -> bool {
        self.copy.is_some()
    }

    /// Another backend could take over, and the client would not notice.
    pub fn is_replaceable(&self) -> bool {
        let is_busy = self.is_in_block || self.has_executed || self.is_skipping || self.is_copying();
        !is_busy && self.input.is_empty() && self.output.is_empty() && self.unflushed.is_empty()
    }

    /// Handles one message, if a whole one is there.
    pub fn step(&mut self) -> bool {
        let Some((kind, body, _)) = split_message(&self.input) else { return false };
        let (serial, length) = (serial(body), 5 + body.len());
        let statements = body.iter().skip(4).copied().take_while(|letter| *letter != b' ' && serial > 0).collect();
        self.input.drain(..length);
        let message = Running { kind, serial, statements };
        match self.copy.take() {
            Some(copy) => self.on_copy_message(copy, &message),
            None if self.is_skipping && kind != b'S' => drop(self.outcomes.insert(serial, Outcome::Skipped)),
            None => self.on_message(message),
        }
        true
    }

    fn on_copy_message(&mut self, copy: Running, message: &Running) {
        match message.kind {
            b'f' => self.fail(&copy),
            b'd' if message.statements.contains(&b'e') => self.fail(&copy),
            b'd' | b'S' | b'H' => self.copy = Some(copy),
            b'c' => {
                self.say(b'C', b"COPY 1\0");
                self.run(copy);
            }
            kind => panic!("message {} during COPY", char::from(kind)),
        }
    }

    fn on_message(&mut self, message: Running) {
        self.has_executed |= matches!(message.kind, b'B' | b'E');
        self.is_skipping = false;
        match message.kind {
            b'd' | b'c' | b'f' => return,
            b'H' => return self.flush(),
            b'Q' | b'E' if message.statements.is_empty() => self.say(b'I', b""),
            b'Q' | b'E' => return self.run(message),
            _ if message.statements.contains(&b'e') => return self.fail(&message),
            b'P' => self.say(b'1', b""),
            b'B' => self.say(b'2', b""),
            b'C' => self.say(b'3', b""),
            b'D' => b"tT".iter().for_each(|kind| self.say(*kind, b"\0\0")),
            b'F' => self.say(b'V', b"result"),
            _ => {}
        }
        self.end(&message, Outcome::Done);
    }

    fn run(&mut self, mut message: Running) {
        while let Some(statement) = message.statements.pop_front() {
            match statement {
                b'c' => (self.is_in_block, self.has_block_failed) = (false, false),
                _ if statement == b'e' || self.has_block_failed => return self.fail(&message),
                b'b' => self.is_in_block = true,
                b'n' => self.say(b'N', b"SNOTICE\0\0"),
                b'l' => self.say(b'D', &[b'r'; 40_000]),
                b'i' | b'x' => {
                    self.say(b'G', b"\0\0\0");
                    self.flush();
                    if statement == b'x' {
                        return self.fail(&message);
                    }
                    self.copy = Some(message);
                    return;
                }
                _ => self.say(b'D', &message.serial.to_be_bytes()),
            }
            self.say(b'C', b"SELECT 1\0");
        }
        self.end(&message, Outcome::Done);
    }

    fn fail(&mut self, message: &Running) {
        self.say(b'E', b"VERROR\0C25006\0\0");
        self.flush();
        self.has_block_failed = self.is_in_block;
        self.is_skipping = !matches!(message.kind, b'Q' | b'F' | b'S');
        self.end(message, Outcome::Failed);
    }

    fn end(&mut self, message: &Running, outcome: Outcome) {
        self.outcomes.insert(message.serial, outcome);
        if matches!(message.kind, b'Q' | b'F' | b'S') {
            self.has_executed = false;
            let status = match (self.is_in_block, self.has_block_failed) {
                (false, _) => b"I",
                (true, false) => b"T",
                (true, true) => b"E",
            };
            self.say(b'Z', status);
            self.flush();
        }
    }

    fn say(&mut self, kind: u8, body: &[u8]) {
        self.unflushed.extend(encode_message(kind, &[body]));
        if self.unflushed.len() >= 8192 {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.output.append(&mut self.unflushed);
    }
}
