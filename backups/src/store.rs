//! Objects by name, in a folder or a bucket. They are created and deleted, never changed.

use crate::error::{Error, Result};
use crate::s3;
use crate::store_failure::{Answer, failure};
use futures::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use pgstead_types::backups::{Location, Place};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;
use tokio::runtime::Runtime;

/// Uploads get threads of their own, so that they never delay a heartbeat of the caller's.
static NETWORK: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build());

/// Names with their sizes in bytes.
pub type Listing = BTreeMap<String, u64>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Created {
    Now,
    /// The name was taken, and that object is unchanged.
    Before,
}

pub trait Store: Send + Sync {
    fn create(&self, name: &str, bytes: Vec<u8>) -> Result<Created>;
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Vec<u8>>;
    /// The whole names below `folder` that sort behind `after`.
    fn list(&self, folder: &str, after: &str) -> Result<Listing>;
    /// Succeeds also when the object is gone already.
    fn delete(&self, name: &str) -> Result<()>;
}

pub struct Objects {
    inner: Box<dyn ObjectStore>,
    /// A folder needs none: its calls block.
    network: Option<&'static Runtime>,
}

impl Objects {
    pub fn open(location: &Location) -> Result<Self> {
        let failed = |error| failure("open", &location.url, error);
        match location.place().map_err(|why| Error::Refused(why.into()))? {
            Place::Folder(path) if std::fs::exists(path).is_ok_and(|is| !is) => Err(Error::NotTheOne),
            Place::Folder(path) => {
                let folder = LocalFileSystem::new_with_prefix(path).map_err(failed)?.with_fsync(true);
                Ok(Self { inner: Box::new(folder), network: None })
            }
            Place::Bucket { bucket, prefix, key } => {
                let network =
                    NETWORK.as_ref().map_err(|error| Error::Refused(format!("cannot start threads: {error}")))?;
                Ok(Self { inner: s3::open(location, bucket, prefix, key)?, network: Some(network) })
            }
        }
    }

    fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        match self.network {
            Some(runtime) => runtime.block_on(call),
            None => futures::executor::block_on(call),
        }
    }
}

/// A missing bucket is a 404 too.
fn is_missing_object(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
        && Answer::of(error).is_none_or(|answer| answer.code != "NoSuchBucket")
}

impl Store for Objects {
    fn create(&self, name: &str, bytes: Vec<u8>) -> Result<Created> {
        match self.wait(self.inner.put_opts(&name.into(), bytes.into(), PutMode::Create.into())) {
            Ok(_) => Ok(Created::Now),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(Created::Before),
            Err(error) => Err(failure("write", name, error)),
        }
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let path = Path::from(name);
        let read = match range {
            Some(range) => self.wait(self.inner.get_range(&path, range)),
            None => self.wait(async { self.inner.get(&path).await?.bytes().await }),
        };
        match read {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) if is_missing_object(&error) => Err(Error::Missing { name: name.to_string() }),
            Err(error) => Err(failure("read", name, error)),
        }
    }

    fn list(&self, folder: &str, after: &str) -> Result<Listing> {
        let listed = self.wait(async {
            let objects = match after {
                "" => self.inner.list(Some(&folder.into())),
                _ => self.inner.list_with_offset(Some(&folder.into()), &after.into()),
            };
            objects.map_ok(|object| (object.location.to_string(), object.size)).try_collect().await
        });
        listed.map_err(|error| failure("list", folder, error))
    }

    fn delete(&self, name: &str) -> Result<()> {
        match self.wait(self.inner.delete(&name.into())) {
            Err(error) if !is_missing_object(&error) => Err(failure("delete", name, error)),
            _ => Ok(()),
        }
    }
}
