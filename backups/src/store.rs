//! Objects by name, in a folder or a bucket. They are created and deleted, never changed.

use crate::bucket::{azure, google, s3};
use crate::error::{Error, Result};
use crate::store_failure::{Answer, failure};
use futures::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use pgstead_types::backups::{Location, Place, Service};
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
    azure: Option<azure::Deleter>,
}

impl Objects {
    pub fn open(location: &Location) -> Result<Self> {
        let failed = |error| failure("open", &location.url, error);
        match location.place().map_err(|why| Error::Refused(why.into()))? {
            Place::Folder(path) if std::fs::exists(path).is_ok_and(|is| !is) => Err(Error::NotTheOne),
            Place::Folder(path) => {
                let folder = LocalFileSystem::new_with_prefix(path).map_err(failed)?.with_fsync(true);
                Ok(Self { inner: Box::new(folder), network: None, azure: None })
            }
            Place::Bucket { service, bucket, prefix, key } => {
                let network =
                    NETWORK.as_ref().map_err(|error| Error::Refused(format!("cannot start threads: {error}")))?;
                let (inner, azure) = match service {
                    Service::S3 => (s3::open(location, bucket, prefix, key)?, None),
                    Service::Google => (google::open(location, bucket, prefix, key)?, None),
                    Service::Azure { account } => {
                        let (inner, deleter) = azure::open(location, (account, bucket, prefix), key)?;
                        (inner, Some(deleter))
                    }
                };
                Ok(Self { inner, network: Some(network), azure })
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
        && Answer::of(error).is_none_or(|answer| !matches!(answer.code.as_str(), "NoSuchBucket" | "ContainerNotFound"))
}

impl Store for Objects {
    fn create(&self, name: &str, bytes: Vec<u8>) -> Result<Created> {
        match self.wait(self.inner.put_opts(&name.into(), bytes.into(), PutMode::Create.into())) {
            Ok(_) => Ok(Created::Now),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(Created::Before),
            // For a key that may create but not overwrite, Azure and Google may check that right before the condition.
            Err(object_store::Error::PermissionDenied { .. }) if self.wait(self.inner.head(&name.into())).is_ok() => {
                Ok(Created::Before)
            }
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
        let listed: object_store::Result<Listing> = self.wait(async {
            let objects = match after {
                "" => self.inner.list(Some(&folder.into())),
                _ => self.inner.list_with_offset(Some(&folder.into()), &after.into()),
            };
            objects.map_ok(|object| (object.location.to_string(), object.size)).try_collect().await
        });
        let mut listed = listed.map_err(|error| failure("list", folder, error))?;
        // Some servers for Azure's protocol ignore the offset.
        listed.retain(|name, _| name.as_str() > after);
        Ok(listed)
    }

    fn delete(&self, name: &str) -> Result<()> {
        let deleted = match &self.azure {
            Some(azure) => self.wait(azure.delete(name)),
            None => self.wait(self.inner.delete(&name.into())),
        };
        match deleted {
            Err(error) if !is_missing_object(&error) => Err(failure("delete", name, error)),
            _ => Ok(()),
        }
    }
}
