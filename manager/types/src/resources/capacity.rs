//! What a node offers to members, and what members reserve of it.

use crate::position::Bytes;
use crate::spec_values::cpus::Cpus;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An amount of CPU and memory: one member's reservation, the sum of a node's, or the room that is left.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Reservation {
    pub cpu: Cpus,
    pub memory: Bytes,
}

impl Reservation {
    pub const NONE: Self = Self { cpu: Cpus(0), memory: Bytes(0) };

    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu: Cpus(self.cpu.0.saturating_add(other.cpu.0)),
            memory: Bytes(self.memory.0.saturating_add(other.memory.0)),
        }
    }

    /// Each resource stops at zero.
    pub fn minus(self, other: Self) -> Self {
        Self {
            cpu: Cpus(self.cpu.0.saturating_sub(other.cpu.0)),
            memory: Bytes(self.memory.0.saturating_sub(other.memory.0)),
        }
    }

    /// The first resource of which `room` has less than this amount. `None` if the amount fits.
    pub fn shortage_in(self, room: Self) -> Option<Shortage> {
        if self.memory > room.memory {
            return Some(Shortage::Memory { needed: self.memory, free: room.memory });
        }
        (self.cpu > room.cpu).then_some(Shortage::Cpu { needed: self.cpu, free: room.cpu })
    }
}

/// A resource of which a node has too little unreserved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortage {
    Memory { needed: Bytes, free: Bytes },
    Cpu { needed: Cpus, free: Cpus },
}

impl Shortage {
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Memory { .. } => "no_memory",
            Self::Cpu { .. } => "no_cpu",
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory { needed, free } => write!(f, "it has {free} of memory unreserved, and {needed} is needed"),
            Self::Cpu { needed, free } => write!(f, "it has {free} CPU unreserved, and {needed} is needed"),
        }
    }
}

/// The resources that a node offers to its members: the host's, less `reserve` of the node's configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodeCapacity {
    pub cpu: Cpus,
    /// `cpu` times `cpu_overcommit`. Memory is never overcommitted.
    pub reservable_cpu: Cpus,
    pub memory: Bytes,
    /// Bytes per second, read and written together. `None` unless the node's configuration has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_rate: Option<Bytes>,
    /// Bytes per second, received and sent together. `None` unless the node's configuration has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_rate: Option<Bytes>,
}

impl NodeCapacity {
    /// A capacity without overcommitment or rates.
    pub const fn of(cpu: Cpus, memory: Bytes) -> Self {
        Self { cpu, reservable_cpu: cpu, memory, disk_rate: None, network_rate: None }
    }

    /// Describes the resources of which `reserved` has more than the node offers. `None` if it fits.
    pub fn excess_in_words(&self, reserved: Reservation) -> Option<String> {
        let (Reservation { cpu, memory }, most) = (reserved, self.reservable());
        let memory = (memory > most.memory).then(|| format!("{memory} of memory where it offers {}", most.memory));
        let cpu = (cpu > most.cpu).then(|| format!("{cpu} CPU where it offers {}", most.cpu));
        memory.into_iter().chain(cpu).reduce(|memory, cpu| format!("{memory}, and {cpu}"))
    }

    /// The most that the node's members may reserve together.
    pub const fn reservable(&self) -> Reservation {
        Reservation { cpu: self.reservable_cpu, memory: self.memory }
    }
}
