//! Damages the WAL files of a throwaway member.

use anyhow::{Context, ensure};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A record begins with its length, and then its transaction's id. Both are always on one page, and the record's checksum covers them.
const LENGTH_BYTES: usize = 4;

/// The start of a WAL record.
pub struct Record {
    /// The name of its segment's file.
    pub segment: String,
    pub offset: u64,
}

impl Record {
    fn open(&self, pg_wal: &Path) -> anyhow::Result<File> {
        let opened = File::options().read(true).write(true).open(pg_wal.join(&self.segment));
        opened.with_context(|| format!("cannot open the WAL segment {}", self.segment))
    }

    /// Flips one bit, so that the record's checksum is wrong.
    pub fn flip_bit(&self, pg_wal: &Path) -> anyhow::Result<()> {
        let (file, mut head) = (self.open(pg_wal)?, [0; LENGTH_BYTES + 1]);
        file.read_exact_at(&mut head, self.offset)?;
        ensure!(head[..LENGTH_BYTES] != [0; LENGTH_BYTES], "the member has not received that WAL yet; raise `after`");
        Ok(file.write_all_at(&[head[LENGTH_BYTES] ^ 1], self.offset + LENGTH_BYTES as u64)?)
    }

    /// Removes this record and all later WAL, as a disk does that has confirmed flushes without making them.
    pub fn drop_tail(&self, pg_wal: &Path) -> anyhow::Result<()> {
        let file = self.open(pg_wal)?;
        let length = file.metadata()?.len();
        file.set_len(self.offset).and_then(|()| file.set_len(length))?;
        for entry in fs::read_dir(pg_wal)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let is_segment = name.len() == self.segment.len() && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            if is_segment && name > self.segment {
                fs::remove_file(pg_wal.join(name))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENTS: [&str; 3] = ["000000020000000000000003", "000000020000000000000004", "000000020000000000000005"];

    fn pg_wal() -> (tempfile::TempDir, Record) {
        let directory = tempfile::tempdir().unwrap();
        for name in SEGMENTS.into_iter().chain(["00000003.history"]) {
            fs::write(directory.path().join(name), [6; 16]).unwrap();
        }
        (directory, Record { segment: SEGMENTS[1].into(), offset: 8 })
    }

    #[test]
    fn one_bit_behind_the_records_length_is_flipped() {
        let (directory, record) = pg_wal();
        record.flip_bit(directory.path()).unwrap();
        assert_eq!(fs::read(directory.path().join(SEGMENTS[1])).unwrap(), [&[6; 12][..], &[7, 6, 6, 6]].concat());
    }

    #[test]
    fn a_lost_tail_leaves_earlier_wal_and_nothing_to_flip() {
        let (directory, record) = pg_wal();
        record.drop_tail(directory.path()).unwrap();
        let read = |name| fs::read(directory.path().join(name)).ok();
        assert_eq!(SEGMENTS.map(read), [Some(vec![6; 16]), Some([[6; 8], [0; 8]].concat()), None]);
        assert!(read("00000003.history").is_some());
        assert!(record.flip_bit(directory.path()).unwrap_err().to_string().contains("not received"));
    }
}
