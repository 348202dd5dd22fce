//! The form of a worker's stream of reports: one long request, with a line of JSON for each report and for each answer.
//!
//! A request for each report would cost the controller ten times as much as the report itself.

use axum::body::{Body, BodyDataStream};
use bytes::{Buf, Bytes};
use futures::StreamExt;
use pgstead_types::WallTime;
use pgstead_types::lease::LeaseGrant;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

pub const PATH: &str = "/internal/updates";

/// The first byte of a report's line says what the worker waits for.
pub const WANTS_NOTHING: u8 = b'-';
pub const WANTS_RECEIPT: u8 = b'?';
pub const WANTS_LEASE: u8 = b'L';

/// The limit of a report in a request of its own.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Says that the controller has the report with this sequence number. A refusal has no answer, and ends the stream.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    pub sequence: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<LeaseGrant>,
    /// Why the controller has no Raft quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_quorum: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub median_clock: Option<WallTime>,
}

/// A body that ends when all senders are dropped.
pub fn body_of(mut chunks: mpsc::Receiver<Bytes>) -> Body {
    let next = move |context: &mut std::task::Context<'_>| chunks.poll_recv(context).map(|chunk| chunk.map(Ok::<_, !>));
    Body::from_stream(futures::stream::poll_fn(next))
}

/// Cuts a body into lines. It keeps no buffer between two lines, because the controller has a thousand readers.
pub struct LineReader {
    chunks: BodyDataStream,
    rest: Bytes,
}

impl LineReader {
    pub fn new(body: Body) -> Self {
        Self { chunks: body.into_data_stream(), rest: Bytes::new() }
    }

    /// `None` if the body ends or breaks, or if the line is too long.
    pub async fn read(&mut self) -> Option<Vec<u8>> {
        let mut line = Vec::new();
        loop {
            let end = self.rest.iter().position(|byte| *byte == b'\n');
            let length = end.unwrap_or(self.rest.len());
            if line.len() + length > LINE_BYTES_MAX {
                return None;
            }
            line.extend_from_slice(&self.rest[..length]);
            if end.is_some() {
                self.rest.advance(length + 1);
                return Some(line);
            }
            self.rest = self.chunks.next().await?.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines_of(chunks: Vec<Bytes>) -> Vec<Vec<u8>> {
        let body = Body::from_stream(futures::stream::iter(chunks).map(Ok::<_, !>));
        let (mut reader, mut lines) = (LineReader::new(body), Vec::new());
        while let Some(line) = reader.read().await {
            lines.push(line);
        }
        lines
    }

    #[tokio::test]
    async fn the_lines_are_the_same_wherever_the_chunks_end() {
        let text = b"one\n\nthree\ncut";
        for size in 1..=text.len() {
            let lines = lines_of(text.chunks(size).map(Bytes::copy_from_slice).collect()).await;
            assert_eq!(lines, [b"one".to_vec(), Vec::new(), b"three".to_vec()], "{size}");
        }
    }

    #[tokio::test]
    async fn a_line_that_is_too_long_ends_the_stream() {
        let mut chunks = vec![Bytes::from(vec![b'x'; LINE_BYTES_MAX / 64]); 64];
        chunks.push(Bytes::from_static(b"x\nnext\n"));
        assert!(lines_of(chunks).await.is_empty());
    }
}
