//! A repository: a store with an identity and a key. An archive is the part of it that belongs to one cluster.

use crate::error::{Error, Result};
use crate::format::{COPY, Copies, FORMAT, Format, Integrity, check_no_backups, identify};
use crate::seal::{Key, TAG_BYTES, random};
use crate::store::{Created, Listing, Objects, Store};
use base64::prelude::{BASE64_STANDARD, Engine};
use pgstead_types::backups::{Location, Place, RecoveryKey};
use pgstead_types::record::RepositoryRecord;
use pgstead_types::{ClusterId, RepositoryId, Secret};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone)]
pub struct Repository {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) key: Key,
    pub(crate) is_append_only: bool,
    pub(crate) id: RepositoryId,
    /// What `FORMAT` must hold. Unknown for an encrypted repository that version 0.2.0 has recorded.
    pub(crate) expected: Option<Format>,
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
        if !Copies::read(&store)?.parsed().is_empty() {
            return Ok(());
        }
        check_no_backups(&store)?;
        try_out(&store)?.check(location)?;
        let (id, key) = (RepositoryId::from_uuid(Uuid::now_v7()), random::<32>());
        let format =
            recovery.map_or_else(|| Format::plain(id, key.to_vec()), |recovery| Format::wrap(id, &key, recovery));
        // Of two hosts that create a repository at once, only the first may write the copy.
        if format.create(&store, FORMAT)? == Created::Now {
            format.create(&store, COPY)?;
        }
        Ok(())
    }

    /// Reads the identity and the key of the repository at a place. Writes nothing.
    pub fn unlock(name: &str, location: &Location, recovery: Option<&RecoveryKey>) -> Result<RepositoryRecord> {
        let store = Objects::open(location)?;
        let copies = Copies::read(&store)?;
        let formats = copies.parsed();
        let Some(best) = formats.first() else { return check_no_backups(&store).and(Err(Error::NotTheOne)) };
        let opened = recovery.and_then(|key| formats.iter().find_map(|one| Some((one.open(key)?, Some(&one.key)))));
        let (key, wrapped) = match (opened, best.integrity(), best.encrypted, recovery) {
            (Some(opened), ..) => Ok(opened),
            (None, Integrity::Damaged, ..) => return Err(Error::FormatLost),
            (None, Integrity::Intact, true, Some(_)) => {
                Err("this recovery key does not open the repository; give the key that it was created with")
            }
            (None, Integrity::Unknown, true, Some(_)) => Err(
                "this recovery key does not open the repository; give the key that it was created with. If this is that key, FORMAT is damaged; put it back from a copy",
            ),
            (None, _, true, None) => Err("the repository is encrypted; give its recovery key with --recovery-key-file"),
            (None, _, false, Some(_)) => {
                Err("the repository was created without encryption; give --no-encryption, or choose an empty place")
            }
            (None, _, false, None) => Ok((best.key.clone(), None)),
        }
        .map_err(|why| Error::Refused(why.into()))?;
        let as_text = |bytes: &Vec<u8>| Secret::new(BASE64_STANDARD.encode(bytes));
        Ok(RepositoryRecord {
            id: best.id,
            name: name.to_string(),
            location: location.clone(),
            key: as_text(&key),
            encrypted: wrapped.is_some(),
            wrapped_key: wrapped.map(as_text),
        })
    }

    pub fn open(record: &RepositoryRecord) -> Result<Self> {
        let repository = Self::unidentified(record)?;
        repository.format().map(|_| repository)
    }

    /// The caller must prove that the place holds this repository.
    pub(crate) fn unidentified(record: &RepositoryRecord) -> Result<Self> {
        let key = decode(&record.key)?;
        let expected = match (record.encrypted, &record.wrapped_key) {
            (false, _) => Some(Format::plain(record.id, key.clone())),
            (true, Some(wrapped)) => Some(Format::wrapped(record.id, decode(wrapped)?)),
            (true, None) => None,
        };
        Ok(Self {
            store: Arc::new(Objects::open(&record.location)?),
            key: Key::new(&key),
            id: record.id,
            is_append_only: record.location.append_only,
            expected,
        })
    }

    pub(crate) fn format(&self) -> Result<Format> {
        identify(&*self.store, self.id)
    }

    /// Before every write: a share that is not mounted leaves an empty directory, which would take it.
    pub(crate) fn check_writable(&self) -> Result<()> {
        self.format()?.check_writable()
    }

    /// `FORMAT` or its copy, if the recovery key would not open the repository through that object.
    pub fn damaged_format(&self) -> Result<Vec<String>> {
        Ok(Copies::read(&*self.store)?.damaged(self.expected.as_ref()))
    }

    /// Writes, reads, lists and deletes a small object. An append-only repository must refuse the deletion.
    pub fn check_access(record: &RepositoryRecord) -> Result<Self> {
        let repository = Self::open(record)?;
        repository.check_writable()?;
        try_out(&*repository.store)?.check(&record.location)?;
        Ok(repository)
    }

    /// Checks the access, and that the recovery key would open the repository.
    pub fn check(record: &RepositoryRecord) -> Result<()> {
        match Self::check_access(record)?.damaged_format()?.first() {
            Some(object) => Err(Error::Refused(format!(
                "{object} is missing or damaged. It holds the key of all backups; run `pgstead repository repair {}`",
                record.name
            ))),
            None => Ok(()),
        }
    }

    /// Every cluster, once for each name that it has had.
    pub fn clusters(&self) -> Result<Vec<(ClusterId, String)>> {
        let named = |name: &String| {
            let (id, name) = name.strip_prefix("names/")?.split_once('.')?;
            Some((id.parse().ok()?, name.to_string()))
        };
        Ok(self.store.list("names", "")?.keys().filter_map(named).collect())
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
                "the hosts can delete objects there; use a bucket and an access key without the right to delete (s3:DeleteObject in S3), or leave out --append-only"
                    .into(),
            )),
            (Self::Refused(error), false) => Err(Error::Refused(format!(
                "{error}. If the hosts are not meant to delete, mark the repository with --append-only"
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
        // The read shows that the key is still valid, and that only the deletion is forbidden.
        Err(error @ Error::Denied { .. }) => store.read(&name, None).map(|_| Deletion::Refused(error))?,
        // A store that is busy or broken may allow the same request later.
        Err(error) => return Err(error),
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

pub(crate) fn decode(key: &Secret) -> Result<Vec<u8>> {
    BASE64_STANDARD.decode(key.expose()).map_err(|_| Error::NotTheOne)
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
                Err(Error::Denied { name, why, .. }) => Err(Error::Unreadable { name, why }),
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
