//! A pool that is not open yet. After a power failure LVM checks what it knows of a pool, which takes minutes where that is much; and a pool
//! that cannot be used is tried again by itself. Nobody waits for either, and nobody may take what is in it for lost meanwhile.

use crate::error_chain::chain;
use crate::host::config::Pool;
use async_trait::async_trait;
use pgstead_types::{Bytes, SnapshotId, Tick, VolumeId};
use pgstead_volumes::{
    BackedUp, Capability, Creation, DirDriver, Extension, Forking, Inventory, KeysSeen, Look, LvmDriver, NewSnapshot,
    NewVolume, Part, Removal, Removed, Snapshot, Snapshotted, Support, Usage, Volume, VolumeDriver, VolumeError,
    VolumeTags,
};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

const AGAIN: Duration = Duration::from_secs(10);
/// Whoever asks for something in the pool waits so long for it to open, which takes a second where all is well: other pools' members are
/// asked for in every pool.
const PATIENCE: Duration = Duration::from_secs(2);

/// Opens a pool as it is configured.
async fn open(pool: Pool) -> anyhow::Result<Arc<dyn VolumeDriver>> {
    Ok(match pool {
        Pool::Dir(dir) => Arc::new(DirDriver::open(dir)?),
        Pool::Lvm(lvm) => Arc::new(LvmDriver::open(lvm).await?),
    })
}

/// How far the last attempt to open it has come.
#[derive(Clone, Debug)]
enum Attempt {
    Begun { at: Tick },
    Ended { at: Tick, why: Option<String> },
}

/// The driver of a pool that is being opened, until it is and from then on. Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub struct LateDriver {
    name: String,
    pool: Pool,
    last: Arc<watch::Sender<Attempt>>,
    opened: Arc<OnceLock<Arc<dyn VolumeDriver>>>,
}

impl LateDriver {
    /// Begins to open it.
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
        tokio::spawn(async move {
            // One that panics has ended as well.
            let why = match tokio::spawn(opening).await {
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

    /// What comes of the attempt that is under way, or came of the last one; `None` when it takes longer than that.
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
        let outcome = self.outcome(PATIENCE).await;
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
impl VolumeDriver for LateDriver {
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
    async fn relieve(&self) -> Result<Option<String>, VolumeError> {
        self.driver().await?.relieve().await
    }
    async fn back_up(&self, to: &Path) -> Result<BackedUp, VolumeError> {
        self.driver().await?.back_up(to).await
    }
    async fn tend_keys(&self, headers: &Path) -> Result<KeysSeen, VolumeError> {
        self.driver().await?.tend_keys(headers).await
    }
    async fn usage(&self) -> Result<Usage, VolumeError> {
        self.driver().await?.usage().await
    }
    async fn look(&self) -> Result<Look, VolumeError> {
        self.driver().await?.look().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_volumes::DirConfig;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn nobody_waits_for_a_pool_that_takes_long_to_open() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pool");
        let pool = Pool::Dir(DirConfig::new(&path));
        let late = LateDriver::new("nvme", &pool);
        // It is checked for as long as nobody says that it is done.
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
        let late = LateDriver::begin("slow", pool);
        let Some(Err(why)) = late.outcome(Duration::from_secs(60)).await else { panic!("it was opened") };
        let said = late.usage().await.unwrap_err().to_string();
        assert!(said.contains(&why) && said.contains("slow"), "{said}");
    }
}
