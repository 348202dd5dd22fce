//! The store's directory: `layers/<diff_id>.tar.zst`, `roots/<image>/` and `tmp/`.
//! All work happens in `tmp/`. A name appears in the other two by a rename, after its contents are durable.

use crate::digest::Digest;
use crate::progress::Progress;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) const LAYERS: &str = "layers";
pub(crate) const ROOTS: &str = "roots";
pub(crate) const LAYER_SUFFIX: &str = ".tar.zst";
const TEMPORARY: &str = "tmp";

/// A thread that waits for another thread's work notices a cancel after this time.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("layer {0} is not on this node; fetch it first")]
    MissingLayer(Digest),
    #[error("this node's copy of layer {0} was damaged and has been removed; fetch it again")]
    DamagedLayer(Digest),
    #[error("the operation was cancelled")]
    Cancelled,
}

pub(crate) fn cannot(action: &'static str, path: &Path) -> impl Fn(io::Error) -> StoreError {
    move |source| StoreError::Io { action, path: path.to_path_buf(), source }
}

/// The images of one node. Open a directory once and clone the value: clones share holds and locks.
#[derive(Debug, Clone)]
pub struct Store(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    directory: PathBuf,
    next_temporary: AtomicU64,
    holds: Mutex<usize>,
    claims: Mutex<BTreeSet<Work>>,
    on_release: Condvar,
}

/// Work that only one thread does at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// Computing or applying a delta, which takes much memory.
    Delta,
    /// Unpacking the image.
    Unpack(Digest),
    /// Renaming the image's root into place. The new name is not durable yet.
    Publish(Digest),
}

/// While it lives, [`Store::retain`] removes nothing.
#[derive(Debug)]
#[must_use = "the hold ends when this value is dropped"]
pub struct Hold(Store);

pub(crate) struct Claim<'a>(&'a Store, Work);

/// A name in `tmp/`. Its file or directory is removed on drop, unless it was renamed.
pub(crate) struct Temporary(pub PathBuf);

impl Store {
    /// Removes the leftovers of interrupted work. The directory is created by the first write.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        let directory = std::path::absolute(directory).map_err(cannot("find", directory))?;
        let temporary = directory.join(TEMPORARY);
        remove(&temporary).map_err(cannot("remove", &temporary))?;
        // The last process may have been killed between a rename and its sync.
        for published in [LAYERS, ROOTS].map(|name| directory.join(name)).iter().filter(|path| path.exists()) {
            sync_directory(published)?;
        }
        Ok(Self(Arc::new(Shared { directory, ..Shared::default() })))
    }

    /// Does not read the layer. Damage is found when the layer is used.
    pub fn has_layer(&self, diff_id: Digest) -> bool {
        self.layer_path(diff_id).is_file()
    }

    /// The image's root directory, if it is complete and durable.
    pub fn root(&self, image: Digest) -> Option<PathBuf> {
        let path = self.root_path(image);
        // In this order: the claim begins before the name exists, and ends when the name is durable.
        (path.is_dir() && !lock(&self.0.claims).contains(&Work::Publish(image))).then_some(path)
    }

    /// The images that have a root, in order.
    pub fn roots(&self) -> Vec<Digest> {
        let mut images = self.list(ROOTS, "").unwrap_or_default();
        images.retain(|image| self.root(*image).is_some());
        images
    }

    /// Each operation holds the store while it runs. Take a hold to bridge the time between operations, until `retain` is told of
    /// the image.
    pub fn hold(&self) -> Hold {
        *self.lock_holds() += 1;
        Hold(self.clone())
    }

    /// The number of holds. No hold can begin while the guard lives.
    pub(crate) fn lock_holds(&self) -> MutexGuard<'_, usize> {
        lock(&self.0.holds)
    }

    /// Waits until no other thread does this work.
    pub(crate) fn claim(&self, work: Work, progress: &Progress) -> Result<Claim<'_>, StoreError> {
        let mut claims = lock(&self.0.claims);
        while !progress.is_cancelled() {
            if claims.insert(work) {
                return Ok(Claim(self, work));
            }
            let woken = self.0.on_release.wait_timeout(claims, CANCEL_CHECK_INTERVAL);
            claims = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
        Err(StoreError::Cancelled)
    }

    pub(crate) fn layer_path(&self, diff_id: Digest) -> PathBuf {
        self.0.directory.join(LAYERS).join(diff_id.hex() + LAYER_SUFFIX)
    }

    /// Where the root is or will be. See [`Self::root`].
    pub fn root_path(&self, image: Digest) -> PathBuf {
        self.0.directory.join(ROOTS).join(image.hex())
    }

    /// The digests that name entries of `layers/` or `roots/`, in order.
    pub(crate) fn list(&self, kind: &str, suffix: &str) -> Result<Vec<Digest>, StoreError> {
        let directory = self.0.directory.join(kind);
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(cannot("list", &directory))?,
        };
        let digest_of = |entry: &fs::DirEntry| Digest::from_hex(entry.file_name().to_str()?.strip_suffix(suffix)?).ok();
        let mut digests: Vec<_> = entries.iter().filter_map(digest_of).collect();
        digests.sort();
        Ok(digests)
    }

    /// An unused name. Creates the store's directories if they are missing.
    pub(crate) fn temporary(&self) -> Result<Temporary, StoreError> {
        let top = &self.0.directory;
        let temporary = top.join(TEMPORARY);
        if !temporary.is_dir() {
            let create = |path: &Path| {
                DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(cannot("create", path))
            };
            // Missing parents get the usual mode, because other users may need to reach the store's neighbours.
            fs::create_dir_all(top).map_err(cannot("create", top))?;
            fs::set_permissions(top, Permissions::from_mode(0o700)).map_err(cannot("protect", top))?;
            create(&top.join(LAYERS))?;
            create(&top.join(ROOTS))?;
            top.ancestors().take(2).try_for_each(sync_directory)?;
            // Last, because its existence says that the steps above are done.
            create(&temporary)?;
        }
        Ok(Temporary(temporary.join(self.0.next_temporary.fetch_add(1, Ordering::Relaxed).to_string())))
    }

    /// A new file, open for reading and writing.
    pub(crate) fn temporary_file(&self) -> Result<(Temporary, File), StoreError> {
        let temporary = self.temporary()?;
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&temporary.0);
        let file = file.map_err(cannot("create", &temporary.0))?;
        Ok((temporary, file))
    }
}

impl Temporary {
    /// Renames durable contents to their final name, and makes that name durable.
    pub fn publish(self, path: &Path) -> Result<(), StoreError> {
        fs::rename(&self.0, path).map_err(cannot("create", path))?;
        path.parent().map_or(Ok(()), sync_directory)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // The next `Store::open` tries again.
        let _ = remove(&self.0);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.lock_holds() -= 1;
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let Self(Store(shared), work) = self;
        lock(&shared.claims).remove(work);
        shared.on_release.notify_all();
    }
}

/// A panic cannot leave a counter or a set half changed, so poison is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn sync_directory(path: &Path) -> Result<(), StoreError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(cannot("sync", path))
}

/// Removes a file or a tree, and follows no link in it. A missing name is no error.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
