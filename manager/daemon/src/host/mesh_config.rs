//! The section `[mesh]` of `node.toml`. A node takes part in the mesh only if its file has this section.

use pgstead_types::network::mesh::check_endpoint;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

const PORT_DEFAULT: u16 = 7481;
/// The UDP port of the probes, inside the mesh.
pub const PROBE_PORT: u16 = 7482;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MeshConfig {
    /// The address and UDP port to which other nodes send. `None` behind NAT.
    pub endpoint: Option<SocketAddr>,
    /// The UDP port on this host, if a router forwards the endpoint's port to another one.
    pub port: Option<u16>,
}

impl MeshConfig {
    pub fn listen_port(&self) -> u16 {
        self.port.or(self.endpoint.map(|endpoint| endpoint.port())).unwrap_or(PORT_DEFAULT)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        self.endpoint.map_or(Ok(()), check_endpoint).map_err(|why| format!("[mesh]: {why}"))?;
        match self.listen_port() {
            port @ (0 | PROBE_PORT) => {
                Err(format!("[mesh] cannot use UDP port {port}; choose one such as {PORT_DEFAULT}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_follows_the_endpoint_and_bad_values_are_refused() {
        let port = |text: &str| {
            let config: MeshConfig = toml::from_str(text).map_err(|error| error.to_string())?;
            config.check().map(|()| config.listen_port())
        };
        assert_eq!(port(""), Ok(7481));
        assert_eq!(port("endpoint = '203.0.113.7:51820'"), Ok(51820));
        assert_eq!(port("endpoint = '[2001:db8::7]:51820'\nport = 7000"), Ok(7000));
        for bad in ["endpoint = 'db1:7481'", "endpoint = '0.0.0.0:7481'", "port = 0", "port = 7482", "mtu = 1"] {
            assert!(port(bad).is_err(), "{bad}");
        }
    }
}
