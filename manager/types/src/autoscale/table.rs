//! The table `[autoscale]` of a spec. `spec/autoscale.rs` checks it against the spec's other keys.

use super::bounds::Bounds;
use super::size::Resource;
use crate::spec_values::cpus::Cpus;
use crate::spec_values::from_text;
use crate::spec_values::memory::MemorySize;
use crate::spec_values::wait::Wait;
use crate::text::shortened;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A shorter spike is served by the host's unused CPU.
const GROW_AFTER: Duration = Duration::from_secs(60);
/// A reader that is removed too early costs another copy of the data.
const SHRINK_AFTER: Duration = Duration::from_secs(1800);
/// The other 30 % carry a rising load until the cluster has grown.
const CPU_PERCENT: u8 = 70;

/// The bounds within which the controller sizes a cluster. A resource without bounds is not scaled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Autoscale {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readers: Option<Bounds<u8>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Bounds<Cpus>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bounds<MemorySize>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Target>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grow_after: Option<Wait>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shrink_after: Option<Wait>,
}

impl Autoscale {
    pub fn is_off(&self) -> bool {
        *self == Self::default()
    }
    pub fn mode(&self) -> Mode {
        self.mode.unwrap_or(Mode::Advise)
    }
    pub fn target(&self) -> Target {
        self.target.unwrap_or(Target::CpuPercent(CPU_PERCENT))
    }
    /// The share of its reserved CPU that a member is to use.
    pub fn cpu_percent(&self) -> u8 {
        if let Target::CpuPercent(percent) = self.target() { percent } else { CPU_PERCENT }
    }
    pub fn grow_after(&self) -> Duration {
        self.grow_after.map_or(GROW_AFTER, |wait| wait.0)
    }
    pub fn shrink_after(&self) -> Duration {
        self.shrink_after.map_or(SHRINK_AFTER, |wait| wait.0)
    }
    pub fn readers_max(&self) -> u8 {
        self.readers.map_or(0, |bounds| bounds.max)
    }

    /// The bounds in the resource's unit.
    pub fn bounds_of(&self, resource: Resource) -> Option<Bounds<u64>> {
        match resource {
            Resource::Readers => self.readers.map(|bounds| bounds.map(u64::from)),
            Resource::Cpu => self.cpu.map(|bounds| bounds.map(|cpu| u64::from(cpu.0))),
            Resource::Memory => self.memory.map(|bounds| bounds.map(|memory| memory.0.0)),
        }
    }

    /// The keys that are set. Events hold these texts, so they must be the same in every version.
    pub fn in_words(&self) -> BTreeMap<String, String> {
        fn key(name: &str, value: Option<impl ToString>) -> Option<(String, String)> {
            Some((name.to_string(), value?.to_string()))
        }
        let keys = [
            key("readers", self.readers),
            key("cpu", self.cpu),
            key("memory", self.memory),
            key("target", self.target),
            key("mode", self.mode),
            key("grow_after", self.grow_after),
            key("shrink_after", self.shrink_after),
        ];
        keys.into_iter().flatten().collect()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The controller records the size that it would choose, and changes nothing.
    Advise,
    Act,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Act { "act" } else { "advise" })
    }
}

/// The load that one standby is to carry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// `70%` of its reserved CPU.
    CpuPercent(u8),
    /// `200 sessions`.
    Sessions(u32),
    /// `500 posted`, in the unit of the figure that the user's program posts.
    Posted(u32),
}

impl FromStr for Target {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (count, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
        let target = match (count.parse::<u32>(), unit.trim()) {
            // Growth begins a tenth above the target. A member with a hard limit could never get there from above 90 %.
            (Ok(percent @ 10..=90), "%") => u8::try_from(percent).ok().map(Self::CpuPercent),
            (Ok(count @ 1..), "sessions" | "session") => Some(Self::Sessions(count)),
            (Ok(count @ 1..), "posted") => Some(Self::Posted(count)),
            _ => None,
        };
        target.ok_or_else(|| {
            format!(
                "{:?} is not a target; expected 10% to 90% of the CPU, or a number for each standby, such as \"200 \
                 sessions\" or \"500 posted\"",
                shortened(text)
            )
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CpuPercent(percent) => write!(f, "{percent}%"),
            Self::Sessions(count) => write!(f, "{count} sessions"),
            Self::Posted(count) => write!(f, "{count} posted"),
        }
    }
}

impl Serialize for Target {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Target {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from_text::read(from, "a target in quotes, such as \"70%\"")?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_read_as_they_are_written() {
        for text in ["10%", "90%", "200 sessions", "500 posted"] {
            assert_eq!(text.parse::<Target>().unwrap().to_string(), text);
        }
        for bad in ["", "70", "9%", "91%", "0 sessions", "0 posted", "sessions", "-5%", "99999999999 posted"] {
            assert!(bad.parse::<Target>().is_err(), "{bad}");
        }
    }
}
