//! A relay and both its connections, without a runtime. Wakers are real, so a lost wake-up shows as a relay that does not move.

use crate::checks::commit_watch::Delivery;
use crate::connections::cancel::{Connecting, Delivering};
use crate::protocol::messages::{Parameters, each_message};
use crate::protocol::wire::encode_message;
use crate::relay::Signals;
use crate::relay::halt::{Halt, Until, Waited};
use crate::relay::pump::{MemberEnd, Relay};
use crate::relay::tap::Tap;
use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// The relay's end of a connection. The test plays the other end.
#[derive(Default)]
pub struct Socket {
    to_relay: Vec<u8>,
    from_relay: Vec<u8>,
    /// How many bytes each direction holds.
    capacity: usize,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Socket {
    /// Sends as much as fits, and returns that length.
    pub fn offer(&mut self, bytes: &[u8]) -> usize {
        let length = bytes.len().min(self.capacity - self.to_relay.len());
        self.to_relay.extend_from_slice(&bytes[..length]);
        self.reader.take_if(|_| length > 0).into_iter().for_each(Waker::wake);
        length
    }

    pub fn send(&mut self, bytes: &[u8]) {
        assert_eq!(self.offer(bytes), bytes.len());
    }

    pub fn take(&mut self, at_most: usize) -> Vec<u8> {
        let bytes: Vec<u8> = self.from_relay.drain(..at_most.min(self.from_relay.len())).collect();
        self.writer.take_if(|_| !bytes.is_empty()).into_iter().for_each(Waker::wake);
        bytes
    }

    /// Takes all bytes, and returns the types of their messages.
    pub fn kinds(&mut self) -> String {
        each_message(&self.take(usize::MAX)).map(|(kind, _)| char::from(kind)).collect()
    }

    pub fn close(&mut self) {
        self.is_closed = true;
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    pub fn is_empty(&self) -> bool {
        self.to_relay.is_empty() && self.from_relay.is_empty()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.to_relay.is_empty() && !self.is_closed {
            self.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let length = self.to_relay.len().min(buffer.remaining());
        buffer.put_slice(self.to_relay.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let length = bytes.len().min(self.capacity - self.from_relay.len());
        if length == 0 {
            self.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        self.from_relay.extend_from_slice(&bytes[..length]);
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

pub struct Bench {
    pub relay: Relay,
    pub signals: Arc<Signals>,
    pub client: Socket,
    pub member: Socket,
    pub unread: Vec<u8>,
    pub parameters: Parameters,
    /// Each cancel request that the relay has begun to forward. The test decides its outcome.
    pub cancels: RefCell<Vec<oneshot::Sender<Delivery>>>,
    woken: Arc<Woken>,
}

impl Bench {
    pub fn new() -> Self {
        Self::with_capacities(4 << 20, 4 << 20)
    }

    pub fn with_capacities(client: usize, member: usize) -> Self {
        let signals = Arc::new(Signals::default());
        Self {
            relay: Relay::new(signals.clone(), b""),
            signals,
            client: Socket { capacity: client, ..Socket::default() },
            member: Socket { capacity: member, ..Socket::default() },
            unread: Vec::new(),
            parameters: Parameters::default(),
            cancels: RefCell::default(),
            woken: Arc::default(),
        }
    }

    pub fn is_woken(&self) -> bool {
        self.woken.0.load(Ordering::SeqCst)
    }

    pub fn run_with(&mut self, until: Until, tap: &mut impl Tap) -> Option<Halt> {
        self.woken.0.store(false, Ordering::SeqCst);
        let Self { relay, client, member, unread, parameters, cancels, woken, .. } = self;
        let connect_for_cancel = || -> Connecting {
            let (outcome, delivery) = oneshot::channel();
            cancels.borrow_mut().push(outcome);
            let delivering: Delivering = Box::pin(async { delivery.await.unwrap() });
            Box::pin(std::future::ready(Some(delivering)))
        };
        let mut member = MemberEnd { stream: member, unread, parameters, connect_for_cancel: &connect_for_cancel };
        let waker = Waker::from(woken.clone());
        match relay.poll_run(&mut Context::from_waker(&waker), client, &mut member, until, tap) {
            Poll::Ready(halt) => Some(halt),
            Poll::Pending => None,
        }
    }

    pub fn run(&mut self, until: Until) -> Option<Halt> {
        self.run_with(until, &mut ())
    }

    /// Polls `wait_for_request` once.
    pub fn wait(&mut self) -> Poll<Waited> {
        let waker = Waker::from(self.woken.clone());
        std::pin::pin!(self.relay.wait_for_request(&mut self.client)).poll(&mut Context::from_waker(&waker))
    }

    /// The client sends these messages. Returns those that reach the member.
    pub fn ask(&mut self, kinds: &str, until: Until) -> String {
        self.client.send(&messages(kinds));
        assert_eq!(self.run(until), None);
        self.member.kinds()
    }

    /// The member sends these messages. Returns those that reach the client.
    pub fn answer(&mut self, kinds: &str, until: Until) -> (String, Option<Halt>) {
        self.member.send(&messages(kinds));
        let halt = self.run(until);
        (self.client.kinds(), halt)
    }
}

/// One message for each letter. `Z` has the status idle, and `z` is a ReadyForQuery inside a transaction.
pub fn messages(kinds: &str) -> Vec<u8> {
    let message = |kind| match kind {
        b'Z' => encode_message(b'Z', &[b"I"]),
        b'z' => encode_message(b'Z', &[b"T"]),
        b'C' => encode_message(b'C', &[b"INSERT 0 1\0"]),
        _ => encode_message(kind, &[]),
    };
    kinds.bytes().flat_map(message).collect()
}
