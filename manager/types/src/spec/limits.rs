//! How much a spec may ask for.

/// Of each kind in a spec.
pub const OBJECTS_MAX: usize = 200;
/// Placement decides whether a host has the version.
pub const POSTGRES_MAJORS: std::ops::RangeInclusive<u16> = 15..=99;

/// More members than this make elections slower and nothing safer.
pub const MEMBERS_MAX: u8 = 7;
