//! How long a relay runs, and why it returns.

use crate::checks::commit_watch::Withheld;

/// What a run waits for. A signal or the end of a connection stops every run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    Signal,
    /// The next safe point. The next transaction of a pipeline is held back, so that one comes.
    SafePoint,
    /// A safe point too, but a pipeline is not held back.
    Drained,
    /// A safe point at which the client has sent its next request.
    NextRequest,
    /// A signal too, but no new transaction starts. The member's notifications still reach the client.
    Hold,
}

/// Why a run returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Halt {
    /// A signal is raised, and stays so until it is taken.
    Signal,
    SafePoint,
    Request,
    /// The client has closed its connection or sent Terminate. Terminate is never forwarded.
    ClientLeft,
    MemberLost {
        /// The member's FATAL error, or its warning of a crash, as a whole message. The client has not got it.
        last_words: Option<Vec<u8>>,
    },
    Withheld(Withheld),
    Protocol(Violation),
    Tap,
    /// A tap took the recorded request back. It is held again, and the client has seen nothing of its answer.
    Replay {
        /// False if the request left a transaction open on the backend.
        is_backend_clean: bool,
    },
}

/// Why a wait without a backend returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Waited {
    Request,
    Signal,
    ClientLeft,
    /// The client cancelled its held request, which has failed with `57014`.
    Cancelled,
    Protocol(Violation),
}

/// Why the messages of a session cannot be relayed any further.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Violation {
    #[error("not a message of the Postgres protocol: type {kind}, length {length}")]
    NotAMessage { kind: u8, length: u32 },
    #[error("the gateway cannot match the server's answers to this session's requests; reconnect")]
    OutOfStep,
    #[error("the server has not confirmed a cancel request, which could still hit a later statement; reconnect")]
    LostCancel,
}

impl From<Withheld> for Halt {
    fn from(why: Withheld) -> Self {
        Self::Withheld(why)
    }
}

impl From<Violation> for Halt {
    fn from(why: Violation) -> Self {
        Self::Protocol(why)
    }
}
