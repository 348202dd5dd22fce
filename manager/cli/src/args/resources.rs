//! The options for a cluster's CPU, and `pgstead top`.

use clap::Args;
use pgstead_types::resources::{BadCpus, Cpus};
use pgstead_types::spec::SHARE_WEIGHT_MAX;

#[derive(Args, Clone, Debug)]
pub struct ResourceArgs {
    /// Preview. CPUs that each member reserves, such as 2 or 0.5; or none. It may use more while they are idle. With this option, pgstead
    /// refuses a node that lacks the CPUs or the memory
    #[arg(long, value_name = "N", value_parser = cpus)]
    pub cpu: Option<Cpus>,
    /// Preview. The most CPUs that each member may use, even on an idle node; or none
    #[arg(long, value_name = "N", value_parser = cpus)]
    pub cpu_limit: Option<Cpus>,
    /// Preview. The cluster's share of a contended node, 1 to 100; none counts as 1
    #[arg(long, value_name = "N", value_parser = weight)]
    pub weight: Option<u16>,
}

/// In a change of a spec, 0 removes a key.
fn cpus(text: &str) -> Result<Cpus, BadCpus> {
    if text == "none" { Ok(Cpus(0)) } else { text.parse() }
}

fn weight(text: &str) -> Result<u16, String> {
    let number = text.parse().ok().filter(|weight| (1..=SHARE_WEIGHT_MAX).contains(weight));
    number.or((text == "none").then_some(0)).ok_or_else(|| format!("expected 1 to {SHARE_WEIGHT_MAX}, or none"))
}

#[derive(Args, Clone, Debug)]
pub struct TopArgs {
    /// Show this cluster's members and their nodes, by name or id [default: all clusters]
    #[arg(value_name = "CLUSTER")]
    pub cluster: Option<String>,
    /// Show this node and the members on it
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Show only the clusters of this project
    #[arg(long, value_name = "PROJECT")]
    pub project: Option<String>,
    /// Sort by this figure, highest first
    #[arg(long, value_name = "FIGURE", default_value = "cpu", value_parser = ["cpu", "memory", "disk", "network", "sessions", "wait", "name"])]
    pub sort: String,
    /// Average the figures over this time
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = ["10s", "5m"])]
    pub window: String,
    /// Show at most N nodes and N clusters
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
    /// Skip the first N nodes and clusters
    #[arg(long, value_name = "N")]
    pub offset: Option<usize>,
}
