//! The one poll function that moves a session's bytes. Both directions move independently, so a full one never blocks the other.
//! It looks at the signals before each step, so no byte from a deposed leader is forwarded or even inspected.

use super::byte_rate::Meter;
use super::cancelling::Cancelling;
use super::flow::Flow;
use super::halt::{Halt, Until, Violation, Waited};
use super::tap::{Request, Tap};
use crate::backend::Backend;
use crate::connections::cancel::{self, Connecting};
use crate::connections::signals::Signals;
use crate::protocol::buffer;
use crate::protocol::messages::Parameters;
use crate::protocol::wire::encode_message;
use pgstead_types::Tick;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

/// The timeout for the last bytes to a peer, which may be frozen.
pub const CLOSE_DEADLINE: Duration = Duration::from_secs(1);

/// A connection to a client or a member.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// The parts of a backend that a relay uses.
pub(super) struct MemberEnd<'a, M> {
    pub stream: &'a mut M,
    pub unread: &'a mut Vec<u8>,
    pub parameters: &'a mut Parameters,
    pub connect_for_cancel: &'a dyn Fn() -> Connecting,
}

/// One for a session's whole life. Its backend may be replaced, or used for other requests, whenever [`Relay::is_safe`].
/// All its futures may be dropped at any time.
pub struct Relay {
    flow: Flow,
    meter: Meter,
    signals: Arc<Signals>,
    /// The waker that `signals` has.
    waker: Option<Waker>,
    cancelling: Option<Box<Cancelling>>,
    /// Written, but perhaps still in the TLS layer.
    is_client_unflushed: bool,
    is_member_unflushed: bool,
    /// No poll has happened since the session did something else.
    is_resuming: bool,
    /// Why nothing may be relayed any more.
    ended: Option<Halt>,
}

/// An ErrorResponse that fails a request, but not its session.
pub fn error(code: &str, message: &str) -> Vec<u8> {
    let message = message.replace('\0', "");
    encode_message(b'E', &[b"SERROR\0VERROR\0C", code.as_bytes(), b"\0M", message.as_bytes(), b"\0\0"])
}

impl Relay {
    /// Starts at a safe point, after the login. `early` came from the client before.
    pub fn new(signals: Arc<Signals>, early: &[u8]) -> Self {
        let mut flow = Flow::default();
        flow.from_client.extend_from_slice(early);
        Self {
            flow,
            meter: Meter::default(),
            signals,
            waker: None,
            cancelling: None,
            is_client_unflushed: false,
            is_member_unflushed: false,
            is_resuming: false,
            ended: None,
        }
    }

    /// The client's own notifications get this process id.
    pub fn set_client_pid(&mut self, pid: u32) {
        self.flow.client_pid = pid;
    }

    pub fn client_pid(&self) -> u32 {
        self.flow.client_pid
    }

    /// Counts this session's bytes for its cluster, and holds it to the cluster's byte rate.
    pub fn set_meter(&mut self, meter: Meter) {
        self.meter = meter;
    }

    /// Every request is answered, no transaction is open, and no cancel request can hit the backend.
    pub fn is_safe(&self) -> bool {
        self.flow.is_safe() && !self.is_member_unflushed && self.ended.is_none()
    }

    /// Nothing runs and no transaction is open. Unlike a safe point, this ignores cancel requests.
    pub fn is_idle(&self) -> bool {
        self.flow.watch.is_idle()
    }

    /// The client has been given whole messages only, and no part of another.
    pub fn is_between_messages(&self) -> bool {
        self.flow.is_between_messages()
    }

    /// Counts the messages to all of the session's backends, hidden ones too.
    pub fn messages_forwarded(&self) -> u64 {
        self.flow.messages_forwarded()
    }

    /// When the first message of the open transaction was sent.
    pub fn transaction_began(&self) -> Option<Tick> {
        self.flow.transaction_began()
    }

    /// The client's next message, which has not been sent.
    pub fn held_request(&self) -> Option<Request<'_>> {
        self.flow.held_request()
    }

    pub fn has_request(&self) -> bool {
        self.held_request().is_some()
    }

    /// The client has said Terminate, and the backend has got every message before it.
    pub fn is_at_terminate(&self) -> bool {
        self.flow.is_at_terminate()
    }

    /// All bytes of the client that have been read and not sent. The last message may be incomplete.
    pub fn held_bytes(&self) -> &[u8] {
        &self.flow.from_client
    }

    /// With `true`, a run fails with [`Violation::OutOfStep`] once the relay can no longer tell where a transaction starts.
    pub fn need_safe_points(&mut self, needs: bool) {
        self.flow.needs_safe_points = needs;
    }

    /// Lets the held request start a transaction in the next run.
    pub fn admit(&mut self) {
        self.flow.is_admitted = self.has_request();
    }

    /// Keeps the first request of the next run and holds back its answer, so that a tap can ask for a replay.
    pub fn record(&mut self) {
        self.flow.record();
    }

    /// Fails the held request with this ErrorResponse, and drops it up to its Sync. Only a safe point has a held request.
    pub fn refuse_request(&mut self, error: &[u8]) {
        self.flow.refuse_request(error);
    }

    /// Queues whole messages for the client. Call it only at a safe point, or when the session ends.
    pub fn say(&mut self, messages: &[u8]) {
        self.flow.to_client.extend_from_slice(messages);
    }

    /// Writes everything that is queued for the client.
    pub async fn flush(&mut self, client: &mut impl Stream) -> io::Result<()> {
        poll_fn(|context| poll_write(context, client, &mut self.flow.to_client, &mut self.is_client_unflushed)).await
    }

    /// Writes the bytes that were cleared before the relay stopped, so that a final error can follow them.
    pub async fn write_passed(&mut self, client: &mut impl Stream) {
        let _ = tokio::time::timeout(CLOSE_DEADLINE, self.flush(client)).await;
    }

    /// Relays between the client and this backend, and forwards the client's cancel requests to it.
    pub async fn run(
        &mut self,
        client: &mut impl Stream,
        backend: &mut Backend,
        until: Until,
        tap: &mut impl Tap,
    ) -> Halt {
        if backend.is_calling() {
            return Halt::Protocol(Violation::OutOfStep);
        }
        (self.is_resuming, self.flow.backend_pid) = (true, backend.key.pid);
        poll_fn(|context| {
            let Backend { stream, unread, parameters, target, key, .. } = &mut *backend;
            let connect_for_cancel = || cancel::connect(target.member.clone(), key.clone());
            let mut member = MemberEnd { stream, unread, parameters, connect_for_cancel: &connect_for_cancel };
            self.poll_run(context, client, &mut member, until, tap)
        })
        .await
    }

    /// Waits at a safe point until the client has sent a request.
    pub async fn wait_for_request(&mut self, client: &mut impl Stream) -> Waited {
        self.is_resuming = true;
        poll_fn(|context| self.poll_wait(context, client, Some(Waited::Request))).await
    }

    /// Looks after the client at a safe point, while the session waits for something else. It never returns `Waited::Request`.
    pub async fn hold(&mut self, client: &mut impl Stream) -> Waited {
        self.is_resuming = true;
        poll_fn(|context| self.poll_wait(context, client, None)).await
    }

    pub(super) fn poll_run<M: Stream>(
        &mut self,
        context: &mut Context<'_>,
        client: &mut impl Stream,
        member: &mut MemberEnd<'_, M>,
        until: Until,
        tap: &mut impl Tap,
    ) -> Poll<Halt> {
        if let Some(ended) = &self.ended {
            return Poll::Ready(ended.clone());
        }
        self.begin_poll(context, client);
        let halt = self.pump(context, client, member, until, tap).err();
        match &halt {
            Some(Halt::Withheld(_) | Halt::Protocol(_)) => self.ended = halt.clone(),
            Some(Halt::ClientLeft) => self.cancelling = None,
            _ => {}
        }
        if halt.is_some() {
            self.flow.end_admission();
        } else if self.flow.is_safe() {
            buffer::shrink(&mut self.flow.from_client);
        }
        buffer::give_back(member.unread);
        self.end_poll();
        halt.map_or(Poll::Pending, Poll::Ready)
    }

    /// Moves bytes until there is a reason to halt, or until both connections must be waited for.
    fn pump<M: Stream>(
        &mut self,
        context: &mut Context<'_>,
        client: &mut impl Stream,
        member: &mut MemberEnd<'_, M>,
        until: Until,
        tap: &mut impl Tap,
    ) -> Result<(), Halt> {
        // A connection that had nothing to read wakes this task, so it is not asked again.
        let (mut may_read_client, mut may_read_member) = (true, true);
        loop {
            if !self.signals.peek().is_empty() {
                return Err(Halt::Signal);
            }
            let has_cancel = self.signals.has_cancel();
            if has_cancel && until != Until::Signal {
                self.read_cancelled_request(context, client);
            }
            if self.cancelling.is_some() || has_cancel {
                self.step_cancels(context, member, has_cancel);
            }
            self.flow.pass_answers(member.unread, member.parameters, tap)?;
            self.flow.pass_requests(until, tap)?;

            let flow = &mut self.flow;
            let (for_client, for_member) = (flow.to_client.len(), flow.to_member.len());
            // After a failed write, the member's last messages may still have to reach the client.
            let to_member = poll_write(context, member.stream, &mut flow.to_member, &mut self.is_member_unflushed);
            let is_member_written = matches!(to_member, Poll::Ready(Ok(())));
            let is_client_written =
                match poll_write(context, client, &mut flow.to_client, &mut self.is_client_unflushed) {
                    Poll::Ready(Err(_)) => return Err(Halt::ClientLeft),
                    written => written.is_ready(),
                };
            if is_member_written
                && is_client_written
                && let Some(halt) = flow.take_halt(until)
            {
                return Err(halt);
            }
            if is_member_written && flow.has_client_left() && (is_client_written || flow.has_client_closed) {
                return Err(Halt::ClientLeft);
            }

            // A write may have made way for a message that waits.
            let may_pass_answer = flow.to_client.len() < for_client && !member.unread.is_empty();
            let mut has_moved = may_pass_answer || (flow.to_member.len() < for_member && !flow.from_client.is_empty());
            // A cancel request depends on the member's answers, so they are not delayed while one is under way.
            let is_paused = self.cancelling.is_none() && self.meter.is_paused(context);
            if !is_paused && may_read_member && is_client_written && !may_pass_answer {
                match poll_read(context, member.stream, member.unread) {
                    Poll::Ready(0) => return Err(Halt::MemberLost { last_words: None }),
                    Poll::Ready(length) => {
                        self.meter.on_read(length);
                        has_moved = true;
                    }
                    Poll::Pending => may_read_member = false,
                }
            }
            if !is_paused && may_read_client && is_member_written && flow.wants_client_bytes() {
                may_read_client = self.read_client(context, client).is_ready();
                has_moved |= may_read_client;
            }
            if !has_moved {
                return Ok(());
            }
        }
    }

    fn step_cancels<M>(&mut self, context: &mut Context<'_>, member: &MemberEnd<'_, M>, has_cancel: bool) {
        // A request that is being taken back is cancelled once it is held again.
        let takes = has_cancel && !self.flow.is_taking_back();
        let mut receipts = if takes { self.signals.take_cancels() } else { Vec::new() };
        match &mut self.cancelling {
            Some(cancelling) => cancelling.add_waiting(std::mem::take(&mut receipts)),
            None if !receipts.is_empty() && self.flow.is_safe() => return self.cancel_held_request(),
            None => {}
        }
        loop {
            if let Some(cancelling) = &mut self.cancelling {
                let Poll::Ready(waiting) = cancelling.poll(context, &mut self.flow.watch) else { return };
                (self.cancelling, receipts) = (None, waiting);
            }
            if receipts.is_empty() || self.flow.watch.is_answered() {
                return;
            }
            self.flow.release_recording();
            self.flow.watch.on_member(member.parameters);
            let (connecting, receipts) = ((member.connect_for_cancel)(), std::mem::take(&mut receipts));
            self.cancelling = Some(Box::new(Cancelling::begin(connecting, receipts, &mut self.flow.watch)));
        }
    }

    fn cancel_held_request(&mut self) {
        self.flow.refuse_request(&error("57014", "canceling statement due to user request"));
    }

    /// `at_request` is the result when a request is held.
    pub(super) fn poll_wait(
        &mut self,
        context: &mut Context<'_>,
        client: &mut impl Stream,
        at_request: Option<Waited>,
    ) -> Poll<Waited> {
        self.begin_poll(context, client);
        let waited = self.attend(context, client, at_request);
        if waited.is_pending() {
            buffer::shrink(&mut self.flow.from_client);
        }
        self.end_poll();
        waited
    }

    fn attend(
        &mut self,
        context: &mut Context<'_>,
        client: &mut impl Stream,
        at_request: Option<Waited>,
    ) -> Poll<Waited> {
        loop {
            if !self.signals.peek().is_empty() {
                return Poll::Ready(Waited::Signal);
            }
            let has_cancel = self.signals.has_cancel();
            if has_cancel {
                self.read_cancelled_request(context, client);
            }
            if let Err(why) = self.flow.drop_requests() {
                return Poll::Ready(Waited::Protocol(why));
            }
            if has_cancel && self.is_safe() && !self.signals.take_cancels().is_empty() && self.has_request() {
                self.cancel_held_request();
                return Poll::Ready(Waited::Cancelled);
            }
            if ready!(poll_write(context, client, &mut self.flow.to_client, &mut self.is_client_unflushed)).is_err() {
                return Poll::Ready(Waited::ClientLeft);
            }
            if let Some(waited) = at_request.filter(|_| self.has_request()) {
                return Poll::Ready(waited);
            }
            if self.flow.has_client_closed || self.flow.has_client_left() {
                return Poll::Ready(Waited::ClientLeft);
            }
            if !self.flow.wants_client_bytes() {
                return Poll::Pending;
            }
            ready!(self.read_client(context, client));
        }
    }

    fn begin_poll(&mut self, context: &mut Context<'_>, client: &mut impl Stream) {
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            self.signals.register(self.waker.insert(context.waker().clone()));
        }
        // A cancel request from a pause is meant for the request that waits in the socket.
        if std::mem::take(&mut self.is_resuming) && self.signals.has_cancel() {
            self.read_cancelled_request(context, client);
        }
    }

    /// A request and its cancel can both arrive before this task runs. The request would then be held, and its cancel lost.
    fn read_cancelled_request(&mut self, context: &mut Context<'_>, client: &mut impl Stream) {
        if self.flow.wants_client_bytes() {
            let _ = self.read_client(context, client);
        }
    }

    fn end_poll(&mut self) {
        for buffer in [&mut self.flow.from_client, &mut self.flow.to_client, &mut self.flow.to_member] {
            buffer::give_back(buffer);
        }
    }

    fn read_client(&mut self, context: &mut Context<'_>, client: &mut impl Stream) -> Poll<()> {
        let length = ready!(poll_read(context, client, &mut self.flow.from_client));
        self.flow.has_client_closed = length == 0;
        self.meter.on_read(length);
        Poll::Ready(())
    }
}

/// Appends to `bytes`. Returns 0 for a closed or broken connection; the reason does not matter.
fn poll_read(context: &mut Context<'_>, stream: &mut impl Stream, bytes: &mut Vec<u8>) -> Poll<usize> {
    buffer::make_room(bytes);
    pin!(stream.read_buf(bytes)).poll(context).map(|read| read.unwrap_or(0))
}

/// Ready when all of `bytes` are written and flushed.
fn poll_write(
    context: &mut Context<'_>,
    stream: &mut impl Stream,
    bytes: &mut Vec<u8>,
    is_unflushed: &mut bool,
) -> Poll<io::Result<()>> {
    while !bytes.is_empty() {
        let length = ready!(Pin::new(&mut *stream).poll_write(context, bytes))?;
        if length == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        bytes.drain(..length);
        *is_unflushed = true;
    }
    if *is_unflushed {
        ready!(Pin::new(stream).poll_flush(context))?;
        *is_unflushed = false;
    }
    Poll::Ready(Ok(()))
}
