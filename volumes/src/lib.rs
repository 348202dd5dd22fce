//! Storage for members' data: the `VolumeDriver` trait, and its drivers for directories and LVM.
//! The crate knows nothing of Postgres. Before removing a volume, the caller must check that no Postgres runs on it.

mod ballast;
mod ballast_error;
pub mod dir;
mod directory_access;
pub mod driver;
mod keys;
pub mod lvm;
mod snapshot;
mod volume;
mod volume_group;
mod volume_names;

pub use ballast::{release_in_dir, release_in_group, reserve_in_dir, reserve_in_group};
pub use ballast_error::BallastError;
pub use dir::{DirConfig, DirDriver, PoolError};
pub use driver::{
    BackedUp, Capability, Creation, Extension, Inventory, KeyStatus, Left, PoolReport, Removal, Removed, Stray,
    StrayKind, Support, Usage, VolumeDriver, VolumeError, left_of,
};
pub use keys::{Key, KeyDirectory, KeyError};
pub use lvm::{
    DeviceInfo, DiskError, FileSystemKind, LoopFileError, LvmConfig, LvmDriver, LvmPoolError, MakePoolError, PoolPlan,
    PoolProgress, PoolRequest, attach_loop_file, make_loop_file, make_pool, plan_loop_file, plan_pool,
};
pub use snapshot::{Forking, NewSnapshot, SNAPSHOTS_MAX, Snapshot, Snapshotted, ToFill};
pub use volume::{NewVolume, Owner, Part, Refusal, Volume, VolumeTags, WalPart};
pub use volume_group::NoGroup;
