//! A volume's file systems: that of the data, and one for the log where that was asked for. The logical volume of the data names the
//! other one in its tags, is there before it, and goes after it: so one name says what state both are in, and whatever is done to the
//! one is done to the other by the same code.

use super::part_of::{PartOf, companion};
use super::tags::{self, Layout, Unreadable};
use super::{DATA, Inner};
use crate::driver::VolumeError;
use crate::volume::{Part, Volume, WalPart};
use pgstead_lvm::LogicalVolume;
use pgstead_types::{Bytes, VolumeId};
use std::path::PathBuf;

/// Below the mount of the data, beside its folder: where the log's file system is mounted, and the owner's folder in that.
pub(super) const WAL: &str = "wal";
const LOG: &str = "log";

/// A logical volume with a file system of ours.
#[derive(Clone, Debug)]
pub struct Piece {
    pub held: LogicalVolume,
    pub of: PartOf,
    pub layout: Layout,
}

impl Piece {
    /// What is for the file system.
    pub fn size(&self) -> Bytes {
        Bytes(self.held.size.0.saturating_sub(self.layout.overhead().0))
    }
}

/// A volume with what it consists of.
#[derive(Clone, Debug)]
pub struct Found {
    pub volume: Volume,
    pub data: Piece,
    pub wal: Option<Piece>,
}

impl Found {
    pub fn part(&self, part: Part) -> Option<&Piece> {
        match part {
            Part::Data => Some(&self.data),
            Part::Wal => self.wal.as_ref(),
        }
    }
}

impl Inner {
    /// The volume of that id, among all that its group has: each list is a run of LVM's program.
    pub fn find(&self, all: &[LogicalVolume], id: VolumeId) -> Result<Option<Found>, VolumeError> {
        let name = tags::volume_name(id);
        let Some(held) = all.iter().find(|held| held.name == name) else { return Ok(None) };
        let unreadable = |Unreadable(why)| VolumeError::Unreadable { path: held.path().device(), why };
        self.found(all, held, id).map(Some).map_err(unreadable)
    }

    /// Of a volume whose name was read before.
    pub fn found(&self, all: &[LogicalVolume], held: &LogicalVolume, id: VolumeId) -> Result<Found, Unreadable> {
        let (mut volume, layout) = tags::read(held, id, &self.folder(id.into()))?;
        let piece =
            |held: &LogicalVolume, part, layout| Piece { held: held.clone(), of: PartOf { volume: id, part }, layout };
        let wal = match tags::wal_of(held)? {
            None => None,
            Some(name) => {
                let there = companion(all, held).ok_or_else(|| {
                    Unreadable(format!(
                        "its WAL is in the logical volume {name}, which is not there; the data is unusable without \
                         it"
                    ))
                })?;
                Some(piece(there, Part::Wal, tags::read(there, id, &PathBuf::new())?.1))
            }
        };
        let path = self.folder(PartOf { volume: id, part: Part::Wal });
        volume.wal = wal.as_ref().map(|piece| WalPart { path, size: piece.size() });
        Ok(Found { volume, data: piece(held, Part::Data, layout), wal })
    }

    /// Makes all of it reachable: the log's file system is mounted within the data's.
    pub async fn ensure_reachable(&self, found: &Found) -> Result<(), VolumeError> {
        self.ensure_mounted(&found.data).await?;
        if let Some(wal) = &found.wal {
            self.ensure_mounted(wal).await?;
        }
        Ok(())
    }

    pub fn mount_point(&self, of: PartOf) -> PathBuf {
        let whole = self.config.mounts.join(of.volume.to_string());
        match of.part {
            Part::Data => whole,
            Part::Wal => whole.join(WAL),
        }
    }
    pub fn scratch(&self, of: PartOf) -> PathBuf {
        self.config.mounts.join(format!(".new-{of}"))
    }
    /// The owner's.
    fn folder(&self, of: PartOf) -> PathBuf {
        self.mount_point(of).join(folder_name(of.part))
    }
}

pub(super) fn folder_name(part: Part) -> &'static str {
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
            let of = PartOf { volume, part };
            assert_eq!(of.to_string().parse(), Ok(of));
        }
        assert_eq!("nonsense-wal".parse::<PartOf>(), Err(()));
    }
}
