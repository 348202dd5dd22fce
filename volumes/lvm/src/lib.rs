//! A typed interface to LVM2. LVM has no maintained library, and its supported interface is the command line with JSON reports.
//! This crate runs one change at a time per volume group, requests every column by name and sizes in bytes, and returns errors that contain
//! the command and its output.
//!
//! The crate knows nothing of file systems or Postgres. Callers record the purpose of a volume in [`Tag`]s.

pub mod program;
pub mod report;
pub mod valid_names;

mod activation;
mod client;
mod hidden_groups;
mod logical_volume;
mod physical_volume;
mod pool_metadata;
mod thin_delta;
mod volume_group;

pub use client::{Extents, Lvm, LvmError, NewPlainVolume, NewThinPool, NewThinVolume, Snapshot, SnapshotUse, Version};
pub use hidden_groups::HiddenGroup;
pub use logical_volume::{Health, Kind, LogicalVolume, WhenFull};
pub use physical_volume::PhysicalVolume;
pub use program::{ProgramError, Run};
pub use report::{BadReport, Percent};
pub use thin_delta::{Change, ChangedRange};
pub use valid_names::{BadName, GroupName, LvName, LvPath, Tag};
pub use volume_group::VolumeGroup;
