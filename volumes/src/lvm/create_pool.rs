//! Creates an LVM pool on empty disks: a volume group with a thin pool. `plan_pool` changes nothing, and `make_pool` executes the plan.
//! Repeating an interrupted creation continues it.

use super::disk_checks;
use super::disk_checks::{DEVICE_MIN, DeviceInfo, DiskError};
use pgstead_lvm::{
    Extents, GroupName, Kind, LvName, LvPath, Lvm, LvmError, NewThinPool, ProgramError, Run, Tag, WhenFull,
};
use pgstead_types::Bytes;
use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// LVM's smallest chunk size, so that the first write to a page after a snapshot copies little. With this size the largest metadata volume
/// maps less than 16 TiB, so larger pools get larger chunks.
const CHUNK_MIN: Bytes = Bytes(64 << 10);
/// The smallest metadata volume that pgstead creates. lvmthin(7) gives 2 MiB as the minimum.
const METADATA_MIN: Bytes = Bytes(16 << 20);
/// 15.875 GiB, the most metadata that LVM uses (`DEFAULT_THIN_POOL_MAX_METADATA_SIZE_V1_KB`). LVM refuses a pool that would need more.
pub(super) const METADATA_MAX: Bytes = Bytes(16_256 << 20);
/// Metadata bytes per chunk: about 64 for the mapping, and as many again for snapshots and for growth.
const METADATA_BYTES_PER_CHUNK: u64 = 128;
/// The share of the volume group for the thin pool's data. The rest is for extending the pool, and for the spare metadata that a repair
/// needs.
const DATA_PERCENT: u64 = 90;

/// The default share of the volume group for ballast: about half of the space that the pool's data leaves.
const BALLAST_PERCENT: u64 = 4;
const BALLAST_MAX: Bytes = Bytes(32 << 30);

/// A request to create an LVM pool.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PoolRequest {
    pub group: GroupName,
    pub pool: LvName,
    /// The absolute paths of whole disks or partitions.
    pub devices: Vec<PathBuf>,
    /// Whether existing contents of the devices may be wiped.
    pub wipe: bool,
    /// The space that is reserved for the day when the pool is full. `None` means [`BALLAST_PERCENT`] of the volume group.
    pub ballast: Option<Bytes>,
}

/// The devices and sizes with which [`make_pool`] will create a pool.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PoolPlan {
    pub request: PoolRequest,
    pub devices: Vec<DeviceInfo>,
    pub state: PoolProgress,
    pub data: Bytes,
    pub metadata: Bytes,
    pub chunk: Bytes,
    pub ballast: Bytes,
}

/// How much of a pool an earlier attempt has already created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PoolProgress {
    Nothing,
    /// The volume group exists, but the thin pool does not.
    Group,
    /// An earlier attempt has already created both the volume group and the thin pool.
    Whole,
}

/// Why a pool was not created. The messages are written for the operator. Nothing was changed, unless a program failed part-way.
#[derive(Debug, thiserror::Error)]
pub enum MakePoolError {
    #[error(transparent)]
    Lvm(#[from] LvmError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("creating a pool requires root; run this as root")]
    NotRoot,
    #[error("no device was named; expected at least one, such as --device /dev/nvme1n1")]
    NoDevice,
    #[error("{} was named twice", path.display())]
    Twice { path: PathBuf },
    #[error("{} has changed since it was shown; nothing was done: check it again", path.display())]
    Changed { path: PathBuf },
    #[error("{} has {size}; expected at least {DEVICE_MIN}", path.display())]
    TooSmall { path: PathBuf, size: Bytes },
    #[error(
        "a volume group {group} already exists, and this command did not create it; choose another name, or use the \
         group: see `[[pool]]` in node.toml"
    )]
    GroupTaken { group: GroupName },
    #[error("{asked} of ballast does not fit: the pool leaves only {left} besides its data; ask for less")]
    TooMuchBallast { asked: Bytes, left: Bytes },
    #[error(
        "the volume group {group} was created with devices other than {}; expected the same devices",
        devices(asked)
    )]
    OtherDevices { group: GroupName, asked: Vec<PathBuf> },
    #[error("the pool could not be created, and nothing is left of it: its disks are empty")]
    TakenBack(#[source] Box<MakePoolError>),
    #[error(
        "the pool is incomplete; fix the following problem and repeat the command, which goes on from where it \
         stopped"
    )]
    NotWhole(#[source] Box<MakePoolError>),
    #[error(
        "the pool could not be created, and what is left of it cannot be removed ({undoing}); if you repeat the \
         command, it goes on from where it stopped"
    )]
    Left {
        undoing: LvmError,
        #[source]
        why: Box<MakePoolError>,
    },
}

fn devices(paths: &[PathBuf]) -> String {
    let names: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    names.join(", ")
}

fn tag(text: String) -> Tag {
    text.parse().expect("the name of a pool makes a tag that LVM takes")
}

/// The tags for both the volume group and its thin pool.
fn tags(request: &PoolRequest) -> BTreeSet<Tag> {
    [tag("pgstead".to_string()), tag(format!("pgstead.pool={}", request.pool.as_str()))].into()
}

/// Checks the request and its devices, and calculates the pool's sizes. Changes nothing.
pub async fn plan_pool(mut request: PoolRequest) -> Result<PoolPlan, MakePoolError> {
    if !rustix::process::geteuid().is_root() {
        return Err(MakePoolError::NotRoot);
    }
    if request.devices.is_empty() {
        return Err(MakePoolError::NoDevice);
    }
    for device in &mut request.devices {
        // A device has many names under /dev, so compare canonical paths, also with LVM's reports.
        *device =
            fs::canonicalize(&*device).map_err(|source| DiskError::Unreadable { path: device.clone(), source })?;
    }
    let distinct: BTreeSet<&PathBuf> = request.devices.iter().collect();
    if distinct.len() < request.devices.len() {
        let twice =
            request.devices.iter().find(|path| request.devices.iter().filter(|other| other == path).count() > 1);
        return Err(MakePoolError::Twice { path: twice.cloned().unwrap_or_default() });
    }
    let lvm = Lvm::find().await?;
    let state = begun(&lvm, &request).await?;
    let mut seen = Vec::new();
    for path in &request.devices {
        let size = disk_checks::size(path)?;
        if size < DEVICE_MIN {
            return Err(MakePoolError::TooSmall { path: path.clone(), size });
        }
        seen.push(match state {
            PoolProgress::Nothing => disk_checks::observe_unused(path, request.wipe).await?,
            _ => DeviceInfo { path: path.clone(), size, holds: Vec::new(), number: disk_checks::number(path)? },
        });
    }
    let total = seen.iter().fold(0u64, |sum, device| sum.saturating_add(device.size.0));
    let Sizes { data, metadata, chunk } = sizes(Bytes(total));
    let ballast_default = Bytes(total / 100 * BALLAST_PERCENT).min(BALLAST_MAX);
    let ballast = request.ballast.unwrap_or(ballast_default);
    // The space left for ballast: the total minus the data, the metadata, the spare metadata, and LVM's overhead on each device.
    let left = total.saturating_sub(data.0 + 2 * metadata.0).saturating_sub((seen.len() as u64 + 1) * (8 << 20));
    if ballast.0 > left {
        return Err(MakePoolError::TooMuchBallast { asked: ballast, left: Bytes(left) });
    }
    Ok(PoolPlan { request, devices: seen, state, data, metadata, chunk, ballast })
}

/// Creates the volume group and thin pool that `plan` describes. After a failure it removes what it has created, unless it was continuing
/// an earlier, interrupted attempt.
pub async fn make_pool(plan: &PoolPlan) -> Result<(), MakePoolError> {
    let (request, lvm) = (&plan.request, Lvm::find().await?);
    if plan.state != PoolProgress::Nothing {
        return fill(&lvm, plan).await.map_err(|why| MakePoolError::NotWhole(Box::new(why)));
    }
    // Check all devices again before changing any, because they may have changed while the operator was asked to confirm.
    for device in &plan.devices {
        if disk_checks::observe_unused(&device.path, request.wipe).await? != *device {
            return Err(MakePoolError::Changed { path: device.path.clone() });
        }
    }
    for device in plan.devices.iter().filter(|device| !device.holds.is_empty()) {
        Run::new("wipefs").args(["--all", "--quiet"]).arg(device.path.to_string_lossy()).never_kill().output().await?;
    }
    if let Err(why) = lvm.create_group(&request.group, &request.devices, &tags(request)).await {
        // `vgcreate` failed, so the rollback must not remove a volume group with this name: this attempt did not create it.
        return Err(roll_back(&lvm, request, why.into(), false).await);
    }
    match fill(&lvm, plan).await {
        Ok(()) => Ok(()),
        Err(why) => Err(roll_back(&lvm, request, why, true).await),
    }
}

/// Creates the ballast and the thin pool in the volume group, if they are missing.
async fn fill(lvm: &Lvm, plan: &PoolPlan) -> Result<(), MakePoolError> {
    let request = &plan.request;
    let path = LvPath { group: request.group.clone(), name: request.pool.clone() };
    let all = lvm.volumes(&request.group).await?;
    // Create the ballast volume before the thin pool. Once the thin pool exists, a repeated attempt treats the creation as complete and
    // would not add the ballast.
    if plan.state != PoolProgress::Whole && plan.ballast > Bytes(0) && super::ballast::size_among(&all) == Bytes(0) {
        super::ballast::make(lvm, &request.group, plan.ballast).await?;
    }
    match all.into_iter().find(|volume| volume.name == request.pool).map(|volume| volume.kind) {
        Some(Kind::ThinPool { when_full: WhenFull::Error, .. }) => {}
        Some(Kind::ThinPool { .. }) => lvm.set_error_when_full(&path).await?,
        Some(Kind::Thin { .. } | Kind::Other) | None => {
            let (data, metadata, chunk) = (plan.data, plan.metadata, plan.chunk);
            let within = place(lvm, plan).await?;
            lvm.create_thin_pool(&NewThinPool { path, data, metadata, chunk, tags: tags(request), within }).await?;
        }
    }
    Ok(())
}

/// Chooses extents for a pool on one disk, so that its data stays one segment when it grows. LVM would put the metadata right behind the
/// data, and Linux 6.1 flushes the disk for each segment: a second segment doubles the flushes of every commit.
async fn place(lvm: &Lvm, plan: &PoolPlan) -> Result<Option<Extents>, LvmError> {
    // Only in a volume group that was created just now are all free extents known to be at the end.
    let ([device], PoolProgress::Nothing) = (plan.devices.as_slice(), plan.state) else { return Ok(None) };
    let Some(group) = lvm.group(&plan.request.group).await? else { return Ok(None) };
    let extents = |bytes: Bytes| bytes.0.div_ceil(group.extent.0);
    let all = extents(group.size);
    let ranges = calc_ranges(all.saturating_sub(extents(group.free)), all, extents(plan.data), extents(plan.metadata));
    Ok(ranges.map(|ranges| Extents { device: device.path.clone(), ranges }))
}

/// Returns a range for the data at the start of the free extents, and a range for the metadata and its spare at the end of the disk.
/// Returns `None` if they do not fit. All arguments are numbers of extents.
fn calc_ranges(used: u64, all: u64, data: u64, metadata: u64) -> Option<Vec<RangeInclusive<u64>>> {
    // LVM may round the data up. The room for that is too small for the metadata.
    let data_end = used + data + metadata.checked_sub(1)?;
    let metadata_start = all.checked_sub(2 * metadata)?;
    (data > 0 && data_end < metadata_start).then(|| vec![used..=data_end - 1, metadata_start..=all - 1])
}

/// Removes what this failed attempt has created, and returns the error to report. The disks were empty before, so no data is lost.
async fn roll_back(lvm: &Lvm, request: &PoolRequest, why: MakePoolError, has_group: bool) -> MakePoolError {
    let why = Box::new(why);
    if let MakePoolError::Lvm(LvmError::Program(ProgramError::TooSlow { .. })) = &*why {
        // The LVM command that timed out is still running, so the half-created pool cannot be removed now.
        return MakePoolError::NotWhole(why);
    }
    let undone = async {
        if has_group {
            lvm.remove_group(&request.group).await?;
        }
        lvm.clear_devices(&request.devices, &request.group).await
    };
    match undone.await {
        Ok(()) => MakePoolError::TakenBack(why),
        Err(undoing) => MakePoolError::Left { undoing, why },
    }
}

async fn begun(lvm: &Lvm, request: &PoolRequest) -> Result<PoolProgress, MakePoolError> {
    let Some(group) = lvm.group(&request.group).await? else { return Ok(PoolProgress::Nothing) };
    if !tags(request).is_subset(&group.tags) {
        return Err(MakePoolError::GroupTaken { group: request.group.clone() });
    }
    let all = lvm.devices().await?;
    let of_it: BTreeSet<PathBuf> = all
        .into_iter()
        .filter(|device| device.group.as_ref() == Some(&request.group))
        .filter_map(|device| device.device.map(|path| fs::canonicalize(&path).unwrap_or(path)))
        .collect();
    if of_it != request.devices.iter().cloned().collect() {
        return Err(MakePoolError::OtherDevices { group: request.group.clone(), asked: request.devices.clone() });
    }
    let path = LvPath { group: request.group.clone(), name: request.pool.clone() };
    let whole = lvm.volume(&path).await?.is_some_and(|volume| matches!(volume.kind, Kind::ThinPool { .. }));
    Ok(if whole { PoolProgress::Whole } else { PoolProgress::Group })
}

/// The sizes of a new thin pool.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Sizes {
    data: Bytes,
    /// The volume group needs this space twice, because LVM keeps a spare metadata volume for repairs.
    metadata: Bytes,
    chunk: Bytes,
}

/// Calculates the sizes of a thin pool for a volume group of the given size.
fn sizes(group: Bytes) -> Sizes {
    const EXTENT: u64 = 4 << 20;
    let needed = |chunk: Bytes| Bytes((group.0 / chunk.0).saturating_mul(METADATA_BYTES_PER_CHUNK));
    let mut chunk = CHUNK_MIN;
    while needed(chunk) > METADATA_MAX {
        chunk.0 *= 2;
    }
    let metadata = Bytes(needed(chunk).max(METADATA_MIN).0.div_ceil(EXTENT) * EXTENT);
    let left = group.0.saturating_sub(2 * metadata.0);
    Sizes { data: Bytes(left / 100 * DATA_PERCENT / EXTENT * EXTENT), metadata, chunk }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_leaves_room_for_its_metadata_twice_and_for_growth() {
        for gib in [1u64, 8, 100, 2_000, 30_000, 1_000_000] {
            let group = Bytes(gib << 30);
            let Sizes { data, metadata, .. } = sizes(group);
            assert!((METADATA_MIN..=METADATA_MAX).contains(&metadata), "{metadata}");
            let left = group.0.checked_sub(data.0 + 2 * metadata.0).expect("it fits");
            assert!(left * 20 > group.0, "{gib} GiB: {left} bytes are left");
            assert_eq!((data.0 % (4 << 20), metadata.0 % (4 << 20)), (0, 0));
        }
        assert_eq!(sizes(Bytes(1 << 40)).metadata, Bytes(2 << 30));
    }

    #[test]
    fn the_metadata_goes_to_the_end_of_the_disk_if_the_data_has_room_to_grow() {
        assert_eq!(calc_ranges(240, 6143, 5376, 12), Some(vec![240..=5626, 6119..=6142]));
        assert_eq!(calc_ranges(740, 6143, 5376, 12), None, "ballast has taken the room");
        assert_eq!(calc_ranges(0, 6143, 1 << 28, 12), None);
        assert_eq!(calc_ranges(0, 10, 1, 12), None);
    }

    #[test]
    fn a_pool_of_any_size_has_chunks_that_its_metadata_can_take_account_of() {
        // The formula is `_estimate_max_data_size` in LVM's thin_manip.c, with the largest metadata that LVM uses.
        let most = |chunk: Bytes| u128::from(METADATA_MAX.0) / 64 * u128::from(chunk.0);
        for (tib, kib) in [(1u64, 64), (7, 64), (8, 128), (15, 128), (16, 256), (30, 256), (100, 1024), (1000, 8192)] {
            let Sizes { data, chunk, .. } = sizes(Bytes(tib << 40));
            assert_eq!(chunk, Bytes(kib << 10), "{tib} TiB");
            assert!(u128::from(data.0) * 2 <= most(chunk), "{tib} TiB: it could not double");
        }
    }
}
