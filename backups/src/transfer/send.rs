//! The source's side of a transfer. It keeps nothing between calls.

use super::messages::{Listing, PART_BYTES, PagesAsked, Part, PartHead, hash, pack, unreadable};
use crate::base::files::{self, Found, Root, unless_removed};
use crate::base::source::Source;
use crate::base_format::pages::PAGE;
use crate::error::{Error, Result};
use crate::work::Progress;
use pgstead_nofollow::Kind;
use pgstead_types::{Bytes, Lsn, Timeline};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Component, Path};

/// Call it after `pg_backup_start`.
pub fn list_data(root: Root<'_>) -> Result<Listing> {
    Listing::of(&files::find(root)?)
}

/// The segments that hold the backup's WAL, and the timeline's history file. Call it after `pg_backup_stop`.
pub fn list_wal(root: Root<'_>, timeline: Timeline, wal: Range<Lsn>) -> Result<Listing> {
    let (folder, prefix) = (root.path.join("pg_wal"), format!("{:08X}", timeline.0));
    let mut present = BTreeMap::new();
    for (name, kind) in root.files.list(&folder).map_err(Error::file("read", &folder))? {
        if let (Some(rest), Kind::File { bytes }) = (name.to_str().and_then(|name| name.strip_prefix(&prefix)), kind) {
            present.insert(rest.to_string(), bytes);
        }
    }
    let is_segment = |name: &str| name.len() == 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let sizes = present.iter().filter(|(name, _)| is_segment(name)).map(|(_, bytes)| *bytes);
    let segment_bytes = sizes.max().filter(|bytes| (1..=1 << 30).contains(bytes)).ok_or_else(|| wal_gone(&prefix))?;
    let per_id = (1 << 32) / segment_bytes;
    let mut names = Vec::from_iter(present.contains_key(".history").then(|| ".history".to_string()));
    for number in wal.start.0 / segment_bytes..=wal.end.0.saturating_sub(1).max(wal.start.0) / segment_bytes {
        names.push(format!("{:08X}{:08X}", number / per_id, number % per_id));
    }
    let file = |name: String| {
        let path = format!("pg_wal/{prefix}{name}");
        present.get(&name).map(|bytes| (path.clone(), Bytes(*bytes))).ok_or_else(|| wal_gone(&path))
    };
    let files = names.into_iter().map(file).collect::<Result<_>>()?;
    Listing::of(&Found { folders: vec!["pg_wal/archive_status".to_string()], files })
}

fn wal_gone(name: &str) -> Error {
    Error::Refused(format!("the source has removed WAL that the copy needs ({name}); the next attempt needs less"))
}

/// Answers the first parts, until about a megabyte differs. A broken line then costs no more than that.
pub fn send_pages(root: Root<'_>, asked: &PagesAsked, progress: &Progress) -> Result<Vec<u8>> {
    let (mut answer, lacks_checksums) = (Vec::new(), files::lacks_checksums(root)?);
    for part in &asked.parts {
        progress.check()?;
        let data = read_part(root, part, lacks_checksums, progress)?;
        let known = part.hashes.as_chunks::<8>().0;
        let pages = data.iter().flat_map(|data| data.chunks(PAGE)).enumerate();
        let changed =
            Vec::from_iter(pages.filter(|(number, page)| known.get(*number) != Some(&hash(asked.seed, page))));
        let head = PartHead {
            length_bytes: data.as_ref().map(|data| data.len() as u32),
            changed: changed.iter().fold(0, |all, (number, _)| all | 1 << number),
        };
        head.write(&mut answer);
        for (_, page) in changed {
            answer.extend_from_slice(page);
        }
        if answer.len() as u64 >= PART_BYTES {
            break;
        }
    }
    pack(&answer)
}

/// `None` for a small file that is gone. What a larger one has lost reads as zeros, and replay removes it.
fn read_part(root: Root<'_>, part: &Part, lacks_checksums: bool, progress: &Progress) -> Result<Option<Vec<u8>>> {
    let Part { path, offset_bytes, length_bytes, .. } = part;
    let is_inside = Path::new(path).components().all(|one| matches!(one, Component::Normal(_)));
    if !is_inside || length_bytes.is_some_and(|length| length > PART_BYTES) || *offset_bytes > 1 << 40 {
        return Err(unreadable("it names no part of a data directory"));
    }
    let opened = root.files.open(&root.path.join(path)).and_then(|file| Ok((file.size_bytes()?, file)));
    let Some((size, file)) = unless_removed(root, path, opened)? else {
        if path.starts_with("pg_wal/") {
            return Err(wal_gone(path));
        }
        return Ok(length_bytes.map(|length| vec![0; length as usize]));
    };
    let (source, mut data) =
        (Source::new(file, path, lacks_checksums), vec![0; length_bytes.unwrap_or(size.min(PART_BYTES)) as usize]);
    source.read(&mut data, *offset_bytes)?;
    // Equal pages are checked too: `pg_basebackup` copies a damaged page before it fails.
    for (offset, page) in (*offset_bytes..).step_by(PAGE).zip(data.chunks_mut(PAGE)) {
        source.ensure_intact(page, offset, progress)?;
    }
    Ok(Some(data))
}
