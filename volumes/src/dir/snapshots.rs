//! Snapshots and forks in a directory pool are file copies. The driver creates the target directory and later gives it its final name. The
//! caller copies the files in between, because only the caller knows how to copy a running Postgres.

use super::layout::{self, DATA, Unreadable, unfinished_name, volume_name};
use super::pool::Pool;
use crate::driver::VolumeError;
use crate::snapshot::{Forking, NewSnapshot, SNAPSHOTS_MAX, SNAPSHOTS_OF_POOL_MAX, Snapshot, Snapshotted, ToFill};
use crate::volume::{NewVolume, Refusal, Volume, VolumeTags};
use pgstead_types::storage::{PoolState, SnapshotWhy};
use pgstead_types::{Bytes, SnapshotId, VolumeId, WallTime};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const TAGS: &str = "snapshot.json";
const VERSION: u32 = 1;
/// The name prefix of a complete snapshot. The names of unfinished and removed snapshots begin with a dot.
const COMPLETE: &str = "snap-";
const UNFINISHED: &str = ".new-snap-";
const TRASH: &str = ".trash-snap-";

#[derive(Serialize, Deserialize)]
struct TagsFile {
    version: u32,
    snapshot: SnapshotId,
    volume: VolumeId,
    #[serde(flatten)]
    tags: VolumeTags,
    why: SnapshotWhy,
    created_unix_ms: WallTime,
    #[serde(default)]
    expires_unix_ms: Option<WallTime>,
    size_bytes: Bytes,
}

fn id_of(name: &str, prefix: &str) -> Option<SnapshotId> {
    let rest = name.strip_prefix(prefix)?;
    rest.parse::<SnapshotId>().ok().filter(|id| id.to_string() == rest)
}

impl Pool {
    pub fn snapshot(&self, new: &NewSnapshot) -> Result<Snapshotted, VolumeError> {
        let _names = self.lock_names();
        if let Some(found) = self.find_snapshot(new.id)? {
            return match found.of == new.of {
                true => Ok(Snapshotted::AlreadyThere(found)),
                false => Err(VolumeError::Unusable {
                    id: new.of,
                    why: format!("snapshot {} is a snapshot of volume {}", new.id, found.of),
                }),
            };
        }
        let Some(volume) = self.find(new.of)? else { return Ok(Snapshotted::NotThere) };
        let all = self.complete_snapshots()?;
        if all.iter().filter(|snapshot| snapshot.of == new.of).count() >= SNAPSHOTS_MAX {
            let whose = format!("volume {}", new.of);
            return Ok(Snapshotted::Refused(Refusal::TooManySnapshots { whose, limit: SNAPSHOTS_MAX }));
        }
        if all.len() >= SNAPSHOTS_OF_POOL_MAX {
            let whose = format!("the pool {}", self.path().display());
            return Ok(Snapshotted::Refused(Refusal::TooManySnapshots { whose, limit: SNAPSHOTS_OF_POOL_MAX }));
        }
        match self.usage()?.state {
            PoolState::Fine => {}
            PoolState::NearlyFull { why }
            | PoolState::Full { why }
            | PoolState::Brimming { why }
            | PoolState::Unwell { why } => {
                return Ok(Snapshotted::Refused(Refusal::PoolUnwell { pool: self.path().to_path_buf(), why }));
            }
        }
        let name = format!("{UNFINISHED}{}", new.id);
        self.delete_whole(&name)?;
        let dir = self.path().join(name);
        let into = super::pool::create_with_data_dir(&dir, volume.owner)?;
        let tags = TagsFile {
            version: VERSION,
            snapshot: new.id,
            volume: new.of,
            tags: volume.tags,
            why: new.why,
            created_unix_ms: WallTime::now(),
            expires_unix_ms: new.expires,
            size_bytes: Bytes(0),
        };
        layout::write_json(&dir.join(TAGS), &tags)?;
        Ok(Snapshotted::ToFill(ToFill { from: volume.path, into }))
    }

    /// Gives a copied snapshot its final name. Its creation time is set to now, because the copy includes the writes made while it was
    /// taken.
    pub fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        let _names = self.lock_names();
        if let Some(found) = self.find_snapshot(id)? {
            return Ok(found);
        }
        let dir = self.path().join(format!("{UNFINISHED}{id}"));
        let unreadable = |Unreadable(why)| VolumeError::Unreadable { path: dir.clone(), why };
        let mut tags = read_file(&dir, id).map_err(unreadable)?;
        tags.created_unix_ms = WallTime::now();
        tags.size_bytes = Bytes(stored(&dir.join(DATA)).map_err(VolumeError::io("measure", &dir))?);
        layout::write_json(&dir.join(TAGS), &tags)?;
        layout::sync_dir(&dir)?;
        let whole = self.path().join(format!("{COMPLETE}{id}"));
        fs::rename(&dir, &whole).map_err(VolumeError::io("rename to its final name", &dir))?;
        layout::sync_dir(self.path())?;
        Ok(to_snapshot(tags))
    }

    pub fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        let _names = self.lock_names();
        self.complete_snapshots()
    }

    /// Lists the complete snapshots, oldest first. Unreadable snapshots are skipped and not touched.
    fn complete_snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        let read = |name: &String| {
            let id = id_of(name, COMPLETE)?;
            read_file(&self.path().join(name), id).ok().map(to_snapshot)
        };
        let mut all: Vec<Snapshot> = self.names()?.iter().filter_map(read).collect();
        all.sort_by_key(|snapshot| (snapshot.created, snapshot.id));
        Ok(all)
    }

    fn find_snapshot(&self, id: SnapshotId) -> Result<Option<Snapshot>, VolumeError> {
        let dir = self.path().join(format!("{COMPLETE}{id}"));
        match dir.try_exists() {
            Ok(false) => Ok(None),
            Ok(true) => {
                let unreadable = |Unreadable(why)| VolumeError::Unreadable { path: dir.clone(), why };
                read_file(&dir, id).map(to_snapshot).map(Some).map_err(unreadable)
            }
            Err(source) => Err(VolumeError::io("look at", dir)(source)),
        }
    }

    /// Renames a snapshot into the trash. Returns whether it existed, and the directories to delete, including an unfinished copy.
    pub fn set_snapshot_aside(&self, id: SnapshotId) -> Result<(bool, Vec<String>), VolumeError> {
        let _names = self.lock_names();
        let there = self.find_snapshot(id)?.is_some();
        if there {
            let (from, to) = (self.path().join(format!("{COMPLETE}{id}")), self.path().join(format!("{TRASH}{id}")));
            self.delete_whole(&format!("{TRASH}{id}"))?;
            fs::rename(&from, to).map_err(VolumeError::io("set aside", &from))?;
            layout::sync_dir(self.path())?;
        }
        let names = [format!("{TRASH}{id}"), format!("{UNFINISHED}{id}")];
        let left = names.into_iter().filter(|name| self.path().join(name).exists()).collect();
        Ok((there, left))
    }

    /// Deletes the remains of interrupted snapshot copies and removals. Runs when the pool is opened.
    pub(super) fn clear_snapshots(&self) -> Result<(), VolumeError> {
        let left = |name: &&String| id_of(name, UNFINISHED).or_else(|| id_of(name, TRASH)).is_some();
        self.names()?.iter().filter(left).try_for_each(|name| self.delete_whole(name))
    }

    pub fn fork(&self, new: &NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        let _names = self.lock_names();
        if let Some(volume) = self.find(new.id)? {
            return Ok(match volume.tags == new.tags {
                true => Forking::AlreadyThere(volume),
                false => Forking::Refused(Refusal::other_tags(new.id, volume.tags, new.tags)),
            });
        }
        // Delete the partial copy from an earlier attempt at this fork before checking for free space, because the new copy needs that
        // space.
        self.delete_whole(&unfinished_name(new.id))?;
        if self.find_snapshot(from)?.is_none() {
            return Ok(Forking::NoSnapshot);
        }
        if let Some(refusal) = self.refuses(new)? {
            return Ok(Forking::Refused(refusal));
        }
        let from = self.path().join(format!("{COMPLETE}{from}")).join(DATA);
        Ok(Forking::ToFill(ToFill { from, into: self.begin(new, WallTime::now())? }))
    }

    pub fn finish_fork(&self, id: VolumeId) -> Result<Volume, VolumeError> {
        let _names = self.lock_names();
        if let Some(volume) = self.find(id)? {
            return Ok(volume);
        }
        let dir = self.path().join(unfinished_name(id));
        let read = layout::read_volume(&dir, id);
        let volume = read.map_err(|Unreadable(why)| VolumeError::Unreadable { path: dir.clone(), why })?;
        let path = self.path().join(volume_name(id));
        self.rename_to_final(&dir, &path)?;
        Ok(Volume { path: path.join(DATA), ..volume })
    }
}

fn read_file(dir: &Path, id: SnapshotId) -> Result<TagsFile, Unreadable> {
    let text = fs::read(dir.join(TAGS)).map_err(|error| Unreadable(format!("{TAGS}: {error}")))?;
    let file: TagsFile = serde_json::from_slice(&text).map_err(|error| Unreadable(format!("{TAGS}: {error}")))?;
    if file.version != VERSION {
        return Err(Unreadable(format!("{TAGS} has version {}, expected {VERSION}", file.version)));
    }
    if file.snapshot != id {
        return Err(Unreadable(format!("{TAGS} holds the tags of snapshot {}", file.snapshot)));
    }
    Ok(file)
}

fn to_snapshot(file: TagsFile) -> Snapshot {
    let TagsFile { snapshot, volume, tags, why, created_unix_ms, expires_unix_ms, size_bytes, .. } = file;
    Snapshot {
        id: snapshot,
        of: volume,
        tags,
        why,
        created: created_unix_ms,
        expires: expires_unix_ms,
        size: size_bytes,
    }
}

/// Returns the disk usage of a directory tree, including blocks shared by reflinks. Also syncs every directory in the tree.
fn stored(dir: &Path) -> io::Result<u64> {
    let (mut bytes, mut open) = (0, vec![dir.to_path_buf()]);
    while let Some(dir) = open.pop() {
        for entry in pgstead_nofollow::read_dir(&dir)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                open.push(entry.path());
            } else {
                bytes += metadata.blocks() * 512;
            }
        }
        pgstead_nofollow::open_dir(&dir)?.sync_all()?;
    }
    Ok(bytes)
}
