//! The delta's file format: one zstd stream with a line of JSON, followed by the contents of the files that it lists. Repositories keep
//! deltas, so later versions must still read this format.

use crate::atomic_files;
use crate::instance::disk::sync::begin_writing;
use crate::user::RunAs;
use pgstead_nofollow as fs;
use pgstead_types::report::CleanStop;
use ring::digest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::Path;

pub(super) const FORMAT: u32 = 1;
/// Enough for ten million relations.
const MANIFEST_BYTES_MAX: u64 = 256 << 20;
/// Clients wait during the compression, so it uses the fastest regular level.
const LEVEL: i32 = 1;
/// A window of 16 MiB spans a database's catalogs, which are nearly equal to those of the next database.
const WINDOW_LOG: u32 = 24;

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub format: u32,
    pub old_system_identifier: String,
    /// `None` if the head has stopped elsewhere. No other copy of the data then fits the delta.
    pub seal: Option<CleanStop>,
    pub major: u16,
    pub system_identifier: String,
    pub start: CleanStop,
    pub directories: Vec<String>,
    /// Each file's size. The contents follow in this order.
    pub files: BTreeMap<String, u64>,
    /// The relations that each member links from its own old data.
    pub linked: BTreeSet<String>,
}

/// Writes the delta durably, and returns its SHA-256 and its size.
pub(super) fn write(path: &Path, manifest: &Manifest, data_dir: &Path) -> io::Result<(String, u64)> {
    atomic_files::remove(path)?;
    let mut out = zstd::Encoder::new(fs::create_new(path)?, LEVEL)?;
    out.long_distance_matching(true)?;
    out.window_log(WINDOW_LOG)?;
    out.write_all(&serde_json::to_vec(manifest)?)?;
    out.write_all(b"\n")?;
    for (name, bytes) in &manifest.files {
        copy_exactly(fs::open(data_dir.join(name))?, &mut out, *bytes)?;
    }
    out.finish()?.sync_all()?;
    hash(&fs::open(path)?)
}

/// A delta whose hash is the expected one.
pub(super) struct Delta {
    pub manifest: Manifest,
    pub bytes: u64,
    contents: Box<dyn Read + Send>,
}

impl Delta {
    /// An error of the kind `InvalidData` means that the file is not the expected delta.
    pub fn open(path: &Path, sha256: &str) -> io::Result<Self> {
        let mut file = fs::open(path)?;
        let (found, bytes) = hash(&file)?;
        if found != sha256 {
            return Err(invalid(format!("their SHA-256 is {found}, expected {sha256}")));
        }
        file.rewind()?;
        let mut contents = BufReader::with_capacity(1 << 17, zstd::Decoder::new(file)?);
        let mut line = Vec::new();
        contents.by_ref().take(MANIFEST_BYTES_MAX).read_until(b'\n', &mut line)?;
        let manifest: Manifest = serde_json::from_slice(&line).map_err(|error| invalid(error.to_string()))?;
        if manifest.format != FORMAT {
            return Err(invalid(format!("they have format {}, expected {FORMAT}; upgrade pgstead", manifest.format)));
        }
        let leaves = |path: &&String| path.split('/').any(|name| ["", ".", ".."].contains(&name));
        if let Some(path) = manifest.directories.iter().chain(manifest.files.keys()).find(leaves) {
            return Err(invalid(format!("{path:?} is not a path within a data directory")));
        }
        Ok(Self { manifest, bytes, contents: Box::new(contents) })
    }

    /// Creates the directories and the files in `data_dir`, without syncing them.
    pub fn unpack(&mut self, data_dir: &Path, owner: RunAs) -> io::Result<()> {
        for directory in &self.manifest.directories {
            atomic_files::ensure_directory(&data_dir.join(directory), owner)?;
        }
        for (name, bytes) in &self.manifest.files {
            let mut file = fs::create_new(data_dir.join(name))?;
            atomic_files::give_to(&file, owner)?;
            if name.starts_with("pg_wal/") {
                copy_exactly(&mut self.contents, &mut WithHoles(&mut file), *bytes)?;
                file.set_len(*bytes)?;
            } else {
                copy_exactly(&mut self.contents, &mut file, *bytes)?;
            }
            begin_writing(&file);
        }
        Ok(())
    }
}

/// Skips zeros. They fill most of the first WAL segment, and nothing is ever appended to that: the promotion begins a new file.
struct WithHoles<'a>(&'a mut fs::File);

impl Write for WithHoles<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        static ZEROS: [u8; 8192] = [0; 8192];
        if bytes.chunks(ZEROS.len()).all(|page| page == &ZEROS[..page.len()]) {
            self.0.seek(SeekFrom::Current(i64::try_from(bytes.len()).map_err(io::Error::other)?))?;
            return Ok(bytes.len());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

fn copy_exactly(mut from: impl Read, to: &mut impl Write, mut left: u64) -> io::Result<()> {
    let mut buffer = vec![0; left.min(1 << 18) as usize];
    while left > 0 {
        buffer.truncate(left.min(1 << 18) as usize);
        from.read_exact(&mut buffer)?;
        to.write_all(&buffer)?;
        left -= buffer.len() as u64;
    }
    Ok(())
}

fn hash(mut file: &fs::File) -> io::Result<(String, u64)> {
    let (mut context, mut buffer, mut bytes) = (digest::Context::new(&digest::SHA256), vec![0; 1 << 16], 0);
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            return Ok((context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect(), bytes));
        }
        context.update(&buffer[..count]);
        bytes += count as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A manifest as repositories hold it.
    const STORED: &str = r#"{"format":1,"old_system_identifier":"7","seal":{"timeline":3,"checkpoint":"0/3000028"},"major":17,
        "system_identifier":"8","start":{"timeline":1,"checkpoint":"0/9000028"},"directories":["base"],"files":{"a":5,"b":0},
        "linked":["base/5/16384"]}"#;

    fn written(directory: &Path, manifest: &str) -> (std::path::PathBuf, String) {
        fs::write(directory.join("a"), "hello").unwrap();
        fs::write(directory.join("b"), "").unwrap();
        let path = directory.join("delta");
        let (sha256, _) = write(&path, &serde_json::from_str(manifest).unwrap(), directory).unwrap();
        (path, sha256)
    }

    #[test]
    fn a_delta_is_read_back_and_any_damaged_byte_is_refused() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (path, sha256) = written(from.path(), STORED);
        Delta::open(&path, &sha256).unwrap().unpack(to.path(), RunAs::myself()).unwrap();
        assert_eq!(fs::read(to.path().join("a")).unwrap(), b"hello");
        let whole = fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(&path, damaged).unwrap();
            assert_eq!(Delta::open(&path, &sha256).err().map(|error| error.kind()), Some(ErrorKind::InvalidData));
            // With a matching hash the parser sees the damage, and must not panic.
            let _ = Delta::open(&path, &hash(&fs::open(&path).unwrap()).unwrap().0);
        }
    }

    #[test]
    fn the_zeros_of_a_segment_are_read_back_but_not_written() {
        use std::os::unix::fs::MetadataExt;
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut segment = vec![0_u8; 4 << 20];
        (segment[0], segment[1 << 20]) = (1, 2);
        fs::create_dir(from.path().join("pg_wal")).unwrap();
        fs::write(from.path().join("pg_wal/s"), &segment).unwrap();
        let manifest = STORED.replace(r#"["base"]"#, r#"["pg_wal"]"#).replace(r#""b":0"#, r#""pg_wal/s":4194304"#);
        let (path, sha256) = written(from.path(), &manifest);
        Delta::open(&path, &sha256).unwrap().unpack(to.path(), RunAs::myself()).unwrap();
        let unpacked = to.path().join("pg_wal/s");
        assert!(fs::read(&unpacked).unwrap() == segment);
        assert!(fs::metadata(&unpacked).unwrap().blocks() * 512 < 1 << 20);
    }

    #[test]
    fn a_path_out_of_the_data_directory_is_refused() {
        for outside in [r#"["../x"]"#, r#"["/x"]"#, r#"["base/../../x"]"#] {
            let directory = tempfile::tempdir().unwrap();
            let (path, sha256) = written(directory.path(), &STORED.replace(r#"["base"]"#, outside));
            assert!(Delta::open(&path, &sha256).is_err(), "{outside}");
        }
    }
}
