//! Collects a member's answer to the gateway's own request, in bounded memory. It does no IO.

use crate::protocol::messages::{Parameters, ServerError, each_message, read_function_result, read_row};

/// A session's state may have 1 MiB, and a probe encodes it.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// A notification has 8 KiB at most. None may be dropped, so more than this ends the backend.
const NOTIFICATIONS_BYTES_MAX: usize = 16 << 20;
/// A message up to this size is always read whole. That covers every message that changes the connection's state.
const SMALL_BYTES_MAX: usize = 64 * 1024;
const HEADER_BYTES: usize = 5;

/// Everything up to the last expected ReadyForQuery. An SQL error is a part of the answer.
#[derive(Default)]
pub struct Answer {
    /// Whole messages, ReadyForQuery included. Notices are dropped, and the next two fields hold the other unrequested messages.
    pub messages: Vec<u8>,
    /// Whole NotificationResponse messages. They belong to the client.
    pub notifications: Vec<u8>,
    /// Whole ParameterStatus messages. `Backend::parameters` has them already.
    pub parameter_changes: Vec<u8>,
    /// The transaction status in the last ReadyForQuery: `I`, `T` or `E`.
    pub status: u8,
}

impl Answer {
    /// The type and body of each message.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &[u8])> {
        each_message(&self.messages)
    }

    /// The first error.
    pub fn error(&self) -> Option<ServerError> {
        self.iter().find(|(kind, _)| *kind == b'E').map(|(_, body)| ServerError(body.to_vec()))
    }

    /// The rows of all statements. `None` is NULL.
    pub fn rows(&self) -> impl Iterator<Item = Vec<Option<&[u8]>>> {
        self.iter().filter(|(kind, _)| *kind == b'D').filter_map(|(_, body)| read_row(body))
    }

    /// The first value of the first row, or the result of the first FunctionCall. `None` if there is none, or it is NULL.
    pub fn value(&self) -> Option<&[u8]> {
        match self.iter().find(|(kind, _)| matches!(kind, b'D' | b'V'))? {
            (b'D', body) => *read_row(body)?.first()?,
            (_, body) => read_function_result(body)?,
        }
    }
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Answer({})", self.iter().map(|(kind, _)| char::from(kind)).collect::<String>())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The request is still under way. `Backend::finish_call` waits for the rest.
    #[error("the member did not answer in time")]
    Slow,
    /// The backend is ready for the next request. The answer has everything but its `messages`.
    #[error("the member's answer is larger than {} MiB", ANSWER_BYTES_MAX >> 20)]
    TooLarge(Box<Answer>),
    /// With the member's FATAL error, if it sent one.
    #[error("the member closed the connection")]
    Lost(Option<ServerError>),
    /// The backend is unusable.
    #[error("{0}")]
    Protocol(&'static str),
}

/// An answer that is not complete yet.
pub(super) struct Collector {
    readies: usize,
    answer: Answer,
    is_too_large: bool,
    /// The remaining bytes of a message that is dropped as it arrives.
    skip: usize,
}

impl Collector {
    pub fn new(readies: usize) -> Self {
        Self { readies, answer: Answer::default(), is_too_large: false, skip: 0 }
    }

    pub fn is_complete(&self) -> bool {
        self.readies == 0
    }

    /// Takes whole messages from the front of `bytes`, up to the last expected ReadyForQuery. Returns how many bytes it took.
    pub fn feed(&mut self, bytes: &[u8], parameters: &mut Parameters) -> Result<usize, CallError> {
        let mut rest = bytes;
        while !self.is_complete() {
            let skipped = self.skip.min(rest.len());
            (rest, self.skip) = (&rest[skipped..], self.skip - skipped);
            let Some((&[kind, a, b, c, d], _)) = rest.split_first_chunk::<HEADER_BYTES>() else { break };
            let total = u32::from_be_bytes([a, b, c, d]) as usize + 1;
            if total < HEADER_BYTES {
                return Err(CallError::Protocol("the member sent a message with an impossible length"));
            }
            if total > SMALL_BYTES_MAX && !self.has_room(total) {
                (self.skip, self.is_too_large) = (total, true);
                continue;
            }
            let Some((message, tail)) = rest.split_at_checked(total) else { break };
            self.take(kind, message, parameters)?;
            rest = tail;
        }
        Ok(bytes.len() - rest.len())
    }

    fn has_room(&self, bytes: usize) -> bool {
        !self.is_too_large && self.answer.messages.len() + bytes <= ANSWER_BYTES_MAX
    }

    fn take(&mut self, kind: u8, message: &[u8], parameters: &mut Parameters) -> Result<(), CallError> {
        let body = &message[HEADER_BYTES..];
        match kind {
            b'N' => return Ok(()),
            b'A' | b'S' => {
                let Answer { notifications, parameter_changes, .. } = &mut self.answer;
                if notifications.len() + parameter_changes.len() >= NOTIFICATIONS_BYTES_MAX {
                    return Err(CallError::Protocol("the member sent more notifications than the gateway can hold"));
                }
                if kind == b'A' {
                    notifications.extend(message);
                } else {
                    parameter_changes.extend(message);
                    parameters.note(body);
                }
                return Ok(());
            }
            b'G' | b'W' => return Err(CallError::Protocol("the member started a COPY")),
            b'E' => {
                let error = ServerError(body.to_vec());
                if error.is_fatal() {
                    return Err(CallError::Lost(Some(error)));
                }
            }
            b'Z' => (self.answer.status, self.readies) = (body.first().copied().unwrap_or(0), self.readies - 1),
            _ => {}
        }
        if self.has_room(message.len()) {
            self.answer.messages.extend(message);
        } else {
            self.is_too_large = true;
        }
        Ok(())
    }

    pub fn finish(self) -> Result<Answer, CallError> {
        if self.is_too_large {
            return Err(CallError::TooLarge(Box::new(Answer { messages: Vec::new(), ..self.answer })));
        }
        Ok(self.answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::{READY_IDLE, parameter_status};
    use crate::protocol::wire::{Fatal, encode_message};

    /// Returns the result, the bytes that were left, and the most bytes that waited at any time.
    fn collect(bytes: &[u8], step: usize, readies: usize) -> (Result<Answer, CallError>, Vec<u8>, usize) {
        let (mut collector, mut unread, mut most) = (Collector::new(readies), Vec::new(), 0);
        for piece in bytes.chunks(step) {
            unread.extend(piece);
            most = most.max(unread.len());
            match collector.feed(&unread, &mut Parameters::default()) {
                Ok(taken) => drop(unread.drain(..taken)),
                Err(why) => return (Err(why), unread, most),
            }
        }
        assert!(collector.is_complete());
        (collector.finish(), unread, most)
    }

    #[test]
    fn unrequested_messages_are_set_apart_at_any_cut() {
        let (row, notification) =
            (encode_message(b'D', &[b"\0\x01\0\0\0\x017"]), encode_message(b'A', &[b"1234c\0\0"]));
        let (notice, parameter) = (encode_message(b'N', &[b"\0"]), parameter_status(b"TimeZone", b"UTC"));
        let bytes = [&notice[..], &row, READY_IDLE, &notification, &parameter, READY_IDLE, &notification].concat();
        for step in 1..bytes.len() {
            let (answer, left, _) = collect(&bytes, step, 2);
            let answer = answer.unwrap();
            assert_eq!(answer.messages, [&row[..], READY_IDLE, READY_IDLE].concat());
            assert_eq!((answer.value(), answer.status), (Some(b"7".as_slice()), b'I'));
            assert_eq!((&answer.notifications, &answer.parameter_changes), (&notification, &parameter));
            assert_eq!(left, notification, "later bytes stay for the relay");
        }
    }

    #[test]
    fn a_huge_answer_is_dropped_as_it_arrives_and_keeps_its_notifications() {
        let notification = encode_message(b'A', &[b"1234c\0\0"]);
        let bytes = [&encode_message(b'V', &[&vec![b'Z'; ANSWER_BYTES_MAX]])[..], &notification, READY_IDLE].concat();
        let (result, left, most) = collect(&bytes, 8000, 1);
        let Err(CallError::TooLarge(answer)) = result else { panic!("{result:?}") };
        assert_eq!(answer.notifications, notification);
        assert!(left.is_empty() && most < SMALL_BYTES_MAX);
    }

    #[test]
    fn a_fatal_error_ends_the_call() {
        let (result, ..) = collect(&Fatal::new("57P01", "terminating").encode(), 3, 1);
        assert!(matches!(result, Err(CallError::Lost(Some(error))) if error.code() == "57P01"));
    }
}
