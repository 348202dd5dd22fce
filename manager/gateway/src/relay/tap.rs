//! The interface through which other parts watch and change the messages of a session.
//! Every message to Postgres has an id, and taps learn its outcome in the order of sending. A tap keeps the ids that it cares about.

use crate::protocol::wire::error_field;

/// A tap sees at least this much of a client message at once. A shorter message is always whole.
pub const HEAD_BYTES: usize = 8 * 1024;
/// The largest body that the relay collects before it passes a message on.
pub const WHOLE_BYTES_MAX: usize = 1024 * 1024;

/// Names one message to Postgres. A session never uses an id twice, not even in a replay.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RequestId(pub u64);

/// The start of a client's message, as the client sent it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub id: RequestId,
    /// The type byte.
    pub kind: u8,
    /// The start of the body, without type and length. The rest follows in [`Tap::on_body`].
    pub head: &'a [u8],
    pub body_bytes: usize,
    /// The backend is at a safe point, so this message starts a transaction.
    pub is_first: bool,
    /// Postgres is skipping to the next Sync, after an error. It will skip hidden messages too.
    pub is_skipping: bool,
}

impl Request<'_> {
    pub fn is_whole(&self) -> bool {
        self.head.len() == self.body_bytes
    }
}

/// What must happen before a client's message is sent. Of several taps, the later variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Check {
    Pass,
    /// Collect the whole message and ask again. For a whole message, or one over [`WHOLE_BYTES_MAX`], this means `Pass`.
    Gather,
    /// Keep the message unsent, call [`Tap::on_wait`], and ask again after the next answers. Some answer must be outstanding.
    Wait,
    /// Keep the message unsent and return `Halt::Tap`. The next run asks again.
    Halt,
}

/// A message that was sent to Postgres.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sent {
    pub id: RequestId,
    pub kind: u8,
    /// The gateway sent it, not the client.
    pub is_hidden: bool,
}

/// How a Parse, Bind, Describe, Execute, Close, Sync, Query or FunctionCall ended. Other messages have no outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Done,
    Failed,
    /// Postgres ignored it, after an error or during COPY.
    Skipped,
    /// The relay has lost track of the answers. The session never reaches a safe point again.
    Unknown,
}

/// A message from Postgres. Taps see no CopyData, and rows and function results only of hidden messages.
#[derive(Clone, Copy)]
pub struct Answer<'a> {
    pub kind: u8,
    /// Whole, unless it is longer than [`WHOLE_BYTES_MAX`].
    pub body: &'a [u8],
    /// The oldest unanswered message. Notices, notifications and ParameterStatus may have other causes.
    pub to: Option<Sent>,
    /// The request is recorded, and the client has seen nothing of its answer.
    pub can_replay: bool,
}

impl Answer<'_> {
    /// A field of an ErrorResponse, such as `b'C'` for the SQLSTATE.
    pub fn error_field(&self, field: u8) -> Option<&[u8]> {
        error_field(self.body, field).filter(|_| self.kind == b'E')
    }
}

/// What the client gets of an answer. Of several taps, the first that does not say `Pass` wins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The client gets the answers to its own messages. Of a hidden message it gets only errors, notifications and ParameterStatus.
    Pass,
    /// The client gets these whole messages instead. Empty hides the answer.
    Replace(Vec<u8>),
    /// Drop the whole answer, take the request back, and return `Halt::Replay`. Without `can_replay` this means `Pass`.
    Replay,
    /// Drop this message and return `Halt::Tap`.
    Halt,
}

/// The changes that taps make to one client message.
pub struct Edit<'a> {
    pub(super) last_id: &'a mut u64,
    /// The hidden messages, already in the buffer to Postgres.
    pub(super) hidden: &'a mut Vec<Sent>,
    pub(super) to_member: &'a mut Vec<u8>,
    pub(super) head: Option<(usize, Vec<u8>)>,
    pub(super) appended: Vec<(Sent, Vec<u8>)>,
}

impl Edit<'_> {
    /// Sends one whole message of the gateway before the client's message.
    ///
    /// If an inserted Parse, Bind, Describe or Execute fails, Postgres skips everything up to the next Sync, even a Query.
    /// So before a Query, either insert a Sync too, or answer the error with [`Reply::Halt`].
    pub fn insert(&mut self, message: &[u8]) -> RequestId {
        *self.last_id += 1;
        let id = RequestId(*self.last_id);
        if let Some(&kind) = message.first() {
            self.hidden.push(Sent { id, kind, is_hidden: true });
            self.to_member.extend_from_slice(message);
        }
        id
    }

    /// Sends one whole message of the gateway after the client's message.
    pub fn append(&mut self, message: &[u8]) -> RequestId {
        *self.last_id += 1;
        let id = RequestId(*self.last_id);
        if let Some(&kind) = message.first() {
            self.appended.push((Sent { id, kind, is_hidden: true }, message.to_vec()));
        }
        id
    }

    /// Replaces the first `old_bytes` of the head. The relay corrects the length. Other taps still see the client's bytes.
    pub fn replace_head(&mut self, old_bytes: usize, new: Vec<u8>) {
        self.head = Some((old_bytes, new));
    }
}

/// Watches and changes a session's messages. Taps compose as tuples, and `()` is no tap. Taps never see Terminate or a refused request.
pub trait Tap {
    /// Called before [`Tap::on_request`], perhaps several times for one message.
    fn check(&mut self, _request: &Request<'_>) -> Check {
        Check::Pass
    }
    /// Called after each [`Check::Wait`] of any tap. Only [`Edit::insert`] has an effect here. The message's id is not final yet.
    fn on_wait(&mut self, _request: &Request<'_>, _edit: &mut Edit<'_>) {}
    /// Called once for each message, as it is sent.
    fn on_request(&mut self, _request: &Request<'_>, _edit: &mut Edit<'_>) {}
    /// The next piece of a message that was not whole in [`Tap::on_request`].
    fn on_body(&mut self, _piece: &[u8], _left_bytes: usize) {}
    /// Called before the outcome that this answer causes.
    fn on_answer(&mut self, _answer: &Answer<'_>) -> Reply {
        Reply::Pass
    }
    /// Called once for each message that has an outcome, hidden ones too.
    fn on_outcome(&mut self, _sent: Sent, _outcome: Outcome) {}
    /// Every request is answered, and no transaction is open.
    fn on_idle(&mut self) {}
}

impl Tap for () {}

/// Implements `Tap` for a type that holds other taps. Each `$part` is one of them, or `None`.
macro_rules! compose {
    ([$($name:ident),+] $holder:ty, |$this:ident, $tap:ident| [$($part:expr),+]) => {
        impl<$($name: Tap),+> Tap for $holder {
            fn check(&mut self, request: &Request<'_>) -> Check {
                let ($this, mut check) = (self, Check::Pass);
                $(if let Some($tap) = $part { check = check.max($tap.check(request)); })+
                check
            }
            fn on_request(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
                let $this = self;
                $(if let Some($tap) = $part { $tap.on_request(request, edit); })+
            }
            fn on_wait(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
                let $this = self;
                $(if let Some($tap) = $part { $tap.on_wait(request, edit); })+
            }
            fn on_body(&mut self, piece: &[u8], left_bytes: usize) {
                let $this = self;
                $(if let Some($tap) = $part { $tap.on_body(piece, left_bytes); })+
            }
            fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
                let ($this, mut reply) = (self, Reply::Pass);
                $(if let Some($tap) = $part { reply = reply.or($tap.on_answer(answer)); })+
                reply
            }
            fn on_outcome(&mut self, sent: Sent, outcome: Outcome) {
                let $this = self;
                $(if let Some($tap) = $part { $tap.on_outcome(sent, outcome); })+
            }
            fn on_idle(&mut self) {
                let $this = self;
                $(if let Some($tap) = $part { $tap.on_idle(); })+
            }
        }
    };
}

compose!([A] &mut A, |this, tap| [Some(&mut **this)]);
compose!([A] Option<A>, |this, tap| [this.as_mut()]);
compose!([A, B](A, B), |this, tap| [Some(&mut this.0), Some(&mut this.1)]);
compose!([A, B, C](A, B, C), |this, tap| [Some(&mut this.0), Some(&mut this.1), Some(&mut this.2)]);

impl Reply {
    fn or(self, other: Self) -> Self {
        if matches!(self, Self::Pass) { other } else { self }
    }
}
