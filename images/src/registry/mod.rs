//! Pulls an image from a registry, as the OCI distribution specification describes it.
//! The network is read on the async runtime. Hashing, parsing and decompression run on its blocking threads.

mod challenge;
mod client;
mod error;

pub use client::{Deadlines, Login};
pub use error::PullError;

use crate::contents::{Contents, Layer};
use crate::digest::Digest;
use crate::ingest::{Blob, LayerError, ingest_blob};
use crate::limits::INDEX_DEPTH_MAX;
use crate::manifest::{self, Config, Manifest, ManifestError, Step, calc_room_bytes};
use crate::progress::Progress;
use crate::reference::Reference;
use crate::store::{Store, StoreError};
use crate::stored_layer::find_intact;
use client::Client;
use std::io::{self, Cursor, Read};
use tokio::sync::mpsc;

/// The download may be this many pieces ahead of the disk.
const QUEUED_PIECES_MAX: usize = 16;

/// Stores the layers of the image for this architecture. Layers that the store has are checked instead of fetched.
///
/// Dropping the future ends the pull. Complete layers stay until the next [`Store::retain`].
pub async fn pull(
    store: &Store,
    reference: &Reference,
    login: Option<&Login>,
    tls: rustls::ClientConfig,
    progress: &Progress,
) -> Result<Contents, PullError> {
    pull_with_deadlines(store, reference, login, tls, progress, Deadlines::default()).await
}

pub async fn pull_with_deadlines(
    store: &Store,
    reference: &Reference,
    login: Option<&Login>,
    tls: rustls::ClientConfig,
    progress: &Progress,
    deadlines: Deadlines,
) -> Result<Contents, PullError> {
    let _hold = store.hold();
    let mut client = Client::new(reference, login, tls, deadlines)?;
    tokio::select! {
        biased;
        () = progress.cancelled() => Err(StoreError::Cancelled.into()),
        contents = pull_image(store, &mut client, reference, progress) => contents,
    }
}

async fn pull_image(
    store: &Store,
    client: &mut Client<'_>,
    reference: &Reference,
    progress: &Progress,
) -> Result<Contents, PullError> {
    let (digest, manifest) = resolve(client, reference).await?;
    let expected = manifest.config;
    let json = client.get("blobs", &expected.to_string()).await?.read_document().await?;
    let config =
        run_blocking(move || manifest::check_digest(expected, &json).and_then(|()| Config::read(&json))).await??;
    let blobs = config.blobs(&manifest)?;
    progress.add_total(blobs.iter().map(|blob| blob.bytes).sum());

    let mut layers = Vec::new();
    for blob in blobs {
        let shared = (store.clone(), progress.clone());
        let layer = match run_blocking(move || find_intact(&shared.0, blob.diff_id, &shared.1)).await?? {
            Some(bytes) => {
                progress.add_done(blob.bytes);
                Layer { diff_id: blob.diff_id, bytes }
            }
            None => fetch_layer(store, client, blob, &layers, progress).await?,
        };
        layers.push(layer);
    }
    Ok(config.into_contents(digest, layers)?)
}

/// Only the first request names the tag, so a tag that moves meanwhile cannot mix two images.
async fn resolve(client: &mut Client<'_>, reference: &Reference) -> Result<(Digest, Manifest), PullError> {
    let mut expected = reference.digest();
    for _ in 0..INDEX_DEPTH_MAX {
        let name = expected.map_or_else(|| reference.tag().unwrap_or_default().to_owned(), |digest| digest.to_string());
        let json = client.get("manifests", &name).await?.read_document().await?;
        let read = move || -> Result<_, ManifestError> {
            expected.map_or(Ok(()), |expected| manifest::check_digest(expected, &json))?;
            Ok((Digest::of(&json), manifest::read_document(&json)?))
        };
        match run_blocking(read).await?? {
            (_, Step::Follow(next)) => expected = Some(next),
            (digest, Step::Image(manifest)) => return Ok((digest, manifest)),
        }
    }
    Err(ManifestError::TooDeep.into())
}

async fn fetch_layer(
    store: &Store,
    client: &mut Client<'_>,
    blob: Blob,
    lower: &[Layer],
    progress: &Progress,
) -> Result<Layer, PullError> {
    let mut body = client.get("blobs", &blob.digest.unwrap_or(blob.diff_id).to_string()).await?;
    let (sender, pieces) = mpsc::channel(QUEUED_PIECES_MAX);
    let (store, progress, room_bytes) = (store.clone(), progress.clone(), calc_room_bytes(lower));
    // The thread has its own hold, because it outlives this future if that is dropped.
    let hold = store.hold();
    let ingested = run_blocking(move || {
        let _hold = hold;
        ingest_blob(&store, blob, Download { pieces, current: Cursor::default() }, room_bytes, &progress)
    });
    let downloaded = async move {
        loop {
            let piece = tokio::select! {
                piece = body.next_piece() => piece?,
                () = sender.closed() => None,
            };
            let Some(piece) = piece else { return Ok::<_, PullError>(()) };
            // A closed channel means that the layer was refused. The thread's result gives the reason.
            let _ = sender.send(piece).await;
        }
    };
    match tokio::join!(downloaded, ingested) {
        (_, Ok(Ok(layer))) => Ok(layer),
        // The thread saw only that the data ended early.
        (Err(error), _) => Err(error),
        (_, Err(error) | Ok(Err(LayerError::Store(error)))) => Err(error.into()),
        (_, Ok(Err(source))) => Err(PullError::Layer { number: lower.len() + 1, source }),
    }
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(_) => StoreError::Cancelled,
    })
}

/// The body of a response, for a blocking thread. No piece is empty.
struct Download {
    pieces: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.pieces.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}
