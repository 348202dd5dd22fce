//! Creates a thin volume and its file system under a temporary name, and renames the volume when it is complete.

use super::data_and_wal_parts::FoundVolume;
use super::filesystem::FileSystemKind;
use super::part_id::PartId;
use super::spawn_work::blocking;
use super::tags::{Layout, WalLocation};
use super::{ADMISSION_LIMIT, Inner, Pool, create_dir, data_and_wal_parts, filesystem, tags, unusable};
use crate::directory_access;
use crate::driver::{Creation, VolumeError};
use crate::keys::Key;
use crate::volume::{NewVolume, Owner, Part, Refusal};
use crate::volume_names::Entry;
use pgstead_lvm::{Health, LogicalVolume, LvName, NewThinVolume};
use pgstead_types::{Bytes, VolumeId, WallTime};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

impl Inner {
    pub async fn create(&self, new: &NewVolume) -> Result<Creation, VolumeError> {
        let volume_lock = self.volume_lock(new.id);
        let _guard = volume_lock.lock().await;
        let all_lvs = self.lvm.volumes(&self.config.group).await?;
        if let Some(found) = self.find(&all_lvs, new.id)? {
            if found.volume.tags != new.tags {
                return Ok(Creation::Refused(Refusal::other_tags(new.id, found.volume.tags, new.tags)));
            }
            self.ensure_all_mounted(&found).await?;
            return Ok(Creation::AlreadyThere(found.volume));
        }
        let pool = self.pool_among(&all_lvs).await?;
        if let Some(refusal) = self.refuses(new, &pool).await? {
            return Ok(Creation::Refused(refusal));
        }
        self.delete_unfinished(&all_lvs, new.id).await?;
        let key = self.key_for_new(new.id).await?;
        let layout = Layout { file_system: self.config.file_system, key: key.as_ref().map(|key| key.number) };
        let wal = new.wal_size.map(|size| (tags::free_wal_name(&all_lvs, new.id), size));
        let wal_location = WalLocation::separate(wal.as_ref().map(|(name, _)| name.clone()));
        // Create the data volume first. Its tags name the WAL volume, so an interrupted creation leaves no unreferenced WAL volume.
        let data = (Part::Data, tags::unfinished_name(new.id), self.size_of(new, &pool), wal_location);
        let pieces = [Some(data), wal.map(|(name, size)| (Part::Wal, name, size, WalLocation::IsWalVolume))];
        for (part, name, size, wal_location) in pieces.into_iter().flatten() {
            let thin = NewThinVolume {
                pool: self.path(self.config.pool.clone()),
                name: name.clone(),
                size: layout.with_overhead(size),
                tags: tags::for_volume(new, WallTime::now(), layout, &wal_location),
            };
            self.lvm.create_thin_volume(&thin).await?;
            self.make_file_system(PartId { volume: new.id, part }, name, new, key.as_ref()).await?;
        }
        let found = self.rename_to_final(new.id).await?;
        self.ensure_all_mounted(&found).await?;
        Ok(Creation::Made(found.volume))
    }

    /// Deletes the unfinished logical volumes that an interrupted creation of this volume has left.
    pub(super) async fn delete_unfinished(&self, all: &[LogicalVolume], id: VolumeId) -> Result<(), VolumeError> {
        let name = tags::unfinished_name(id);
        let Some(left) = all.iter().find(|volume| volume.name == name) else { return Ok(()) };
        if tags::entry(left) != Some(Entry::Unfinished(id)) {
            let why = "it has the name of an unfinished volume but lacks pgstead's tag".to_string();
            return Err(VolumeError::Unreadable { path: left.path().device(), why });
        }
        self.delete(all, left).await
    }

    async fn make_file_system(
        &self,
        of: PartId,
        name: LvName,
        new: &NewVolume,
        key: Option<&Key>,
    ) -> Result<(), VolumeError> {
        let made = self.path(name).device();
        let device = match key {
            None => made,
            Some(key) => self.make_encrypted(&made, of, key).await?,
        };
        let kind = self.config.file_system;
        filesystem::make(kind, &device).await?;
        // Prepare the new file system at a temporary mount point. Giving the logical volume its final name later renames its device, and
        // some hosts then unmount that device.
        let (target, owner) = (self.scratch(of), new.owner);
        let has_wal_mount = of.part == Part::Data && new.wal_size.is_some();
        let within = has_wal_mount.then_some(data_and_wal_parts::WAL);
        blocking(move || prepare(kind, &device, &target, data_and_wal_parts::dir_name(of.part), within, owner)).await
    }

    /// Renames an unfinished volume to its final name. This is the commit point of the creation.
    pub(super) async fn rename_to_final(&self, id: VolumeId) -> Result<FoundVolume, VolumeError> {
        self.lvm.rename(&self.path(tags::unfinished_name(id)), &tags::volume_name(id)).await?;
        self.find_created(id).await
    }

    pub(super) async fn find_created(&self, id: VolumeId) -> Result<FoundVolume, VolumeError> {
        let found = self.find(&self.lvm.volumes(&self.config.group).await?, id)?;
        found.ok_or_else(|| unusable(id, "LVM does not list it though it was made just now"))
    }

    pub(super) async fn refuses(&self, new: &NewVolume, pool: &Pool) -> Result<Option<Refusal>, VolumeError> {
        let path = self.pool_path();
        if pool.health != Health::Fine && pool.health != Health::OutOfData {
            return Ok(Some(Refusal::PoolUnwell { pool: path, why: pool.health.to_string() }));
        }
        let used = pool.data_used.max(pool.metadata_used);
        if used >= ADMISSION_LIMIT {
            return Ok(Some(Refusal::PoolNearlyFull { pool: path, used, limit: ADMISSION_LIMIT }));
        }
        let kind = self.config.file_system;
        for size in [self.size_of(new, pool)].into_iter().chain(new.wal_size) {
            if size < kind.least() {
                return Ok(Some(Refusal::TooSmall { size, least: kind.least(), file_system: kind.as_str() }));
            }
            if size > pool.size {
                return Ok(Some(Refusal::TooFull {
                    pool: path,
                    free: Bytes(pool.size.0.saturating_sub(pool.data_used.of(pool.size).0)),
                    needed: size,
                }));
            }
        }
        let (mounts, owner) = (self.config.mounts.clone(), new.owner);
        let blocked = blocking(move || {
            directory_access::blocked_at(&mounts, owner).map_err(VolumeError::io("look above", mounts))
        });
        Ok(blocked.await?.map(|blocked_at| Refusal::OwnerLockedOut {
            pool: self.config.mounts.clone(),
            uid: new.owner.uid,
            blocked_at,
        }))
    }
}

/// Creates the owner's directory in a new file system, and the mount point for a WAL volume. Both are synced before the volume is renamed.
fn prepare(
    kind: FileSystemKind,
    device: &Path,
    target: &Path,
    dir: &str,
    within: Option<&str>,
    owner: Owner,
) -> Result<(), VolumeError> {
    create_dir(target)?;
    filesystem::mount_at(kind, device, target)?;
    let within = within.map_or(Ok(()), |within| create_dir(&target.join(within)));
    let made = within.and_then(|()| make_data(&target.join(dir), owner));
    filesystem::unmount_from(target)?;
    filesystem::remove_mount_point(target)?;
    made
}

fn make_data(data: &Path, owner: Owner) -> Result<(), VolumeError> {
    create_dir(data)?;
    // Set the directory's mode in a separate call, because the umask would change a mode that is given to `mkdir`.
    fs::set_permissions(data, Permissions::from_mode(0o700)).map_err(VolumeError::io("set the mode of", data))?;
    chown(data, Some(owner.uid), Some(owner.gid))
        .map_err(VolumeError::io("make the Postgres user the owner of the directory", data))?;
    let above = data.parent().unwrap_or(data);
    for dir in [data, above] {
        File::open(dir).and_then(|file| file.sync_all()).map_err(VolumeError::io("sync", dir))?;
    }
    Ok(())
}
