//! Identifies the data part and the WAL part of a volume, and finds the WAL volume that belongs to a data volume.

use super::tags;
use crate::volume::{Part, VolumeTags};
use pgstead_lvm::LogicalVolume;
use pgstead_types::VolumeId;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

const OF_WAL: &str = "-wal";

/// Identifies one file system of a volume. Outside LVM, such as in dm-crypt names, it is written `<volume id>` or `<volume id>-wal`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PartId {
    pub volume: VolumeId,
    pub part: Part,
}

impl From<VolumeId> for PartId {
    fn from(volume: VolumeId) -> Self {
        Self { volume, part: Part::Data }
    }
}

impl fmt::Display for PartId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.volume, if self.part == Part::Wal { OF_WAL } else { "" })
    }
}

impl FromStr for PartId {
    type Err = ();
    fn from_str(text: &str) -> Result<Self, ()> {
        let (id, part) = match text.strip_suffix(OF_WAL) {
            Some(id) => (id, Part::Wal),
            None => (text, Part::Data),
        };
        Ok(Self { volume: id.parse().map_err(|_| ())?, part })
    }
}

/// Returns the separate WAL volume of a volume, of trash or of a snapshot, if it has one that exists.
pub(super) fn wal_volume_of<'a>(all: &'a [LogicalVolume], lv: &LogicalVolume) -> Option<&'a LogicalVolume> {
    let name = tags::wal_of(lv).ok().flatten()?;
    all.iter().find(|other| other.name == name && tags::is_wal(other))
}

/// Lists WAL volumes that no data volume names, with their owners. They arise only if a data volume was removed outside pgstead.
pub(super) fn unreferenced_wal_volumes(all: &[LogicalVolume]) -> Vec<(&LogicalVolume, VolumeId, Option<VolumeTags>)> {
    let named: BTreeSet<_> = all.iter().filter_map(|lv| tags::wal_of(lv).ok().flatten()).collect();
    let alone = all.iter().filter(|lv| tags::is_wal(lv) && !named.contains(&lv.name));
    let whose = |lv| {
        let id = tags::volume_of(lv)?;
        Some((lv, id, tags::read(lv, id, &PathBuf::new()).ok().map(|(volume, _)| volume.tags)))
    };
    alone.filter_map(whose).collect()
}
