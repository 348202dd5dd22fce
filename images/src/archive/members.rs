//! Finds the members of an archive by name. An archive may list its index last, so it is read by position and never unpacked.

use super::error::ImportError;
use crate::ingest::{Compression, LayerError, copy_bounded, decompress};
use crate::limits::{DOCUMENT_BYTES_MAX, IMAGE_BYTES_MAX, calc_expanded_bytes_max};
use crate::manifest::{ManifestError, printable};
use crate::progress::Progress;
use crate::store::{Store, StoreError, Temporary};
use crate::tar_reader::Allowance;
use rustix::fs::{Mode, OFlags};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use tar::{Archive, EntryType};

/// An image has a few members for each layer and architecture.
const MEMBERS_MAX: usize = 20_000;

/// The longest real name is that of a blob, with 77 bytes.
const NAME_BYTES_MAX: usize = 255;

enum Member {
    File {
        offset: u64,
        bytes: u64,
    },
    /// `docker save` stores a repeated layer as a link to the first copy.
    Link(String),
}

pub(super) struct Members {
    file: File,
    _decompressed: Option<Temporary>,
    by_name: BTreeMap<String, Member>,
    has_system_directories: bool,
    has_end_marker: bool,
}

impl Members {
    pub fn open(store: &Store, path: &Path, progress: &Progress) -> Result<Self, ImportError> {
        // Without NONBLOCK, opening a named pipe waits for its other end.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file =
            File::from(rustix::fs::open(path, flags, Mode::empty()).map_err(|errno| ImportError::Read(errno.into()))?);
        let found = file.metadata().map_err(ImportError::Read)?;
        if !found.is_file() {
            return Err(ImportError::NotAFile);
        }
        let mut start = [0; 4];
        file.read_at(&mut start, 0).map_err(ImportError::Read)?;
        let (decompressed, file) = match Compression::detect(&start) {
            Compression::Plain => (None, file),
            _ => expand(store, file, found.len(), progress).map(|(name, file)| (Some(name), file))?,
        };
        let by_name = BTreeMap::new();
        let mut members =
            Self { file, _decompressed: decompressed, by_name, has_system_directories: false, has_end_marker: false };
        members.scan(progress)?;
        Ok(members)
    }

    fn scan(&mut self, progress: &Progress) -> Result<(), ImportError> {
        let mut file = &self.file;
        let file_bytes = file.metadata().map_err(ImportError::Read)?.len();
        file.rewind().map_err(ImportError::Read)?;
        let allowance = Allowance::default();
        let mut archive = Archive::new(allowance.meter(file));
        let mut entries = archive.entries_with_seek().map_err(ImportError::Read)?;
        let mut end = 0;
        for _ in 0..MEMBERS_MAX {
            if progress.is_cancelled() {
                return Err(StoreError::Cancelled.into());
            }
            let entry = match allowance.next(&mut entries) {
                Some(Ok(entry)) => entry,
                Some(Err(error)) if error.raw_os_error().is_some() => return Err(ImportError::Read(error)),
                Some(Err(_)) | None if end == 0 => return Err(ImportError::NotTar),
                Some(Err(_)) => return Err(ImportError::Truncated),
                None => {
                    self.has_end_marker = file_bytes >= end + 512;
                    return Ok(());
                }
            };
            let (offset, bytes, kind) = (entry.raw_file_position(), entry.size(), entry.header().entry_type());
            end = offset.saturating_add(if kind.is_gnu_sparse() { 0 } else { bytes });
            if end > file_bytes {
                return Err(ImportError::Truncated);
            }
            let (name, link) = (entry.path_bytes(), entry.link_name_bytes().unwrap_or_default());
            if name.len().max(link.len()) > NAME_BYTES_MAX {
                continue;
            }
            let (name, link) = (clean(&String::from_utf8_lossy(&name)), String::from_utf8_lossy(&link));
            self.has_system_directories |= matches!(name.split('/').next(), Some(".dockerenv" | "bin" | "etc" | "usr"));
            let member = match kind {
                EntryType::Regular => Member::File { offset, bytes },
                EntryType::Symlink => Member::Link(clean(&format!("{name}/../{link}"))),
                EntryType::Link => Member::Link(clean(&link)),
                _ => continue,
            };
            self.by_name.insert(name, member);
        }
        Err(if self.has_system_directories { ImportError::FileSystem } else { ImportError::NoImage })
    }

    /// The likeliest reason why the archive has no image.
    pub fn explain_no_image(&self) -> ImportError {
        match (self.has_system_directories, self.has_end_marker) {
            (true, _) => ImportError::FileSystem,
            (false, true) => ImportError::NoImage,
            (false, false) => ImportError::Truncated,
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// The member's offset and size.
    pub fn locate(&self, name: &str) -> Result<(u64, u64), ImportError> {
        let member = match self.by_name.get(&clean(name)) {
            Some(Member::Link(target)) => self.by_name.get(target),
            member => member,
        };
        match member {
            Some(Member::File { offset, bytes }) => Ok((*offset, *bytes)),
            _ if self.has_end_marker => Err(ImportError::MissingPart { name: printable(name) }),
            _ => Err(ImportError::Truncated),
        }
    }

    /// Only one reader may be in use at a time, because they share the file's offset.
    pub fn reader(&self, name: &str) -> Result<impl Read, ImportError> {
        let (offset, bytes) = self.locate(name)?;
        (&self.file).seek(SeekFrom::Start(offset)).map_err(ImportError::Read)?;
        Ok((&self.file).take(bytes))
    }

    pub fn read_document(&self, name: &str) -> Result<Vec<u8>, ImportError> {
        let (offset, bytes) = self.locate(name)?;
        if bytes > DOCUMENT_BYTES_MAX {
            return Err(ManifestError::DocumentTooLarge.into());
        }
        let mut document = vec![0; bytes as usize];
        self.file.read_exact_at(&mut document, offset).map_err(ImportError::Read)?;
        Ok(document)
    }
}

/// Decompresses a whole archive into a temporary file.
fn expand(
    store: &Store,
    file: File,
    compressed_bytes: u64,
    progress: &Progress,
) -> Result<(Temporary, File), ImportError> {
    let (name, plain) = store.temporary_file()?;
    let bytes_max = calc_expanded_bytes_max(compressed_bytes).min(IMAGE_BYTES_MAX);
    progress.add_total(compressed_bytes);
    let tar = decompress(progress.track(file)).map_err(LayerError::Unreadable);
    match tar.and_then(|tar| copy_bounded(tar, &plain, &name, bytes_max, progress)) {
        Ok(_) => Ok((name, plain)),
        Err(_) if progress.is_cancelled() => Err(StoreError::Cancelled.into()),
        Err(LayerError::Store(error)) => Err(error.into()),
        Err(LayerError::Unreadable(error)) if error.raw_os_error().is_some() => Err(ImportError::Read(error)),
        Err(LayerError::Unreadable(_)) => Err(ImportError::Truncated),
        Err(_) if bytes_max == IMAGE_BYTES_MAX => Err(ImportError::Decompress(LayerError::ImageTooLarge)),
        Err(_) => Err(ImportError::Decompress(LayerError::Bomb { compressed_bytes })),
    }
}

/// Removes `.` and `..`. The result is only a key, and never names a file on disk.
fn clean(name: &str) -> String {
    let mut steps = Vec::new();
    for step in name.split('/') {
        match step {
            "" | "." => {}
            ".." => drop(steps.pop()),
            step => steps.push(step),
        }
    }
    steps.join("/")
}
