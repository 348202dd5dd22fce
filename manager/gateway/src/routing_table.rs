//! The current routes of all clusters, and what they say about a session's member. Each change replaces the whole table.

use crate::connections::cuts::{CutOff, Cuts};
use crate::connections::leader_opening::Opening;
use crate::connections::member::Member;
use crate::tls::cluster::{ClusterTls, is_same_tls};
use crate::tls::pem::TlsError;
use crate::tls::signer::Signer;
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::routes::{ClusterRoute, Endpoint, Routes};
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{ClusterId, Epoch, RecoveryId, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The newest version of `Routes` that this gateway understands.
pub const ROUTES_VERSION_MAX: u32 = 1;

/// The longest holds by a phase whose routes stay as they are, because the controller or the daemon has died.
const PARKING_MAX: Duration = Duration::from_secs(2);
const LISTENERS_FIRST_MAX: Duration = Duration::from_secs(1);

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
    /// HTTP requests, for the replay with this name.
    Replay(String),
}

#[derive(Clone, Default)]
pub struct RouteTable {
    pub revision: u64,
    recovery: Option<RecoveryId>,
    directory_revision: u64,
    pub clusters: BTreeMap<ClusterId, Arc<Cluster>>,
    /// The trust serial of the newest routes whose certificates could all be loaded.
    pub trust_serial: u64,
    pub network: Arc<RouteNetwork>,
    /// The gateway's own findings. They change without new routes.
    pub cuts: Arc<Cuts>,
    signer: Option<Arc<Signer>>,
}

#[derive(Clone)]
pub struct Cluster {
    pub route: ClusterRoute,
    /// The other hosts and the lines to them, from the same routes.
    pub network: Arc<RouteNetwork>,
    pub cuts: Arc<Cuts>,
    cut_off: CutOff,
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
    /// Builds the next table from `routes`, and lists the addresses with invalid certificates.
    /// The same revision is accepted again, because routes also change without the record, when a standby stops streaming.
    pub fn try_next(&self, routes: &Routes) -> Result<(Self, Vec<(String, TlsError)>), Refusal> {
        if routes.version > ROUTES_VERSION_MAX {
            return Err(Refusal::NewerVersion(routes.version));
        }
        self.check_order(routes)?;
        let mut errors = Vec::new();
        let signer = routes.signer.as_ref().and_then(|source| match &self.signer {
            Some(signer) if signer.is_from(source) => Some(signer.clone()),
            before => match Signer::new(source) {
                Ok(signer) => Some(Arc::new(signer)),
                Err(why) => {
                    errors.push((String::new(), TlsError { what: "the gateway's signing certificate".into(), why }));
                    before.clone()
                }
            },
        });
        let network = Arc::new(routes.network.clone());
        let cuts = Arc::new(self.cuts.still_down(&network));
        let mut clusters = BTreeMap::new();
        for route in &routes.clusters {
            let before = self.clusters.get(&route.cluster);
            let (tls, unusable) = match before {
                Some(cluster) if cluster.is_loaded && is_same_tls(&cluster.route, route) => {
                    (cluster.tls.clone(), Vec::new())
                }
                _ => ClusterTls::load(route, before.and_then(|cluster| cluster.tls.as_ref())),
            };
            let is_loaded = unusable.is_empty();
            errors.extend(unusable.into_iter().map(|why| (route.read_write.clone(), why)));
            let opening = match before {
                Some(cluster) if cluster.route.epoch == route.epoch && cluster.route.leader == route.leader => {
                    cluster.opening.clone()
                }
                _ => Arc::default(),
            };
            let phase_of =
                |route: &ClusterRoute| route.sessions.change.as_ref().map(|change| (change.step, change.leader));
            let phase_began = match before {
                Some(cluster) if phase_of(&cluster.route) == phase_of(route) => cluster.phase_began,
                _ => Tick::now(),
            };
            let cluster = Cluster {
                route: route.clone(),
                network: network.clone(),
                cuts: cuts.clone(),
                cut_off: cuts.calc_cut_off(route, &network),
                tls,
                opening,
                phase_began,
                is_loaded,
                signer: signer.clone(),
            };
            clusters.insert(route.cluster, Arc::new(cluster));
        }
        let trust_serial = if errors.is_empty() { routes.trust_serial } else { self.trust_serial };
        let (recovery, directory_revision) = (routes.recovery, routes.directory_revision.max(routes.revision));
        Ok((
            Self {
                revision: routes.revision,
                recovery,
                directory_revision,
                clusters,
                trust_serial,
                network,
                cuts,
                signer,
            },
            errors,
        ))
    }

    /// The same routes with other findings about the lines.
    pub fn with_cuts(&self, cuts: &Cuts) -> Self {
        let mut next = Self { cuts: Arc::new(cuts.still_down(&self.network)), ..self.clone() };
        for cluster in next.clusters.values_mut().map(Arc::make_mut) {
            cluster.cut_off = next.cuts.calc_cut_off(&cluster.route, &cluster.network);
            cluster.cuts = next.cuts.clone();
        }
        next
    }

    /// Whether both tables have the same hosts and cuts. Sessions depend on these, beside their cluster's route.
    pub fn has_same_hosts(&self, other: &Self) -> bool {
        self.cuts == other.cuts && self.network.directory.nodes.keys().eq(other.network.directory.nodes.keys())
    }

    pub fn is_edge(&self) -> bool {
        self.network.own_node().is_some_and(|node| node.is_edge)
    }

    pub fn signer(&self) -> Option<&Signer> {
        self.signer.as_deref()
    }

    /// The shared port, and on an edge the ports of the clusters that consent to edges.
    fn directory_addresses(&self) -> impl Iterator<Item = (String, Service)> {
        let directory = &self.network.directory;
        let on_edge = directory.clusters.iter().filter(|(_, cluster)| cluster.on_edges && self.is_edge());
        let ports = on_edge.flat_map(|(id, cluster)| {
            [(cluster.read_write_port, Access::ReadWrite), (cluster.read_only_port, Access::ReadOnly)]
                .map(|(port, access)| (port, Service::Cluster(*id, access)))
        });
        let ports = ports.chain(directory.settings.shared_port.map(|port| (port, Service::SharedPort)));
        ports.map(|(port, service)| (self.network.listen_address(port), service))
    }

    /// Routes only go forward within one recovery of the record. A restarted daemon has forgotten its peer's newer directory, and must not
    /// bring the former leader back. A newer record always counts, so that a peer's wrong revision cannot block the routes for good.
    fn check_order(&self, routes: &Routes) -> Result<(), Refusal> {
        let (found, current) = match routes.revision == self.revision {
            true => (routes.directory_revision.max(routes.revision), self.directory_revision),
            false => (routes.revision, self.revision),
        };
        if routes.recovery == self.recovery && found < current {
            Err(Refusal::Stale { found, current })
        } else {
            Ok(())
        }
    }

    /// The addresses to listen on, each with its service.
    pub fn addresses(&self) -> BTreeMap<String, Service> {
        let pair = |cluster: &Arc<Cluster>| {
            let route = &cluster.route;
            [
                (route.read_write.clone(), Service::Cluster(route.cluster, Access::ReadWrite)),
                (route.read_only.clone(), Service::Cluster(route.cluster, Access::ReadOnly)),
            ]
        };
        let network = &self.network;
        let mut all: BTreeMap<_, _> =
            self.clusters.values().flat_map(pair).filter(|(address, _)| !address.is_empty()).collect();
        all.extend(self.directory_addresses());
        for (name, replay) in network.directory.replays_on(network.here) {
            all.insert(network.listen_address(replay.port), Service::Replay(name.clone()));
        }
        all
    }
}

impl RouteTable {
    /// The cluster whose clients connect to that address.
    pub fn served_at(&self, address: &str) -> Option<ClusterId> {
        let has = |cluster: &Arc<Cluster>| {
            [Access::ReadWrite, Access::ReadOnly].map(|access| cluster.address(access) == address)
        };
        self.clusters.values().find(|cluster| has(cluster).contains(&true)).map(|cluster| cluster.route.cluster)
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

    pub fn address(&self, access: Access) -> &str {
        match access {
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
            LeaderPhase::Parking => Some(self.phase_began + PARKING_MAX),
            LeaderPhase::ListenersFirst => Some(self.phase_began + LISTENERS_FIRST_MAX),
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
        self.cut_off.members.contains(&target.member.endpoint.member)
    }

    /// Whether only another gateway can serve this access.
    pub fn needs_detour(&self, access: Access) -> bool {
        if access == Access::ReadWrite { self.cut_off.leader } else { self.cut_off.all }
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
