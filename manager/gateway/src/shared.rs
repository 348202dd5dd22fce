//! The state that all listeners and sessions of a gateway share.

use crate::addresses::Board;
use crate::checks::shared_snapshots::SharedSnapshots;
use crate::connections::admission::Admission;
use crate::connections::cancel::CancelKeys;
use crate::connections::cuts::Cuts;
use crate::http_backends::HttpBackends;
use crate::login::lookup::Verifiers;
use crate::login::trusted::TrustedLogins;
use crate::login::wrong_passwords::WrongPasswords;
use crate::options::GatewayOptions;
use crate::pool::{Pools, RateLimits};
use crate::registry::Registry;
use crate::relay::ByteRates;
use crate::relay::notifiers::Notifiers;
use crate::replicas::Replicas;
use crate::route_watches::RouteWatches;
use crate::routing_table::{Cluster, RouteTable};
use crate::state::Catalogs;
use crate::tls::distrust::note_distrust;
use crate::tunnel::cancels::CancelForwarder;
use crate::tunnel::deposed_hosts::SilentHosts;
use pgstead_types::routes::Distrusting;
use pgstead_types::{ClusterId, WallTime};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, watch};

/// How urgently sessions should end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stopping {
    No,
    WhenIdle,
    Now,
}

pub struct Shared {
    pub options: GatewayOptions,
    pub routes: watch::Sender<Arc<RouteTable>>,
    pub watches: RouteWatches,
    pub stopping: watch::Sender<Stopping>,
    pub cancels: CancelKeys,
    pub foreign_cancels: CancelForwarder,
    pub silent_hosts: SilentHosts,
    pub snapshots: SharedSnapshots,
    pub addresses: Arc<Board>,
    pub admission: Admission,
    pub registry: Registry,
    pub pools: Pools,
    pub http_backends: Arc<HttpBackends>,
    pub rate_limits: RateLimits,
    pub byte_rates: ByteRates,
    pub verifiers: Verifiers,
    pub catalogs: Arc<Catalogs>,
    pub notifiers: Notifiers,
    pub trusted_logins: TrustedLogins,
    pub wrong_passwords: WrongPasswords,
    pub wakes: crate::wakes::Wakes,
    pub replicas: Replicas,
    /// The clients that have refused the gateway's certificate.
    pub distrusting: watch::Sender<BTreeMap<ClusterId, Vec<Distrusting>>>,
    /// Limits the connections that have not finished their start-up.
    pub startups: Arc<Semaphore>,
    /// Sessions hold `Shared`, so the receiver sees when the last one is gone.
    pub(crate) _alive: mpsc::Sender<()>,
}

impl Shared {
    pub fn cluster(&self, id: ClusterId) -> Option<Arc<Cluster>> {
        self.routes.borrow().clusters.get(&id).cloned()
    }
    /// The routes, for a task that waits for a change of one cluster.
    pub fn watch_cluster(&self, id: ClusterId) -> watch::Receiver<Arc<RouteTable>> {
        self.watches.subscribe(&self.routes, Some(id))
    }
    /// Puts routes in force, and signals the sessions that they concern. Cuts that were found meanwhile stay.
    pub fn put_routes(&self, next: &RouteTable) {
        let [before, next] = self.watches.put(&self.routes, |before| next.with_cuts(&before.cuts));
        self.registry.on_routes(&before, &next);
        if next.clusters.changed_since(&before.clusters).any(|id| !next.clusters.contains_key(&id)) {
            self.retain_clusters(&next);
        }
    }
    /// Puts new findings about the lines in force.
    pub fn put_cuts(&self, cuts: &Cuts) {
        let [before, next] = self.watches.put(&self.routes, |before| before.with_cuts(cuts));
        self.registry.on_routes(&before, &next);
    }
    pub fn on_distrust(&self, cluster: ClusterId, address: IpAddr) {
        let client = Distrusting { address, last_at: WallTime::now() };
        self.distrusting.send_modify(|lists| note_distrust(lists.entry(cluster).or_default(), client));
    }
    /// Drops the verifiers and addresses of clusters that are not in `table`.
    pub fn retain_clusters(&self, table: &RouteTable) {
        self.replicas.retain_clusters(table);
        self.http_backends.retain_servers(table);
        self.rate_limits.retain_clusters(|id| table.clusters.contains_key(&id));
        self.byte_rates.retain_clusters(|id| table.clusters.contains_key(&id));
        self.verifiers.retain_clusters(|id| table.clusters.contains_key(&id));
        self.catalogs.retain_clusters(|id| table.clusters.contains_key(&id));
        self.trusted_logins.retain_clusters(|id| table.clusters.contains_key(&id));
        self.distrusting.send_modify(|lists| lists.retain(|id, _| table.clusters.contains_key(id)));
    }
}
