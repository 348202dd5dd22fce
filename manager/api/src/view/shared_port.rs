//! The shared port, and the names by which its clients choose a cluster.

use crate::schema::ToSchema;
use pgstead_types::network::directory::DirectoryCluster;
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedPortView {
    /// `null` while the port is closed.
    pub port: Option<u16>,
    /// The clusters that allow the shared port, by name.
    pub clusters: Vec<SharedClusterView>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedClusterView {
    pub name: String,
    /// The TLS server names that choose this cluster. Without one, a client needs the option `pgstead.cluster`.
    pub server_names: Vec<String>,
    /// Whether the shared port of edges serves it too.
    pub on_edges: bool,
}

impl SharedPortView {
    pub fn new(record: &Record) -> Self {
        let (directory, port) = (record.directory(), record.network.shared_port);
        let serves =
            |cluster: &&DirectoryCluster| cluster.on_shared_port && !cluster.is_aside && cluster.closed.is_none();
        let mut served: Vec<&DirectoryCluster> = directory.clusters.values().filter(serves).collect();
        served.sort_by(|one, other| one.name.cmp(&other.name));
        let (mut clusters, mut warnings) = (Vec::new(), Vec::new());
        for cluster in &served {
            let name = &cluster.name;
            let is_own = |own: &String| served.iter().filter(|other| other.names.contains(own)).count() == 1;
            let (own, shared): (Vec<String>, Vec<String>) = cluster.names.iter().cloned().partition(is_own);
            let under_domain = record.network.domain.iter().map(|domain| format!("{name}.{domain}"));
            // Clients send no server name for an IP address.
            let own = own.into_iter().filter(|own| own.parse::<std::net::IpAddr>().is_err());
            let server_names: Vec<String> = under_domain.chain(own).collect();
            if server_names.is_empty() {
                let why =
                    shared.first().map(|shared| format!(" (another cluster has {shared} too)")).unwrap_or_default();
                warnings.push(format!(
                    "no host name chooses cluster {name}{why}, so its clients cannot use sslmode=verify-full on the shared port; run \
                     `pgstead dns enable`, or add a name to [tls] names"
                ));
            }
            clusters.push(SharedClusterView { name: name.clone(), server_names, on_edges: cluster.on_edges });
        }
        if clusters.is_empty() {
            warnings.push(
                "no cluster allows the shared port yet; run `pgstead cluster update NAME --gateway shared_port=true`"
                    .to_string(),
            );
        }
        Self { port, clusters, warnings: if port.is_some() { warnings } else { Vec::new() } }
    }
}
