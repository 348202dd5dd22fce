//! Starts the gateway's tasks and shuts them down.

use crate::checks::shared_snapshots::SharedSnapshots;
use crate::connections::admission::Admission;
use crate::connections::cancel::CancelKeys;
use crate::handover::TakeOverError;
use crate::http_backends::HttpBackends;
use crate::login::lookup::Verifiers;
use crate::options::GatewayOptions;
use crate::pool::{Pools, RateLimits};
use crate::processes::Siblings;
use crate::registry::Registry;
use crate::replicas::Replicas;
use crate::routes_feed::RoutesFeed;
use crate::shared::{Shared, Stopping};
use crate::state::Catalogs;
use crate::state_dir::{StateDir, StateDirError};
use crate::tunnel::{deposed_hosts, probes};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// After the last order to stop: for saying goodbye to clients and members.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// A running gateway. Dropped without `shutdown`, it stops following and accepting; its sessions go on.
pub struct Gateway {
    shared: Arc<Shared>,
    feed: JoinHandle<()>,
    finished: Option<oneshot::Receiver<Result<(), TakeOverError>>>,
    all_gone: mpsc::Receiver<()>,
}

impl Gateway {
    /// Takes the state directory, serves from the saved routes if there are any, and follows the daemon.
    /// With `options.take_over`, it waits for the daemon's routes and then gets the running gateway's sockets.
    pub async fn start(options: GatewayOptions) -> Result<Self, StateDirError> {
        let open = if options.take_over.is_some() { StateDir::open_beside } else { StateDir::open };
        let state_dir = open(&options.state_dir)?;
        let cancels = CancelKeys::new(Siblings { state_dir: options.state_dir.clone(), own: state_dir.slot() });
        let (alive, all_gone) = mpsc::channel(1);
        let stopping = watch::Sender::new(Stopping::No);
        let routes = watch::Sender::new(Arc::default());
        let catalogs = Arc::<Catalogs>::default();
        let shared = Arc::new(Shared {
            addresses: Arc::default(),
            admission: Admission::new(options.connections_max),
            // Refusals and cancels need a start-up too, also when all places are taken.
            startups: Arc::new(Semaphore::new(options.connections_max.max(16))),
            options,
            http_backends: HttpBackends::new(routes.subscribe()),
            pools: Pools::new(routes.subscribe(), catalogs.clone()),
            replicas: Replicas::new(routes.subscribe()),
            routes,
            watches: Default::default(),
            registry: Registry::start(stopping.subscribe()),
            rate_limits: RateLimits::default(),
            byte_rates: Default::default(),
            stopping,
            cancels,
            foreign_cancels: Default::default(),
            silent_hosts: deposed_hosts::silent_hosts(),
            snapshots: SharedSnapshots::default(),
            verifiers: Verifiers::default(),
            catalogs,
            notifiers: Default::default(),
            trusted_logins: Default::default(),
            wakes: Default::default(),
            wrong_passwords: Default::default(),
            distrusting: watch::Sender::default(),
            _alive: alive,
        });
        // The task must not keep the state alive, because a shutdown waits for its last holder.
        let weak = Arc::downgrade(&shared);
        tokio::spawn(probes::follow(shared.routes.subscribe(), move |cuts| {
            if let Some(shared) = weak.upgrade() {
                shared.put_cuts(cuts);
            }
        }));
        tokio::spawn(deposed_hosts::follow(shared.routes.subscribe(), shared.silent_hosts.clone()));
        let (mut feed, requests) = RoutesFeed::new(shared.clone(), state_dir)?;
        feed.resume().await;
        let (finish, finished) = oneshot::channel();
        Ok(Self { shared, feed: tokio::spawn(feed.follow(requests, finish)), finished: Some(finished), all_gone })
    }

    /// Returns when this gateway has handed over and its last client has left, or when it could not take over.
    pub async fn finished(&mut self) -> Result<(), TakeOverError> {
        let Some(finished) = &mut self.finished else { return Ok(()) };
        let outcome = finished.await;
        self.finished = None;
        outcome.unwrap_or(Ok(()))
    }

    /// Client connections that are past their start-up packet.
    pub fn connections(&self) -> usize {
        self.shared.admission.in_use()
    }

    /// Revision of the routes in force; 0 when there are none.
    pub fn revision(&self) -> u64 {
        self.shared.routes.borrow().revision
    }

    /// Stops accepting, ends idle sessions, gives busy ones `options.drain`, ends the rest.
    pub async fn shutdown(self) {
        let Self { shared, feed, mut all_gone, .. } = self;
        shared.stopping.send_replace(Stopping::WhenIdle);
        let _ = feed.await;
        let drain = shared.options.drain;
        let stopping = shared.stopping.clone();
        // After this drop only sessions hold a sender, so the channel closes when the last session ends.
        drop(shared);
        if tokio::time::timeout(drain, all_gone.recv()).await.is_err() {
            stopping.send_replace(Stopping::Now);
            if tokio::time::timeout(LAST_WORDS, all_gone.recv()).await.is_err() {
                tracing::warn!("some sessions did not end in time");
            }
        }
    }
}
