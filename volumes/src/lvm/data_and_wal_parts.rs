//! The parts of a volume: a file system for data, and optionally one for WAL. The data volume names the WAL volume in its tags, is created
//! before it and is deleted after it. The data volume's name therefore gives the state of both, and the same code handles both parts.

use super::part_id::{PartId, wal_volume_of};
use super::tags::{self, Layout, Unreadable};
use super::{DATA, Inner};
use crate::driver::VolumeError;
use crate::volume::{Part, Volume, WalPart};
use pgstead_lvm::LogicalVolume;
use pgstead_types::{Bytes, VolumeId};
use std::path::PathBuf;

/// The name of the directory in a data volume at which its WAL volume is mounted, beside the directory `data`. The constant `LOG` names the
/// directory inside the WAL volume that the Postgres user owns.
pub(super) const WAL: &str = "wal";
const LOG: &str = "log";

/// A logical volume that holds one file system of a volume: its data or its WAL.
#[derive(Clone, Debug)]
pub struct VolumePart {
    pub lv: LogicalVolume,
    pub of: PartId,
    pub layout: Layout,
}

impl VolumePart {
    /// Returns the size available to the file system, which excludes a LUKS header.
    pub fn size(&self) -> Bytes {
        Bytes(self.lv.size.0.saturating_sub(self.layout.overhead().0))
    }
}

/// A volume with its logical volumes for data and WAL.
#[derive(Clone, Debug)]
pub struct FoundVolume {
    pub volume: Volume,
    pub data: VolumePart,
    pub wal: Option<VolumePart>,
}

impl FoundVolume {
    pub fn part(&self, part: Part) -> Option<&VolumePart> {
        match part {
            Part::Data => Some(&self.data),
            Part::Wal => self.wal.as_ref(),
        }
    }
}

impl Inner {
    /// Finds a volume in `all`, the volume group's logical volumes. The caller passes the list to save another run of `lvs`.
    pub fn find(&self, all: &[LogicalVolume], id: VolumeId) -> Result<Option<FoundVolume>, VolumeError> {
        let name = tags::volume_name(id);
        let Some(lv) = all.iter().find(|lv| lv.name == name) else { return Ok(None) };
        let unreadable = |Unreadable(why)| VolumeError::Unreadable { path: lv.path().device(), why };
        self.found(all, lv, id).map(Some).map_err(unreadable)
    }

    /// Reads the tags of the data volume `lv`, whose name the caller has parsed as `id`, and finds its WAL volume.
    pub fn found(&self, all: &[LogicalVolume], lv: &LogicalVolume, id: VolumeId) -> Result<FoundVolume, Unreadable> {
        let (mut volume, layout) = tags::read(lv, id, &self.dir(id.into()))?;
        let piece =
            |lv: &LogicalVolume, part, layout| VolumePart { lv: lv.clone(), of: PartId { volume: id, part }, layout };
        let wal = match tags::wal_of(lv)? {
            None => None,
            Some(name) => {
                let there = wal_volume_of(all, lv).ok_or_else(|| {
                    Unreadable(format!(
                        "its WAL is in the logical volume {name}, which is not there; the data is unusable without \
                         it"
                    ))
                })?;
                Some(piece(there, Part::Wal, tags::read(there, id, &PathBuf::new())?.1))
            }
        };
        let path = self.dir(PartId { volume: id, part: Part::Wal });
        volume.wal = wal.as_ref().map(|piece| WalPart { path, size: piece.size() });
        Ok(FoundVolume { volume, data: piece(lv, Part::Data, layout), wal })
    }

    /// Mounts the data volume and then the WAL volume, whose mount point is inside the data volume.
    pub async fn ensure_all_mounted(&self, found: &FoundVolume) -> Result<(), VolumeError> {
        self.ensure_mounted(&found.data).await?;
        if let Some(wal) = &found.wal {
            self.ensure_mounted(wal).await?;
        }
        Ok(())
    }

    pub fn mount_point(&self, of: PartId) -> PathBuf {
        let whole = self.config.mounts.join(of.volume.to_string());
        match of.part {
            Part::Data => whole,
            Part::Wal => whole.join(WAL),
        }
    }
    pub fn scratch(&self, of: PartId) -> PathBuf {
        self.config.mounts.join(format!(".new-{of}"))
    }
    /// Returns the directory that Postgres' user owns in this part of the volume.
    fn dir(&self, of: PartId) -> PathBuf {
        self.mount_point(of).join(dir_name(of.part))
    }
}

pub(super) fn dir_name(part: Part) -> &'static str {
    match part {
        Part::Data => DATA,
        Part::Wal => LOG,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_read_as_it_is_written() {
        let volume = VolumeId::from_u128(7);
        for part in [Part::Data, Part::Wal] {
            let of = PartId { volume, part };
            assert_eq!(of.to_string().parse(), Ok(of));
        }
        assert_eq!("nonsense-wal".parse::<PartId>(), Err(()));
    }
}
