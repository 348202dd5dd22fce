//! Storage for members' data: the `VolumeDriver` trait, and its drivers for directories and LVM.
//! The crate knows nothing of Postgres. Before removing a volume, the caller must check that no Postgres runs on it.

mod ballast;
pub mod dir;
pub mod driver;
mod entry;
mod folder;
pub mod lvm;
mod snapshot;
mod volume;

pub use ballast::{BallastError, release_in_dir, release_in_group, reserve_in_dir, reserve_in_group};
pub use dir::{DirConfig, DirDriver, PoolError};
pub use driver::{
    BackedUp, Capability, Creation, Extension, Inventory, KeysSeen, Left, Look, Removal, Removed, Stray, StrayKind,
    Support, Usage, VolumeDriver, VolumeError, left_of,
};
pub use lvm::{
    DeviceSeen, DiskError, FileSystemKind, Key, KeyError, KeyFolder, LoopFileError, LvmConfig, LvmDriver, LvmPoolError,
    MakePoolError, NoGroup, PoolBegun, PoolPlan, PoolRequest, attach_loop_file, make_loop_file, make_pool,
    plan_loop_file, plan_pool,
};
pub use snapshot::{Forking, NewSnapshot, SNAPSHOTS_MAX, Snapshot, Snapshotted, ToFill};
pub use volume::{NewVolume, Owner, Part, Refusal, Volume, VolumeTags, WalPart};
