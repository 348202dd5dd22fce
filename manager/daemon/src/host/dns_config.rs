//! The table `[dns]` of `node.toml`.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DnsConfig {
    /// The IP address and port on which the gateway answers DNS queries, over UDP and TCP.
    pub listen: Option<SocketAddr>,
}

impl DnsConfig {
    pub(super) fn is_empty(&self) -> bool {
        self.listen.is_none()
    }

    /// The address is not tried here: a DNS port that is taken must not keep the daemon from starting.
    pub(super) fn check(&self, daemon_port: u16, cluster_ports: RangeInclusive<u16>) -> Result<(), String> {
        let Some(listen) = self.listen else { return Ok(()) };
        let fault = match listen.port() {
            0 => "has no port that resolvers can ask",
            port if port == daemon_port => "has the daemon's port",
            port if cluster_ports.contains(&port) => "has a port of the clusters' range",
            _ => return Ok(()),
        };
        Err(format!("listen = \"{listen}\" in [dns] {fault}; expected another port, such as 7453"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_needs_a_port_of_its_own() {
        let check = |port| DnsConfig { listen: Some(([10, 0, 0, 7], port).into()) }.check(7480, 6400..=6999);
        assert_eq!((check(53), check(7453)), (Ok(()), Ok(())));
        for (port, said) in [(0, "no port"), (7480, "daemon's port"), (6401, "clusters' range")] {
            assert!(check(port).unwrap_err().contains(said), "{port}");
        }
    }
}
