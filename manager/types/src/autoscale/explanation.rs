//! The inputs of an autoscaling decision, and its reasons. None of this is recorded.

use super::size::Resource;
use crate::position::Bytes;
use crate::spec_values::cpus::Cpus;
use crate::spec_values::memory::MemorySize;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One measured figure of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Gauge {
    /// The average over 10 s.
    pub now: u64,
    /// The highest value of the time ahead, a day or a week ago. For reads, it is that of all standbys together.
    pub earlier: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryLoad {
    /// The share of the time in which a process waited for memory.
    pub pressure_permille: u64,
    /// The pages that were read again soon after their eviction.
    pub refaults_per_second: u64,
    /// Shared buffers and the memory of backends, which the kernel cannot evict.
    pub pinned: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Standby,
    Reader,
}

/// The measurements of a member that serves clients. `None` is unknown, which is not the same as idle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberLoad {
    pub name: String,
    pub role: Role,
    /// In thousandths of a core.
    pub cpu: Option<Gauge>,
    /// The part of `cpu` that serves clients. It leaves out the replay of WAL, which more readers would not share.
    pub client_cpu: Option<Gauge>,
    pub sessions: Option<Gauge>,
    pub memory: Option<MemoryLoad>,
}

/// The figures of the user's own program.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Posted {
    /// The load of all standbys together, for a target such as `500 posted`.
    pub load: Option<u32>,
    /// The least CPU that each member needs.
    pub cpu: Option<Cpus>,
    /// The least memory that each member needs.
    pub memory: Option<MemorySize>,
    /// The time until the figures expire.
    pub valid_for: Duration,
}

/// Everything that a decision knows beyond the cluster's record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Load {
    pub members: Vec<MemberLoad>,
    pub posted: Option<Posted>,
    /// Whether the nodes of all serving standbys have acted on the cluster's current revision.
    pub standbys_are_current: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Steady,
    /// The load asks for another size, but not for long enough yet.
    Waiting,
    Grow,
    Shrink,
    /// Other work is under way in the cluster.
    Paused,
    Unmeasured,
    /// A host or the project's quota has no room for the growth.
    NoRoom,
}

/// The decision about one resource. Amounts are in the resource's unit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reasoning {
    pub resource: Resource,
    /// The amount that the load asks for at this moment, within the bounds.
    pub wanted: Option<u64>,
    /// The figures from which `wanted` follows.
    pub figures: String,
    pub verdict: Verdict,
    pub why: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Explanation {
    pub load: Load,
    pub resources: Vec<Reasoning>,
    /// The cluster's largest share of the deployment's CPU or memory, divided by its weight, in millionths.
    pub dominant_share_ppm: u64,
}
