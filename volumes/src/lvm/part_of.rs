//! Tells a volume's data part from its WAL part, and finds one by the other.

use super::tags;
use crate::volume::{Part, VolumeTags};
use pgstead_lvm::LogicalVolume;
use pgstead_types::VolumeId;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

const OF_WAL: &str = "-wal";

/// One file system of a volume, as it is called wherever it needs a name of its own outside of LVM: `<volume id>`, `<volume id>-wal`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PartOf {
    pub volume: VolumeId,
    pub part: Part,
}

impl From<VolumeId> for PartOf {
    fn from(volume: VolumeId) -> Self {
        Self { volume, part: Part::Data }
    }
}

impl fmt::Display for PartOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.volume, if self.part == Part::Wal { OF_WAL } else { "" })
    }
}

impl FromStr for PartOf {
    type Err = ();
    fn from_str(text: &str) -> Result<Self, ()> {
        let (id, part) = match text.strip_suffix(OF_WAL) {
            Some(id) => (id, Part::Wal),
            None => (text, Part::Data),
        };
        Ok(Self { volume: id.parse().map_err(|_| ())?, part })
    }
}

/// What has the log of a volume, of a removed one or of a snapshot, where that is there.
pub(super) fn companion<'a>(all: &'a [LogicalVolume], held: &LogicalVolume) -> Option<&'a LogicalVolume> {
    let name = tags::wal_of(held).ok().flatten()?;
    all.iter().find(|other| other.name == name && tags::is_wal(other))
}

/// Logs that nothing names any more, with whose they were: somebody has removed what did. None of ours comes to be so.
pub(super) fn left_over(all: &[LogicalVolume]) -> Vec<(&LogicalVolume, VolumeId, Option<VolumeTags>)> {
    let named: BTreeSet<_> = all.iter().filter_map(|held| tags::wal_of(held).ok().flatten()).collect();
    let alone = all.iter().filter(|held| tags::is_wal(held) && !named.contains(&held.name));
    let whose = |held| {
        let id = tags::volume_of(held)?;
        Some((held, id, tags::read(held, id, &PathBuf::new()).ok().map(|(volume, _)| volume.tags)))
    };
    alone.filter_map(whose).collect()
}
