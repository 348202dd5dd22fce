//! What is asked of the nodes of members, and `pgstead placement`.

use super::home::HomeArgs;
use clap::{Args, Subcommand};
use pgstead_types::memory::MemorySize;
use pgstead_types::placement::PlacementWeights;
use pgstead_types::resources::Cpus;
use pgstead_types::survival::Survive;

/// Of a new cluster.
#[derive(Args, Clone, Debug)]
pub struct PlacementArgs {
    /// Place members in this region only; may be repeated [default: any region]
    #[arg(long = "region", value_name = "REGION")]
    pub regions: Vec<String>,
    #[command(flatten)]
    pub home: HomeArgs,
    /// Spread members over at least N zones
    #[arg(long, value_name = "N")]
    pub zones_min: Option<u8>,
    /// Preview. zone or region: only standbys outside of the leader's acknowledge commits, so that a failover follows its loss
    /// [default: host]
    #[arg(long, value_name = "LOSS")]
    pub survive: Option<Survive>,
    /// Create members' volumes in pools of this class [default: the class of each node's first pool]
    #[arg(long, value_name = "CLASS")]
    pub storage_class: Option<String>,
    /// Weights for any of the terms of a node's score, 0 to 100 each [default: latency=10,free=30,health=20,idle=40]
    #[arg(long, value_name = "TERM=N,…")]
    pub placement_weights: Option<PlacementWeights>,
}

#[derive(Subcommand, Clone, Debug)]
pub enum PlacementCommands {
    /// Show how a cluster's members are placed and where the next would go, or where a new cluster's members would go.
    /// Lists each node with its score or the rule that excludes it. Changes nothing
    #[command(
        after_help = "Examples:\n  pgstead placement explain app\n  pgstead placement explain --members 3 --region eu --zones-min 3\n  \
        pgstead placement explain --members 3 --placement-weights latency=100 --output json"
    )]
    Explain(ExplainArgs),
}

#[derive(Args, Clone, Debug)]
pub struct ExplainArgs {
    /// Explain where this cluster's next member would go, by name or id [default: a new cluster]
    #[arg(value_name = "CLUSTER", conflicts_with_all = ["members", "cpu", "memory", "regions", "leader_regions", "members_in", "zones_min", "survive", "storage_class", "placement_weights"])]
    pub name: Option<String>,
    /// Members of the new cluster: 1 to 7 [default: 3]
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// CPUs that each member of the new cluster reserves
    #[arg(long, value_name = "N")]
    pub cpu: Option<Cpus>,
    /// Memory for each member of the new cluster. It excludes nodes only together with --cpu
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<MemorySize>,
    #[command(flatten)]
    pub asked: PlacementArgs,
    /// Show the first N nodes and count the rest; JSON output includes all nodes
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub top: usize,
}
