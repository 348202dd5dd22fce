//! One set of measured figures. Reports carry tens of thousands, so a set is written as an array of numbers.

use crate::position::Bytes;
use crate::spec_values::cpus::Cpus;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A share of time, from 0 to 1000.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Permille(pub u16);

/// What a member or a host uses and waits for. `None` means not measured, and never zero.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Figures {
    pub cpu: Option<Cpus>,
    /// Private and shared memory, without the page cache.
    pub memory: Option<Bytes>,
    /// Pages per second that were read again after the kernel had evicted them.
    pub refaults: Option<u64>,
    /// Bytes per second.
    pub disk_read: Option<Bytes>,
    /// Bytes per second.
    pub disk_write: Option<Bytes>,
    /// Bytes per second in both directions. For a member, its cluster's client traffic at this node's gateway.
    pub network: Option<Bytes>,
    /// Sessions of clients, busy or idle.
    pub sessions: Option<u32>,
    /// The time in which at least one process waited for a CPU: `some` of the kernel's pressure figures.
    pub cpu_wait: Option<Permille>,
    pub memory_wait: Option<Permille>,
    pub disk_wait: Option<Permille>,
    /// `cpu` without replay and other background processes. It is measured only for autoscaled clusters.
    pub client_cpu: Option<Cpus>,
}

impl Figures {
    pub const COUNT: usize = 11;

    /// The order is that of reports. A new figure goes to the end.
    pub fn to_array(self) -> [Option<u64>; Self::COUNT] {
        let bytes = |figure: Option<Bytes>| figure.map(|bytes| bytes.0);
        let share = |figure: Option<Permille>| figure.map(|share| u64::from(share.0));
        [
            self.cpu.map(|cpus| u64::from(cpus.0)),
            bytes(self.memory),
            self.refaults,
            bytes(self.disk_read),
            bytes(self.disk_write),
            bytes(self.network),
            self.sessions.map(u64::from),
            share(self.cpu_wait),
            share(self.memory_wait),
            share(self.disk_wait),
            self.client_cpu.map(|cpus| u64::from(cpus.0)),
        ]
    }

    pub fn from_array(values: [Option<u64>; Self::COUNT]) -> Self {
        let [cpu, memory, refaults, read, write, network, sessions, cpu_wait, memory_wait, disk_wait, client_cpu] =
            values;
        let share = |value: u64| Permille(value.min(1000) as u16);
        Self {
            cpu: cpu.map(Cpus::from_thousandths),
            memory: memory.map(Bytes),
            refaults,
            disk_read: read.map(Bytes),
            disk_write: write.map(Bytes),
            network: network.map(Bytes),
            sessions: sessions.map(|count| u32::try_from(count).unwrap_or(u32::MAX)),
            cpu_wait: cpu_wait.map(share),
            memory_wait: memory_wait.map(share),
            disk_wait: disk_wait.map(share),
            client_cpu: client_cpu.map(Cpus::from_thousandths),
        }
    }

    /// The figures of two members as one: the sum of each known figure, and the longer of each wait.
    pub fn together_with(self, other: Self) -> Self {
        let (own, others) = (self.to_array(), other.to_array());
        let sums = std::array::from_fn(|place| own[place].into_iter().chain(others[place]).reduce(u64::saturating_add));
        Self {
            cpu_wait: self.cpu_wait.max(other.cpu_wait),
            memory_wait: self.memory_wait.max(other.memory_wait),
            disk_wait: self.disk_wait.max(other.disk_wait),
            ..Self::from_array(sums)
        }
    }

    /// Bytes per second, read and written together.
    pub fn disk(&self) -> Option<Bytes> {
        Some(Bytes(self.disk_read?.0.saturating_add(self.disk_write?.0)))
    }
}

impl Serialize for Figures {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let values = self.to_array();
        let length = values.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        values[..length].serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Figures {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values = Vec::<Option<u64>>::deserialize(deserializer)?;
        Ok(Self::from_array(std::array::from_fn(|place| values.get(place).copied().flatten())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_figure_stays_missing_and_a_newer_builds_figure_is_ignored() {
        let figures = Figures { cpu: Some(Cpus(0)), refaults: Some(7), ..Figures::default() };
        assert_eq!(serde_json::to_string(&figures).unwrap(), "[0,null,7]");
        assert_eq!(serde_json::from_str::<Figures>("[0,null,7]").unwrap(), figures);
        let newer: Figures = serde_json::from_str("[1,2,3,4,5,6,7,8,9,10,11,12]").unwrap();
        assert_eq!(serde_json::to_string(&newer).unwrap(), "[1,2,3,4,5,6,7,8,9,10,11]");
    }
}
