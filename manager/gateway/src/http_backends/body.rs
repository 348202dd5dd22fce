//! The body of a message that the gateway sends: bytes that it has read already, followed by the rest of a stream.

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};

pub struct Outgoing {
    pub read: Bytes,
    pub rest: Option<Incoming>,
}

pub fn full(bytes: impl Into<Bytes>) -> Outgoing {
    Outgoing { read: bytes.into(), rest: None }
}

impl From<Incoming> for Outgoing {
    fn from(stream: Incoming) -> Self {
        Self { read: Bytes::new(), rest: Some(stream) }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        if !self.read.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.read)))));
        }
        self.rest.as_mut().map_or(Poll::Ready(None), |rest| Pin::new(rest).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.read.is_empty() && self.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        rest.map_or_else(SizeHint::new, |rest| SizeHint::with_exact(rest.saturating_add(self.read.len() as u64)))
    }
}
