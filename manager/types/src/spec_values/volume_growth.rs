//! The rule for growing a volume automatically: `below 20% add 25%`, or `below 10% add 50GB`. `volume_limit` sets the maximum.

use super::from_text;
use super::size::{self, VolumeSize};
use crate::position::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The smallest growth step. Less than an LVM extent or two is not worth a change of LVM's metadata.
const STEP_MIN: Bytes = Bytes(64 << 20);
/// The highest percentage of free space below which a volume may be set to grow. With a higher one, it would grow all the time.
const BELOW_MAX: u8 = 90;

/// Grows a volume by `add` when less than `below_percent` of it is free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeGrowth {
    pub below_percent: u8,
    pub add: GrowthStep,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GrowthStep {
    /// The volume grows by this percentage of its current size.
    Percent(u16),
    Size(Bytes),
}

/// An invalid rule for volume growth. The message is meant for the spec's author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a volume growth rule ({why}); expected a threshold of 1 to {BELOW_MAX} % and a percentage or \
     size to add, such as \"below 20% add 25%\" or \"below 10% add 50GB\""
)]
pub struct BadGrowth {
    text: String,
    why: &'static str,
}

impl VolumeGrowth {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
    /// Whether the free space is below the threshold, so that the volume should grow.
    pub fn is_low(&self, size: Bytes, free: Bytes) -> bool {
        free.0 < size.0 / 100 * u64::from(self.below_percent)
    }
    /// The volume's size after one growth step.
    pub fn grown(&self, size: Bytes) -> Bytes {
        let step = match self.add {
            GrowthStep::Percent(percent) => (size.0 / 100).saturating_mul(percent.into()),
            GrowthStep::Size(step) => step.0,
        };
        Bytes(size.0.saturating_add(step.max(STEP_MIN.0)))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let (below, add) = text.split_once(" add ").ok_or("it does not say how much to add")?;
        let below = below.strip_prefix("below ").and_then(percent).and_then(|below| u8::try_from(below).ok());
        let below_percent = below.ok_or("it does not begin with the free-space threshold")?;
        let add = percent(add).map(GrowthStep::Percent).or_else(|| size::parse(add).map(GrowthStep::Size));
        Ok(Self { below_percent, add: add.ok_or("it does not say how much to add")? })
    }

    fn check(self) -> Result<Self, &'static str> {
        match self {
            Self { below_percent: 0 | 91.., .. } => Err("the threshold is out of range"),
            Self { add: GrowthStep::Percent(0 | 1001..), .. } => Err("a step must be 1 to 1000 % of the volume"),
            Self { add: GrowthStep::Size(step), .. } if step < STEP_MIN => Err("a step must be at least 64MB"),
            _ => Ok(self),
        }
    }
}

fn percent(text: &str) -> Option<u16> {
    let count = text.strip_suffix('%')?;
    count.parse().ok().filter(|_| count.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The default threshold leaves time to react: even at 1 GB/s, a fifth of a small volume fills more slowly than the node notices it.
impl Default for VolumeGrowth {
    fn default() -> Self {
        Self { below_percent: 20, add: GrowthStep::Percent(25) }
    }
}

impl FromStr for VolumeGrowth {
    type Err = BadGrowth;
    fn from_str(text: &str) -> Result<Self, BadGrowth> {
        let read = Self::parse(text).and_then(Self::check);
        read.map_err(|why| BadGrowth { text: text.chars().take(80).collect(), why })
    }
}
impl fmt::Display for VolumeGrowth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "below {}% add ", self.below_percent)?;
        match self.add {
            GrowthStep::Percent(percent) => write!(f, "{percent}%"),
            GrowthStep::Size(step) => VolumeSize(step).fmt(f),
        }
    }
}
impl Serialize for VolumeGrowth {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for VolumeGrowth {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Deserialising skips the limits on growth rules: a recorded spec must stay readable, even if a later version changes them.
        let text = from_text::read(deserializer, "a rule in quotes, such as \"below 20% add 25%\"")?;
        Self::parse(&text).map_err(|why| serde::de::Error::custom(BadGrowth { text, why }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn rules_are_read_as_they_are_written() {
        for text in ["below 20% add 25%", "below 5% add 50GB", "below 90% add 1000%"] {
            assert_eq!(text.parse::<VolumeGrowth>().unwrap().to_string(), text);
        }
        assert!("below 20% add 25%".parse::<VolumeGrowth>().unwrap().is_default());
        assert_eq!("below 5% add 50 GiB".parse::<VolumeGrowth>().unwrap().to_string(), "below 5% add 50GB");
        for bad in [
            "",
            "below 20%",
            "below 20 add 25%",
            "add 25% below 20%",
            "below 0% add 25%",
            "below 91% add 25%",
            "below 300% add 25%",
            "below 20% add 0%",
            "below 20% add 1001%",
            "below 20% add 63MB",
            "below 20% add 5",
            "below 20% add 25% more",
            "below +2% add 25%",
        ] {
            let said = bad.parse::<VolumeGrowth>().unwrap_err().to_string();
            assert!(said.contains("such as \"below 20% add 25%\""), "{said}");
        }
    }

    #[test]
    fn a_step_is_a_share_or_a_size_and_never_next_to_nothing() {
        let grown = |text: &str, size| text.parse::<VolumeGrowth>().unwrap().grown(Bytes(size)).0;
        assert_eq!(grown("below 20% add 50%", 100 * GIB), 150 * GIB);
        assert_eq!(grown("below 20% add 5GB", 100 * GIB), 105 * GIB);
        assert_eq!(grown("below 20% add 1%", GIB), GIB + STEP_MIN.0);
        assert_eq!(grown("below 20% add 1000%", u64::MAX), u64::MAX);
    }
}
