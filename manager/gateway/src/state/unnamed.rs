//! The text of a session's unnamed statement. No view of Postgres shows it, so the gateway keeps it from the wire.

use crate::relay::RequestId;

/// Every session may hold this much while it is idle.
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// A buffer of this size is kept for the next statement.
const SPARE_BYTES: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Status {
    /// If Postgres still has a statement, its use after a move fails with a clear error.
    #[default]
    Absent,
    Kept,
    /// The client has not used the statement yet, so it surely will.
    TooLong,
}

#[derive(Default)]
pub struct Unnamed {
    status: Status,
    parse: RequestId,
    text: Vec<u8>,
}

impl Unnamed {
    pub fn begin(&mut self, parse: RequestId) {
        (self.status, self.parse) = (Status::Kept, parse);
        self.text.clear();
    }

    pub fn push(&mut self, piece: &[u8]) {
        if self.status != Status::Kept {
            return;
        }
        if self.text.len() + piece.len() <= TEXT_BYTES_MAX {
            self.text.extend_from_slice(piece);
        } else {
            (self.status, self.text) = (Status::TooLong, Vec::new());
        }
    }

    pub fn forget(&mut self) {
        self.status = Status::Absent;
        self.text.clear();
    }

    pub fn on_bind(&mut self) {
        if self.status == Status::TooLong {
            self.forget();
        }
    }

    /// A message has failed, or Postgres has skipped it.
    pub fn on_failure(&mut self, message: RequestId) {
        if message == self.parse {
            self.forget();
        }
    }

    pub fn on_new_encoding(&mut self) {
        if !self.text.is_ascii() {
            self.forget();
        }
    }

    pub fn shrink(&mut self) {
        if self.text.capacity() > SPARE_BYTES.max(4 * self.text.len()) {
            self.text.shrink_to(SPARE_BYTES);
        }
    }

    pub fn is_missing(&self) -> bool {
        self.status == Status::TooLong
    }

    pub fn text(&self) -> Option<&[u8]> {
        (self.status == Status::Kept).then_some(self.text.as_slice())
    }
}
