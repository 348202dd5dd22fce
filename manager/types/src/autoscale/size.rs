//! The size that the controller has chosen for a cluster, as the record holds it, and the steps that change it.

use crate::position::Bytes;
use crate::spec_values::cpus::Cpus;
use crate::spec_values::memory::MemorySize;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// A dimension of a cluster's size. The units are readers, thousandths of a core, and bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Cpu,
    Memory,
    Readers,
}

impl Resource {
    /// CPU and memory come first, because they help at once and a reader may need a copy.
    pub const ALL: [Self; 3] = [Self::Cpu, Self::Memory, Self::Readers];

    /// The key in `[autoscale]`.
    pub fn key(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Readers => "readers",
        }
    }

    /// An amount as a spec would have it.
    pub fn show(self, amount: u64) -> String {
        match self {
            Self::Cpu => Cpus::from_thousandths(amount).to_string(),
            Self::Memory => MemorySize(Bytes(amount)).to_string(),
            Self::Readers => amount.to_string(),
        }
    }
}

/// The number of readers, and the CPU and memory of each member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Size {
    pub readers: u8,
    pub cpu: Option<Cpus>,
    pub memory: Option<MemorySize>,
}

impl Size {
    /// The amount in the resource's unit, or 0 if none is reserved.
    pub fn of(self, resource: Resource) -> u64 {
        match resource {
            Resource::Cpu => self.cpu.map_or(0, |cpu| u64::from(cpu.0)),
            Resource::Memory => self.memory.map_or(0, |memory| memory.0.0),
            Resource::Readers => self.readers.into(),
        }
    }

    pub fn with(self, resource: Resource, amount: u64) -> Self {
        match resource {
            Resource::Cpu => Self { cpu: Some(Cpus::from_thousandths(amount)), ..self },
            Resource::Memory => Self { memory: Some(MemorySize(Bytes(amount))), ..self },
            Resource::Readers => Self { readers: amount.try_into().unwrap_or(u8::MAX), ..self },
        }
    }
}

/// The state of autoscaling that outlives a controller. The number of readers is `Extras::readers`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Scaled {
    /// Replaces the spec's `cpu`.
    pub cpu: Option<Cpus>,
    /// Replaces the spec's `memory` as a reservation and a limit. Postgres' settings still follow the spec.
    pub memory: Option<MemorySize>,
    /// The size that the leader keeps until the standbys have grown. A failover then never ends on a smaller member.
    pub leader_waits_at: Option<Size>,
    /// The last advice, in the mode `advise`.
    pub advised: Option<Size>,
    /// When memory last grew because a member was short of it.
    pub memory_short_at: Option<WallTime>,
    /// How long the last new reader took until it served. The forecast looks this far ahead.
    pub reader_build_s: Option<u32>,
}

impl Scaled {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A step names the new amount, never a difference, so that a repetition cannot add up.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "step")]
pub enum ScalingStep {
    /// In the mode `advise`, this changes only the advice. `figures` goes into the event.
    Resize { resource: Resource, to: u64, figures: String, memory_short_at: Option<WallTime> },
    /// The standbys have the new size, so the leader gets it too.
    GrowLeader,
    /// The added readers serve.
    NoteReadersBuilt { took_s: u32 },
}
