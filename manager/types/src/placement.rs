//! The result of choosing nodes for new members: for each node, either the first hard rule that excludes it, or its score.

pub use crate::spec_values::placement_weights::{BadWeights, PlacementWeights, REGIONS_MAX, WEIGHT_MAX};

use crate::ids::NodeId;
use crate::record::NodeService;
use std::fmt;
use std::time::Duration;

/// All nodes that one placement considered, best first. Excluded nodes come last.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Judgement {
    /// The number of nodes that the placement needed.
    pub wanted: usize,
    /// The major version of Postgres that a node must have; `None` if no node has Postgres.
    pub major: Option<u16>,
    pub weights: PlacementWeights,
    pub nodes: Vec<Judged>,
}

impl Judgement {
    /// The nodes that were chosen for new members, best first.
    pub fn chosen(&self) -> impl Iterator<Item = &Judged> {
        self.nodes.iter().filter(|node| node.chosen.is_some())
    }
    pub fn of(&self, node: NodeId) -> Option<&Judged> {
        self.nodes.iter().find(|judged| judged.node == node)
    }
}

/// The evaluation of one node for a placement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Judged {
    pub node: NodeId,
    pub against: Option<Against>,
    /// The node's rank among the chosen nodes, starting at 1.
    pub chosen: Option<usize>,
    /// The number of the cluster's members in this node's zone (and region) when the node was ranked. Nodes with fewer are preferred.
    pub in_zone: usize,
    pub in_region: usize,
    pub terms: Terms,
    /// The node's placement score, from 0 to 1000: the weighted mean of its ratings for latency, free space, health and load.
    pub score: u16,
    /// The round-trip time from the node to the controller; `None` if the node has not reported it.
    pub round_trip: Option<Duration>,
    pub load: Load,
}

/// A node's load for placement: how many members and leaders it already runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// The node's members of all clusters, including leaders.
    pub members: usize,
    pub leaders: usize,
}

/// The components of a node's placement score. Each is between 0 and 1000, and 1000 is best.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Terms {
    pub latency: u16,
    pub free: u16,
    pub health: u16,
    pub idle: u16,
}

impl Terms {
    /// Calculates a node's placement score, from 0 to 1000: the weighted mean of its ratings for latency, free space, health and load.
    pub fn score(&self, weights: PlacementWeights) -> u16 {
        let weighed = |term: u16, weight: u16| u32::from(term) * u32::from(weight);
        let sum = weighed(self.latency, weights.latency)
            + weighed(self.free, weights.free)
            + weighed(self.health, weights.health)
            + weighed(self.idle, weights.idle);
        let mean = sum.checked_div(u32::from(weights.sum())).unwrap_or(0);
        u16::try_from(mean).unwrap_or(u16::MAX)
    }
}

/// The hard rule that excludes a node from a placement. The rules are checked in this order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Against {
    NotReachable,
    OutOfService(NodeService),
    OtherRegion {
        region: String,
    },
    /// The node lacks this major version of Postgres. With `None`, it has no supported version.
    NoPostgres {
        major: Option<u16>,
    },
    /// The cluster's files are written by another kind of processor than the node's.
    OtherProcessor {
        has: crate::Processor,
        needed: crate::Processor,
    },
    /// The node cannot run the cluster's runtime or image.
    NoRuntime {
        why: String,
    },
    HasMember,
    HasVolume,
    /// The node lacks extensions, libraries or locales that the cluster uses.
    LacksSoftware {
        what: String,
    },
    NoPoolOfClass {
        class: String,
        /// The storage classes of the node's pools, none of which is the requested class.
        has: Vec<String>,
    },
    NoRoom {
        why: String,
    },
    /// The node has too little unreserved memory or CPU.
    Short(crate::resources::Shortage),
    /// The node's region has as many members as `members_in` asks for.
    RegionFull {
        region: String,
        allowed: usize,
    },
    ZoneTaken {
        zone: String,
        zones_min: u8,
    },
    /// With a member on this node, the cluster would not survive the loss of a zone or region as its spec requires.
    TooClose {
        rule: String,
    },
    /// The node's rule of `[hosts]` would leave the cluster without a possible leader, or with too few standbys that acknowledge.
    HostRule,
}

impl Against {
    /// A stable code that tells API clients which rule excluded the node from a placement.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotReachable => "not_reachable",
            Self::OutOfService(_) => "out_of_service",
            Self::OtherRegion { .. } => "other_region",
            Self::NoPostgres { .. } => "no_postgres",
            Self::OtherProcessor { .. } => "other_processor",
            Self::NoRuntime { .. } => "no_runtime",
            Self::HasMember => "has_member",
            Self::HasVolume => "has_volume",
            Self::LacksSoftware { .. } => "lacks_software",
            Self::NoPoolOfClass { .. } => "no_pool_of_class",
            Self::NoRoom { .. } => "no_room",
            Self::Short(shortage) => shortage.code(),
            Self::RegionFull { .. } => "region_full",
            Self::ZoneTaken { .. } => "zone_taken",
            Self::TooClose { .. } => "too_close",
            Self::HostRule => "host_rule",
        }
    }
}

impl fmt::Display for Against {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReachable => f.write_str("it is not reachable"),
            Self::OutOfService(service) => write!(f, "it is {}", service.as_str()),
            Self::OtherRegion { region } => {
                write!(f, "it is in region {region}, which is not one of the cluster's regions")
            }
            Self::NoPostgres { major: Some(major) } => write!(f, "it has no Postgres {major}"),
            Self::NoPostgres { major: None } => f.write_str("it has no supported version of Postgres"),
            Self::OtherProcessor { has, needed } => {
                write!(f, "its processor is {has}, and the cluster's data needs {needed}")
            }
            Self::NoRuntime { why } => write!(f, "it lacks the cluster's runtime: {why}"),
            Self::HasMember => f.write_str("it has a member of it already"),
            Self::HasVolume => f.write_str("it still holds the volume of a departed member"),
            Self::LacksSoftware { what } => {
                write!(f, "it lacks software that the cluster uses; install the package for {what}")
            }
            Self::NoPoolOfClass { class, has } => {
                write!(f, "it has no pool of class {class}, but of {}", has.join(", "))
            }
            Self::Short(shortage) => write!(f, "{shortage}"),
            Self::NoRoom { why } => write!(f, "its pool takes no new volume: {why}"),
            Self::RegionFull { region, allowed } => {
                write!(f, "region {region} has all the members that members_in asks for ({allowed})")
            }
            Self::HostRule => {
                f.write_str("with its rule of hosts, no member could lead, or too few would acknowledge commits")
            }
            Self::TooClose { rule } => write!(f, "it is too close to other members: {rule}"),
            Self::ZoneTaken { zone, zones_min } => {
                write!(f, "members must span {zones_min} zones at least, and zone {zone} already has one")
            }
        }
    }
}
