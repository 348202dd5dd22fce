//! The routes in a form whose copies share their entries, and the lines of JSON that carry them: to the gateway, and onto its disk.

use super::network::RouteNetwork;
use super::{ClusterRoute, GatewaySigner, Routes};
use crate::ids::{ClusterId, RecoveryId};
use crate::network::directory_delta::DirectoryDelta;
use crate::network::lines::Lines;
use crate::secret::Secret;
use crate::shared_map::SharedMap;
use crate::trust::cluster::OwnCertificate;
use serde::{Deserialize, Serialize, Serializer};
use std::mem::take;

/// Every line with a change begins with these bytes.
const CHANGE_PREFIX: &[u8] = br#"{"change":"#;

/// Has the fields and the serialized form of [`Routes`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RouteSet {
    pub version: u32,
    pub revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryId>,
    pub directory_revision: u64,
    #[serde(serialize_with = "as_list")]
    pub clusters: SharedMap<ClusterId, ClusterRoute>,
    pub trust_serial: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signer: Option<GatewaySigner>,
    pub network: RouteNetwork,
}

fn as_list<S: Serializer>(clusters: &SharedMap<ClusterId, ClusterRoute>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(clusters.values())
}

impl From<Routes> for RouteSet {
    fn from(routes: Routes) -> Self {
        let Routes { version, revision, recovery, directory_revision, clusters, trust_serial, signer, network } =
            routes;
        let clusters = clusters.into_iter().map(|route| (route.cluster, route)).collect();
        Self { version, revision, recovery, directory_revision, clusters, trust_serial, signer, network }
    }
}

/// The difference to the routes of the previous line. It applies as a whole, because a rollback swaps the ports of two clusters.
#[derive(Serialize, Deserialize)]
struct Change {
    revision: u64,
    directory_revision: u64,
    trust_serial: u64,
    /// Each route is without its keys, which come along only if they have changed.
    clusters: Vec<(ClusterRoute, Option<RouteKeys>)>,
    removed: Vec<ClusterId>,
    directory: DirectoryDelta,
    lines: Option<Lines>,
}

#[derive(Serialize, Deserialize)]
struct ChangeLine {
    change: Change,
}

/// The large part of a route, which changes about once a day.
#[derive(PartialEq, Serialize, Deserialize)]
struct RouteKeys {
    certificate_pem: String,
    key_pem: Secret,
    ca_pem: String,
    own_certificate: Option<OwnCertificate>,
}

impl RouteKeys {
    fn split_off(route: &ClusterRoute) -> (ClusterRoute, Self) {
        let mut route = route.clone();
        let keys = Self {
            certificate_pem: take(&mut route.certificate_pem),
            key_pem: take(&mut route.key_pem),
            ca_pem: take(&mut route.ca_pem),
            own_certificate: route.access.own_certificate.take(),
        };
        (route, keys)
    }

    fn join(self, mut route: ClusterRoute) -> ClusterRoute {
        let Self { certificate_pem, key_pem, ca_pem, own_certificate } = self;
        route.access.own_certificate = own_certificate;
        ClusterRoute { certificate_pem, key_pem, ca_pem, ..route }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The parser's own message may quote a key.
    #[error("the JSON cannot be read at byte {0}")]
    Malformed(usize),
    #[error("a change came without the routes that it changes")]
    NoBase,
}

impl RouteSet {
    /// All routes in one line, which gateways of every build read.
    pub fn whole_line(&self) -> Vec<u8> {
        line_of(self)
    }

    /// Whether anything but the revisions differs.
    pub fn differs_from(&self, old: &Self) -> bool {
        !self.has_frame_of(old)
            || self.trust_serial != old.trust_serial
            || self.clusters != old.clusters
            || self.network != old.network
    }

    /// Whether the fields that no change carries are equal.
    fn has_frame_of(&self, old: &Self) -> bool {
        let RouteNetwork { here, listen_host, dns_listen, directory: _, lines: _ } = &self.network;
        (self.version, self.recovery, &self.signer) == (old.version, old.recovery, &old.signer)
            && (here, listen_host, dns_listen) == (&old.network.here, &old.network.listen_host, &old.network.dns_listen)
    }

    /// The line that turns `old` into these routes. `None` if only [`Self::whole_line`] can.
    pub fn change_line(&self, old: &Self) -> Option<Vec<u8>> {
        if !self.has_frame_of(old) {
            return None;
        }
        let (mut clusters, mut removed) = (Vec::new(), Vec::new());
        for id in self.clusters.differing_from(&old.clusters) {
            match self.clusters.get(&id).map(RouteKeys::split_off) {
                Some((route, keys)) => {
                    clusters.push((route, Some(keys).filter(|keys| old.keys_of(id).as_ref() != Some(keys))))
                }
                None => removed.push(id),
            }
        }
        let change = Change {
            revision: self.revision,
            directory_revision: self.directory_revision,
            trust_serial: self.trust_serial,
            clusters,
            removed,
            directory: self.network.directory.changes_since(&old.network.directory),
            lines: (self.network.lines != old.network.lines).then(|| self.network.lines.clone()),
        };
        Some(line_of(&ChangeLine { change }))
    }

    fn keys_of(&self, cluster: ClusterId) -> Option<RouteKeys> {
        self.clusters.get(&cluster).map(|route| RouteKeys::split_off(route).1)
    }

    /// Reads either kind of line. `before` are the routes of the previous line, if that was read.
    pub fn read_line(line: &[u8], before: Option<&Self>) -> Result<Self, LineError> {
        let malformed = |error: serde_json::Error| LineError::Malformed(error.column());
        if !line.starts_with(CHANGE_PREFIX) {
            return serde_json::from_slice::<Routes>(line).map(Self::from).map_err(malformed);
        }
        let ChangeLine { change } = serde_json::from_slice(line).map_err(malformed)?;
        let Change { revision, directory_revision, trust_serial, clusters, removed, directory, lines } = change;
        let mut next = Self { revision, directory_revision, trust_serial, ..before.ok_or(LineError::NoBase)?.clone() };
        for (route, keys) in clusters {
            let keys = keys.or_else(|| next.keys_of(route.cluster)).ok_or(LineError::NoBase)?;
            next.clusters.insert(route.cluster, keys.join(route));
        }
        for id in &removed {
            next.clusters.remove(id);
        }
        next.network.directory.apply(&directory);
        if let Some(lines) = lines {
            next.network.lines = lines;
        }
        Ok(next)
    }
}

fn line_of(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("routes are plain data");
    line.push(b'\n');
    line
}
