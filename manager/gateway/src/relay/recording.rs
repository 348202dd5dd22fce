//! Keeps a request and holds back its answer, so that another member can get the request while the client has seen nothing.

use super::ledger::Ledger;
use super::tap::RequestId;

/// The limit for the request, and for the answer. Beyond it the client gets the answer, and no replay is possible.
pub const RECORDED_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub struct Recording {
    /// As the client sent it.
    pub request: Vec<u8>,
    pub answer: Vec<u8>,
    /// The request ends with its Sync, Query or FunctionCall. Later messages wait.
    pub is_complete: bool,
    /// The client's first Flush. It may be waiting for the answers up to there.
    pub flush: Option<RequestId>,
    /// A tap wants the replay. The rest of the answer is dropped.
    pub is_taken_back: bool,
}

impl Recording {
    /// Notes the start of a client's message.
    pub fn on_request(&mut self, id: RequestId, kind: u8) {
        self.is_complete = matches!(kind, b'S' | b'Q' | b'F');
        if kind == b'H' {
            self.flush.get_or_insert(id);
        }
    }

    /// Whether the client must get the held answer now.
    pub fn is_due(&self, ledger: &Ledger) -> bool {
        let is_awaited = if self.is_complete {
            ledger.oldest().is_none()
        } else {
            self.flush.is_some_and(|flush| ledger.oldest().is_none_or(|oldest| oldest.id > flush))
        };
        // A Sync of our own can end a request that the client has not completed.
        let is_over = ledger.is_ready() && !self.request.is_empty();
        !self.is_taken_back && (is_awaited || is_over || ledger.is_lost() || self.answer.len() > RECORDED_BYTES_MAX)
    }
}
