//! The directory names in a directory pool, and each volume's tags file. Only this module reads or writes `volume.json`.

use crate::driver::VolumeError;
use crate::volume::{NewVolume, Owner, Volume, VolumeTags};
use crate::volume_names::{Entry, Prefixes};
use pgstead_types::{Bytes, VolumeId, WallTime};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

pub const TAGS: &str = "volume.json";
pub const DATA: &str = "data";
/// The format version of `volume.json`. A volume with another version is not touched.
const VERSION: u32 = 1;

const NAMES: Prefixes = Prefixes { volume: "", unfinished: ".new-", trash: ".trash-" };

pub fn entry(name: &str) -> Option<Entry> {
    NAMES.parse(name)
}
pub fn volume_name(id: VolumeId) -> String {
    NAMES.volume(id)
}
pub fn unfinished_name(id: VolumeId) -> String {
    NAMES.unfinished(id)
}
pub fn trash_name(id: VolumeId, number: u32) -> String {
    NAMES.trash(id, number)
}

/// Why a directory that is named like a volume cannot be read as a volume.
pub struct Unreadable(pub String);

#[derive(Serialize, Deserialize)]
struct TagsFile {
    version: u32,
    volume: VolumeId,
    #[serde(flatten)]
    tags: VolumeTags,
    #[serde(default)]
    size_bytes: Option<Bytes>,
    #[serde(flatten)]
    owner: Owner,
    created_unix_ms: WallTime,
}

/// Writes and syncs `volume.json` in the directory of an unfinished volume.
pub fn write_tags(dir: &Path, new: &NewVolume, created: WallTime) -> Result<(), VolumeError> {
    let path = dir.join(TAGS);
    let tags = TagsFile {
        version: VERSION,
        volume: new.id,
        tags: new.tags,
        size_bytes: new.size,
        owner: new.owner,
        created_unix_ms: created,
    };
    write_json(&path, &tags)
}

/// Writes and syncs a JSON file. The write is not atomic, so use it only in a directory that has no readers yet.
pub fn write_json(path: &Path, what: &impl Serialize) -> Result<(), VolumeError> {
    let mut text = serde_json::to_vec_pretty(what).expect("a struct of ids and numbers is always JSON");
    text.push(b'\n');
    let mut file = File::create(path).map_err(VolumeError::io("create", path))?;
    file.write_all(&text).map_err(VolumeError::io("write", path))?;
    file.sync_all().map_err(VolumeError::io("sync", path))
}

/// Reads the volume `id` from its directory, and checks that its data directory exists.
pub fn read_volume(dir: &Path, id: VolumeId) -> Result<Volume, Unreadable> {
    let volume = read_tags(dir, id)?;
    match fs::symlink_metadata(&volume.path) {
        Ok(found) if found.is_dir() => Ok(volume),
        Ok(_) => Err(Unreadable(format!("{DATA} is not a folder"))),
        Err(error) => Err(Unreadable(format!("{DATA}: {error}"))),
    }
}

/// Reads a volume's `volume.json`, without checking that its data directory exists.
pub fn read_tags(dir: &Path, id: VolumeId) -> Result<Volume, Unreadable> {
    let text = fs::read(dir.join(TAGS)).map_err(|error| Unreadable(format!("{TAGS}: {error}")))?;
    let file: TagsFile = serde_json::from_slice(&text).map_err(|error| Unreadable(format!("{TAGS}: {error}")))?;
    if file.version != VERSION {
        return Err(Unreadable(format!("{TAGS} has version {}, expected {VERSION}", file.version)));
    }
    if file.volume != id {
        return Err(Unreadable(format!("{TAGS} holds the tags of volume {}", file.volume)));
    }
    Ok(Volume {
        id,
        tags: file.tags,
        size: file.size_bytes,
        owner: file.owner,
        created: file.created_unix_ms,
        path: dir.join(DATA),
        wal: None,
    })
}

/// Makes renames and new entries in a directory durable.
pub fn sync_dir(dir: &Path) -> Result<(), VolumeError> {
    File::open(dir).and_then(|file| file.sync_all()).map_err(VolumeError::io("sync", dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_says_what_it_stands_for() {
        let id = VolumeId::from_u128(7);
        assert_eq!(entry(&volume_name(id)), Some(Entry::Volume(id)));
        assert_eq!(entry(&unfinished_name(id)), Some(Entry::Unfinished(id)));
        assert_eq!(entry(&trash_name(id, 12)), Some(Entry::Trash(id)));
    }

    #[test]
    fn a_second_spelling_of_an_id_is_not_a_volume() {
        let id = VolumeId::from_u128(0xab);
        assert_eq!(entry(&id.simple()), None);
        assert_eq!(entry(&id.to_string().to_uppercase()), None);
        assert_eq!(entry("lost+found"), None);
    }
}
