//! One accepting task per address of the routes. An address that cannot be bound is tried again and reported, never
//! fatal: it may be another cluster's fault, or a port that frees itself.

use crate::addresses::sockets::{Served, calc_sockets};
use crate::replicas::RoleChecks;
use crate::routing_table::{RouteTable, Service};
use crate::session;
use crate::shared::Shared;
use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};
use tokio::task::JoinHandle;

/// How often a taken address is tried again: seldom enough to cost nothing.
const BIND_RETRY: Duration = Duration::from_secs(1);
/// A host name that resolves slowly must not hold up the routes behind these.
const FIRST_TRY_WAIT: Duration = Duration::from_millis(500);
/// Without file descriptors `accept` fails at once; a loop without pause would burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The health checks that one address answers at a time.
const CHECKS_MAX: usize = 256;

/// Per address: `Ok` when it accepts connections, else why not.
pub type Listening = BTreeMap<String, Result<(), String>>;

pub struct Listeners {
    shared: Arc<Shared>,
    is_open: bool,
    /// The sockets of the previous gateway process, until the next `ensure`.
    inherited: BTreeMap<String, TcpListener>,
    tasks: BTreeMap<String, Accepting>,
    /// The table whose addresses `tasks` has.
    ensured: RouteTable,
    status: watch::Sender<Listening>,
    /// Each client connection holds a receiver. It changes when this process stops accepting.
    connections: watch::Sender<()>,
}

struct Accepting {
    /// Empty until the address is bound.
    socket: Arc<OnceLock<TcpListener>>,
    task: JoinHandle<()>,
}

impl Accepting {
    /// The socket is closed when this returns, so its address can be bound again.
    async fn stop(self) {
        self.task.abort();
        let _ = self.task.await;
    }
}

impl Listeners {
    /// They listen on nothing before `open`.
    pub fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            is_open: false,
            inherited: BTreeMap::new(),
            tasks: BTreeMap::new(),
            ensured: RouteTable::default(),
            status: watch::Sender::default(),
            connections: watch::Sender::default(),
        }
    }

    pub fn subscribe(&self) -> watch::Receiver<Listening> {
        self.status.subscribe()
    }

    /// Its `closed` returns when no client connection is open.
    pub fn connections(&self) -> watch::Sender<()> {
        self.connections.clone()
    }

    /// Lets `ensure` listen. It uses an inherited socket instead of binding that address.
    pub fn open(&mut self, inherited: BTreeMap<String, TcpListener>) {
        (self.is_open, self.inherited) = (true, inherited);
    }

    /// Duplicates the listening sockets for the next gateway process.
    pub fn copy_sockets(&self) -> std::io::Result<BTreeMap<String, OwnedFd>> {
        let bound = self.tasks.iter().filter_map(|(address, accepting)| Some((address, accepting.socket.get()?)));
        bound.map(|(address, socket)| Ok((address.clone(), socket.as_fd().try_clone_to_owned()?))).collect()
    }

    /// Listens on the addresses of `table` and no others. Returns when each has been tried once.
    pub async fn ensure(&mut self, table: &RouteTable) {
        if !self.is_open {
            return;
        }
        let before = std::mem::replace(&mut self.ensured, table.clone());
        let mut changed = table.ports.changed_since(&before.ports);
        if !table.network.shared_hosts().eq(before.network.shared_hosts()) {
            changed.extend(table.ports.changed_since(&Default::default()));
        }
        let wanted = calc_sockets(table, &changed);
        let mut inherited = std::mem::take(&mut self.inherited);
        inherited.retain(|address, _| wanted.contains_key(address));
        let unwanted =
            calc_sockets(&before, &changed).into_iter().filter(|(address, to)| wanted.get(address) != Some(to));
        for (address, _) in Vec::from_iter(unwanted) {
            if let Some(accepting) = self.tasks.remove(&address) {
                accepting.stop().await;
            }
            self.status.send_modify(|status| drop(status.remove(&address)));
        }
        for (address, to) in wanted {
            if self.tasks.contains_key(&address) {
                continue;
            }
            let socket = Arc::new(inherited.remove(&address).map_or_else(OnceLock::new, OnceLock::from));
            let (tried, first_try) = oneshot::channel();
            let (status, connections) = (self.status.clone(), self.connections.clone());
            let task = listen(self.shared.clone(), address.clone(), to, socket.clone(), status, connections, tried);
            self.tasks.insert(address, Accepting { socket, task: tokio::spawn(task) });
            let _ = tokio::time::timeout(FIRST_TRY_WAIT, first_try).await;
        }
    }

    /// Stops accepting. Sessions go on.
    pub async fn close(&mut self) {
        self.is_open = false;
        self.ensured = RouteTable::default();
        for accepting in std::mem::take(&mut self.tasks).into_values() {
            accepting.stop().await;
        }
        self.status.send_modify(Listening::clear);
        self.connections.send_replace(());
    }
}

/// The clusters' ports may take a third of the process's open files. A handover needs as many again, and the rest is for sessions.
fn take_file(service: &Service) -> std::io::Result<Option<SemaphorePermit<'static>>> {
    static FILES: LazyLock<Semaphore> = LazyLock::new(|| {
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        Semaphore::new((limit / 3).min(Semaphore::MAX_PERMITS))
    });
    let file = matches!(service, Service::Cluster(..)).then(|| FILES.try_acquire());
    file.transpose().map_err(|_| {
        std::io::Error::other("the clusters' ports have used up their third of the limit of open files (LimitNOFILE)")
    })
}

async fn listen(
    shared: Arc<Shared>,
    address: String,
    served: Served,
    socket: Arc<OnceLock<TcpListener>>,
    status: watch::Sender<Listening>,
    connections: watch::Sender<()>,
    tried: oneshot::Sender<()>,
) {
    let service = &served.service;
    let mut tried = Some(tried);
    let (listener, _file) = loop {
        let result = match (socket.get(), take_file(service)) {
            (Some(inherited), file) => Ok((inherited, file.ok().flatten())),
            (None, Ok(file)) => Box::pin(served.bind()).await.map(|bound| (socket.get_or_init(|| bound), file)),
            (None, Err(why)) => Err(why),
        };
        let state = result.as_ref().map(|_| ()).map_err(ToString::to_string);
        status.send_if_modified(|status| {
            let changed = status.get(&address) != Some(&state);
            if changed {
                match &state {
                    Ok(()) => tracing::info!(%address, ?service, "accepts connections"),
                    Err(why) => tracing::warn!(%address, ?service, %why, "cannot listen; will try again"),
                }
                status.insert(address.clone(), state);
            }
            changed
        });
        if let Some(tried) = tried.take() {
            let _ = tried.send(());
        }
        match result {
            Ok(listener) => break listener,
            Err(_) => tokio::time::sleep(BIND_RETRY).await,
        }
    };
    // Services know a socket on a shared address by the same port of the own host.
    let address = &served.own_address;
    let (mut failing, mut roles) = (false, None::<Arc<RoleChecks>>);
    // A storm of logins reaches all gateways at once. If it failed their checks, the balancer would drop every one of them.
    let places =
        if *service == Service::Health { Arc::new(Semaphore::new(CHECKS_MAX)) } else { shared.startups.clone() };
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                failing = false;
                // At the limit of unfinished start-ups, close new connections without an answer. The clients that fill it are still
                // anonymous.
                let Ok(permit) = places.clone().try_acquire_owned() else { continue };
                let tracked = shared.addresses.track(&shared.routes.borrow().network, &stream);
                let (shared, open) = (shared.clone(), (connections.subscribe(), tracked));
                // Each service has its own task, so that a session's task stays small.
                match service.clone() {
                    Service::Replay(name) => {
                        tokio::spawn(async move {
                            crate::replay::serve(shared, stream, from, name, &open.0).await;
                            drop(open);
                        });
                    }
                    Service::Cluster(..) | Service::HostPort(_) | Service::SharedPort => {
                        let to = shared.routes.borrow().entrance(address, service);
                        tokio::spawn(async move {
                            session::serve(shared, stream, from, to, permit).await;
                            drop(open);
                        });
                    }
                    Service::Health => {
                        let (roles, listening) = (roles.get_or_insert_default().clone(), status.subscribe());
                        tokio::spawn(async move {
                            crate::health::serve(crate::health::Checks { shared, roles, listening }, stream, from)
                                .await;
                            drop((open, permit));
                        });
                    }
                }
            }
            Err(why) => {
                if !failing {
                    tracing::error!(%address, %why, "cannot accept connections");
                }
                failing = true;
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
