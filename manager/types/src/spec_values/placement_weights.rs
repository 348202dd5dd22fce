//! The weights with which a spec combines latency, free space, health and load into a node's placement score.

use super::from_text;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The largest placement weight. Only the ratios between the weights matter.
pub const WEIGHT_MAX: u16 = 100;
/// A spec that names more regions than this is assumed to be a mistake.
pub const REGIONS_MAX: usize = 20;

/// The relative weight of each term in a node's score, from 0 to [`WEIGHT_MAX`]. At least one weight is not 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlacementWeights {
    /// The weight of a short round trip between the node and the controller.
    pub latency: u16,
    /// The weight of free space in the node's storage pool.
    pub free: u16,
    /// The weight of the health of the node and its members.
    pub health: u16,
    /// The weight of having few members on the node.
    pub idle: u16,
}

/// The default placement weights. Latency differs little within a region, and a full pool is the most costly mistake. The number of members
/// weighs most, so that equal nodes fill evenly.
impl Default for PlacementWeights {
    fn default() -> Self {
        Self { latency: 10, free: 30, health: 20, idle: 40 }
    }
}

impl PlacementWeights {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
    fn named(&mut self, name: &str) -> Option<&mut u16> {
        match name {
            "latency" => Some(&mut self.latency),
            "free" => Some(&mut self.free),
            "health" => Some(&mut self.health),
            "idle" => Some(&mut self.idle),
            _ => None,
        }
    }
    pub(crate) fn sum(&self) -> u16 {
        self.latency + self.free + self.health + self.idle
    }
}

/// Invalid placement weights. The message is meant for the spec's author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a list of placement weights; expected any of latency, free, health and idle, each at most \
     once, with whole numbers from 0 to {WEIGHT_MAX}, not all 0, such as latency=50,idle=20"
)]
pub struct BadWeights {
    text: String,
}

impl FromStr for PlacementWeights {
    type Err = BadWeights;
    /// Parses a list such as `latency=50,idle=20`. Weights that are not named keep their defaults.
    fn from_str(text: &str) -> Result<Self, BadWeights> {
        let bad = || BadWeights { text: text.chars().take(80).collect() };
        let (mut weights, mut seen) = (Self::default(), Vec::new());
        for part in text.split(',') {
            let (name, value) = part.split_once('=').ok_or_else(bad)?;
            let (name, value) = (name.trim(), value.trim().parse::<u16>().ok());
            let weight = weights.named(name).filter(|_| !seen.contains(&name)).ok_or_else(bad)?;
            *weight = value.filter(|value| *value <= WEIGHT_MAX).ok_or_else(bad)?;
            seen.push(name);
        }
        Some(weights).filter(|weights| weights.sum() > 0).ok_or_else(bad)
    }
}
impl fmt::Display for PlacementWeights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { latency, free, health, idle } = self;
        write!(f, "latency={latency},free={free},health={health},idle={idle}")
    }
}
impl Serialize for PlacementWeights {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for PlacementWeights {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = from_text::read(from, "weights in quotes, such as \"latency=50,idle=10\"")?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ClusterSpec, SpecError};

    #[test]
    fn weights_are_read_as_they_are_written() {
        for text in ["latency=10,free=30,health=20,idle=40", "latency=0,free=0,health=0,idle=1"] {
            assert_eq!(text.parse::<PlacementWeights>().unwrap().to_string(), text);
        }
        let some: PlacementWeights = "idle=5, latency=100".parse().unwrap();
        assert_eq!(some, PlacementWeights { latency: 100, idle: 5, ..PlacementWeights::default() });
        for text in
            ["", "latency", "latency=", "speed=1", "idle=101", "idle=-1", "idle=1.5", "idle=1,idle=2", "idle=1,"]
        {
            assert!(text.parse::<PlacementWeights>().is_err(), "{text}");
        }
        assert!("latency=0,free=0,health=0,idle=0".parse::<PlacementWeights>().is_err());
    }

    #[test]
    fn a_spec_asks_for_no_more_zones_than_members_and_for_regions_that_can_be() {
        let read = |text: &str| serde_json::from_str::<ClusterSpec>(text).unwrap().check();
        assert_eq!(read(r#"{"name":"app","regions":["eu","us"],"zones_min":3}"#), Ok(()));
        for zones in [0, 4] {
            let refused = read(&format!(r#"{{"name":"app","zones_min":{zones}}}"#));
            assert!(matches!(refused, Err(SpecError::BadZonesMin { members: 3, .. })), "{refused:?}");
        }
        assert!(matches!(read(r#"{"name":"app","regions":["E U"]}"#), Err(SpecError::BadName { what: "region", .. })));
        let refused = read(r#"{"name":"app","storage_class":"NVMe"}"#);
        assert!(matches!(refused, Err(SpecError::BadName { what: "storage class", .. })), "{refused:?}");
        let many: Vec<String> = (0..=REGIONS_MAX).map(|n| format!("r{n}")).collect();
        let spec = ClusterSpec { regions: many.into_iter().collect(), ..ClusterSpec::named("app") };
        assert!(matches!(spec.check(), Err(SpecError::TooManyRegions { .. })));
        // Default placement options are not stored, so that older voters can read the spec.
        let plain = serde_json::to_string(&ClusterSpec::named("app")).unwrap();
        assert!(
            !plain.contains("region")
                && !plain.contains("zones")
                && !plain.contains("weights")
                && !plain.contains("class"),
            "{plain}"
        );
    }
}
