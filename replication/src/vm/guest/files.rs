//! Answers the host's requests for files. Every call blocks.

use crate::atomic_files;
use crate::instance::InstanceConfig;
use crate::vm::wire::{CHUNK_BYTES, FileAsk, FileFailure, FileKind, volume_of};
use pgstead_nofollow::{self as fs, Files, Kind, OnHost};
use serde_json::{Value, json};
use std::io;
use std::os::unix::fs::FileExt;

fn kind_of(kind: Kind) -> FileKind {
    match kind {
        Kind::File { bytes } => FileKind::File(bytes),
        Kind::Directory => FileKind::Directory,
        Kind::Other => FileKind::Other,
    }
}

/// `blob` has the request's blob before, and the answer's afterwards.
pub fn answer(config: &InstanceConfig, ask: FileAsk, blob: &mut Vec<u8>) -> Result<Value, FileFailure> {
    let given = std::mem::take(blob);
    run(config, ask, &given, blob)
        .map_err(|error| FileFailure { is_not_found: error.kind() == io::ErrorKind::NotFound, text: error.to_string() })
}

fn run(config: &InstanceConfig, ask: FileAsk, given: &[u8], read: &mut Vec<u8>) -> io::Result<Value> {
    match ask {
        FileAsk::List(directory) => {
            let named = |(name, kind): (std::ffi::OsString, _)| match name.into_string() {
                Ok(name) => Ok((name, kind_of(kind))),
                Err(name) => Err(io::Error::other(format!("the name {name:?} is not UTF-8"))),
            };
            return Ok(json!(OnHost.list(&directory)?.into_iter().map(named).collect::<io::Result<Vec<_>>>()?));
        }
        FileAsk::Kind(path) => return Ok(json!(kind_of(OnHost.kind(&path)?))),
        FileAsk::Read { path, offset, bytes } => {
            read.resize(bytes.min(CHUNK_BYTES), 0);
            let count = OnHost.open(&path).and_then(|file| file.fill(read, offset));
            read.truncate(*count.as_ref().unwrap_or(&0));
            count?;
        }
        FileAsk::Write { path, offset: 0 } => {
            atomic_files::remove(&path)?;
            let file = fs::create_new(&path)?;
            atomic_files::give_to(&file, config.owner())?;
            file.write_all_at(given, 0)?;
        }
        FileAsk::Write { path, offset } => fs::open_to_write(&path)?.write_all_at(given, offset)?,
        FileAsk::EnsureDirectory(path) => atomic_files::ensure_directory(&path, config.owner())?,
        FileAsk::RemoveDirectory(path) => atomic_files::remove_directory(&path)?,
        FileAsk::Sync => rustix::fs::syncfs(fs::open_dir(volume_of(config))?)?,
    }
    Ok(Value::Null)
}
