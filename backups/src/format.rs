//! The object `FORMAT` and its copy. They hold a repository's identity and its key, so no backup can be restored without one of them.

use crate::error::{Error, Result};
use crate::seal::{Key, base64_text};
use crate::store::{Created, Store};
use base64::prelude::{BASE64_STANDARD, Engine};
use pgstead_types::RepositoryId;
use pgstead_types::backups::RecoveryKey;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

pub const FORMAT: &str = "FORMAT";
pub const COPY: &str = "FORMAT.copy";
/// The format that this build reads and writes.
const VERSION: u32 = 1;

/// The only object in plain text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Format {
    format: String,
    /// The version that a reader must know, and the one that a writer must know.
    reads: u32,
    writes: u32,
    pub id: RepositoryId,
    /// Whether `key` is sealed with the recovery key.
    pub encrypted: bool,
    #[serde(with = "base64_text")]
    pub key: Vec<u8>,
    /// Tells a damaged object from a wrong recovery key. Version 0.2.0 wrote none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
}

/// What the checksum says, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Integrity {
    Intact,
    Unknown,
    Damaged,
}

impl Format {
    /// For a key that is stored without encryption.
    pub fn plain(id: RepositoryId, key: Vec<u8>) -> Self {
        let format = "pgstead-backup".into();
        Self { format, reads: VERSION, writes: VERSION, id, encrypted: false, key, checksum: None }.with_checksum()
    }

    /// For a key that is already sealed with the recovery key.
    pub fn wrapped(id: RepositoryId, key: Vec<u8>) -> Self {
        Self { encrypted: true, ..Self::plain(id, key) }.with_checksum()
    }

    pub fn wrap(id: RepositoryId, key: &[u8], recovery: &RecoveryKey) -> Self {
        Self::wrapped(id, Key::new(&recovery.0).seal(FORMAT, key))
    }

    /// The repository key, if the recovery key opens this object.
    pub fn open(&self, recovery: &RecoveryKey) -> Option<Vec<u8>> {
        Key::new(&recovery.0).open(FORMAT, &mut self.key.clone()).ok()
    }

    fn with_checksum(self) -> Self {
        let Self { reads, writes, id, encrypted, key, .. } = &self;
        let text = format!("{reads} {writes} {id} {encrypted} {}", BASE64_STANDARD.encode(key));
        Self { checksum: Some(BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()))), ..self }
    }

    pub fn integrity(&self) -> Integrity {
        match &self.checksum {
            None => Integrity::Unknown,
            stored if *stored == self.clone().with_checksum().checksum => Integrity::Intact,
            Some(_) => Integrity::Damaged,
        }
    }

    /// True if only a version number is damaged, which would otherwise pass for a newer format.
    fn has_damaged_version(&self) -> bool {
        self.integrity() == Integrity::Damaged
            && Self { reads: VERSION, writes: VERSION, ..self.clone() }.integrity() == Integrity::Intact
    }

    pub fn check_writable(&self) -> Result<()> {
        check_known(self.writes.into())
    }

    pub fn create(&self, store: &dyn Store, name: &str) -> Result<Created> {
        store.create(name, serde_json::to_vec(self).expect("it has plain keys"))
    }
}

fn check_known(version: u64) -> Result<()> {
    match version <= VERSION.into() {
        true => Ok(()),
        false => Err(Error::Refused(format!(
            "the repository has format {version}, and this pgstead knows {VERSION}; upgrade pgstead"
        ))),
    }
}

/// One of the two objects, as the store has it.
pub enum Stored {
    Missing,
    Garbled,
    Parsed(Format),
}

impl Stored {
    fn read(store: &dyn Store, name: &str) -> Result<Self> {
        let bytes = match store.read(name, None) {
            Err(Error::Missing { .. }) => return Ok(Self::Missing),
            // S3 answers 403 for a missing object if the key may list only some prefixes. Older repositories have no copy.
            Err(Error::Denied { .. }) if name == COPY => return Ok(Self::Missing),
            read => read?,
        };
        let Ok(value) = serde_json::from_slice::<serde_json::Value>(&bytes) else { return Ok(Self::Garbled) };
        let reads = value["reads"].as_u64().unwrap_or(0);
        match serde_json::from_value::<Format>(value).ok() {
            Some(format) if format.has_damaged_version() => Ok(Self::Garbled),
            parsed => check_known(reads).map(|()| parsed.map_or(Self::Garbled, Self::Parsed)),
        }
    }

    /// True if it opens the repository exactly as `right` does.
    pub fn holds(&self, right: &Format) -> bool {
        matches!(self, Self::Parsed(format) if format.integrity() != Integrity::Damaged
            && (format.id, format.encrypted, &format.key) == (right.id, right.encrypted, &right.key))
    }
}

/// Both objects, by name.
pub struct Copies(pub [(&'static str, Stored); 2]);

impl Copies {
    pub fn read(store: &dyn Store) -> Result<Self> {
        Ok(Self([(FORMAT, Stored::read(store, FORMAT)?), (COPY, Stored::read(store, COPY)?)]))
    }

    /// The most trustworthy comes first.
    pub fn parsed(&self) -> Vec<&Format> {
        let mut all: Vec<&Format> = self
            .0
            .iter()
            .filter_map(|(_, stored)| if let Stored::Parsed(format) = stored { Some(format) } else { None })
            .collect();
        all.sort_by_key(|format| format.integrity());
        all
    }

    /// The names of the objects that would fail after the loss of all hosts. Without `right`, the two are compared with each other.
    /// A missing copy is not among them, because the hosts write it again.
    pub fn damaged(&self, right: Option<&Format>) -> Vec<String> {
        let right = right.or(self.parsed().first().copied());
        let is_damaged = |(name, stored): &&(&str, Stored)| match stored {
            Stored::Missing if *name == COPY => false,
            stored => !right.is_some_and(|right| stored.holds(right)),
        };
        self.0.iter().filter(is_damaged).map(|(name, _)| (*name).to_string()).collect()
    }
}

/// Proves that the place holds the repository `id`. It reads the copy only if `FORMAT` does not prove that.
pub fn identify(store: &dyn Store, id: RepositoryId) -> Result<Format> {
    let mut is_another = false;
    for name in [FORMAT, COPY] {
        match Stored::read(store, name)? {
            Stored::Parsed(format) if format.id == id => return Ok(format),
            Stored::Parsed(format) if format.integrity() == Integrity::Intact => return Err(Error::NotTheOne),
            Stored::Parsed(format) => is_another |= format.integrity() == Integrity::Unknown,
            Stored::Missing | Stored::Garbled => {}
        }
    }
    if !is_another {
        check_no_backups(store)?;
    }
    Err(Error::NotTheOne)
}

/// For a place where neither object can be read.
pub fn check_no_backups(store: &dyn Store) -> Result<()> {
    if store.list("names", "")?.is_empty() { Ok(()) } else { Err(Error::FormatLost) }
}
