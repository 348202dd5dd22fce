//! Makes a pool of disks that hold nothing: a volume group, and the thin pool in it. First it is planned, which changes nothing;
//! cut short, it goes on where it stopped when it is asked for again.

use super::disk;
use super::disk::{DEVICE_MIN, DeviceSeen, DiskError};
use pgstead_lvm::{GroupName, Kind, LvName, LvPath, Lvm, LvmError, NewThinPool, ProgramError, Run, Tag, WhenFull};
use pgstead_types::Bytes;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

/// The smallest that LVM makes: a page that is written after a snapshot copies little. Metadata of its largest size takes account of less than 16 TiB
/// in such chunks, so that a larger pool has larger ones.
const CHUNK_MIN: Bytes = Bytes(64 << 10);
/// lvmthin(7): no less than 2 MiB are of use.
const METADATA_MIN: Bytes = Bytes(16 << 20);
/// 15.875 GiB. Of more LVM uses no more (`DEFAULT_THIN_POOL_MAX_METADATA_SIZE_V1_KB`), and refuses what would need it.
pub(super) const METADATA_MAX: Bytes = Bytes(16_256 << 20);
/// Some 64 for each chunk, and as much again for what snapshots share, and for growth.
const METADATA_OF_CHUNK: u64 = 128;
/// Of the group, for the pool's data. What is left takes the pool's growth, and the second copy of its metadata that a repair needs.
const DATA_PERCENT: u64 = 90;

/// Of the group, for a person to give back: half of what the data leaves.
const BALLAST_PERCENT: u64 = 4;
const BALLAST_MAX: Bytes = Bytes(32 << 30);

/// A pool as asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PoolRequest {
    pub group: GroupName,
    pub pool: LvName,
    /// Whole disks or partitions, by absolute paths.
    pub devices: Vec<PathBuf>,
    /// Whether what they hold is of no use.
    pub wipe: bool,
    /// How much is set aside for the day when the pool is full; `None`: [`BALLAST_PERCENT`] of the group.
    pub ballast: Option<Bytes>,
}

/// What is going to be done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PoolPlan {
    pub request: PoolRequest,
    pub devices: Vec<DeviceSeen>,
    pub state: PoolBegun,
    pub data: Bytes,
    pub metadata: Bytes,
    pub chunk: Bytes,
    pub ballast: Bytes,
}

/// How far an earlier attempt has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PoolBegun {
    Nothing,
    /// The group is there.
    Group,
    /// Everything is.
    Whole,
}

/// Why no pool is made. The text is for the person who asked for it; nothing was changed, unless a program failed on the way.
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

/// Both the group and the pool in it have them.
fn tags(request: &PoolRequest) -> BTreeSet<Tag> {
    [tag("pgstead".to_string()), tag(format!("pgstead.pool={}", request.pool.as_str()))].into()
}

/// Looks at everything, and changes nothing.
pub async fn plan_pool(mut request: PoolRequest) -> Result<PoolPlan, MakePoolError> {
    if !rustix::process::geteuid().is_root() {
        return Err(MakePoolError::NotRoot);
    }
    if request.devices.is_empty() {
        return Err(MakePoolError::NoDevice);
    }
    for device in &mut request.devices {
        // One device has many names under /dev; LVM and this compare by one.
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
        let size = disk::size(path)?;
        if size < DEVICE_MIN {
            return Err(MakePoolError::TooSmall { path: path.clone(), size });
        }
        seen.push(match state {
            PoolBegun::Nothing => disk::observe_unused(path, request.wipe).await?,
            _ => DeviceSeen { path: path.clone(), size, holds: Vec::new(), number: disk::number(path)? },
        });
    }
    let total = seen.iter().fold(0u64, |sum, device| sum.saturating_add(device.size.0));
    let Sizes { data, metadata, chunk } = sizes(Bytes(total));
    let by_itself = Bytes(total / 100 * BALLAST_PERCENT).min(BALLAST_MAX);
    let ballast = request.ballast.unwrap_or(by_itself);
    // What the pool leaves, but for the spare copy of its metadata and what LVM itself takes of each device.
    let left = total.saturating_sub(data.0 + 2 * metadata.0).saturating_sub((seen.len() as u64 + 1) * (8 << 20));
    if ballast.0 > left {
        return Err(MakePoolError::TooMuchBallast { asked: ballast, left: Bytes(left) });
    }
    Ok(PoolPlan { request, devices: seen, state, data, metadata, chunk, ballast })
}

/// Does what was planned. A pool that could not be made leaves nothing, unless an earlier attempt has begun it.
pub async fn make_pool(plan: &PoolPlan) -> Result<(), MakePoolError> {
    let (request, lvm) = (&plan.request, Lvm::find().await?);
    if plan.state != PoolBegun::Nothing {
        return fill(&lvm, plan).await.map_err(|why| MakePoolError::NotWhole(Box::new(why)));
    }
    // All are looked at again before the first is touched: a person has been asked in between.
    for device in &plan.devices {
        if disk::observe_unused(&device.path, request.wipe).await? != *device {
            return Err(MakePoolError::Changed { path: device.path.clone() });
        }
    }
    for device in plan.devices.iter().filter(|device| !device.holds.is_empty()) {
        Run::new("wipefs").args(["--all", "--quiet"]).arg(device.path.to_string_lossy()).lasting().output().await?;
    }
    if let Err(why) = lvm.create_group(&request.group, &request.devices, &tags(request)).await {
        // A group of that name is not the one that was to be made.
        return Err(take_back(&lvm, request, why.into(), false).await);
    }
    match fill(&lvm, plan).await {
        Ok(()) => Ok(()),
        Err(why) => Err(take_back(&lvm, request, why, true).await),
    }
}

/// Makes what the group lacks.
async fn fill(lvm: &Lvm, plan: &PoolPlan) -> Result<(), MakePoolError> {
    let request = &plan.request;
    let path = LvPath { group: request.group.clone(), name: request.pool.clone() };
    let all = lvm.volumes(&request.group).await?;
    // Before the pool, which is what makes all of it whole.
    if plan.state != PoolBegun::Whole && plan.ballast > Bytes(0) && super::ballast::size_among(&all) == Bytes(0) {
        super::ballast::make(lvm, &request.group, plan.ballast).await?;
    }
    match all.into_iter().find(|volume| volume.name == request.pool).map(|volume| volume.kind) {
        Some(Kind::ThinPool { when_full: WhenFull::Error, .. }) => {}
        Some(Kind::ThinPool { .. }) => lvm.set_error_when_full(&path).await?,
        Some(Kind::Thin { .. } | Kind::Other) | None => {
            let (data, metadata, chunk) = (plan.data, plan.metadata, plan.chunk);
            lvm.create_thin_pool(&NewThinPool { path, data, metadata, chunk, tags: tags(request) }).await?;
        }
    }
    Ok(())
}

/// Removes what this attempt has made, whose disks held nothing any more. `why`: it failed.
async fn take_back(lvm: &Lvm, request: &PoolRequest, why: MakePoolError, has_group: bool) -> MakePoolError {
    let why = Box::new(why);
    if let MakePoolError::Lvm(LvmError::Program(ProgramError::TooSlow { .. })) = &*why {
        // It goes on by itself.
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

async fn begun(lvm: &Lvm, request: &PoolRequest) -> Result<PoolBegun, MakePoolError> {
    let Some(group) = lvm.group(&request.group).await? else { return Ok(PoolBegun::Nothing) };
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
    Ok(if whole { PoolBegun::Whole } else { PoolBegun::Group })
}

/// Of a pool.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Sizes {
    data: Bytes,
    /// There is a second copy of it, for repairs.
    metadata: Bytes,
    chunk: Bytes,
}

/// In a group of so much.
fn sizes(group: Bytes) -> Sizes {
    const EXTENT: u64 = 4 << 20;
    let needed = |chunk: Bytes| Bytes((group.0 / chunk.0).saturating_mul(METADATA_OF_CHUNK));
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
    fn a_pool_of_any_size_has_chunks_that_its_metadata_can_take_account_of() {
        // `_estimate_max_data_size` of LVM's thin_manip.c, with the metadata as large as LVM uses it.
        let most = |chunk: Bytes| u128::from(METADATA_MAX.0) / 64 * u128::from(chunk.0);
        for (tib, kib) in [(1u64, 64), (7, 64), (8, 128), (15, 128), (16, 256), (30, 256), (100, 1024), (1000, 8192)] {
            let Sizes { data, chunk, .. } = sizes(Bytes(tib << 40));
            assert_eq!(chunk, Bytes(kib << 10), "{tib} TiB");
            assert!(u128::from(data.0) * 2 <= most(chunk), "{tib} TiB: it could not double");
        }
    }
}
