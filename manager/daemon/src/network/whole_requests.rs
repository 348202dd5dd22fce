//! Sends the head of an HTTP/2 request in one write with its body. hyper flushes the head first, so each Raft message would take two TLS
//! records and two packets, and wake the other node twice.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The length of a frame's header, the type `HEADERS`, and the flag `END_HEADERS` without `END_STREAM` (RFC 9113, 4.1 and 6.2).
const FRAME_HEADER: usize = 9;
const HEADERS: u8 = 1;
const BODY_FOLLOWS: u8 = 4;

/// Holds a head back until the next write, which is its body or its cancellation.
pub struct WholeRequests<T> {
    io: T,
    /// `None` if nothing is ever held.
    held: Option<Vec<u8>>,
}

impl<T> WholeRequests<T> {
    /// Only for requests whose body is text and is complete from the start. Text never looks like a frame.
    pub fn joining(io: T) -> Self {
        Self { io, held: Some(Vec::new()) }
    }
    pub fn passing(io: T) -> Self {
        Self { io, held: None }
    }
}

/// Whether the bytes are exactly one frame, with the head of a request that has a body.
fn is_lone_head(bytes: &[u8]) -> bool {
    matches!(bytes, [0, high, low, HEADERS, BODY_FOLLOWS, ..]
        if bytes.len() == FRAME_HEADER + usize::from(u16::from_be_bytes([*high, *low])))
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WholeRequests<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { io, held } = self.get_mut();
        if let Some(held) = held {
            if let [head] = parts
                && held.is_empty()
                && is_lone_head(head)
            {
                held.extend_from_slice(head);
                return Poll::Ready(Ok(head.len()));
            }
            while !held.is_empty() {
                let all: Vec<IoSlice<'_>> = [IoSlice::new(held)].into_iter().chain(parts.iter().copied()).collect();
                let written = ready!(Pin::new(&mut *io).poll_write_vectored(context, &all))?;
                let own = written.min(held.len());
                held.drain(..own);
                if written > own || written == 0 {
                    return Poll::Ready(Ok(written - own));
                }
            }
        }
        Pin::new(io).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WholeRequests<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const HEAD: &[u8] = &[0, 0, 2, HEADERS, BODY_FOLLOWS, 0, 0, 0, 1, 0x83, 0x87];
    const WITHOUT_BODY: &[u8] = &[0, 0, 2, HEADERS, 5, 0, 0, 0, 3, 0x82, 0x87];

    #[tokio::test]
    async fn only_a_head_whose_body_follows_waits() {
        let mut line = WholeRequests::joining(Vec::<u8>::new());
        line.write_all(HEAD).await.unwrap();
        line.flush().await.unwrap();
        assert!(line.io.is_empty());
        line.write_all(b"body").await.unwrap();
        line.write_all(WITHOUT_BODY).await.unwrap();
        assert_eq!(line.io, [HEAD, b"body".as_slice(), WITHOUT_BODY].concat());
    }

    #[tokio::test]
    async fn short_writes_keep_the_order_of_the_bytes() {
        let pieces = [HEAD, HEAD, b"one".as_slice(), HEAD, b"another".as_slice()];
        for room in 1..30 {
            let ((near, mut far), mut arrived) = (tokio::io::duplex(room), Vec::new());
            let write = async move {
                let mut line = WholeRequests::joining(near);
                for piece in pieces {
                    line.write_all(piece).await.unwrap();
                }
            };
            tokio::join!(write, far.read_to_end(&mut arrived)).1.unwrap();
            assert_eq!(arrived, pieces.concat());
        }
    }
}
