//! Objects by name, in a folder or a bucket. They are created and deleted, never changed.

use crate::error::{Error, Result};
use futures::TryStreamExt;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use pgstead_types::backups::{Location, Place};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The largest pack gets through at 400 kB/s.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);
/// Errors of a store are tried again for so long. Callers try again too, and tell people meanwhile.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// Of a store's own words, which may be a whole page.
const WHY_CHARS_MAX: usize = 500;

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
            Place::Bucket { bucket, prefix, credentials } => {
                // Fails only where the program has installed it already.
                let _ = rustls::crypto::ring::default_provider().install_default();
                let mut builder = AmazonS3Builder::new()
                    .with_client_options(ClientOptions::new().with_timeout(REQUEST_TIME_MAX))
                    .with_retry(RetryConfig { max_retries: 5, retry_timeout: RETRY_TIME_MAX, ..RetryConfig::default() })
                    .with_bucket_name(bucket)
                    .with_region(location.region.as_deref().unwrap_or("us-east-1"))
                    .with_access_key_id(&credentials.access_key_id)
                    .with_secret_access_key(credentials.secret_access_key.expose())
                    .with_checksum_algorithm(Checksum::SHA256);
                if let Some(endpoint) = &location.endpoint {
                    if endpoint.parse::<reqwest::Url>().is_err() || endpoint.parse::<http::Uri>().is_err() {
                        return Err(Error::Refused(format!(
                            "{endpoint} is not a URL; expected one such as https://s3.example.com"
                        )));
                    }
                    builder = builder.with_endpoint(endpoint).with_allow_http(endpoint.starts_with("http://"));
                }
                let network =
                    NETWORK.as_ref().map_err(|error| Error::Refused(format!("cannot start threads: {error}")))?;
                Ok(Self {
                    inner: Box::new(PrefixStore::new(builder.build().map_err(failed)?, prefix)),
                    network: Some(network),
                })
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

fn failure(doing: &'static str, name: &str, error: object_store::Error) -> Error {
    let mut why: String = error.to_string().chars().take(WHY_CHARS_MAX).collect();
    let causes = std::iter::successors(std::error::Error::source(&error), |cause| cause.source());
    if let Some(root) =
        causes.last().map(ToString::to_string).filter(|root| root.len() < WHY_CHARS_MAX && !why.contains(root))
    {
        why = format!("{why}: {root}");
    }
    Error::Store { doing, name: name.to_string(), why }
}

/// Status 403 from a bucket, or EACCES from a directory.
fn is_denial(error: &object_store::Error) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let is_eacces = |cause: &std::io::Error| cause.raw_os_error() == Some(rustix::io::Errno::ACCESS.raw_os_error());
    match error {
        object_store::Error::PermissionDenied { .. } => true,
        object_store::Error::Generic { store: "LocalFileSystem", .. } => {
            causes.any(|cause| cause.downcast_ref().is_some_and(is_eacces))
        }
        _ => false,
    }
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
            Err(object_store::Error::NotFound { .. }) => Err(Error::Missing { name: name.to_string() }),
            Err(error) if is_denial(&error) => Err(match failure("read", name, error) {
                Error::Store { name, why, .. } => Error::Denied { name, why },
                other => other,
            }),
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
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(failure("delete", name, error)),
        }
    }
}
