//! Opens a pool in the background, and retries if that fails. After a power failure, LVM's check of a large thin pool takes minutes.
//! The daemon does not wait for that. Calls fail until the pool is open, so that no caller mistakes its volumes for lost.

use crate::error_chain::chain;
use crate::host::pool_config::Pool;
use crate::tasks;
use async_trait::async_trait;
use pgstead_types::{Bytes, SnapshotId, Tick, VolumeId};
use pgstead_volumes::{
    BackedUp, Capability, Creation, DirDriver, Extension, Forking, Inventory, KeyStatus, LvmDriver, NewSnapshot,
    NewVolume, Part, PoolReport, Removal, Removed, Snapshot, Snapshotted, Support, Usage, Volume, VolumeDriver,
    VolumeError, VolumeTags,
};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

const AGAIN: Duration = Duration::from_secs(10);
/// How long a call waits for the pool to open, which normally takes a second. It is short, because a search for a volume asks every pool.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens the configured driver of a pool.
async fn open(pool: Pool) -> anyhow::Result<Arc<dyn VolumeDriver>> {
    Ok(match pool {
        Pool::Dir(dir) => Arc::new(DirDriver::open(dir)?),
        Pool::Lvm(lvm) => Arc::new(LvmDriver::open(lvm).await?),
    })
}

/// The state of the last attempt to open the pool.
#[derive(Clone, Debug)]
enum Attempt {
    Begun { at: Tick },
    Ended { at: Tick, why: Option<String> },
}

/// A driver that opens its pool in the background, and then forwards all calls to the real driver. All clones share the pool.
#[derive(Clone, Debug)]
pub struct OpeningDriver {
    name: String,
    pool: Pool,
    last: Arc<watch::Sender<Attempt>>,
    opened: Arc<OnceLock<Arc<dyn VolumeDriver>>>,
}

impl OpeningDriver {
    /// Starts opening the pool in the background.
    pub fn begin(name: &str, pool: Pool) -> Self {
        let late = Self::new(name, &pool);
        late.attempt(open(pool));
        late
    }

    fn new(name: &str, pool: &Pool) -> Self {
        let last = Arc::new(watch::Sender::new(Attempt::Begun { at: Tick::now() }));
        Self { name: name.to_string(), pool: pool.clone(), last, opened: Arc::default() }
    }

    fn attempt(&self, opening: impl Future<Output = anyhow::Result<Arc<dyn VolumeDriver>>> + Send + 'static) {
        let late = self.clone();
        tasks::spawn(async move {
            // Open the pool in a nested task, so that a panic while opening counts as a failed attempt.
            let why = match tasks::spawn(opening).await {
                Ok(Ok(opened)) => {
                    tracing::info!(pool = %late.name, "the pool is open");
                    late.opened.get_or_init(|| opened);
                    None
                }
                Ok(Err(error)) => Some(chain(&*error)),
                Err(stopped) => Some(chain(&stopped)),
            };
            late.last.send_replace(Attempt::Ended { at: Tick::now(), why });
        });
    }

    /// Waits for the result of the current or last attempt to open the pool. Returns `None` after the timeout.
    pub async fn outcome(&self, patience: Duration) -> Option<Result<Arc<dyn VolumeDriver>, String>> {
        let mut last = self.last.subscribe();
        let ended = last.wait_for(|last| matches!(last, Attempt::Ended { .. }));
        let ended = tokio::time::timeout(patience, ended).await.ok()?.ok()?.clone();
        Some(match (self.opened.get(), ended) {
            (Some(opened), _) => Ok(Arc::clone(opened)),
            (None, Attempt::Ended { why: Some(why), .. }) => Err(why),
            (None, _) => Err("it was not opened".to_string()),
        })
    }

    async fn driver(&self) -> Result<&Arc<dyn VolumeDriver>, VolumeError> {
        if let Some(opened) = self.opened.get() {
            return Ok(opened);
        }
        let now = Tick::now();
        let begins = |last: &mut Attempt| match last {
            Attempt::Ended { at, .. } if now.since(*at) >= AGAIN => {
                *last = Attempt::Begun { at: now };
                true
            }
            _ => false,
        };
        if self.last.send_if_modified(begins) {
            self.attempt(open(self.pool.clone()));
        }
        let outcome = self.outcome(OPEN_TIMEOUT).await;
        let closed = || {
            let why = match (outcome, &*self.last.borrow()) {
                (Some(Err(why)), _) => why,
                (_, Attempt::Begun { at }) => format!(
                    "it is being opened ({} s so far); after a power failure LVM checks a pool first, which may \
                     take minutes",
                    Tick::now().since(*at).as_secs()
                ),
                (_, Attempt::Ended { why, .. }) => why.clone().unwrap_or_default(),
            };
            VolumeError::PoolClosed { pool: self.name.clone(), why }
        };
        self.opened.get().ok_or_else(closed)
    }
}

#[async_trait]
impl VolumeDriver for OpeningDriver {
    fn name(&self) -> &'static str {
        match self.pool {
            Pool::Dir(_) => "dir",
            Pool::Lvm(_) => "lvm",
        }
    }

    fn support(&self, what: Capability) -> Support {
        match (self.opened.get(), &self.pool) {
            (Some(opened), _) => opened.support(what),
            (None, Pool::Lvm(_)) => Support::Offered,
            (None, Pool::Dir(_)) => Support::Unsupported { why: "its pool is not open" },
        }
    }

    async fn create(&self, new: NewVolume) -> Result<Creation, VolumeError> {
        self.driver().await?.create(new).await
    }
    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        self.driver().await?.open(id).await
    }
    async fn list(&self) -> Result<Inventory, VolumeError> {
        self.driver().await?.list().await
    }
    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError> {
        self.driver().await?.remove(id, tags, how).await
    }
    async fn extend(&self, id: VolumeId, part: Part, to: Bytes) -> Result<Extension, VolumeError> {
        self.driver().await?.extend(id, part, to).await
    }
    async fn snapshot(&self, new: NewSnapshot) -> Result<Snapshotted, VolumeError> {
        self.driver().await?.snapshot(new).await
    }
    async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        self.driver().await?.finish_snapshot(id).await
    }
    async fn fork(&self, new: NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        self.driver().await?.fork(new, from).await
    }
    async fn finish_fork(&self, id: VolumeId) -> Result<Volume, VolumeError> {
        self.driver().await?.finish_fork(id).await
    }
    async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        self.driver().await?.snapshots().await
    }
    async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError> {
        self.driver().await?.remove_snapshot(id).await
    }
    async fn extend_pool(&self) -> Result<Option<String>, VolumeError> {
        self.driver().await?.extend_pool().await
    }
    async fn back_up(&self, to: &Path) -> Result<BackedUp, VolumeError> {
        self.driver().await?.back_up(to).await
    }
    async fn maintain_keys(&self, headers: &Path) -> Result<KeyStatus, VolumeError> {
        self.driver().await?.maintain_keys(headers).await
    }
    async fn usage(&self) -> Result<Usage, VolumeError> {
        self.driver().await?.usage().await
    }
    async fn report(&self) -> Result<PoolReport, VolumeError> {
        self.driver().await?.report().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_volumes::DirConfig;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn calls_fail_while_a_pool_is_still_opening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pool");
        let pool = Pool::Dir(DirConfig::new(&path));
        let late = OpeningDriver::new("nvme", &pool);
        // Simulate LVM's slow check of a thin pool after a power failure: the pool opens only when the test sends `done`.
        let (done, checked) = oneshot::channel::<()>();
        late.attempt(async move {
            checked.await?;
            open(pool).await
        });
        assert!(late.outcome(Duration::ZERO).await.is_none());
        let why = late.list().await.unwrap_err().to_string();
        assert!(why.contains("nvme") && why.contains("it is being opened"), "{why}");
        assert!(!path.exists(), "a second attempt was made beside the first");
        done.send(()).unwrap();
        assert!(matches!(late.outcome(Duration::from_secs(60)).await, Some(Ok(_))));
        assert!(late.list().await.unwrap().volumes.is_empty());
    }

    #[tokio::test]
    async fn a_pool_that_cannot_be_opened_says_why() {
        let pool = Pool::Dir(DirConfig::new("/proc/none"));
        let late = OpeningDriver::begin("slow", pool);
        let Some(Err(why)) = late.outcome(Duration::from_secs(60)).await else { panic!("it was opened") };
        let said = late.usage().await.unwrap_err().to_string();
        assert!(said.contains(&why) && said.contains("slow"), "{said}");
    }
}
