//! Turns the gateways' support for load balancers on and off.

use crate::codes::EventKind;
use crate::network::balancer::Balancer;
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict};
use crate::time::WallTime;

impl Record {
    pub(super) fn set_balancer(&mut self, at: WallTime, balancer: Option<&Balancer>) -> Result<(), Refusal> {
        if balancer == self.network.balancer.as_ref() {
            return Ok(());
        }
        let mut message = "gateways answer no health checks, and take no PROXY headers".to_string();
        if let Some(new) = balancer {
            new.check().map_err(conflict)?;
            for port in new.ports().filter(|port| self.network.balancer_ports().all(|held| held != *port)) {
                self.check_port_is_free(port)?;
            }
            let listed = Vec::from_iter(new.proxy_from.iter().map(ToString::to_string)).join(", ");
            let listed = if listed.is_empty() { "no address" } else { listed.as_str() };
            let port = if new.health_port == 0 { "no port".to_string() } else { format!("port {}", new.health_port) };
            message = format!("gateways answer health checks on {port}, and take PROXY headers from {listed}");
            message.extend(new.host_port.map(|port| format!("; port {port} leads to each host's own member")));
        }
        self.network.balancer = balancer.cloned();
        // Gateways repeat the serial once they have tried the port.
        self.trust.serial += 1;
        self.note(at, EventKind::BalancerChanged, message, None, None);
        Ok(())
    }
}
