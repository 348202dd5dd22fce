//! The mistakes that a spec can have, each with its message.

use super::choices::Durability;
use super::limits::{MEMBERS_MAX, OBJECTS_MAX};
use crate::position::Bytes;
use crate::slots::WalBudget;
use crate::spec_values::io_limits::BadIoLimit;
use crate::spec_values::maintenance_window::BadWindow;
use crate::spec_values::placement_weights::REGIONS_MAX;
use crate::spec_values::size::VolumeSize;

/// The reason why a spec is invalid. The message is meant for the spec's author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error(
        "{what} {text:?} is not a valid name; expected 1 to 40 characters: lower-case letters, digits and hyphens, \
         beginning with a letter and not ending with a hyphen"
    )]
    BadName { what: &'static str, text: String },
    #[error("a cluster cannot have {asked} members; expected 1 to {MEMBERS_MAX}")]
    BadMembers { asked: u8 },
    #[error(
        "sync_replicas = {asked} is more than the {standbys} standbys that a cluster of {members} members has; \
         expected at most {standbys}: ask for more members or fewer sync_replicas"
    )]
    TooManySyncReplicas { asked: u8, standbys: u8, members: u8 },
    #[error(
        "sync_replicas = 0 with {members} members and durability = {durability} contradict each other: a commit would be \
         acknowledged on one disk alone; expected at least 1"
    )]
    NoSyncReplicas { members: u8, durability: Durability },
    #[error(
        "durability = asynchronous waits for no standby, but sync_replicas = {asked} requires synchronous standbys; \
         leave one of the two out"
    )]
    AsynchronousWithReplicas { asked: u8 },
    #[error("the setting {name} belongs to pgstead ({why}); remove it from settings")]
    OwnedSetting { name: String, why: &'static str },
    #[error(
        "{name:?} is not the name of a Postgres setting; expected letters, digits, underscores and one dot at most"
    )]
    BadSetting { name: String },
    #[error("the value of the setting {name} has a line break or a NUL in it; expected one line")]
    BadSettingValue { name: String },
    #[error(
        "slot_wal_budget = {budget} and the setting max_slot_wal_keep_size both limit how much WAL a slot may keep; \
         leave one out"
    )]
    TwoWalBudgets { budget: WalBudget },
    #[error("volume_limit = {limit} is below volume_size = {size}; expected a limit of at least that size")]
    LimitBelowSize { size: VolumeSize, limit: VolumeSize },
    #[error(
        "wal_volume_size = {size} is too small for all the WAL that the spec retains; expected at least {needed}: \
         twice max_wal_size, plus wal_keep_size, plus any size set in slot_wal_budget"
    )]
    WalVolumeTooSmall { size: VolumeSize, needed: Bytes },
    #[error("{what} {text:?} is not allowed: {why}; expected another name")]
    BadObject { what: &'static str, text: String, why: &'static str },
    #[error("{asked} {what} are too many; expected at most {OBJECTS_MAX}: create the others with SQL")]
    TooManyObjects { what: &'static str, asked: usize },
    #[error("{asked} regions are too many; expected at most {REGIONS_MAX}")]
    TooManyRegions { asked: usize },
    #[error(
        "zones_min = {asked} is not possible with {members} members; expected 1 to {members}: ask for more members \
         or fewer zones"
    )]
    BadZonesMin { asked: u8, members: u8 },
    #[error("{key}: {why}")]
    OutOfBounds { key: &'static str, why: String },
    #[error(transparent)]
    BadWindow(#[from] BadWindow),
    #[error(transparent)]
    BadIoLimit(#[from] BadIoLimit),
}
