//! The limits on a spec's members, roles, databases and extensions.

/// The most roles, databases and extensions in a spec, each counted separately.
pub const OBJECTS_MAX: usize = 200;

/// More members than this would slow elections down without adding safety.
pub const MEMBERS_MAX: u8 = 7;
/// Each reader and each warm standby takes a WAL sender and a replication slot of the leader.
pub const READERS_MAX: u8 = 5;
pub const WARM_MAX: u8 = 3;
