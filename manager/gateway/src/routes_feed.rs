//! Receives the routes from the daemon, as lines of JSON: all routes, then changes. Without the daemon, the last routes stay in force.
//! It reports back the applied revision and trust serial, the process's stage, the sessions during a planned change, and problems.

use crate::addresses;
use crate::handover::{Succession, TakeOverError, answer_all};
use crate::listener::Listening;
use crate::processes::{AddressError, CodeAtLimit, Hello, HiddenState, Stage, Status, socket_for_retired};
use crate::routing_table::RouteTable;
use crate::saved_routes::save_each;
use crate::shared::{Shared, Stopping};
use crate::state_dir::{StateDir, StateDirError};
use pgstead_types::Tick;
use pgstead_types::routes::GatewayReport;
use pgstead_types::routes::changes::RouteSet;
use pgstead_types::spec::gateway::PoolMode;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{oneshot, watch};

/// The daemon is back within a second or so of a restart; a failed connect to a local socket costs next to nothing.
const RECONNECT_FIRST: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// A daemon that does not read our few bytes within this hangs; a new connection may find it better.
const SAY_DEADLINE: Duration = Duration::from_secs(5);
/// Distrusting clients cause at most one line to the daemon in this time.
const DISTRUST_PAUSE: Duration = Duration::from_secs(1);

/// The most pools, databases, addresses and certificates that a status names, of each kind.
const FINDINGS_MAX: usize = 20;
/// A longer line is read on another thread, so that its certificates do not hold up the sessions.
const SHORT_LINE_BYTES_MAX: usize = 64 << 10;

pub struct RoutesFeed {
    shared: Arc<Shared>,
    succession: Arc<Succession>,
    save: watch::Sender<Option<RouteSet>>,
    /// Whether the previous line of this connection is in force. A change builds on that line.
    has_base: bool,
}

/// The first addresses that accept connections, and the first that do not.
struct Ports {
    listening: Vec<String>,
    taken: Vec<AddressError>,
}

impl RoutesFeed {
    /// Also returns the process's socket for requests.
    pub fn new(shared: Arc<Shared>, state_dir: StateDir) -> Result<(Self, UnixListener), StateDirError> {
        let requests = state_dir.listen()?;
        let succession = Arc::new(Succession::new(shared.clone(), state_dir));
        Ok((Self { shared, succession, save: watch::Sender::default(), has_base: false }, requests))
    }

    fn stage(&self) -> Stage {
        *self.succession.stage.borrow()
    }

    /// Serves from the routes that were saved last, unless this process replaces a running one.
    pub async fn resume(&mut self) {
        if self.stage() == Stage::Serving
            && let Some(mut routes) = self.succession.state_dir.load()
        {
            // A line that was down when the routes were saved may have healed since.
            routes.network.lines = Default::default();
            match RouteTable::default().try_next(routes) {
                Ok(table) => {
                    self.apply(&table).await;
                    tracing::info!(revision = table.revision, "serving from saved routes");
                }
                Err(why) => tracing::warn!(%why, "the saved routes cannot be used; waiting for the daemon"),
            }
        }
    }

    /// Follows the daemon's routes and answers requests, until the gateway is told to stop. It also ends if the process has no
    /// further use, and then tells `finished` why.
    pub async fn follow(mut self, requests: UnixListener, finished: oneshot::Sender<Result<(), TakeOverError>>) {
        let mut stopping = self.shared.stopping.subscribe();
        let succession = self.succession.clone();
        let saver = tokio::spawn(save_each(succession.state_dir.clone(), self.save.subscribe()));
        let inputs = addresses::Inputs {
            board: self.shared.addresses.clone(),
            routes: self.shared.routes.subscribe(),
            stage: succession.stage.subscribe(),
            listening: succession.listeners.lock().await.subscribe(),
        };
        let (keep_addresses, ended) = oneshot::channel::<()>();
        let keepers = tokio::spawn(addresses::keep_all(inputs, ended));
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping != Stopping::No) => {}
            () = self.follow_for_ever() => {}
            never = answer_all(requests, succession.clone()) => match never {},
            never = succession.dns.run(succession.stage.subscribe()) => match never {},
            outcome = succession.run() => drop(finished.send(outcome)),
        }
        // The shared addresses leave before the ports close, so that their clients are sent to another node and not refused.
        drop(keep_addresses);
        let _ = keepers.await;
        succession.listeners.lock().await.close().await;
        drop(self);
        let _ = saver.await;
    }

    async fn follow_for_ever(&mut self) {
        let mut pause = RECONNECT_FIRST;
        let mut lost = false;
        loop {
            let socket = &self.shared.options.routes_socket;
            let socket = if self.stage() == Stage::Retired { socket_for_retired(socket) } else { socket.clone() };
            match UnixStream::connect(socket).await {
                Ok(stream) => {
                    tracing::info!("connected to the daemon");
                    (pause, lost) = (RECONNECT_FIRST, false);
                    self.shared.addresses.on_daemon_connected();
                    let why = self.converse(stream).await;
                    self.shared.addresses.on_daemon_lost();
                    tracing::warn!(%why, "lost the daemon; serving from the last routes");
                }
                Err(why) if !lost => {
                    lost = true;
                    tracing::warn!(%why, "the daemon is not listening; will try again");
                }
                Err(_) => {}
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RECONNECT_MAX);
        }
    }

    /// Handles one connection to the daemon, until it ends.
    async fn converse(&mut self, stream: UnixStream) -> std::io::Error {
        let (reads, mut writes) = stream.into_split();
        let mut lines = BufReader::new(reads).split(b'\n');
        let mut listening = self.succession.listeners.lock().await.subscribe();
        let mut stage = self.succession.stage.subscribe();
        let mut parking = self.shared.registry.reports();
        let mut wakes = self.shared.wakes.changes();
        let mut hidden_state = self.shared.pools.hidden_state();
        let mut at_limits = self.shared.catalogs.at_limits();
        let mut dns = self.succession.dns.seen();
        let mut addresses = self.shared.addresses.seen.subscribe();
        let hello = Hello {
            v: 1,
            pid: std::process::id(),
            version: env!("CARGO_PKG_VERSION").to_string(),
            slot: Some(self.succession.state_dir.slot()),
            stage: self.stage(),
            hold_ms: u64::try_from(self.shared.options.hold.as_millis()).unwrap_or(u64::MAX),
            connections_max: self.shared.options.connections_max,
            takes_changes: true,
        };
        if let Err(why) = say(&mut writes, &hello).await {
            return why;
        }
        let mut distrusting = self.shared.distrusting.subscribe();
        let (mut refused, mut said_at) = (None, Tick::now());
        let mut ports = self.sum_up(&listening.borrow_and_update());
        self.has_base = false;
        loop {
            let distrust_changed = async {
                tokio::time::sleep(DISTRUST_PAUSE.saturating_sub(Tick::now().since(said_at))).await;
                distrusting.changed().await
            };
            tokio::select! {
                line = lines.next_segment() => match line {
                    Ok(None) => return std::io::ErrorKind::UnexpectedEof.into(),
                    Err(why) => return why,
                    Ok(Some(line)) => refused = self.on_line(line).await.err(),
                },
                _ = distrust_changed => {}
                Ok(()) = dns.changed() => {}
                Ok(()) = parking.changed() => {}
                Ok(()) = wakes.changed() => {}
                Ok(()) = addresses.changed() => {}
                Ok(()) = hidden_state.changed() => {}
                Ok(()) = at_limits.changed() => {}
                // A process that has just taken over saves the routes that it got before.
                Ok(()) = stage.changed() => {
                    self.save.send_if_modified(|routes| routes.is_some());
                }
                changed = listening.changed() => {
                    if changed.is_err() {
                        return std::io::ErrorKind::UnexpectedEof.into();
                    }
                    listening.mark_changed();
                }
            }
            if listening.has_changed().unwrap_or(false) {
                ports = self.sum_up(&listening.borrow_and_update());
            }
            distrusting.mark_unchanged();
            parking.mark_unchanged();
            if let Err(why) = say(&mut writes, &self.status(&ports, refused.clone())).await {
                return why;
            }
            said_at = Tick::now();
        }
    }

    async fn on_line(&mut self, line: Vec<u8>) -> Result<(), AddressError> {
        let (current, is_short) = (self.shared.routes.borrow().clone(), line.len() <= SHORT_LINE_BYTES_MAX);
        let has_base = std::mem::take(&mut self.has_base);
        let build = move || {
            let routes = RouteSet::read_line(&line, has_base.then_some(&current.source));
            drop(line);
            current.try_next(routes.map_err(|why| format!("not routes: {why}"))?).map_err(|why| why.to_string())
        };
        let built = match is_short {
            true => build(),
            false => tokio::task::spawn_blocking(build).await.unwrap_or_else(|ended| Err(ended.to_string())),
        };
        let next = built.map_err(|why| {
            tracing::error!(%why, "the last routes stay in force");
            AddressError { address: String::new(), why }
        })?;
        self.apply(&next).await;
        self.has_base = true;
        self.save.send_replace(Some(next.source));
        Ok(())
    }

    /// Puts routes in force. Sessions of deposed leaders end, and waiting ones go on, before any port is opened.
    async fn apply(&self, next: &RouteTable) {
        self.shared.put_routes(next);
        self.succession.listeners.lock().await.ensure(next).await;
    }

    fn sum_up(&self, state: &Listening) -> Ports {
        let network = self.shared.routes.borrow().network.clone();
        let taken = state.iter().filter_map(|(address, state)| {
            // A shared address that cannot be bound has a report of its own, and does not make the gateway unhealthy.
            let is_own = network.on_shared_host(address).is_none_or(|at| Some(at.ip()) == network.client_address());
            let why = state.as_ref().err().filter(|_| is_own)?;
            Some(AddressError { address: address.clone(), why: why.clone() })
        });
        let listening = state.iter().filter(|(_, state)| state.is_ok()).map(|(address, _)| address.clone());
        Ports { listening: listening.take(FINDINGS_MAX).collect(), taken: taken.take(FINDINGS_MAX).collect() }
    }

    fn status(&self, ports: &Ports, refused: Option<AddressError>) -> Status {
        let table = self.shared.routes.borrow().clone();
        let unusable = table.unusable.values().flatten().take(FINDINGS_MAX).cloned();
        let unusable = unusable.map(|(address, why)| AddressError { address, why });
        let distrusting = self.shared.distrusting.borrow().clone();
        let parking = self.shared.registry.reports().borrow().clone();
        let hidden_state = self.shared.pools.hidden_state().borrow().clone();
        let hidden_state =
            hidden_state.into_iter().map(|(cluster, role, database)| HiddenState { cluster, role, database });
        let (mut computed_names, mut keyed_by_backend) = (Vec::new(), Vec::new());
        for ((cluster, database), examples) in self.shared.catalogs.at_limits().borrow().iter() {
            let Some(sessions) = table.clusters.get(cluster).map(|one| &one.route.sessions) else { continue };
            let named = |routines: &Vec<String>| {
                (!routines.is_empty()).then(|| CodeAtLimit {
                    cluster: *cluster,
                    database: database.clone(),
                    routines: routines.clone(),
                })
            };
            let mut modes = sessions.roles.values().filter_map(|role| role.pool).chain([sessions.spec.pool]);
            computed_names.extend(named(&examples.computing).filter(|_| sessions.spec.custom_settings.is_empty()));
            keyed_by_backend
                .extend(named(&examples.keyed_by_backend).filter(|_| modes.any(|mode| mode == PoolMode::Transaction)));
        }
        computed_names.truncate(FINDINGS_MAX);
        keyed_by_backend.truncate(FINDINGS_MAX);
        Status {
            applied: table.revision,
            stage: self.stage(),
            dns: self.succession.dns.seen().borrow().clone(),
            hidden_state: hidden_state.take(FINDINGS_MAX).collect(),
            computed_names,
            keyed_by_backend,
            report: GatewayReport {
                form: pgstead_types::record::FORM,
                trust_serial: table.trust_serial,
                distrusting,
                parking,
                wakes: self.shared.wakes.wanted(),
                addresses: self.shared.addresses.seen.borrow().clone(),
            },
            listening: ports.listening.clone(),
            errors: ports.taken.iter().cloned().chain(unusable).chain(refused).collect(),
        }
    }
}

async fn say(writes: &mut OwnedWriteHalf, what: &impl Serialize) -> std::io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    tokio::time::timeout(SAY_DEADLINE, writes.write_all(&line)).await?
}
