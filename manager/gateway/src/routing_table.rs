//! The current routes of all clusters, and what they say about a session's member. Each change makes a new table, which shares
//! the unchanged clusters with the previous one.

use crate::connections::cuts::{CutOff, Cuts};
use crate::connections::leader_opening::Opening;
use crate::connections::member::Member;
use crate::port_map::PortMap;
pub use crate::port_map::{Access, Service};
use crate::tls::cluster::{ClusterTls, is_same_tls};
use crate::tls::pem::TlsError;
use crate::tls::signer::Signer;
use pgstead_types::routes::changes::RouteSet;
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::routes::{ClusterRoute, Endpoint};
use pgstead_types::shared_map::SharedMap;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{ClusterId, Epoch, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// The newest version of `Routes` that this gateway understands.
pub const ROUTES_VERSION_MAX: u32 = 1;

/// The longest hold by a phase whose routes stay as they are, because the controller or the daemon has died.
const PHASE_HOLD_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub struct RouteTable {
    pub revision: u64,
    /// The routes from which the table was built.
    pub source: RouteSet,
    /// The clusters whose clients this gateway logs in.
    pub clusters: SharedMap<ClusterId, Arc<Cluster>>,
    pub ports: PortMap,
    /// The certificates that cannot be used, each with its cluster's address. `None` stands for the gateway's signer.
    pub unusable: BTreeMap<Option<ClusterId>, Vec<(String, String)>>,
    /// The trust serial of the newest routes whose certificates could all be loaded.
    pub trust_serial: u64,
    pub network: Arc<RouteNetwork>,
    /// The gateway's own findings. They change without new routes.
    pub cuts: Arc<Cuts>,
    signer: Option<Arc<Signer>>,
    hosts: Hosts,
}

/// The network and the cuts of the table in force. All clusters share the cell, so that a join or a broken line rebuilds none of them.
type Hosts = Arc<RwLock<(Arc<RouteNetwork>, Arc<Cuts>)>>;

pub struct Cluster {
    pub route: Arc<ClusterRoute>,
    hosts: Hosts,
    /// `None` when the certificate in the routes cannot be used and there was none before.
    pub tls: Option<ClusterTls>,
    /// Whether the leader in these routes has begun to accept clients.
    pub opening: Arc<Opening>,
    /// When this gateway first saw the present phase of the planned change.
    phase_began: Tick,
    /// False if a part of `tls` is missing or comes from earlier routes.
    is_loaded: bool,
    signer: Option<Arc<Signer>>,
}

/// Why routes were not taken. The ones before them stay in force.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "routes of version {0} are too new for this gateway, which supports up to {ROUTES_VERSION_MAX}; upgrade the \
         gateway"
    )]
    NewerVersion(u32),
    #[error("routes of revision {found} are older than {current}, which is in force")]
    Stale { found: u64, current: u64 },
}

impl RouteTable {
    /// Builds the next table from `routes`. Only the clusters whose route differs are built again.
    /// The same revision is accepted again, because routes also change without the record, when a standby stops streaming.
    pub fn try_next(&self, mut routes: RouteSet) -> Result<Self, Refusal> {
        if routes.version > ROUTES_VERSION_MAX {
            return Err(Refusal::NewerVersion(routes.version));
        }
        self.check_order(&routes)?;
        routes.network.directory.update_index();
        let network = Arc::new(routes.network.clone());
        let cuts = Arc::new(self.cuts.still_down(&network));
        let mut next = Self { revision: routes.revision, source: routes, network, cuts, ..self.clone() };
        let mut changed: BTreeSet<ClusterId> = next.source.clusters.changed_since(&self.source.clusters).collect();
        if next.source.signer != self.source.signer {
            next.load_signer();
            changed.extend(next.source.clusters.keys());
        }
        changed.into_iter().for_each(|id| next.load_cluster(id));
        next.ports.follow(&self.source, &next.source);
        if next.unusable.is_empty() {
            next.trust_serial = next.source.trust_serial;
        }
        Ok(next)
    }

    fn load_signer(&mut self) {
        let errors = match self.source.signer.as_ref().map(Signer::new).transpose() {
            Ok(signer) => {
                self.signer = signer.map(Arc::new);
                Vec::new()
            }
            Err(why) => vec![TlsError { what: "the gateway's signing certificate".into(), why }],
        };
        self.note_unusable(None, "", &errors);
    }

    fn load_cluster(&mut self, id: ClusterId) {
        let Some(route) = self.source.clusters.get_shared(&id).cloned() else {
            self.clusters.remove(&id);
            self.unusable.remove(&Some(id));
            return;
        };
        let before = self.clusters.get(&id);
        let (tls, unusable) = match before {
            Some(cluster) if cluster.is_loaded && is_same_tls(&cluster.route, &route) => {
                (cluster.tls.clone(), Vec::new())
            }
            _ => ClusterTls::load(&route, before.and_then(|cluster| cluster.tls.as_ref())),
        };
        let opening = match before {
            Some(cluster) if cluster.route.epoch == route.epoch && cluster.route.leader == route.leader => {
                cluster.opening.clone()
            }
            _ => Arc::default(),
        };
        let phase_of = |route: &ClusterRoute| route.sessions.change.as_ref().map(|change| (change.step, change.leader));
        let phase_began = match before {
            Some(cluster) if phase_of(&cluster.route) == phase_of(&route) => cluster.phase_began,
            _ => Tick::now(),
        };
        let (hosts, signer, is_loaded) = (self.hosts.clone(), self.signer.clone(), unusable.is_empty());
        let cluster = Cluster { route, hosts, tls, opening, phase_began, is_loaded, signer };
        self.note_unusable(Some(id), cluster.address(Access::ReadWrite), &unusable);
        self.clusters.insert(id, Arc::new(cluster));
    }

    fn note_unusable(&mut self, owner: Option<ClusterId>, address: &str, errors: &[TlsError]) {
        self.unusable.remove(&owner);
        for why in errors {
            tracing::error!(%address, %why, "cannot use a certificate");
            self.unusable.entry(owner).or_default().push((address.to_string(), why.to_string()));
        }
    }

    /// The same routes with other findings about the lines.
    pub fn with_cuts(&self, cuts: &Cuts) -> Self {
        Self { cuts: Arc::new(cuts.still_down(&self.network)), ..self.clone() }
    }

    /// Shows this table's network and cuts to all clusters. Call it when the table comes into force.
    pub fn publish_hosts(&self) {
        *self.hosts.write().unwrap_or_else(PoisonError::into_inner) = (self.network.clone(), self.cuts.clone());
    }

    /// Whether this table has the cuts and all hosts of `before`. Sessions depend on these, beside their cluster's route.
    pub fn keeps_hosts_of(&self, before: &Self) -> bool {
        let hosts = &self.network.directory.nodes;
        self.cuts == before.cuts
            && hosts.changed_since(&before.network.directory.nodes).all(|id| hosts.contains_key(&id))
    }

    /// The clusters whose route differs from that in `before`.
    pub fn changed_since(&self, before: &Self) -> Vec<ClusterId> {
        self.source.clusters.differing_from(&before.source.clusters).collect()
    }

    pub fn is_edge(&self) -> bool {
        self.network.own_node().is_some_and(|node| node.is_edge)
    }

    /// The cluster's address that a client of this listening address counts as having dialled. The shared port has no cluster yet.
    pub fn entrance(&self, address: &str, service: &Service) -> (String, Option<(ClusterId, Access)>) {
        match *service {
            Service::Cluster(id, access) => (address.to_string(), Some((id, access))),
            Service::HostPort(id) => {
                // While the leader is being replaced, its host holds the clients for the next one.
                let listed = self.network.directory.clusters.get(&id);
                let leader = listed.and_then(|listed| listed.members.get(&listed.leader.or(listed.last_leader)?));
                let access = if leader == Some(&self.network.here) { Access::ReadWrite } else { Access::ReadOnly };
                (
                    self.clusters.get(&id).map_or(address, |cluster| cluster.address(access)).to_string(),
                    Some((id, access)),
                )
            }
            Service::SharedPort | Service::Health | Service::Replay(_) => (address.to_string(), None),
        }
    }

    /// Whether the address is that of a listed balancer. A host that was locked out speaks for no client.
    pub fn is_proxy(&self, address: IpAddr) -> bool {
        let is_denied = |cluster: &Arc<Cluster>| cluster.route.access.denied.contains(&address.to_canonical());
        self.network.directory.settings.balancer.as_ref().is_some_and(|balancer| balancer.is_proxy(address))
            && !self.clusters.values().next().is_some_and(is_denied)
    }

    pub fn signer(&self) -> Option<&Signer> {
        self.signer.as_deref()
    }

    /// Whether this gateway may lack the keys of some clusters, and then relays their clients.
    pub fn relays(&self) -> bool {
        crate::port_map::relays(&self.network)
    }

    /// Whether only another gateway can log in a client of this cluster. `None` stands for a client that has not named its cluster yet.
    pub fn must_relay(&self, cluster: Option<ClusterId>) -> bool {
        let is_keeper = || self.network.directory.is_keeper(self.network.here);
        self.relays() && !cluster.map_or_else(is_keeper, |id| self.clusters.contains_key(&id))
    }

    /// Routes only go forward within one recovery of the record. A restarted daemon has forgotten its peer's newer directory, and must not
    /// bring the former leader back. A newer record always counts, so that a peer's wrong revision cannot block the routes for good.
    fn check_order(&self, routes: &RouteSet) -> Result<(), Refusal> {
        let (found, current) = match routes.revision == self.revision {
            true => (routes.directory_revision.max(routes.revision), self.source.directory_revision.max(self.revision)),
            false => (routes.revision, self.revision),
        };
        if routes.recovery == self.source.recovery && found < current {
            Err(Refusal::Stale { found, current })
        } else {
            Ok(())
        }
    }

    /// The cluster whose clients connect to that [`Cluster::address`].
    pub fn served_at(&self, address: &str) -> Option<ClusterId> {
        match self.ports.service_at(address) {
            Some(Service::Cluster(id, _)) => Some(id),
            _ => self.network.directory.cluster_named(address).map(|(id, _)| id),
        }
    }
}

/// The member that serves a session, and its role.
#[derive(Clone)]
pub struct Target {
    pub member: Member,
    /// Set when it serves as the leader of this epoch; a replica serves in any epoch.
    pub leads: Option<Epoch>,
}

impl Cluster {
    /// The other hosts and the lines to them, as they are now.
    pub fn network(&self) -> Arc<RouteNetwork> {
        self.hosts.read().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    pub fn cuts(&self) -> Arc<Cuts> {
        self.hosts.read().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    fn cut_off(&self) -> CutOff {
        let (network, cuts) = &*self.hosts.read().unwrap_or_else(PoisonError::into_inner);
        if cuts.0.is_empty() { CutOff::default() } else { cuts.calc_cut_off(&self.route, network) }
    }

    /// The gateway's signer, if the cluster has reached `stage`.
    pub fn signer_from(&self, stage: TrustStage) -> Option<&Signer> {
        self.signer.as_deref().filter(|_| self.route.access.stage >= stage)
    }

    /// The reason why waiting for a member would not help a client of this port.
    pub fn closed(&self, access: Access) -> Option<&String> {
        self.route.closed.as_ref().or(self
            .route
            .access
            .takes_no_writes
            .as_ref()
            .filter(|_| access == Access::ReadWrite))
    }

    /// The address that leads clients to this cluster, until a rollback gives it to another. Without own ports, it is the cluster's name.
    pub fn address(&self, access: Access) -> &str {
        match access {
            _ if self.route.read_write.is_empty() => &self.route.name,
            Access::ReadWrite => &self.route.read_write,
            Access::ReadOnly => &self.route.read_only,
        }
    }

    /// The target for the leader or the standby at this endpoint. `None` if the routes do not list it.
    pub fn target_at(&self, endpoint: &Endpoint) -> Option<Target> {
        let member = Member { endpoint: endpoint.clone(), tls: self.tls.as_ref()?.client.clone() };
        let leads = (self.route.leader.as_ref() == Some(endpoint)).then_some(self.route.epoch);
        Some(Target { member, leads }).filter(|target| self.still_serves(target))
    }

    /// The standbys that no planned change is about to stop or promote.
    pub fn staying_standbys(&self) -> impl Iterator<Item = &Endpoint> {
        let change = self.route.sessions.change.as_ref();
        self.route
            .replicas
            .iter()
            .filter(move |standby| change.is_none_or(|change| !change.leaving.contains(&standby.member)))
    }

    /// Whether a planned change keeps new logins and transactions from this member now.
    pub fn holds(&self, target: &Target, now: Tick) -> bool {
        target.leads.is_some() && self.hold_ends().is_some_and(|end| now < end)
    }

    /// The phase of the leader's planned change. A phase that holds clients counts as over once its time is up.
    pub fn phase(&self, now: Tick) -> Option<LeaderPhase> {
        let phase = self.route.sessions.change.as_ref()?.leader?;
        self.hold_ends().is_none_or(|end| now < end).then_some(phase)
    }

    /// When the present phase stops holding clients. The time may have passed. `None` if the phase holds no clients of a leader.
    pub fn hold_ends(&self) -> Option<Tick> {
        match self.route.sessions.change.as_ref()?.leader? {
            LeaderPhase::Parking | LeaderPhase::ListenersFirst => Some(self.phase_began + PHASE_HOLD_MAX),
            LeaderPhase::Announced | LeaderPhase::Draining => None,
        }
    }

    /// The step of the planned change that is under way.
    pub fn step(&self) -> Option<u64> {
        self.route.sessions.change.as_ref().map(|change| change.step)
    }

    /// Whether this is a standby that will stop or be promoted.
    pub fn is_leaving(&self, target: &Target) -> bool {
        let change = self.route.sessions.change.as_ref();
        target.leads.is_none() && change.is_some_and(|change| change.leaving.contains(&target.member.endpoint.member))
    }

    /// Whether the member's line is down, and its sessions have another way.
    pub fn is_cut_off(&self, target: &Target) -> bool {
        self.cut_off().members.contains(&target.member.endpoint.member)
    }

    /// Whether only another gateway can serve this access.
    pub fn needs_detour(&self, access: Access) -> bool {
        if access == Access::ReadWrite { self.cut_off().leader } else { self.cut_off().all }
    }

    /// Whether a session with this target may go on.
    pub fn still_serves(&self, target: &Target) -> bool {
        if self.is_cut_off(target) {
            return false;
        }
        match target.leads {
            Some(epoch) => epoch == self.route.epoch && self.route.leader.as_ref() == Some(&target.member.endpoint),
            None => self.route.replicas.contains(&target.member.endpoint),
        }
    }
}

#[cfg(test)]
mod tests;
