//! Finds the blocks that differ between two thin volumes of one pool. `thin_delta` of the thin-provisioning-tools compares their mappings
//! in the pool's metadata, without reading data, and prints XML with one line per range.

use crate::client::{Lvm, LvmError};
use crate::logical_volume::{Kind, LogicalVolume};
use crate::pool_metadata::{find, metadata_device};
use crate::program::Run;
use crate::valid_names::LvPath;
use pgstead_types::Bytes;
use std::ops::ControlFlow;
use std::time::Duration;

/// The longest line that is read from `thin_delta`. Its real lines are far shorter.
const LINE_BYTES_MAX: u64 = 1024;
const SECTOR: u64 = 512;

/// Consecutive blocks of the later thin volume that differ from the earlier volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChangedRange {
    pub from: Bytes,
    pub length: Bytes,
    pub change: Change,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// In this range of blocks, the later of the two compared thin volumes has different data.
    Written,
    /// This range of blocks was discarded in the later of the two compared thin volumes, and reads as zeros there.
    Discarded,
}

impl Lvm {
    /// Calls `each`, in ascending order, for every range in which `later` differs from `earlier`. The ranges are correct and complete only
    /// if the call returns `Ok`.
    ///
    /// The comparison holds a metadata snapshot. A thin pool allows only one, and frees no deleted blocks while it is held. The comparison
    /// runs to its end even if the future is dropped. Only a killed process leaves the metadata snapshot held.
    pub async fn changed_ranges(
        &self,
        earlier: &LogicalVolume,
        later: &LogicalVolume,
        deadline: Duration,
        each: impl FnMut(ChangedRange) + Send + 'static,
    ) -> Result<(), LvmError> {
        let (pool, ids) = pair(earlier, later)?;
        if self.holds_metadata(&pool).await? {
            return Err(LvmError::AlreadyHeld { pool });
        }
        let lvm = self.clone();
        let compared = tokio::spawn(async move {
            lvm.hold_metadata(&pool).await?;
            let compared = compare(&pool, ids, deadline, each).await;
            // If `thin_delta` fails and releasing the metadata snapshot fails too, return the error of `thin_delta`, which says more.
            let released = lvm.release_metadata(&pool).await;
            compared.and(released)
        });
        compared.await.map_err(LvmError::Stopped)?
    }
}

/// Returns the thin pool that both volumes are in, and their thin device ids.
fn pair(earlier: &LogicalVolume, later: &LogicalVolume) -> Result<(LvPath, [u64; 2]), LvmError> {
    match (&earlier.kind, &later.kind) {
        (Kind::Thin { pool, thin_id: left, .. }, Kind::Thin { pool: other, thin_id: right, .. })
            if pool == other && earlier.group == later.group =>
        {
            Ok((LvPath { group: later.group.clone(), name: pool.clone() }, [*left, *right]))
        }
        _ => Err(LvmError::NotComparable { earlier: earlier.path(), later: later.path() }),
    }
}

async fn compare(
    pool: &LvPath,
    [left, right]: [u64; 2],
    deadline: Duration,
    mut each: impl FnMut(ChangedRange) + Send,
) -> Result<(), LvmError> {
    // The device comes first, because `--metadata-snap` takes an optional value and would consume the next argument.
    let run = Run::new(find("thin_delta", "thin-provisioning-tools")?)
        .arg(metadata_device(pool).to_string_lossy())
        .arg("--metadata-snap")
        .args(["--thin1", &left.to_string(), "--thin2", &right.to_string()])
        .deadline(deadline);
    let mut reader = Reader::new([left, right]);
    let mut bad = None;
    let read = run.each_line(LINE_BYTES_MAX, |line| {
        if bad.is_none()
            && let ControlFlow::Break(why) = reader.read(line, &mut each)
        {
            bad = Some(why);
        }
    });
    read.await?;
    match bad.or_else(|| (!reader.is_done()).then(|| "it ends too early".to_string())) {
        None => Ok(()),
        Some(why) => Err(LvmError::BadDelta { why }),
    }
}

/// Parses the XML of `thin_delta` line by line, and keeps only its position in the document.
struct Reader {
    ids: [u64; 2],
    at: At,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum At {
    Beginning,
    /// The parser is inside the XML element `<superblock>`. The value is the thin pool's block size in bytes.
    Superblock(u64),
    /// The parser of `thin_delta`'s output is inside the XML element `<diff>`. Ranges of blocks must ascend, so the following range must
    /// not begin before block number `next`.
    Diff {
        block: u64,
        next: u64,
    },
    AfterDiff,
    Done,
}

impl Reader {
    fn new(ids: [u64; 2]) -> Self {
        Self { ids, at: At::Beginning }
    }

    fn is_done(&self) -> bool {
        self.at == At::Done
    }

    /// Parses one line. Returns `Break` with the reason if the line is not valid at this position.
    fn read(&mut self, line: &str, each: &mut impl FnMut(ChangedRange)) -> ControlFlow<String> {
        match self.next(line.trim(), each) {
            Some(at) => {
                self.at = at;
                ControlFlow::Continue(())
            }
            None => ControlFlow::Break(format!("{:?} after {:?}", line.chars().take(200).collect::<String>(), self.at)),
        }
    }

    fn next(&self, line: &str, each: &mut impl FnMut(ChangedRange)) -> Option<At> {
        let name = line.trim_start_matches('<').split([' ', '>', '/']).next().unwrap_or_default();
        match self.at {
            at if line.is_empty() => Some(at),
            At::Beginning if name == "superblock" => {
                let block = attribute(line, "data_block_size")?.checked_mul(SECTOR)?;
                (block > 0).then_some(At::Superblock(block))
            }
            At::Superblock(block) if name == "diff" => {
                let ids = [attribute(line, "left")?, attribute(line, "right")?];
                (ids == self.ids).then_some(At::Diff { block, next: 0 })
            }
            At::Diff { .. } if line == "</diff>" => Some(At::AfterDiff),
            At::Diff { block, next } => {
                let change = match name {
                    "same" => None,
                    "different" | "right_only" => Some(Change::Written),
                    "left_only" => Some(Change::Discarded),
                    _ => return None,
                };
                let (begin, length) = (attribute(line, "begin")?, attribute(line, "length")?);
                let end = begin.checked_add(length).filter(|_| begin >= next && length > 0)?;
                end.checked_mul(block)?;
                if let Some(change) = change {
                    each(ChangedRange { from: Bytes(begin * block), length: Bytes(length * block), change });
                }
                Some(At::Diff { block, next: end })
            }
            At::AfterDiff if line == "</superblock>" => Some(At::Done),
            At::Beginning | At::Superblock(_) | At::AfterDiff | At::Done => None,
        }
    }
}

/// Reads a numeric XML attribute such as `name="17"`.
fn attribute(line: &str, name: &str) -> Option<u64> {
    let (_, rest) = line.split_once(&format!(" {name}=\""))?;
    let (number, _) = rest.split_once('"')?;
    number.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, ids: [u64; 2]) -> Result<Vec<ChangedRange>, String> {
        let (mut reader, mut found) = (Reader::new(ids), Vec::new());
        for line in text.lines() {
            if let ControlFlow::Break(why) = reader.read(line, &mut |range| found.push(range)) {
                return Err(why);
            }
        }
        if reader.is_done() { Ok(found) } else { Err("it ends too early".to_string()) }
    }

    /// Output recorded from thin_delta 0.9.0.
    const RECORDED: &str = include_str!("../tests/reports/2.03.16/thin-delta.xml");

    #[test]
    fn ranges_are_reported_in_bytes_with_their_kind_of_change() {
        const BLOCK: u64 = 64 << 10;
        let found = read(RECORDED, [2, 4]).unwrap();
        let found: Vec<_> = found.iter().map(|range| (range.from.0, range.length.0, range.change)).collect();
        let expected = [
            (10 * BLOCK, BLOCK, Change::Written),
            (20 * BLOCK, 4 * BLOCK, Change::Discarded),
            (63 * BLOCK, BLOCK, Change::Written),
            (64 * BLOCK, 2 * BLOCK, Change::Written),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn truncated_or_invalid_output_is_an_error() {
        for end in 0..RECORDED.trim_end().len() {
            assert!(read(&RECORDED[..end], [2, 4]).is_err(), "it is cut after {end} bytes");
        }
        assert!(read(RECORDED, [2, 3]).is_err(), "it is of other volumes");
        for (from, to) in [
            ("begin=\"10\"", "begin=\"9\""),
            ("length=\"4\"", "length=\"0\""),
            ("length=\"2\"", "length=\"18446744073709551615\""),
            ("begin=\"64\"", "begin=\"281474976710656\""),
            ("<right_only", "<neither"),
            ("data_block_size=\"128\"", "data_block_size=\"0\""),
            ("</superblock>", "</superblock>\n<more/>"),
        ] {
            let text = RECORDED.replace(from, to);
            assert!(text != RECORDED && read(&text, [2, 4]).is_err(), "{to}");
        }
    }
}
