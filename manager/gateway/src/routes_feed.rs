//! Receives the routes from the daemon, as one JSON line at every change. Without the daemon, the last routes stay in force.
//! It reports back the applied revision and trust serial, the process's stage, the sessions during a planned change, and problems.

use crate::addresses;
use crate::handover::{Succession, TakeOverError, answer_all};
use crate::listener::Listening;
use crate::processes::{AddressError, ComputedNames, Hello, HiddenState, Stage, Status, socket_for_retired};
use crate::shared::{Shared, Stopping};
use crate::state_dir::{StateDir, StateDirError};
use pgstead_types::Tick;
use pgstead_types::routes::{GatewayReport, Routes};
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

/// The most pools, and the most databases, that a status names for findings.
const FINDINGS_MAX: usize = 20;

pub struct RoutesFeed {
    shared: Arc<Shared>,
    succession: Arc<Succession>,
    /// The last accepted line, to be written by a task of its own: a stalled disk must not delay the next routes.
    save: watch::Sender<Vec<u8>>,
    /// The routes in that line, without the lines between hosts. A change of those alone is not saved.
    saved: Option<Routes>,
    certificate_errors: Vec<AddressError>,
}

impl RoutesFeed {
    /// Also returns the process's socket for requests.
    pub fn new(shared: Arc<Shared>, state_dir: StateDir) -> Result<(Self, UnixListener), StateDirError> {
        let requests = state_dir.listen()?;
        let succession = Arc::new(Succession::new(shared.clone(), state_dir));
        Ok((
            Self { shared, succession, save: watch::Sender::default(), saved: None, certificate_errors: Vec::new() },
            requests,
        ))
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
            match self.apply(&routes).await {
                Ok(()) => tracing::info!(revision = routes.revision, "serving from saved routes"),
                Err(why) => tracing::warn!(why = %why.why, "the saved routes cannot be used; waiting for the daemon"),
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
        let mut computed_names = self.shared.catalogs.computed_names();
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
        };
        if let Err(why) = say(&mut writes, &hello).await {
            return why;
        }
        let mut distrusting = self.shared.distrusting.subscribe();
        let (mut refused, mut said_at) = (None, Tick::now());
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
                           Ok(()) = computed_names.changed() => {}
                           // A process that has just taken over saves the routes that it got before.
                           Ok(()) = stage.changed() => {
            self.save.send_if_modified(|line| !line.is_empty());
            }
                           changed = listening.changed() => {
                               if changed.is_err() {
                                   return std::io::ErrorKind::UnexpectedEof.into();
                               }
                           }
                       }
            let state = listening.borrow_and_update().clone();
            distrusting.mark_unchanged();
            parking.mark_unchanged();
            if let Err(why) = say(&mut writes, &self.status(&state, refused.clone())).await {
                return why;
            }
            said_at = Tick::now();
        }
    }

    async fn on_line(&mut self, line: Vec<u8>) -> Result<(), AddressError> {
        let whole = |why: String| AddressError { address: String::new(), why };
        let mut routes: Routes = serde_json::from_slice(&line).map_err(|why| {
            tracing::error!(%why, "the daemon sent invalid routes; the previous routes stay in force");
            whole(format!("not routes: {why}"))
        })?;
        self.apply(&routes)
            .await
            .inspect_err(|why| tracing::error!(why = %why.why, "the last routes stay in force"))?;
        routes.network.lines = Default::default();
        if self.saved.as_ref() != Some(&routes) {
            self.saved = Some(routes);
            self.save.send_replace(line);
        }
        Ok(())
    }

    /// Puts routes in force: sessions of deposed leaders end and waiting ones go on at the very send below.
    async fn apply(&mut self, routes: &Routes) -> Result<(), AddressError> {
        let current = self.shared.routes.borrow().clone();
        let (next, errors) =
            current.try_next(routes).map_err(|why| AddressError { address: String::new(), why: why.to_string() })?;
        for (address, why) in &errors {
            tracing::error!(%address, %why, "cannot use a certificate");
        }
        self.certificate_errors =
            errors.into_iter().map(|(address, why)| AddressError { address, why: why.to_string() }).collect();
        let next = Arc::new(next);
        self.shared.put_routes(next.clone());
        if current.clusters.keys().any(|id| !next.clusters.contains_key(id)) {
            self.shared.retain_clusters(&next);
        }
        self.succession.listeners.lock().await.ensure(&next).await;
        Ok(())
    }

    fn status(&self, state: &Listening, refused: Option<AddressError>) -> Status {
        let table = self.shared.routes.borrow().clone();
        // A shared address that cannot be bound has a report of its own, and does not make the gateway unhealthy.
        let own = state.iter().filter(|(address, _)| table.network.on_shared_host(address).is_none());
        let taken = own.filter_map(|(address, state)| {
            state.as_ref().err().map(|why| AddressError { address: address.clone(), why: why.clone() })
        });
        let distrusting = self.shared.distrusting.borrow().clone();
        let parking = self.shared.registry.reports().borrow().clone();
        let hidden_state = self.shared.pools.hidden_state().borrow().clone();
        let hidden_state =
            hidden_state.into_iter().map(|(cluster, role, database)| HiddenState { cluster, role, database });
        let computed_names = self.shared.catalogs.computed_names().borrow().clone();
        let computed_names = computed_names
            .into_iter()
            .filter(|((id, _), _)| {
                table.clusters.get(id).is_some_and(|one| one.route.sessions.spec.custom_settings.is_empty())
            })
            .map(|((cluster, database), routines)| ComputedNames { cluster, database, routines });
        Status {
            applied: table.revision,
            stage: self.stage(),
            dns: self.succession.dns.seen().borrow().clone(),
            hidden_state: hidden_state.take(FINDINGS_MAX).collect(),
            computed_names: computed_names.take(FINDINGS_MAX).collect(),
            report: GatewayReport {
                form: pgstead_types::record::FORM,
                trust_serial: table.trust_serial,
                distrusting,
                parking,
                wakes: self.shared.wakes.wanted(),
                addresses: self.shared.addresses.seen.borrow().clone(),
            },
            listening: state.iter().filter(|(_, state)| state.is_ok()).map(|(address, _)| address.clone()).collect(),
            errors: taken.chain(self.certificate_errors.iter().cloned()).chain(refused).collect(),
        }
    }
}

/// Saves the newest routes whenever there are newer ones, and the last ones before it ends.
async fn save_each(state_dir: Arc<StateDir>, mut lines: watch::Receiver<Vec<u8>>) {
    while lines.changed().await.is_ok() {
        let line = lines.borrow_and_update().clone();
        let state_dir = state_dir.clone();
        if let Ok(Err(why)) = tokio::task::spawn_blocking(move || state_dir.save(&line)).await {
            let cause = std::error::Error::source(&why).map(ToString::to_string);
            tracing::error!(%why, cause, "cannot save the routes; a restart without the daemon would serve older routes");
        }
    }
}

async fn say(writes: &mut OwnedWriteHalf, what: &impl Serialize) -> std::io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    tokio::time::timeout(SAY_DEADLINE, writes.write_all(&line)).await?
}
