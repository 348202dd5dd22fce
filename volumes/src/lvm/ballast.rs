//! The ballast of an LVM pool: a linear volume that keeps space from the thin pool until an operator releases it.

use super::{LvmConfig, tags};
use crate::ballast_error::BallastError;
use crate::volume_group;
use pgstead_lvm::{GroupName, LogicalVolume, LvName, LvPath, Lvm, NewPlainVolume};
use pgstead_types::Bytes;

const NAME: &str = "ballast";

fn name() -> LvName {
    NAME.parse().expect("it is a name that LVM takes")
}

/// Returns the size of the ballast, given all logical volumes of the volume group.
pub(super) fn size_among(all: &[LogicalVolume]) -> Bytes {
    let ours = all.iter().find(|lv| lv.name.as_str() == NAME && tags::is_ballast(lv));
    ours.map_or(Bytes(0), |lv| lv.size)
}

/// Creates the ballast volume from the volume group's free space. Existing ballast is never enlarged.
pub(crate) async fn reserve(config: &LvmConfig, asked: Bytes) -> Result<Bytes, BallastError> {
    let lvm = Lvm::find().await?;
    let group = volume_group::find(&lvm, &config.group).await?;
    let all = lvm.volumes(&config.group).await?;
    if let Some(lv) = find_ballast(&all, &config.group)? {
        return match lv.size >= asked {
            true => Ok(lv.size),
            false => Err(BallastError::Smaller { has: lv.size, asked }),
        };
    }
    if asked > group.free {
        return Err(BallastError::NoRoom { place: format!("volume group {}", config.group), free: group.free, asked });
    }
    make(&lvm, &config.group, asked).await?;
    Ok(size_among(&lvm.volumes(&config.group).await?))
}

pub(super) async fn make(lvm: &Lvm, group: &GroupName, size: Bytes) -> Result<(), pgstead_lvm::LvmError> {
    let path = LvPath { group: group.clone(), name: name() };
    lvm.create_plain_volume(&NewPlainVolume { path, size, tags: tags::of_ballast() }).await
}

/// Removes the ballast volume, and returns its size.
pub(crate) async fn release(config: &LvmConfig) -> Result<Bytes, BallastError> {
    let lvm = Lvm::find().await?;
    let all = lvm.volumes(&config.group).await?;
    let Some(lv) = find_ballast(&all, &config.group)? else { return Ok(Bytes(0)) };
    lvm.remove(&lv.path()).await?;
    Ok(lv.size)
}

/// Finds the ballast volume. A volume with the ballast's name but without its tag is an error, and is never touched.
fn find_ballast<'a>(all: &'a [LogicalVolume], group: &GroupName) -> Result<Option<&'a LogicalVolume>, BallastError> {
    match all.iter().find(|lv| lv.name.as_str() == NAME) {
        Some(lv) if !tags::is_ballast(lv) => {
            Err(BallastError::NotOurs { place: format!("the logical volume {group}/{NAME}") })
        }
        lv => Ok(lv),
    }
}
