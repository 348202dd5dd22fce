//! The state that this node's tasks and routes share about images, and its part of the report and the metrics.

use super::jobs::Jobs;
use super::uploads::Uploads;
use crate::host::files::Layout;
use crate::runtimes::Runtimes;
use crate::tasks;
use pgstead_images::{Digest, Progress, Received, Store};
use pgstead_types::images::ContainersSeen;
use pgstead_types::record::Record;
use pgstead_types::{Finding, FindingCode, NodeId, Tick};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, RwLock, Semaphore, watch};

/// The layers that a node sends at once. Further nodes ask another node, so the number of senders multiplies in a large deployment.
const SENDS_MAX: usize = 4;

/// Clones share the state.
#[derive(Clone)]
pub struct Images(Arc<Shared>);

pub struct Shared {
    pub runtimes: Runtimes,
    pub jobs: Jobs,
    pub(super) directory: PathBuf,
    pub(super) uploads: Uploads,
    /// Work that adds an image reads it until the record has the image. The sweep writes it, and reads the record only then.
    pub(super) unrecorded: RwLock<()>,
    /// No sweep runs before this time.
    spared_until: Mutex<Option<Tick>>,
    pub(super) sends: Arc<Semaphore>,
    /// Wakes the task that fetches and sweeps.
    pub(super) look_again: Notify,
    /// Why each missing image has not arrived, by digest. It also signals each change of the store's roots.
    pub(super) failures: watch::Sender<BTreeMap<String, String>>,
    received_delta_bytes: AtomicU64,
    received_whole_bytes: AtomicU64,
}

impl Deref for Images {
    type Target = Shared;
    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Images {
    pub fn new(layout: &Layout, runtimes: Runtimes) -> Self {
        Self(Arc::new(Shared {
            runtimes,
            jobs: Jobs::default(),
            directory: layout.images(),
            uploads: Uploads::new(&layout.images()),
            unrecorded: RwLock::default(),
            spared_until: Mutex::default(),
            sends: Arc::new(Semaphore::new(SENDS_MAX)),
            look_again: Notify::new(),
            failures: watch::Sender::default(),
            received_delta_bytes: AtomicU64::new(0),
            received_whole_bytes: AtomicU64::new(0),
        }))
    }

    pub(super) fn store(&self) -> &Store {
        self.runtimes.store()
    }

    /// Keeps the layers that the record does not name for this long. `None` ends that.
    pub(super) fn spare_for(&self, time: Option<Duration>) {
        *self.spared_until.lock().unwrap_or_else(PoisonError::into_inner) = time.map(|time| Tick::now() + time);
    }

    pub(super) fn spared_for(&self) -> Duration {
        let until = *self.spared_until.lock().unwrap_or_else(PoisonError::into_inner);
        until.map_or(Duration::ZERO, |until| until.since(Tick::now()))
    }

    /// Appends a part to an upload. See [`Uploads::append`].
    pub async fn upload_part(&self, upload: &str, size_bytes: u64, offset: u64, data: Vec<u8>) -> anyhow::Result<u64> {
        let (images, upload) = (self.clone(), upload.to_string());
        let received = tasks::spawn_blocking(move || images.uploads.append(&upload, size_bytes, offset, &data));
        let received = received.await?;
        if offset == 0 {
            // The sweep removes the upload if it is abandoned.
            self.look_again.notify_one();
        }
        received
    }

    pub(super) fn note_roots_changed(&self) {
        self.failures.send_modify(|_| ());
    }

    /// Changes when an image has arrived, has failed to arrive, or was removed.
    pub fn watch_news(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.failures.subscribe()
    }

    pub async fn observe(&self) -> ContainersSeen {
        let refusal = self.runtimes.refusal().await;
        ContainersSeen {
            architecture: pgstead_images::host_architecture().to_string(),
            vms: if refusal.is_none() { Some(self.runtimes.check_vms().await) } else { None },
            refusal,
            images: self.store().roots().iter().map(Digest::to_string).collect(),
            failures: self.failures.borrow().clone(),
        }
    }

    pub fn findings(&self, record: &Record, node: NodeId) -> Vec<Finding> {
        let failures = self.failures.borrow();
        let failed = record.images.values().filter_map(|image| Some((&image.name, failures.get(&image.digest)?)));
        let text =
            |(name, why)| format!("this node cannot fetch image {name}, so no member can run from it here: {why}");
        failed.map(|failed| Finding::warning(FindingCode::ImageNotFetched, text(failed)).on_node(node)).collect()
    }

    pub(super) fn count_received(&self, received: Received) {
        let counter = if received.was_delta { &self.received_delta_bytes } else { &self.received_whole_bytes };
        counter.fetch_add(received.wire_bytes, Ordering::Relaxed);
    }

    /// In Prometheus' text format. A deployment without images has no series.
    pub fn metrics(&self, record: &Record, node: NodeId) -> String {
        let Some(node) = record.nodes.get(&node).filter(|_| !record.images.is_empty()) else { return String::new() };
        let name = "pgstead_image_received_bytes_total";
        let line = |form: &str, bytes: &AtomicU64| {
            format!("{name}{{node_name=\"{}\",form=\"{form}\"}} {}\n", node.name, bytes.load(Ordering::Relaxed))
        };
        format!(
            "# HELP {name} Bytes of image layers that this node has received from other nodes.\n# TYPE {name} counter\n"
        ) + &line("delta", &self.received_delta_bytes)
            + &line("whole", &self.received_whole_bytes)
    }
}

/// Ends the store's work on a blocking thread when the future that waits for it is dropped.
pub(super) struct CancelOnDrop(pub Progress);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
