//! Supervises this node's gateway, a separate process that outlives the daemon. The daemon sends all routes over a Unix socket, and then
//! their changes. After an upgrade, the earlier processes get them too.

use super::health::GatewayHealth;
use super::route_book::RouteBook;
use super::routes::{self, Here};
use super::starter::Starter;
use super::table::Known;
use crate::host::config::GatewayConfig;
use crate::host::files::Layout;
use crate::network::lines::LineWatch;
use crate::pki::validity::SigningClock;
use crate::tasks;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_gateway::processes::{self, Hello, Stage, Status};
use pgstead_replication::proc::ProcessId;
use pgstead_types::NodeId;
use pgstead_types::network::lines::Lines;
use pgstead_types::routes::GatewaySigner;
use pgstead_types::routes::changes::RouteSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

/// Far more than the gateway processes of a node.
const CONNECTIONS_MAX: usize = 32;
/// Without file descriptors `accept` fails at once; a loop without pause would burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often the gateway's certificates are checked while the record does not change. A wrong clock is corrected within this time.
const RENEWAL_EVERY: Duration = Duration::from_secs(60);
const RENEWAL_IN_TESTS_EVERY: Duration = Duration::from_millis(500);
/// The pause between two rounds of signatures. It keeps the renewal of all certificates at about a tenth of a core.
const SIGNING_PAUSE: Duration = Duration::from_millis(40);
/// With more clusters, routes are made on another thread, because the first round signs a certificate for each.
const CLUSTERS_INLINE_MAX: usize = 50;

/// The newest routes, without the lines. `None` until the record has this node.
type Newest = watch::Receiver<Option<RouteSet>>;

pub struct GatewayFeed {
    pub layout: Layout,
    pub config: GatewayConfig,
    pub listen: Option<std::net::IpAddr>,
    pub dns_listen: Option<std::net::SocketAddr>,
    pub node: NodeId,
    /// This node's configured host, which the record may not have yet.
    pub host: String,
    pub signer: GatewaySigner,
    pub clock: SigningClock,
    /// `None` on an edge, whose routes come from the directory alone.
    pub consensus: Option<Consensus<TokioRuntime>>,
    pub lines: LineWatch,
    pub health: GatewayHealth,
}

impl GatewayFeed {
    /// Keeps a gateway running and supplied with routes until `stop`. The gateway process continues after that.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let socket = self.layout.routes_socket();
        let (Some(serving), Some(retired)) = (listen(&socket), listen(&processes::socket_for_retired(&socket))) else {
            return;
        };
        // Processes that outlived the previous daemon count from now on, before they have reconnected.
        let running = processes::running_pids(&self.layout.gateway()).await;
        self.health.update(|table| {
            table.0.extend(running.into_iter().filter_map(ProcessId::of).map(|id| (id, Known::default())))
        });
        let (publish, newest) = watch::channel(None);
        let starter = Starter { layout: &self.layout, config: &self.config, health: &self.health };
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = starter.run() => {}
            () = self.health.tell_lines(&self.lines) => {}
            () = self.make_routes(publish) => {}
            () = self.feed_all(serving, retired, newest) => {}
        }
    }

    /// Each connection is fed on its own, so a stopped process delays no other.
    async fn feed_all(&self, serving: UnixListener, retired: UnixListener, newest: Newest) {
        let mut feeds = FuturesUnordered::new();
        for connection in 1.. {
            let accepted = tokio::select! {
                accepted = serving.accept(), if feeds.len() < CONNECTIONS_MAX => accepted,
                accepted = retired.accept(), if feeds.len() < CONNECTIONS_MAX => accepted,
                Some(()) = feeds.next() => continue,
            };
            match accepted {
                Ok((stream, _)) => feeds.push(self.follow(stream, connection, newest.clone())),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept the gateway's connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn follow(&self, stream: UnixStream, connection: u64, newest: Newest) {
        let process = stream.peer_cred().ok().and_then(|peer| peer.pid()).and_then(ProcessId::of);
        // A process in another pid namespace cannot be identified. It is fed, but never signalled or replaced.
        let process = process.unwrap_or(ProcessId { pid: 0, start_time: u64::MAX - connection });
        let why = self.feed(stream, newest, |line| self.note(process, connection, line)).await;
        self.health.update(|table| {
            let Some(known) = table.0.get_mut(&process).filter(|known| known.connection == Some(connection)) else {
                return;
            };
            known.connection = None;
            if known.stage() == Stage::Serving {
                tracing::warn!(why, "the gateway's connection ended");
                table.0.remove(&process);
            }
        });
    }

    /// Sends routes to a gateway process until the connection breaks, and returns the reason.
    async fn feed(&self, stream: UnixStream, mut newest: Newest, on_line: impl Fn(&str)) -> &'static str {
        let (reader, mut writer) = stream.into_split();
        let mut lines = BufReader::new(reader).lines();
        let (mut measured, mut sent) = (self.lines.lines(), Sent::default());
        loop {
            let mut routes = newest.borrow_and_update().clone();
            if let Some(routes) = &mut routes {
                routes.network.lines = Lines::clone(&measured.borrow_and_update());
            }
            if let Some(line) = routes.and_then(|routes| sent.news(routes))
                && writer.write_all(&line).await.is_err()
            {
                return "it cannot be written to";
            }
            tokio::select! {
                // The gateway answers every line, and stops reading while its answers are not read.
                biased;
                line = lines.next_line() => match line {
                    Ok(Some(line)) => {
                        sent.on_answer(&line);
                        on_line(&line);
                    }
                    Ok(None) | Err(_) => return "it closed",
                },
                Ok(()) = newest.changed() => {}
                Ok(()) = measured.changed() => {}
            }
        }
    }

    /// Publishes the routes after every change of the record or the directory, and when certificates are due.
    async fn make_routes(&self, publish: watch::Sender<Option<RouteSet>>) {
        let here = Here {
            node: self.node,
            host: self.host.clone(),
            listen: self.listen,
            dns_listen: self.dns_listen,
            signer: self.signer.clone(),
            layout: self.layout.clone(),
        };
        let (mut book, mut directory) = (RouteBook::new(here.clone()), self.lines.directory());
        let mut renewal =
            tokio::time::interval(if self.clock.is_moved_by_test() { RENEWAL_IN_TESTS_EVERY } else { RENEWAL_EVERY });
        renewal.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let offered = directory.borrow_and_update().clone();
            let routes;
            if let Some(consensus) = &self.consensus {
                let (record, recovery, now) = (consensus.record(), consensus.recovery(), self.clock.now());
                let is_small = record.clusters.len() <= CLUSTERS_INLINE_MAX;
                let update = move || {
                    let mut book = book;
                    (book.update(record, recovery, &offered, now), book)
                };
                let updated = if is_small { Ok(update()) } else { tasks::spawn_blocking(update).await };
                (routes, book) = updated.unwrap_or_else(|_| (None, RouteBook::new(here.clone())));
            } else {
                // After its join, an edge has only the addresses of the nodes.
                routes = (offered.version.revision > 0).then(|| routes::of_edge(&offered, &here));
            }
            publish.send_replace(routes);
            tokio::select! {
                Ok(()) = directory.changed() => {}
                _ = renewal.tick() => book.leaves.check_dates(self.clock.now()),
                () = tokio::time::sleep(SIGNING_PAUSE), if book.leaves.has_due() => {}
            }
        }
    }

    fn note(&self, process: ProcessId, connection: u64, line: &str) {
        self.health.update(|table| {
            let known = table.0.entry(process).or_default();
            known.connection = known.connection.max(Some(connection));
            match serde_json::from_str::<Status>(line) {
                Ok(status) => known.status = Some(status),
                Err(_) => known.hello = serde_json::from_str(line).unwrap_or_default(),
            }
        });
    }
}

/// The state of one connection to a gateway.
#[derive(Default)]
struct Sent {
    routes: Option<RouteSet>,
    takes_changes: bool,
    is_refused: bool,
    /// Whether the last line was a change, which a gateway cannot use after a refusal.
    was_change: bool,
}

impl Sent {
    /// The next line. `None` if only the revisions differ from the routes that were sent last.
    ///
    /// A gateway refuses routes that are older than a peer's, which the previous daemon gave it. It then needs the newer revisions too.
    fn news(&mut self, routes: RouteSet) -> Option<Vec<u8>> {
        let mut change = None;
        if let Some(sent) = &self.routes {
            let is_newer = (sent.revision, sent.directory_revision) != (routes.revision, routes.directory_revision);
            let needs_all = self.is_refused && (is_newer || self.was_change);
            if !needs_all && !routes.differs_from(sent) {
                return None;
            }
            if self.takes_changes && !self.is_refused {
                change = routes.change_line(sent);
            }
        }
        self.was_change = change.is_some();
        let routes = self.routes.insert(routes);
        Some(change.unwrap_or_else(|| routes.whole_line()))
    }

    fn on_answer(&mut self, line: &str) {
        match serde_json::from_str::<Status>(line) {
            Ok(status) => self.is_refused = status.errors.iter().any(|error| error.address.is_empty()),
            Err(_) => self.takes_changes |= serde_json::from_str::<Hello>(line).is_ok_and(|hello| hello.takes_changes),
        }
    }
}

fn listen(socket: &Path) -> Option<UnixListener> {
    // An existing socket file is stale: this daemon holds the lock on the data directory, so the previous daemon is gone.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)
        .inspect_err(|error| tracing::error!(%error, socket = %socket.display(), "cannot listen for the gateway"));
    let _ = std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600));
    listener.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_gateway_always_gets_all_routes_and_a_new_one_at_first_and_after_a_refusal() {
        let (taken, refused) = (r#"{"applied":5}"#, r#"{"applied":5,"errors":[{"address":"","why":"older"}]}"#);
        let are_whole = |hello: &str| {
            let mut sent = Sent::default();
            [(hello, 1), (taken, 2), (refused, 2), (refused, 2), (taken, 3)].map(|(answer, trust_serial)| {
                sent.on_answer(answer);
                let line = sent.news(RouteSet { trust_serial, ..RouteSet::default() })?;
                Some(serde_json::from_slice::<pgstead_types::routes::Routes>(&line).is_ok())
            })
        };
        assert_eq!(are_whole(r#"{"v":1,"pid":7}"#), [Some(true), Some(true), None, None, Some(true)]);
        assert_eq!(are_whole(r#"{"takes_changes":true}"#), [Some(true), Some(false), Some(true), None, Some(false)]);
    }

    #[test]
    fn a_new_revision_alone_is_sent_only_to_a_gateway_that_has_refused_the_last_routes() {
        let mut sent = Sent::default();
        let mut sends = |directory_revision, status: &str| {
            sent.on_answer(status);
            sent.news(RouteSet { directory_revision, ..RouteSet::default() }).is_some()
        };
        let (taken, refused) = (r#"{"applied":5}"#, r#"{"applied":5,"errors":[{"address":"","why":"older"}]}"#);
        assert_eq!(
            [sends(5, taken), sends(6, taken), sends(9, refused), sends(9, refused)],
            [true, false, true, false]
        );
    }
}
