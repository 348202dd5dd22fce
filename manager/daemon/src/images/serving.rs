//! Sends a layer to another node.

use super::handle::Images;
use crate::error_chain::chain;
use crate::tasks;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use pgstead_images::{Digest, SendError};
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::time::Duration;
use tokio::sync::mpsc;

pub const PATH: &str = "/internal/image-layer";

/// A receiver that takes nothing for this long loses its turn.
const STALL_MAX: Duration = Duration::from_secs(60);
const QUEUED_PIECES_MAX: usize = 4;

/// The answer is 404 without the layer, and 429 while the node sends too many. A stream that ends early is a failure.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LayerRequest {
    pub layer: Digest,
    /// A layer that the receiver has, for a delta.
    pub base: Option<Digest>,
}

impl Images {
    pub fn serve(&self, LayerRequest { layer, base }: LayerRequest) -> Response {
        if !self.store().has_layer(layer) {
            return StatusCode::NOT_FOUND.into_response();
        }
        let Ok(turn) = self.sends.clone().try_acquire_owned() else {
            return StatusCode::TOO_MANY_REQUESTS.into_response();
        };
        let (images, (writer, mut written)) = (self.clone(), mpsc::channel(1));
        tasks::spawn_blocking(move || {
            let _turn = turn;
            if let Err(SendError::Store(error)) = images.store().send_layer(layer, base, Pieces(writer)) {
                tracing::warn!(error = chain(&error), "cannot send a layer of an image");
            }
            // The store removes a layer that it finds damaged, and this node then fetches it again.
            if [layer].into_iter().chain(base).any(|used| !images.store().has_layer(used)) {
                images.look_again.notify_one();
            }
        });
        let (queue, mut body) = mpsc::channel::<Bytes>(QUEUED_PIECES_MAX);
        tasks::spawn(async move {
            while let Some(piece) = written.recv().await
                && queue.send_timeout(piece, STALL_MAX).await.is_ok()
            {}
        });
        let body = futures::stream::poll_fn(move |context| body.poll_recv(context).map(|next| next.map(Ok::<_, !>)));
        Response::new(Body::from_stream(body))
    }
}

struct Pieces(mpsc::Sender<Bytes>);

impl Write for Pieces {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(piece)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
