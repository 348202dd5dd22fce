//! Gives a new cluster its ports, and adds ranges of ports to the deployment.

use crate::codes::EventKind;
use crate::network::mesh::{INSIDE_CHECK_PORT, OUTSIDE_CHECK_PORT};
use crate::network::ports::PortRange;
use crate::record::index::Key;
use crate::record::refusal::{Refusal, conflict};
use crate::record::{ClusterPorts, FLEET, NewCluster, Record};
use crate::spec::ClusterSpec;
use crate::time::WallTime;

/// Each range needs rules in the mesh and in firewalls.
const RANGES_MAX: usize = 16;

/// The size of the first default range.
const LOWEST_PORTS: usize = 600;

impl Record {
    /// The clusters' ranges, in ascending order.
    pub fn port_ranges(&self) -> Vec<PortRange> {
        let Some(deployment) = &self.deployment else { return Vec::new() };
        let first = PortRange { first: deployment.port_first, last: deployment.port_last };
        PortRange::merge([first].into_iter().chain(deployment.more_ports.iter().copied()).collect())
    }

    fn is_port_taken(&self, port: u16) -> bool {
        !self.index.find(&self.clusters, &Key::Port(port)).is_empty()
    }

    /// Finds a free port for the members, and before it two for the gateways if the spec wants them.
    /// The lowest ports go first, because a firewall may open only those. Above them the search begins after the newest cluster's ports,
    /// where it nearly always ends at once.
    pub fn free_ports(&self, spec: &ClusterSpec) -> Result<ClusterPorts, Refusal> {
        let has_own = spec.gateway.own_ports;
        if !has_own && (self.network.shared_port.is_none() || self.network.domain.is_none()) {
            return Err(conflict(
                "a cluster with gateway.own_ports = false is reached by its name on the shared port; run `pgstead shared-port enable` \
                 and `pgstead dns enable` first",
            ));
        }
        let (ranges, before) = (self.port_ranges(), if has_own { 2 } else { 0 });
        let from = |start: u16| {
            ranges.iter().flat_map(move |range| range.first.saturating_add(before).max(start)..=range.last)
        };
        let ports = |postgres: u16| match has_own {
            true => ClusterPorts { read_write: postgres - 2, read_only: postgres - 1, postgres },
            false => ClusterPorts { read_write: 0, read_only: 0, postgres },
        };
        let newest = self.clusters.values().next_back().map_or(0, |cluster| cluster.ports.postgres);
        let free = from(0)
            .take(LOWEST_PORTS)
            .chain(from(newest))
            .chain(from(0))
            .map(ports)
            .find(|ports| !ports.all().any(|port| self.is_port_taken(port)));
        free.ok_or_else(|| {
            let ranges = Vec::from_iter(ranges.iter().map(PortRange::to_string)).join(", ");
            let what = if has_own { "no three ports in a row are" } else { "no port is" };
            conflict(format!(
                "{what} left in {ranges}; add a range with `pgstead ports add FIRST-LAST`, or delete a cluster"
            ))
        })
    }

    /// Simultaneous requests propose the same ports. The later ones get the next free ports, unless an older node may apply the entry.
    pub(in crate::record::transitions) fn grant_ports(&self, new: &NewCluster) -> Result<ClusterPorts, Refusal> {
        if !new.spec.gateway.own_ports {
            self.check_format(FLEET)?;
            return self.free_ports(&new.spec);
        }
        match new.ports.all().find(|port| self.is_port_taken(*port)) {
            None if new.ports.read_write != 0 => Ok(new.ports),
            Some(port) if !self.has_format(FLEET) => Err(conflict(format!("port {port} belongs to another cluster"))),
            _ => self.free_ports(&new.spec),
        }
    }

    pub(super) fn add_ports(&mut self, at: WallTime, range: PortRange) -> Result<(), Refusal> {
        self.check_format(FLEET)?;
        range.check().map_err(conflict)?;
        let network = &self.network;
        let daemons = self.nodes.values().map(|node| node.port).chain(network.edges.values().map(|edge| edge.port));
        let mut used = daemons
            .map(|port| (port, "a daemon's port"))
            .chain(network.shared_port.map(|port| (port, "the shared port")))
            .chain(network.balancer_ports().map(|port| (port, "a port for load balancers")))
            .chain(network.replays.values().map(|replay| (replay.port, "a replay's port")))
            .chain([OUTSIDE_CHECK_PORT, INSIDE_CHECK_PORT].map(|port| (port, "kept for the mesh")));
        if let Some((port, user)) = used.find(|(port, _)| range.contains(*port)) {
            return Err(conflict(format!(
                "{range} includes {port}, which is {user}; add the ports below and above it separately"
            )));
        }
        let held = self.port_ranges();
        let merged = PortRange::merge(held.iter().copied().chain([range]).collect());
        if merged.len() > RANGES_MAX {
            return Err(conflict(format!(
                "a deployment has at most {RANGES_MAX} ranges; add ports next to one of them"
            )));
        }
        if let Some(deployment) = self.deployment.as_mut().filter(|_| merged != held) {
            deployment.more_ports = merged;
            self.note(at, EventKind::PortsAdded, format!("clusters also get ports from {range}"), None, None);
        }
        Ok(())
    }

    /// Refuses to take the shared port or the domain from a cluster that has no other way in. A deleted cluster may come back.
    pub(super) fn check_all_have_own_ports(&self, needed: &str) -> Result<(), Refusal> {
        match self.clusters.values().find(|cluster| !cluster.spec.gateway.own_ports && !cluster.lifecycle.is_deleting())
        {
            None => Ok(()),
            Some(cluster) => Err(conflict(format!(
                "cluster {} has gateway.own_ports = false, so its clients need {needed}; delete such clusters for good first",
                cluster.spec.name
            ))),
        }
    }
}
