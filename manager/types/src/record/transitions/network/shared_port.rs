//! Opens and closes the shared port, and keeps the ports that all gateways listen on apart.

use crate::codes::EventKind;
use crate::network::mesh::{INSIDE_CHECK_PORT, OUTSIDE_CHECK_PORT};
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict};
use crate::time::WallTime;

impl Record {
    pub(super) fn set_shared_port(&mut self, at: WallTime, port: Option<u16>) -> Result<(), Refusal> {
        if port == self.network.shared_port {
            return Ok(());
        }
        port.map_or(Ok(()), |port| self.check_port_is_free(port))?;
        self.network.shared_port = port;
        // Gateways repeat the serial once they have tried the port.
        self.trust.serial += 1;
        let message = port.map_or("the shared port is closed".to_string(), |port| format!("the shared port is {port}"));
        self.note(at, EventKind::SharedPortChanged, message, None, None);
        Ok(())
    }

    /// Refuses a port that pgstead uses for something else.
    pub(super) fn check_port_is_free(&self, port: u16) -> Result<(), Refusal> {
        let user = if port == 0 {
            "no port that clients can dial".to_string()
        } else if let Some(range) = self.port_ranges().into_iter().find(|range| range.contains(port)) {
            format!("in the clusters' range, {} to {}", range.first, range.last)
        } else if let Some(node) = self.directory_of(&[]).nodes.values().find(|node| node.port == port) {
            format!("the port of the daemon on {}", node.name)
        } else if let Some((name, _)) = self.network.replays.iter().find(|(_, replay)| replay.port == port) {
            format!("the port of the replay {name}")
        } else if self.network.mesh.is_some() && [OUTSIDE_CHECK_PORT, INSIDE_CHECK_PORT].contains(&port) {
            "a port of the mesh's checks".to_string()
        } else if self.network.shared_port == Some(port) {
            "the shared port".to_string()
        } else if self.network.balancer_ports().any(|held| held == port) {
            "a port for load balancers".to_string()
        } else {
            return Ok(());
        };
        Err(conflict(format!("port {port} is {user}; choose another port")))
    }
}
