//! Reads and writes the files in a guest, for backups, restores and forks. Every call blocks, so it needs a thread of its own.

use super::link::{Call, Lane, Link};
use crate::atomic_files;
use crate::instance::InstanceConfig;
use crate::user::RunAs;
use crate::vm::wire::{Ask, CHUNK_BYTES, FileAsk, FileFailure, FileKind, volume_of};
use pgstead_nofollow::{self as fs, Files, Kind, OnHost, OpenFile};
use pgstead_types::Bytes;
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Files leave the host in batches of this size, so a move needs little more room than the data itself.
const BATCH_BYTES: u64 = 128 << 20;
/// A name takes room too, so a guest cannot fill the host with empty files.
const BYTES_PER_NAME: u64 = 4096;

#[derive(Clone)]
pub struct GuestFiles {
    /// `None` while no guest runs.
    pub link: Option<Arc<Link>>,
    pub runtime: tokio::runtime::Handle,
    /// Once this is true, every call fails.
    pub stopped: Arc<AtomicBool>,
}

struct GuestFile {
    files: GuestFiles,
    path: PathBuf,
    bytes: u64,
}

fn kind_of(kind: FileKind) -> Kind {
    match kind {
        FileKind::File(bytes) => Kind::File { bytes },
        FileKind::Directory => Kind::Directory,
        FileKind::Other => Kind::Other,
    }
}

impl GuestFiles {
    fn ask<T: DeserializeOwned>(&self, ask: FileAsk, blob: &[u8]) -> io::Result<(T, Vec<u8>)> {
        let link = self.link.as_ref().ok_or_else(|| io::Error::other("the microVM does not run"))?;
        if self.stopped.load(Ordering::Relaxed) {
            return Err(io::Error::other("the work is not wanted any more"));
        }
        let is_reading = matches!(ask, FileAsk::List(_) | FileAsk::Kind(_) | FileAsk::Read { .. });
        let lane = if is_reading { Lane::Asks } else { Lane::Works };
        let answer = self.runtime.block_on(link.call(Call { blob, ..Call::new(lane, Ask::File(ask)) }));
        let mut answer = answer.map_err(io::Error::other)?;
        match answer.read::<Result<T, FileFailure>>().map_err(io::Error::other)? {
            Ok(value) => Ok((value, answer.blob)),
            Err(FileFailure { is_not_found: true, .. }) => Err(io::ErrorKind::NotFound.into()),
            Err(FileFailure { text, .. }) => Err(io::Error::other(pgstead_types::text::shortened(&text))),
        }
    }

    fn change(&self, ask: FileAsk) -> io::Result<()> {
        self.ask(ask, &[]).map(|((), _)| ())
    }

    /// Moves the data that a restore or a fork has put on the host's volume into the guest, under the same paths. After an interruption
    /// the next call goes on. The files that mark data as whole arrive last.
    pub fn move_in(&self, config: &InstanceConfig) -> io::Result<()> {
        let (volume, data_name) = (volume_of(config), config.data_dir.file_name().unwrap_or_default());
        let mut top = OnHost.list(volume)?;
        top.retain(|(name, _)| name.as_encoded_bytes().starts_with(data_name.as_encoded_bytes()));
        let mut queue = Vec::from_iter(top.iter().map(|(name, kind)| (volume.join(name), *kind)));
        let last = [config.data_dir.join("global/pg_control"), config.identity_file()];
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        while let Some((path, kind)) = queue.pop() {
            match kind {
                Kind::Directory => {
                    self.change(FileAsk::EnsureDirectory(path.clone()))?;
                    queue.extend(OnHost.list(&path)?.into_iter().map(|(name, kind)| (path.join(name), kind)));
                }
                Kind::File { .. } if last.contains(&path) => {}
                Kind::File { bytes } => {
                    self.write(&path)?;
                    batch.push(path);
                    batch_bytes += bytes;
                }
                Kind::Other => return Err(not_plain(&path)),
            }
            if batch_bytes >= BATCH_BYTES {
                self.change(FileAsk::Sync)?;
                batch.drain(..).try_for_each(fs::remove_file)?;
                batch_bytes = 0;
            }
        }
        for path in last.iter().filter(|path| fs::exists(path)) {
            self.change(FileAsk::Sync).and_then(|()| self.write(path))?;
        }
        self.change(FileAsk::Sync)?;
        // A file that a power cut brought back would later overwrite newer data in the guest.
        top.sort_by_key(|(name, _)| volume.join(name) == last[1]);
        top.iter().try_for_each(|(name, kind)| {
            let path = volume.join(name);
            if *kind == Kind::Directory { fs::remove_dir_all(&path) } else { fs::remove_file(&path) }?;
            atomic_files::sync_parent(&path)
        })
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let (file, mut chunk, mut offset) = (fs::open(path)?, vec![0; CHUNK_BYTES], 0);
        loop {
            let count = file.fill(&mut chunk, offset)?;
            self.ask::<()>(FileAsk::Write { path: path.to_path_buf(), offset }, &chunk[..count])?;
            offset += count as u64;
            if count < CHUNK_BYTES {
                return Ok(());
            }
        }
    }

    /// Copies the content of a directory of the guest into an empty one on the host, durably.
    pub fn copy_out(&self, from: &Path, into: &Path, owner: RunAs, room: Bytes) -> io::Result<()> {
        let (mut queue, mut chunk, mut left) = (vec![PathBuf::new()], vec![0; CHUNK_BYTES], room.0);
        while let Some(directory) = queue.pop() {
            for (name, kind) in self.list(&from.join(&directory))? {
                let below = directory.join(name);
                let (path, target) = (from.join(&below), into.join(&below));
                let bytes = if let Kind::File { bytes } = kind { bytes } else { 0 };
                left = left.checked_sub(bytes.saturating_add(BYTES_PER_NAME)).ok_or(io::ErrorKind::StorageFull)?;
                match kind {
                    Kind::Directory => {
                        atomic_files::ensure_directory(&target, owner)?;
                        queue.push(below);
                    }
                    Kind::File { .. } => {
                        let (source, mut copy) =
                            (GuestFile { files: self.clone(), path, bytes }, fs::create_new(&target)?);
                        atomic_files::give_to(&copy, owner)?;
                        for offset in (0..bytes).step_by(CHUNK_BYTES) {
                            let part = &mut chunk[..(bytes - offset).min(CHUNK_BYTES as u64) as usize];
                            if source.fill(part, offset)? < part.len() {
                                return Err(io::ErrorKind::UnexpectedEof.into());
                            }
                            copy.write_all(part)?;
                        }
                    }
                    Kind::Other => return Err(not_plain(&path)),
                }
            }
        }
        Ok(rustix::fs::syncfs(fs::open_dir(into)?)?)
    }
}

fn not_plain(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} is a link or a special file; expected only plain files and directories",
        path.display()
    ))
}

impl Files for GuestFiles {
    fn list(&self, directory: &Path) -> io::Result<Vec<(OsString, Kind)>> {
        let (entries, _): (Vec<(String, FileKind)>, _) = self.ask(FileAsk::List(directory.to_path_buf()), &[])?;
        // The names become paths on the host and in a backup.
        let is_plain =
            |name: &str| !["", ".", ".."].contains(&name) && name.len() <= 255 && !name.contains(['/', '\0']);
        match entries.iter().all(|(name, _)| is_plain(name)) {
            true => Ok(entries.into_iter().map(|(name, kind)| (name.into(), kind_of(kind))).collect()),
            false => Err(io::Error::other("the microVM lists a name that no file can have")),
        }
    }

    fn kind(&self, path: &Path) -> io::Result<Kind> {
        self.ask(FileAsk::Kind(path.to_path_buf()), &[]).map(|(kind, _)| kind_of(kind))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        match self.kind(path)? {
            Kind::File { bytes } => Ok(Box::new(GuestFile { files: self.clone(), path: path.to_path_buf(), bytes })),
            _ => Err(not_plain(path)),
        }
    }
}

impl OpenFile for GuestFile {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    /// A file that has been removed since it was opened reads like one that was truncated.
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        for part in into.chunks_mut(CHUNK_BYTES) {
            let ask = FileAsk::Read { path: self.path.clone(), offset: offset + filled as u64, bytes: part.len() };
            let blob = match self.files.ask::<()>(ask, &[]) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                read => read?.1,
            };
            let target = part.get_mut(..blob.len()).ok_or_else(|| io::Error::other("the microVM sent too much"))?;
            target.copy_from_slice(&blob);
            filled += blob.len();
            if blob.len() < part.len() {
                break;
            }
        }
        Ok(filled)
    }
}
