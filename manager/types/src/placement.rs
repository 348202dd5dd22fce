//! What was found of each node when somebody was to be placed: the first hard rule that speaks against it, or its score.

pub use crate::spec_values::placement_weights::{BadWeights, PlacementWeights, REGIONS_MAX, WEIGHT_MAX};

use crate::ids::NodeId;
use crate::record::NodeService;
use std::fmt;
use std::time::Duration;

/// All that was looked at for one decision, and its outcome. The nodes come in the order in which they would be taken, those that
/// cannot be after them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Judgement {
    /// Nodes that were wanted.
    pub wanted: usize,
    /// The version of Postgres that they must have; `None` where nothing has any.
    pub major: Option<u16>,
    pub weights: PlacementWeights,
    pub nodes: Vec<Judged>,
}

impl Judgement {
    /// The nodes that were chosen, in their order.
    pub fn chosen(&self) -> impl Iterator<Item = &Judged> {
        self.nodes.iter().filter(|node| node.chosen.is_some())
    }
    pub fn of(&self, node: NodeId) -> Option<&Judged> {
        self.nodes.iter().find(|judged| judged.node == node)
    }
}

/// One node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Judged {
    pub node: NodeId,
    pub against: Option<Against>,
    /// Its place among those that were chosen, from 1 on.
    pub chosen: Option<usize>,
    /// Members of the cluster in its zone and in its region, when it was chosen or came to be next. Fewer go first.
    pub in_zone: usize,
    pub in_region: usize,
    pub terms: Terms,
    /// The mean of the terms by their weights, per mille.
    pub score: u16,
    /// To the controller and back; `None` where the node has not said.
    pub round_trip: Option<Duration>,
    pub load: Load,
}

/// What a node has to do already.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Members of all clusters, leaders among them.
    pub members: usize,
    pub leaders: usize,
}

/// What a score is made of, each per mille: 1000 is the best that can be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Terms {
    pub latency: u16,
    pub free: u16,
    pub health: u16,
    pub idle: u16,
}

impl Terms {
    /// Per mille.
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

/// The first hard rule that speaks against a node, in the order in which they are looked at.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Against {
    NotReachable,
    OutOfService(NodeService),
    OtherRegion {
        region: String,
    },
    /// Not the version that is wanted; `None`: none at all.
    NoPostgres {
        major: Option<u16>,
    },
    HasMember,
    HasVolume,
    /// Extensions, libraries or locales that the cluster uses.
    LacksSoftware {
        what: String,
    },
    NoPoolOfClass {
        class: String,
        /// Those that it has.
        has: Vec<String>,
    },
    NoRoom {
        why: String,
    },
    ZoneTaken {
        zone: String,
        zones_min: u8,
    },
    /// With a member there, the cluster would not survive what its spec says.
    TooClose {
        rule: String,
    },
}

impl Against {
    /// A stable word for programs.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotReachable => "not_reachable",
            Self::OutOfService(_) => "out_of_service",
            Self::OtherRegion { .. } => "other_region",
            Self::NoPostgres { .. } => "no_postgres",
            Self::HasMember => "has_member",
            Self::HasVolume => "has_volume",
            Self::LacksSoftware { .. } => "lacks_software",
            Self::NoPoolOfClass { .. } => "no_pool_of_class",
            Self::NoRoom { .. } => "no_room",
            Self::ZoneTaken { .. } => "zone_taken",
            Self::TooClose { .. } => "too_close",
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
            Self::NoPostgres { major: None } => f.write_str("it has no Postgres"),
            Self::HasMember => f.write_str("it has a member of it already"),
            Self::HasVolume => f.write_str("it still holds the volume of a departed member"),
            Self::LacksSoftware { what } => {
                write!(f, "it lacks software that the cluster uses; install the package for {what}")
            }
            Self::NoPoolOfClass { class, has } => {
                write!(f, "it has no pool of class {class}, but of {}", has.join(", "))
            }
            Self::NoRoom { why } => write!(f, "its pool takes no new volume: {why}"),
            Self::TooClose { rule } => write!(f, "it is too close to other members: {rule}"),
            Self::ZoneTaken { zone, zones_min } => {
                write!(f, "members must span {zones_min} zones at least, and zone {zone} already has one")
            }
        }
    }
}
