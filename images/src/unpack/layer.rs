//! Reads the entries of one layer, checks their names and sizes, and tells the tree what each means.
//! The rules are those of `layer.md` in the OCI image specification.

use super::error::{EntryError, PATH_BYTES_MAX, UnpackError};
use super::tree::Tree;
use crate::digest::Digest;
use crate::limits::calc_expanded_bytes_max;
use crate::manifest::printable;
use crate::progress::Progress;
use crate::stored_layer::{BLOCK_BYTES, StoredLayer};
use crate::tar_reader::Allowance;
use rustix::fs::Mode;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use tar::{Archive, Entry, EntryType};

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";

pub(super) fn apply(
    tree: &mut Tree,
    layer: Digest,
    stored: &mut StoredLayer,
    progress: &Progress,
) -> Result<(), UnpackError> {
    let invalid = |source| UnpackError::InvalidTar { layer, source };
    let sparse_bytes_left = calc_expanded_bytes_max(stored.compressed_bytes);
    // Some builders omit the padding of the last file, and container runtimes accept that.
    let padding = io::repeat(0).take(stored.bytes.next_multiple_of(512) - stored.bytes);
    let mut tar = BufReader::with_capacity(BLOCK_BYTES, progress.track(stored)).chain(padding);
    let allowance = Allowance::default();
    let mut archive = Archive::new(allowance.meter(&mut tar));
    let mut entries = archive.entries().map_err(invalid)?;

    tree.begin_layer();
    let mut unpacker = Unpacker { tree, progress, sparse_bytes_left, block: vec![0; BLOCK_BYTES] };
    while let Some(entry) = allowance.next(&mut entries) {
        let mut entry = entry.map_err(invalid)?;
        if let Err(source) = unpacker.on_entry(&mut entry) {
            return Err(UnpackError::Entry {
                layer,
                name: printable(&String::from_utf8_lossy(&entry.path_bytes())),
                source,
            });
        }
    }
    // The blocks after the end marker count as progress too.
    io::copy(&mut tar, &mut io::sink()).map(drop).map_err(invalid)
}

struct Unpacker<'a> {
    tree: &'a mut Tree,
    progress: &'a Progress,
    sparse_bytes_left: u64,
    block: Vec<u8>,
}

impl Unpacker<'_> {
    fn on_entry(&mut self, entry: &mut Entry<impl Read>) -> Result<(), EntryError> {
        let kind = entry.header().entry_type();
        // For a sparse file, this is the size with its holes.
        let bytes = entry.size();
        self.tree.count_entry(bytes)?;
        if kind.is_gnu_sparse() {
            self.sparse_bytes_left = self.sparse_bytes_left.checked_sub(bytes).ok_or(EntryError::SparseBomb)?;
        }
        // The last three describe other entries. The `tar` crate would read their data into memory if asked for pax records.
        let is_file_system_entry = !matches!(kind.as_byte(), b'V' | b'g' | b'x' | b'L' | b'K');
        let file = if is_file_system_entry { self.place(entry)? } else { None };
        if self.copy(entry, file.as_ref())? != bytes {
            return Err(EntryError::Truncated);
        }
        // Python and others compare a cache's time with its source's.
        let modified =
            entry.header().mtime().ok().and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds)));
        if let (Some(file), Some(modified)) = (file, modified) {
            file.set_modified(modified)?;
        }
        Ok(())
    }

    /// Changes the tree. Returns the new file if the entry's data belongs into one.
    fn place(&mut self, entry: &mut Entry<impl Read>) -> Result<Option<File>, EntryError> {
        if entry
            .pax_extensions()?
            .into_iter()
            .flatten()
            .flatten()
            .any(|record| record.key_bytes().starts_with(b"GNU.sparse."))
        {
            return Err(EntryError::PaxSparse);
        }
        let raw_name = entry.path_bytes();
        let path = normalize(&raw_name)?;
        // The root's own entry has nothing to change.
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(None) };
        if parent.iter().any(|directory| directory.as_bytes().starts_with(WHITEOUT)) {
            // AUFS kept its own files in such directories.
            return Ok(None);
        }
        if name.as_bytes() == OPAQUE {
            return self.tree.hide_lower(parent, None).map(|()| None);
        }
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT) {
            if matches!(hidden, b"" | b"." | b"..") {
                return Err(EntryError::InvalidWhiteout);
            }
            return self.tree.hide_lower(parent, Some(OsStr::from_bytes(hidden))).map(|()| None);
        }

        let link = entry.link_name_bytes().unwrap_or_default();
        match entry.header().entry_type() {
            EntryType::Directory => self.tree.add_directory(parent, name)?,
            // Old tars mark a directory only by the slash.
            EntryType::Regular if raw_name.ends_with(b"/") => self.tree.add_directory(parent, name)?,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                // The image's owners mean nothing here, so every user gets the owner's right to read and execute.
                let mode = if entry.header().mode().unwrap_or(0) & 0o111 == 0 { 0o644 } else { 0o755 };
                return self.tree.add_file(parent, name, Mode::from_raw_mode(mode)).map(Some);
            }
            EntryType::Symlink => self.tree.add_symlink(parent, name, check_name(&link)?)?,
            EntryType::Link => self.tree.add_hard_link(parent, name, &normalize(&link)?)?,
            _ => self.tree.leave_out(parent, name)?,
        }
        Ok(None)
    }

    /// Reads the entry's data to its end, also if no file takes it.
    fn copy(&mut self, data: &mut impl Read, mut file: Option<&File>) -> io::Result<u64> {
        let mut bytes = 0;
        // The holes of a sparse file do not pass through the tracked reader.
        while !self.progress.is_cancelled() {
            let count = data.read(&mut self.block)?;
            if count == 0 {
                return Ok(bytes);
            }
            if let Some(file) = &mut file {
                file.write_all(&self.block[..count])?;
            }
            bytes += count as u64;
        }
        Err(io::ErrorKind::Interrupted.into())
    }
}

fn check_name(name: &[u8]) -> Result<&Path, EntryError> {
    let is_valid = (1..=PATH_BYTES_MAX).contains(&name.len()) && !name.contains(&0);
    if is_valid { Ok(Path::new(OsStr::from_bytes(name))) } else { Err(EntryError::InvalidName) }
}

/// The absolute path inside the root.
fn normalize(name: &[u8]) -> Result<PathBuf, EntryError> {
    let mut path = PathBuf::from("/");
    for component in check_name(name)?.components() {
        match component {
            Component::Normal(step) => path.push(step),
            Component::ParentDir => return Err(EntryError::LeavesRoot),
            _ => {}
        }
    }
    Ok(path)
}
