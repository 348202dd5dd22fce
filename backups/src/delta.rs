//! The delta of a major upgrade, in the new cluster's archive. With the old cluster's backup and WAL, it stands in for a first backup.

use crate::error::{Error, Result, if_intact};
use crate::repository::{Archive, json};
use crate::wal::sender::put_over_damaged;
use crate::work::Progress;
use pgstead_types::backups::Moment;
use pgstead_types::{Bytes, ClusterId, Lsn, Position};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

pub const NOTE: &str = "upgrade/origin";
const PART_BYTES: u64 = 16 << 20;
/// Enough for ten million relations.
const LISTING_BYTES_MAX: u64 = 256 << 20;

/// The major upgrade that made a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The old cluster, and the end of its last WAL record.
    pub cluster: ClusterId,
    pub seal: Position,
    /// A time between the old cluster's last commit and the new cluster's first.
    pub at: Moment,
    pub from_major: u16,
    pub to_major: u16,
    /// The two ends of the checkpoint record with which the new cluster's WAL begins.
    pub start: Lsn,
    pub end: Position,
    pub delta_sha256: String,
    pub delta_bytes: Bytes,
}

impl Origin {
    pub(crate) fn parts(&self) -> impl Iterator<Item = String> + use<> {
        (0..self.delta_bytes.0.div_ceil(PART_BYTES)).map(|part| format!("upgrade/delta-{part:08X}"))
    }
}

impl Archive {
    pub fn origin(&self) -> Result<Option<Origin>> {
        if self.list("upgrade")?.contains_key(NOTE) { if_intact(self.get_json(NOTE)) } else { Ok(None) }
    }

    /// Several members may do this at once. The origin is written last.
    pub fn store_delta(&self, origin: &Origin, file: &Path, progress: &Progress) -> Result<()> {
        // An object is never replaced, so no part of a damaged file may get there.
        let mut digest = Context::new(&SHA256);
        read_parts(origin, file, |_, bytes| {
            digest.update(bytes);
            progress.check()
        })?;
        if digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>() != origin.delta_sha256
        {
            return Err(Error::Refused(format!("{} is damaged; take a backup", file.display())));
        }
        read_parts(origin, file, |name, bytes| progress.check().and_then(|()| put_over_damaged(self, name, bytes)))?;
        put_over_damaged(self, NOTE, &json(origin))
    }

    /// Some of the delta's files. It is one zstd stream: a line of JSON with the size of each file, and then the files in that order.
    pub(crate) fn read_in_delta(
        &self,
        origin: &Origin,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Vec<u8>>> {
        #[derive(Deserialize)]
        struct Listed {
            files: BTreeMap<String, u64>,
        }
        let mut packed = Vec::new();
        for name in origin.parts() {
            packed.append(&mut self.get(&name)?);
        }
        let unpack = || -> io::Result<BTreeMap<String, Vec<u8>>> {
            let (mut stream, mut line) = (BufReader::new(zstd::Decoder::new(packed.as_slice())?), Vec::new());
            stream.by_ref().take(LISTING_BYTES_MAX).read_until(b'\n', &mut line)?;
            let mut files = BTreeMap::new();
            for (path, size) in serde_json::from_slice::<Listed>(&line)?.files {
                let mut file = stream.by_ref().take(size);
                if is_wanted(&path) {
                    let mut bytes = Vec::new();
                    file.read_to_end(&mut bytes)?;
                    files.insert(path, bytes);
                } else {
                    io::copy(&mut file, &mut io::sink())?;
                }
            }
            Ok(files)
        };
        unpack().map_err(|error| Error::damaged(&self.path(&origin.parts().next().unwrap_or_default()), error))
    }

    /// The file gets the owner of its directory.
    pub fn fetch_delta(&self, origin: &Origin, file: &Path, progress: &Progress) -> Result<()> {
        let create = || {
            if pgstead_nofollow::exists(file) {
                pgstead_nofollow::remove_file(file)?;
            }
            let (made, owner) =
                (pgstead_nofollow::create_new(file)?, pgstead_nofollow::metadata(file.parent().unwrap_or(file))?);
            fchown(&made, Some(owner.uid()), Some(owner.gid())).map(|()| made)
        };
        let mut made = create().map_err(Error::file("create", file))?;
        progress.begin(origin.delta_bytes);
        origin.parts().try_for_each(|name| {
            let bytes = self.get(&name)?;
            made.write_all(&bytes).map_err(Error::file("write", file))?;
            progress.add(bytes.len() as u64)
        })
    }
}

fn read_parts(origin: &Origin, file: &Path, mut take: impl FnMut(&str, &[u8]) -> Result<()>) -> Result<()> {
    let opened = pgstead_nofollow::open(file).map_err(Error::file("open", file))?;
    origin.parts().try_for_each(|name| {
        let mut bytes = Vec::new();
        (&opened).take(PART_BYTES).read_to_end(&mut bytes).map_err(Error::file("read", file))?;
        take(&name, &bytes)
    })
}
