//! The region and zone of a node, which determine the nodes that fail together.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A node's region and zone. Zones with the same name in different regions are different zones.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Place {
    pub region: String,
    pub zone: String,
}

/// The largest failure domain that may be lost together with the leader. Only standbys outside it acknowledge commits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Survive {
    #[default]
    Host,
    Zone,
    Region,
}

impl Survive {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Zone => "zone",
            Self::Region => "region",
        }
    }

    pub fn is_host(&self) -> bool {
        *self == Self::Host
    }

    /// Whether two different hosts in these locations are in the same failure domain.
    pub fn joins(self, one: &Place, other: &Place) -> bool {
        match self {
            Self::Host => false,
            Self::Zone => one == other,
            Self::Region => one.region == other.region,
        }
    }

    /// How many hosts each zone or region has, the largest first.
    pub fn sizes<'a>(self, hosts: impl IntoIterator<Item = &'a Place>) -> Vec<usize> {
        let mut groups: Vec<(&Place, usize)> = Vec::new();
        for host in hosts {
            match groups.iter_mut().find(|(first, _)| self.joins(first, host)) {
                Some((_, size)) => *size += 1,
                None => groups.push((host, 1)),
            }
        }
        let mut sizes: Vec<usize> = groups.into_iter().map(|(_, size)| size).collect();
        sizes.sort_unstable_by(|one, other| other.cmp(one));
        sizes
    }
}

impl fmt::Display for Survive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Survive {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = [Self::Host, Self::Zone, Self::Region].into_iter().find(|one| one.as_str() == text);
        found.ok_or("expected one of host, zone, region")
    }
}
