//! Supervises this node's gateway, a separate process that outlives the daemon. The daemon sends the complete routing table over a Unix
//! socket after every change. After an upgrade, the earlier processes get it too.

use super::health::GatewayHealth;
use super::leaves::Leaves;
use super::routes::{self, Here};
use super::starter::Starter;
use super::table::Known;
use crate::host::config::GatewayConfig;
use crate::host::files::Layout;
use crate::network::lines::LineWatch;
use crate::pki::validity::SigningClock;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_gateway::processes::{self, Stage, Status};
use pgstead_replication::proc::ProcessId;
use pgstead_types::NodeId;
use pgstead_types::network::lines::Lines;
use pgstead_types::routes::{GatewaySigner, Routes};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Mutex;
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
        let starter = Starter { layout: &self.layout, config: &self.config, health: &self.health };
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = starter.run() => {}
            () = self.health.tell_lines(&self.lines) => {}
            () = self.feed_all(serving, retired) => {}
        }
    }

    /// Each connection is fed on its own, so a stopped process delays no other.
    async fn feed_all(&self, serving: UnixListener, retired: UnixListener) {
        let leaves = Mutex::new(Leaves::default());
        let mut feeds = FuturesUnordered::new();
        for connection in 1.. {
            let accepted = tokio::select! {
                accepted = serving.accept(), if feeds.len() < CONNECTIONS_MAX => accepted,
                accepted = retired.accept(), if feeds.len() < CONNECTIONS_MAX => accepted,
                Some(()) = feeds.next() => continue,
            };
            match accepted {
                Ok((stream, _)) => feeds.push(self.follow(stream, connection, &leaves)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept the gateway's connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn follow(&self, stream: UnixStream, connection: u64, leaves: &Mutex<Leaves>) {
        let process = stream.peer_cred().ok().and_then(|peer| peer.pid()).and_then(ProcessId::of);
        // A process in another pid namespace cannot be identified. It is fed, but never signalled or replaced.
        let process = process.unwrap_or(ProcessId { pid: 0, start_time: u64::MAX - connection });
        let why = self.feed(stream, leaves, |line| self.note(process, connection, line)).await;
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
    async fn feed(&self, stream: UnixStream, leaves: &Mutex<Leaves>, on_line: impl Fn(&str)) -> &'static str {
        let (reader, mut writer) = stream.into_split();
        let mut lines = BufReader::new(reader).lines();
        let (mut directory, mut measured) = (self.lines.directory(), self.lines.lines());
        let mut renewal =
            tokio::time::interval(if self.clock.is_moved_by_test() { RENEWAL_IN_TESTS_EVERY } else { RENEWAL_EVERY });
        renewal.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut routes, mut sent, mut is_refused) = (self.routes(leaves), None, false);
        loop {
            if let Some(routes) = &mut routes {
                routes.network.lines = Lines::clone(&measured.borrow_and_update());
            }
            if let Some(line) = routes.as_ref().and_then(|routes| news(routes, &mut sent, is_refused))
                && writer.write_all(&line).await.is_err()
            {
                return "it cannot be written to";
            }
            // A change of the lines needs no look at the record and the certificates.
            tokio::select! {
                Ok(()) = directory.changed() => routes = self.routes(leaves),
                _ = renewal.tick() => routes = self.routes(leaves),
                Ok(()) = measured.changed() => {}
                line = lines.next_line() => match line {
                    Ok(Some(line)) => {
                        is_refused = tells_of_refusal(&line);
                        on_line(&line);
                    }
                    Ok(None) | Err(_) => return "it closed",
                },
            }
        }
    }

    /// The current routes, without the lines. `None` until the record has this node.
    fn routes(&self, leaves: &Mutex<Leaves>) -> Option<Routes> {
        let newest = self.lines.directory().borrow().clone();
        let here = Here {
            node: self.node,
            host: &self.host,
            listen: self.listen,
            dns_listen: self.dns_listen,
            signer: &self.signer,
            layout: &self.layout,
        };
        let Some(consensus) = &self.consensus else {
            // After its join, an edge has only the addresses of the nodes.
            return (newest.version.revision > 0).then(|| routes::of_edge(&newest, &here));
        };
        let record = consensus.record();
        let host = &record.nodes.get(&self.node)?.host;
        // The watch of the lines follows the record a moment later.
        let is_current = newest.version.revision >= record.revision && !record.is_locked_out(newest.by);
        let newest = if is_current { newest } else { record.issue_directory(consensus.recovery(), self.node).into() };
        let mut leaves = leaves.lock().expect("nothing panics while it holds the leaves");
        leaves.renew(&record, &newest.directory, [host, &self.host], self.clock.now());
        Some(routes::of_node(&record, &newest, &Here { host, ..here }, &leaves))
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

/// The routes as one line of JSON. `None` if only their revisions differ from the routes that were sent last.
///
/// A gateway refuses routes that are older than a peer's, which the previous daemon gave it. It then needs the newer revisions too.
fn news(routes: &Routes, sent: &mut Option<Routes>, is_refused: bool) -> Option<Vec<u8>> {
    let is_same = |sent: &Routes| {
        (&sent.clusters, &sent.signer, sent.trust_serial) == (&routes.clusters, &routes.signer, routes.trust_serial)
            && sent.network == routes.network
            && (!is_refused || (sent.revision, sent.directory_revision) == (routes.revision, routes.directory_revision))
    };
    if sent.as_ref().is_some_and(is_same) {
        return None;
    }
    let mut line = serde_json::to_vec(routes).expect("routes are plain data");
    line.push(b'\n');
    *sent = Some(routes.clone());
    Some(line)
}

fn tells_of_refusal(line: &str) -> bool {
    serde_json::from_str::<Status>(line).is_ok_and(|status| status.errors.iter().any(|error| error.address.is_empty()))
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
    fn a_new_revision_alone_is_sent_only_to_a_gateway_that_has_refused_the_last_routes() {
        let mut sent = None;
        let mut sends = |directory_revision, status: &str| {
            news(&Routes { directory_revision, ..Routes::default() }, &mut sent, tells_of_refusal(status)).is_some()
        };
        let (taken, refused) = (r#"{"applied":5}"#, r#"{"applied":5,"errors":[{"address":"","why":"older"}]}"#);
        assert_eq!(
            [sends(5, taken), sends(6, taken), sends(9, refused), sends(9, refused)],
            [true, false, true, false]
        );
    }
}
