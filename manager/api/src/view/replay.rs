//! A port for the replay of HTTP requests.

use crate::schema::ToSchema;
use pgstead_types::network::directory::Directory;
use pgstead_types::network::replays::Replay;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The settings of a replay.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayBody {
    /// The name of the cluster whose leader the requests follow.
    pub cluster: String,
    /// The port on which every gateway takes requests.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// The application's servers by region, each an IP address with a port.
    #[schema(value_type = BTreeMap<String, Vec<String>>)]
    pub backends: BTreeMap<String, Vec<SocketAddr>>,
}

/// A port on which gateways pass HTTP requests to an application.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplayView {
    pub name: String,
    pub cluster: String,
    pub port: u16,
    /// The application's servers by region.
    #[schema(value_type = BTreeMap<String, Vec<String>>)]
    pub backends: BTreeMap<String, Vec<SocketAddr>>,
    /// The region that `region=leader` stands for now. `null` if the cluster does not exist any more.
    pub leader_region: Option<String>,
    /// Gateways that cannot listen on the port, and a leader in a region without a backend.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl ReplayView {
    pub fn new(directory: &Directory, name: &str, replay: &Replay, mut warnings: Vec<String>) -> Self {
        let cluster = directory.cluster_named(&replay.cluster);
        let leader_region = cluster.and_then(|(_, cluster)| directory.leader_region(cluster));
        let without_backend = leader_region.filter(|region| !replay.backends.contains_key(*region));
        warnings
            .extend(without_backend.map(|region| format!("the leader is in {region}, where {name} has no backend")));
        Self {
            name: name.to_string(),
            cluster: replay.cluster.clone(),
            port: replay.port,
            backends: replay.backends.clone(),
            leader_region: leader_region.map(str::to_string),
            warnings,
        }
    }
}
