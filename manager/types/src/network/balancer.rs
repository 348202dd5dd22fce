//! What every gateway offers to load balancers: a port for health checks, the PROXY protocol, and a port for each host's own member.

use crate::spec::check_name;
use crate::spec::clients::Network;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Patroni's port, so that a balancer's checks can stay as they are.
pub const HEALTH_PORT_DEFAULT: u16 = 8008;
/// Each new connection is compared with all of them.
pub const PROXY_NETWORKS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Balancer {
    /// 0 opens none. That needs `host_port`.
    pub health_port: u16,
    /// The name of the cluster that a health path without a name is about.
    pub cluster: Option<String>,
    /// Connections from these networks begin with a PROXY header, which names their client.
    pub proxy_from: BTreeSet<Network>,
    /// It leads to the leader of `cluster` on the leader's host, and to a standby on a standby's host. With it, only the hosts of that
    /// cluster's members open the two ports, because other servers may have them elsewhere. It needs the format [`crate::record::SITES`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
}

impl Balancer {
    pub fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxy_from.iter().any(|network| network.contains(address))
    }

    pub fn ports(&self) -> impl Iterator<Item = u16> + use<> {
        Some(self.health_port).filter(|port| *port != 0).into_iter().chain(self.host_port)
    }

    pub fn check(&self) -> Result<(), String> {
        if self.host_port.unwrap_or(self.health_port) == 0 {
            return Err(format!("no balancer can dial port 0; expected 1 to 65535, such as {HEALTH_PORT_DEFAULT}"));
        }
        if self.host_port == Some(self.health_port) {
            return Err(format!("port {} cannot serve both checks and clients; choose two ports", self.health_port));
        }
        if self.host_port.is_some() && self.cluster.is_none() {
            return Err("a host port serves one cluster; name that cluster too".to_string());
        }
        if self.proxy_from.len() > PROXY_NETWORKS_MAX {
            return Err(format!("the list of balancers is too long; expected at most {PROXY_NETWORKS_MAX} networks"));
        }
        let everywhere = ["0.0.0.0/0", "::/0"].map(|all| all.parse::<Network>().ok());
        if let Some(all) = self.proxy_from.iter().find(|network| everywhere.contains(&Some(**network))) {
            return Err(format!("{all} would let every client choose its own address; list only the balancers"));
        }
        self.cluster.iter().try_for_each(|name| check_name("cluster name", name)).map_err(|why| why.to_string())
    }
}
