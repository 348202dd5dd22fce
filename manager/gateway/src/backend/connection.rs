//! One Postgres backend, and the gateway's own requests to it.

use super::answer::{Answer, CallError, Collector};
use crate::connections::member_stream::MemberStream;
use crate::login::greeting::Greeting;
use crate::protocol::messages::{Parameters, TERMINATE};
use crate::protocol::startup::CancelKey;
use crate::routing_table::Target;
use pgstead_types::Epoch;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// A member that does not take the farewell within this time is dropped.
const CLOSE_DEADLINE: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 8 * 1024;

/// A logged-in connection.
pub struct Backend {
    pub stream: MemberStream,
    /// Bytes that were read from the member and not used yet. Every reader starts with them.
    pub unread: Vec<u8>,
    pub target: Target,
    /// The cluster's epoch at the login.
    pub epoch: Epoch,
    /// The member's cancel key. No client ever sees it.
    pub key: CancelKey,
    pub parameters: Parameters,
    /// The hash of the role's and the database's default settings. It is read only for a pooled session.
    pub defaults: i64,
    call: Option<Box<Call>>,
}

/// A request of the gateway that is under way. It lives in the backend, so that a dropped future loses no byte.
struct Call {
    request: Vec<u8>,
    written: usize,
    is_flushed: bool,
    collector: Collector,
}

impl Backend {
    /// Takes a connection whose member has sent `greeting`, up to its first ReadyForQuery.
    pub fn new(stream: MemberStream, mut unread: Vec<u8>, target: Target, epoch: Epoch, greeting: &Greeting) -> Self {
        unread.shrink_to_fit();
        let (key, parameters) = (greeting.key.clone(), greeting.parameters.clone());
        Self { stream, unread, target, epoch, key, parameters, defaults: 0, call: None }
    }

    /// Sends the gateway's own messages, and reads up to the `readies`-th ReadyForQuery. No other request may be under way.
    /// After [`CallError::Slow`], or if the future is dropped, only [`Self::finish_call`] and closing are allowed.
    pub async fn call(&mut self, request: &[u8], readies: usize, deadline: Duration) -> Result<Answer, CallError> {
        if self.is_calling() {
            return Err(CallError::Protocol("an earlier request of the gateway has no answer yet"));
        }
        let collector = Collector::new(readies);
        self.call = Some(Box::new(Call { request: request.to_vec(), written: 0, is_flushed: false, collector }));
        self.finish_call(deadline).await
    }

    /// Whether a call is unfinished or has broken the connection. No client's message may be sent then.
    pub fn is_calling(&self) -> bool {
        self.call.is_some()
    }

    /// Waits for the rest of an unfinished call, and returns its whole answer.
    pub async fn finish_call(&mut self, deadline: Duration) -> Result<Answer, CallError> {
        let answered = std::future::poll_fn(|context| self.poll_call(context));
        tokio::time::timeout(deadline, answered).await.map_err(|_| CallError::Slow)??;
        self.unread.shrink_to_fit();
        self.call.take().map_or_else(|| Ok(Answer::default()), |call| call.collector.finish())
    }

    /// Reads while it writes, because a member with a full send buffer reads no more of a long request.
    fn poll_call(&mut self, context: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        let Self { stream, unread, parameters, call: Some(call), .. } = self else { return Poll::Ready(Ok(())) };
        let written = call.poll_write(stream, context);
        loop {
            let taken = call.collector.feed(unread, parameters)?;
            unread.drain(..taken);
            if call.collector.is_complete() {
                return written.map_err(|_| CallError::Lost(None));
            }
            // After a failed write, the member's reason is still there to be read.
            let mut bytes = [MaybeUninit::uninit(); READ_BYTES];
            let mut buffer = ReadBuf::uninit(&mut bytes);
            if ready!(Pin::new(&mut *stream).poll_read(context, &mut buffer)).is_err() || buffer.filled().is_empty() {
                return Poll::Ready(Err(CallError::Lost(None)));
            }
            unread.extend(buffer.filled());
        }
    }

    /// Ends an idle backend, and waits until Postgres has freed its connection slot. It returns within a second.
    pub async fn close(mut self) {
        let is_idle = !self.is_calling();
        let farewell = async {
            if is_idle {
                self.stream.write_all(TERMINATE).await?;
            }
            self.stream.shutdown().await?;
            let mut bytes = [0; 256];
            while is_idle && self.stream.read(&mut bytes).await? > 0 {}
            std::io::Result::Ok(())
        };
        let _ = tokio::time::timeout(CLOSE_DEADLINE, farewell).await;
    }
}

impl Call {
    fn poll_write(&mut self, stream: &mut MemberStream, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        while self.written < self.request.len() {
            match ready!(Pin::new(&mut *stream).poll_write(context, &self.request[self.written..]))? {
                0 => return Poll::Ready(Err(std::io::ErrorKind::WriteZero.into())),
                length => self.written += length,
            }
        }
        if !self.is_flushed {
            ready!(Pin::new(stream).poll_flush(context))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}
