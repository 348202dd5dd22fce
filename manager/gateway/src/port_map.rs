//! The addresses on which the gateway listens, each with its service. A change of the routes touches only the changed clusters.

use pgstead_types::ClusterId;
use pgstead_types::routes::changes::RouteSet;
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::shared_map::SharedMap;
use std::collections::BTreeSet;

/// The two addresses of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Access {
    ReadWrite,
    ReadOnly,
}

/// What the gateway serves on a listening TCP address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Service {
    Cluster(ClusterId, Access),
    SharedPort,
    /// The health checks of load balancers.
    Health,
    /// Leads to this host's own member of the cluster.
    HostPort(ClusterId),
    /// HTTP requests, for the replay with this name.
    Replay(String),
}

type Claims = Vec<(String, Service)>;

/// Two clusters claim one address while a peer's directory is ahead of the node's record. The later claim counts.
#[derive(Clone, Default)]
pub struct PortMap(SharedMap<String, Vec<Service>>);

impl PortMap {
    pub fn service_at(&self, address: &str) -> Option<Service> {
        self.0.get(&address.to_string())?.last().cloned()
    }

    pub fn changed_since(&self, old: &Self) -> Vec<String> {
        self.0.changed_since(&old.0).collect()
    }

    /// Changes the map of the routes `old` into that of `new`.
    pub fn follow(&mut self, old: &RouteSet, new: &RouteSet) {
        let listed = &new.network.directory.clusters;
        let mut changed: BTreeSet<ClusterId> = new.clusters.changed_since(&old.clusters).collect();
        changed.extend(listed.changed_since(&old.network.directory.clusters));
        if role(&old.network) != role(&new.network) {
            changed.extend(listed.keys());
        }
        for id in changed {
            self.replace(of_cluster(old, id), of_cluster(new, id));
        }
        self.replace(of_deployment(&old.network), of_deployment(&new.network));
    }

    fn replace(&mut self, old: Claims, new: Claims) {
        if old == new {
            return;
        }
        for (address, service) in old {
            let mut claims = self.0.get(&address).cloned().unwrap_or_default();
            claims.retain(|other| *other != service);
            self.0.ensure(address, Some(claims).filter(|claims| !claims.is_empty()));
        }
        for (address, service) in new {
            let claims = self.0.get(&address).into_iter().flatten().cloned().chain([service]).collect();
            self.0.insert(address, claims);
        }
    }
}

/// Whether the gateway may lack the keys of clusters. A new keeper does so too, until it has the full record.
pub fn relays(network: &RouteNetwork) -> bool {
    network.directory.has_workers() || network.own_node().is_some_and(|own| own.is_edge)
}

/// The facts about this host on which the addresses of all relayed clusters depend.
fn role(network: &RouteNetwork) -> (&str, [bool; 3]) {
    let is_edge = network.own_node().is_some_and(|own| own.is_edge);
    (&network.listen_host, [is_edge, relays(network), network.directory.listens_for_all(network.here)])
}

fn of_cluster(routes: &RouteSet, id: ClusterId) -> Claims {
    let network = &routes.network;
    let addresses = match (routes.clusters.get(&id), network.directory.clusters.get(&id)) {
        (Some(route), _) => [route.read_write.clone(), route.read_only.clone()],
        (None, Some(listed)) if relays(network) && network.directory.listens_for(network.here, listed) => {
            [listed.read_write_port, listed.read_only_port].map(|port| network.listen_address(port))
        }
        _ => return Claims::new(),
    };
    let services = [Access::ReadWrite, Access::ReadOnly].map(|access| Service::Cluster(id, access));
    addresses.into_iter().zip(services).filter(|(address, _)| !address.is_empty()).collect()
}

fn of_deployment(network: &RouteNetwork) -> Claims {
    let replays = network.directory.replays_on(network.here);
    let replays = replays.map(|(name, replay)| (replay.port, Service::Replay(name.clone())));
    let shared = network.directory.settings.shared_port.map(|port| (port, Service::SharedPort));
    shared
        .into_iter()
        .chain(for_balancers(network))
        .chain(replays)
        .map(|(port, service)| (network.listen_address(port), service))
        .collect()
}

fn for_balancers(network: &RouteNetwork) -> Vec<(u16, Service)> {
    let Some(balancer) = &network.directory.settings.balancer else { return Vec::new() };
    let health = (balancer.health_port != 0).then_some((balancer.health_port, Service::Health));
    let Some(port) = balancer.host_port else { return Vec::from_iter(health) };
    match balancer.cluster.as_deref().and_then(|name| network.directory.cluster_named(name)) {
        Some((id, listed)) if listed.has_member_on(network.here) => {
            health.into_iter().chain([(port, Service::HostPort(id))]).collect()
        }
        _ => Vec::new(),
    }
}
