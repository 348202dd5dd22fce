//! A repository: a store with an identity and a key. An archive is the part of it that belongs to one cluster.

use crate::error::{Error, Result};
use crate::seal::{Key, TAG_BYTES, base64_text, random};
use crate::store::{Created, Listing, Objects, Store};
use base64::prelude::{BASE64_STANDARD, Engine};
use pgstead_types::backups::{Location, Place, RecoveryKey};
use pgstead_types::record::RepositoryRecord;
use pgstead_types::{ClusterId, RepositoryId, Secret};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use uuid::Uuid;

const FORMAT: &str = "FORMAT";
/// The format that this build reads and writes.
const VERSION: u32 = 1;

/// The only object in plain text.
#[derive(Serialize, Deserialize)]
struct Format {
    format: String,
    /// The version that a reader must know, and the one that a writer must know.
    reads: u32,
    writes: u32,
    id: RepositoryId,
    /// Whether `key` is sealed with the recovery key.
    encrypted: bool,
    #[serde(with = "base64_text")]
    key: Vec<u8>,
}

impl Format {
    fn read(store: &dyn Store) -> Result<Self> {
        let bytes = match store.read(FORMAT, None) {
            Err(Error::Missing { .. }) => return Err(Error::NotTheOne),
            read => read?,
        };
        let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(|_| Error::NotTheOne)?;
        known(value["reads"].as_u64().unwrap_or(0))?;
        serde_json::from_value(value).map_err(|_| Error::NotTheOne)
    }
}

fn known(version: u64) -> Result<()> {
    match version <= VERSION.into() {
        true => Ok(()),
        false => Err(Error::Refused(format!(
            "the repository has format {version}, and this pgstead knows {VERSION}; upgrade pgstead"
        ))),
    }
}

#[derive(Clone)]
pub struct Repository {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) key: Key,
    pub(crate) is_append_only: bool,
    id: RepositoryId,
}

impl Repository {
    /// Makes a repository unless the place has one. Without a recovery key, anybody who can read the place can read the data.
    pub fn ensure(location: &Location, recovery: Option<&RecoveryKey>) -> Result<()> {
        if let Ok(Place::Folder(path)) = location.place()
            && !std::path::Path::new(path).is_dir()
        {
            // Not its parents: they may be a share that is not mounted.
            std::fs::DirBuilder::new().mode(0o700).create(path).map_err(Error::file("create", path.as_ref()))?;
        }
        let store = Objects::open(location)?;
        match Format::read(&store) {
            Err(Error::NotTheOne) => {}
            found => return found.map(drop),
        }
        if !store.list("names", "")?.is_empty() {
            return Err(Error::Refused(
                "the place holds backups, but no valid file FORMAT; put that file back, or choose an empty place"
                    .into(),
            ));
        }
        try_out(&store)?.check(location)?;
        let secret = random::<32>();
        let format = Format {
            format: "pgstead-backup".into(),
            reads: VERSION,
            writes: VERSION,
            id: RepositoryId::from_uuid(Uuid::now_v7()),
            encrypted: recovery.is_some(),
            key: recovery.map_or_else(|| secret.to_vec(), |recovery| Key::new(&recovery.0).seal(FORMAT, &secret)),
        };
        store.create(FORMAT, json(&format)).map(drop)
    }

    /// Reads the identity and the key of the repository at a place. Writes nothing.
    pub fn unlock(name: &str, location: &Location, recovery: Option<&RecoveryKey>) -> Result<RepositoryRecord> {
        let Format { id, encrypted, mut key, .. } = Format::read(&Objects::open(location)?)?;
        let key = match (encrypted, recovery) {
            (true, Some(recovery)) => Key::new(&recovery.0)
                .open(FORMAT, &mut key)
                .map_err(|_| "this recovery key does not open the repository; give the key that it was created with"),
            (true, None) => Err("the repository is encrypted; give its recovery key with --recovery-key-file"),
            (false, Some(_)) => {
                Err("the repository was created without encryption; give --no-encryption, or choose an empty place")
            }
            (false, None) => Ok(key),
        };
        let key = Secret::new(BASE64_STANDARD.encode(key.map_err(|why| Error::Refused(why.into()))?));
        Ok(RepositoryRecord { id, name: name.to_string(), location: location.clone(), key, encrypted })
    }

    pub fn open(record: &RepositoryRecord) -> Result<Self> {
        let key = BASE64_STANDARD.decode(record.key.expose()).map_err(|_| Error::NotTheOne)?;
        let repository = Self {
            store: Arc::new(Objects::open(&record.location)?),
            key: Key::new(&key),
            id: record.id,
            is_append_only: record.location.append_only,
        };
        repository.format().map(|_| repository)
    }

    fn format(&self) -> Result<Format> {
        Some(Format::read(&*self.store)?).filter(|format| format.id == self.id).ok_or(Error::NotTheOne)
    }

    /// Before every write: a share that is not mounted leaves an empty directory, which would take it.
    fn check_writable(&self) -> Result<()> {
        known(self.format()?.writes.into())
    }

    /// Writes, reads, lists and deletes a small object. An append-only repository must refuse the deletion.
    pub fn check(record: &RepositoryRecord) -> Result<()> {
        let repository = Self::open(record)?;
        repository.check_writable()?;
        try_out(&*repository.store)?.check(&record.location)
    }

    /// Every cluster, once for each name that it has had.
    pub fn clusters(&self) -> Result<Vec<(ClusterId, String)>> {
        let named = |name: &String| {
            let (id, name) = name.strip_prefix("names/")?.split_once('.')?;
            Some((id.parse().ok()?, name.to_string()))
        };
        Ok(self.store.list("names", "")?.keys().filter_map(named).collect())
    }

    /// The cluster of that id or name. A name that several clusters have had is never guessed.
    pub fn find(&self, asked: &str) -> Result<Option<Archive>> {
        let mut ids: Vec<_> = self
            .clusters()?
            .into_iter()
            .filter(|(id, name)| name == asked || id.to_string() == asked)
            .map(|(id, _)| id)
            .collect();
        ids.dedup();
        if ids.len() > 1 {
            let ids = ids.iter().map(ClusterId::to_string).collect::<Vec<_>>().join(", ");
            return Err(Error::Refused(format!(
                "several clusters were called {asked}; name one by its id (oldest first): {ids}"
            )));
        }
        Ok(ids.first().map(|id| self.archive(*id)))
    }

    pub fn archive(&self, cluster: ClusterId) -> Archive {
        Archive { repository: self.clone(), cluster }
    }
}

/// What became of an attempt to delete an object.
enum Deletion {
    Done,
    Refused(Error),
}

impl Deletion {
    fn check(self, location: &Location) -> Result<()> {
        match (self, location.append_only) {
            (Self::Done, false) | (Self::Refused(_), true) => Ok(()),
            (Self::Done, true) => Err(Error::Refused(
                "the hosts can delete objects there; use a bucket and an access key without s3:DeleteObject, or leave out --append-only"
                    .into(),
            )),
            (Self::Refused(error), false) => Err(Error::Refused(format!(
                "{error}. If the hosts are not meant to delete, add the repository with --append-only"
            ))),
        }
    }
}

fn try_out(store: &dyn Store) -> Result<Deletion> {
    let name = format!("probes/{}", Uuid::now_v7());
    store.create(&name, b"first".to_vec())?;
    let keeps = store.create(&name, b"second".to_vec())? == Created::Before && store.read(&name, None)? == b"first";
    let lists = store.list("probes", "")?.contains_key(&name);
    let deletion = match store.delete(&name) {
        Ok(()) => Deletion::Done,
        // A store that is down refuses nothing.
        Err(error) => store.read(&name, None).map(|_| Deletion::Refused(error))?,
    };
    match (keeps, lists) {
        (true, true) => Ok(deletion),
        (false, _) => Err(Error::Refused(
            "the store overwrites objects; expected one with conditional writes (If-None-Match)".into(),
        )),
        (_, false) => Err(Error::Refused(
            "the store does not list a new object at once; expected one with consistent listings".into(),
        )),
    }
}

pub(crate) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("what is stored has plain keys")
}

/// Names are relative to the cluster's folder.
#[derive(Clone)]
pub struct Archive {
    pub(crate) repository: Repository,
    pub cluster: ClusterId,
}

impl Archive {
    /// Lets [`Repository::find`] find the cluster by this name.
    pub fn note_name(&self, name: &str) -> Result<()> {
        self.repository.check_writable()?;
        self.repository.store.create(&format!("names/{}.{name}", self.cluster), b"\n".to_vec()).map(drop)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("clusters/{}/{name}", self.cluster)
    }

    /// Succeeds only when the store has shown the object's last bytes: an answer alone may be a lie.
    pub(crate) fn put_sealed(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        let (store, path) = (&self.repository.store, self.path(name));
        let tail = (bytes.len() - TAG_BYTES) as u64..bytes.len() as u64;
        let tag = bytes[bytes.len() - TAG_BYTES..].to_vec();
        self.repository.check_writable()?;
        store.create(&path, bytes)?;
        self.repository.check_writable()?;
        if store.read(&path, Some(tail))? == tag {
            Ok(())
        } else {
            Err(Error::damaged(&path, "it is not what was written"))
        }
    }

    /// Another writer may have stored the same before.
    pub(crate) fn put(&self, name: &str, plain: &[u8]) -> Result<()> {
        match self.put_sealed(name, self.repository.key.seal(&self.path(name), plain)) {
            Err(Error::Damaged { .. }) if self.get(name)? == plain => Ok(()),
            stored => stored,
        }
    }

    pub(crate) fn get_sealed(&self, name: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let mut read = self.repository.store.read(&self.path(name), range.clone());
        if matches!(read, Err(Error::Denied { .. })) {
            // Bad credentials are refused for every object. They may have been renewed just now, so the object is asked for again.
            self.repository.format()?;
            read = match self.repository.store.read(&self.path(name), range) {
                Err(Error::Denied { name, why }) => Err(Error::Unreadable { name, why }),
                again => again,
            };
        }
        if matches!(read, Err(Error::Missing { .. })) {
            // Nothing is missing in a share that is only not mounted.
            self.repository.format()?;
        }
        read
    }

    pub(crate) fn get(&self, name: &str) -> Result<Vec<u8>> {
        self.repository.key.open(&self.path(name), &mut self.get_sealed(name, None)?)
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        serde_json::from_slice(&self.get(name)?).map_err(|error| Error::damaged(&self.path(name), error))
    }

    pub(crate) fn list(&self, folder: &str) -> Result<Listing> {
        self.list_after(folder, "")
    }

    pub(crate) fn list_after(&self, folder: &str, after: &str) -> Result<Listing> {
        let after = if after.is_empty() { String::new() } else { self.path(after) };
        let (listed, own) = (self.repository.store.list(&self.path(folder), &after)?, self.path(""));
        self.repository.format()?;
        // What file managers and copying programs leave has a dot or a space in its name.
        let is_ours = |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-".contains(&byte));
        Ok(listed
            .into_iter()
            .filter_map(|(name, size)| Some((name.strip_prefix(&own).filter(is_ours)?.to_string(), size)))
            .collect())
    }

    pub(crate) fn delete(&self, name: &str) -> Result<()> {
        if self.repository.is_append_only {
            return Err(Error::Refused(format!(
                "{} is unusable, and the repository is append-only; delete that object with an access key that can",
                self.path(name)
            )));
        }
        self.repository.store.delete(&self.path(name))
    }
}
