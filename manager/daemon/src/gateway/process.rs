//! Supervises this node's gateway, a separate process that outlives the daemon. The daemon starts a gateway if none is running, and sends
//! it the complete routing table over a Unix socket after every change.

use super::leaves::Leaves;
use super::routes;
use crate::host::command;
use crate::host::config::GatewayConfig;
use crate::host::files::{DirectoryLock, Layout};
use crate::pki::validity::SigningClock;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::proc::ProcessId;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::routes::{GatewayReport, GatewaySigner, Routes};
use pgstead_types::trust::seen::TrustSeen;
use pgstead_types::{Finding, NodeId};
use rustix::process::Signal;
use serde::Deserialize;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

/// A newly started gateway must connect to the daemon within this time. Otherwise the daemon starts another.
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// How often the gateway's certificates are checked while the record does not change. A wrong clock is corrected within this time.
const RENEWAL_EVERY: Duration = Duration::from_secs(60);
const RENEWAL_IN_TESTS_EVERY: Duration = Duration::from_millis(500);

/// The gateway's reply to each routing table: the addresses on which it cannot listen, and the certificates that it has loaded.
#[derive(Debug, Default, Deserialize)]
struct GatewayReply {
    #[serde(default)]
    errors: Vec<ListenError>,
    #[serde(flatten)]
    report: GatewayReport,
}

#[derive(Debug, Deserialize)]
struct ListenError {
    address: String,
    why: String,
}

/// The findings about this node's gateway, for the node's reports, and the id of its process.
#[derive(Clone, Default)]
pub struct GatewayHealth {
    findings: Arc<Mutex<Vec<Finding>>>,
    process: watch::Sender<Option<ProcessId>>,
    /// The last reply of the connected gateway. `None` while no gateway has replied on an open connection.
    report: watch::Sender<Option<GatewayReport>>,
}

impl GatewayHealth {
    pub fn findings(&self) -> Vec<Finding> {
        self.findings.lock().expect("nothing panics while it holds the findings").clone()
    }
    fn set(&self, findings: Vec<Finding>) {
        *self.findings.lock().expect("nothing panics while it holds the findings") = findings;
    }

    /// Adds the state of the running gateway to a node's report.
    pub fn add_to(&self, seen: &mut TrustSeen) {
        if let Some(report) = &*self.report.borrow() {
            seen.gateway_form = Some(report.form);
            seen.gateway_serial = report.trust_serial;
            seen.gateway_distrusting.clone_from(&report.distrusting);
        }
    }

    /// The gateway process that most recently connected to the daemon.
    pub fn process(&self) -> Option<ProcessId> {
        *self.process.borrow()
    }

    /// Stops the gateway of a removed node, because that gateway would get no more route changes. Waits for a gateway that is just
    /// starting.
    pub async fn end(&self) {
        let mut process = self.process.subscribe();
        let there = tokio::time::timeout(CONNECT_TIME, process.wait_for(Option::is_some)).await;
        let process = there.ok().and_then(Result::ok).and_then(|process| *process);
        if let Some(Err(error)) = process.map(|process| process.signal(Signal::TERM)) {
            tracing::warn!(%error, "cannot stop this node's gateway");
        }
    }
}

pub struct GatewayFeed {
    pub layout: Layout,
    pub config: GatewayConfig,
    pub listen: Option<std::net::IpAddr>,
    pub node: NodeId,
    /// This node's configured host, which the record may not have yet.
    pub host: String,
    pub signer: GatewaySigner,
    pub clock: SigningClock,
    pub consensus: Consensus<TokioRuntime>,
    pub health: GatewayHealth,
}

impl GatewayFeed {
    /// Keeps a gateway running and supplied with routes until `stop`. The gateway process continues after that.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let socket = self.layout.routes_socket();
        // An existing socket file is stale: this daemon holds the lock on the data directory, so the previous daemon is gone.
        let _ = std::fs::remove_file(&socket);
        let listener = match UnixListener::bind(&socket) {
            Ok(listener) => listener,
            Err(error) => {
                tracing::error!(%error, socket = %socket.display(), "cannot listen for the gateway");
                return;
            }
        };
        let _ = std::fs::set_permissions(&socket, std::fs::Permissions::from_mode(0o600));
        // A gateway that outlived the previous daemon holds its lock file and will reconnect soon. Without one, start a gateway at once,
        // because clients are refused until it runs.
        let survives = matches!(DirectoryLock::take(&self.layout.gateway().join("gateway.lock")), Ok(None));
        let mut connect_timeout = if survives { CONNECT_TIME } else { Duration::ZERO };
        let mut leaves = Leaves::default();
        loop {
            let accepted = tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                accepted = tokio::time::timeout(connect_timeout, listener.accept()) => accepted,
            };
            match accepted {
                Ok(Ok((stream, _))) => {
                    tokio::select! {
                        () = crate::stop_signal::stopped(&mut stop) => return,
                        why = self.feed(stream, &mut leaves) => tracing::warn!(why, "the gateway's connection ended"),
                    }
                    self.health.report.send_replace(None);
                    // The gateway may have been killed. If it is alive, it reconnects to the daemon within half a second.
                    connect_timeout = Duration::from_millis(500);
                }
                Ok(Err(error)) => tracing::warn!(%error, "cannot accept the gateway's connection"),
                Err(_) => {
                    if let Err(error) = command::spawn_gateway(&self.layout, &self.config) {
                        let text = format!("this node's gateway cannot be started: {error}");
                        self.health.set(vec![Finding::error("gateway_down", text).on_node(self.node)]);
                        tracing::error!(%error, "cannot start the gateway");
                    }
                    connect_timeout = CONNECT_TIME;
                }
            }
        }
    }

    /// Sends routes to the gateway until the connection breaks, and returns the reason.
    async fn feed(&self, stream: UnixStream, leaves: &mut Leaves) -> &'static str {
        let process = stream.peer_cred().ok().and_then(|peer| peer.pid()).and_then(ProcessId::of);
        self.health.process.send_replace(process);
        let (reader, mut writer) = stream.into_split();
        let mut lines = BufReader::new(reader).lines();
        let mut record = self.consensus.watch_record();
        self.health.set(Vec::new());
        let mut sent = None;
        let mut renewal =
            tokio::time::interval(if self.clock.is_moved_by_test() { RENEWAL_IN_TESTS_EVERY } else { RENEWAL_EVERY });
        renewal.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let now = record.get();
            if let Some(line) = self.line(&now, leaves, &mut sent)
                && writer.write_all(&line).await.is_err()
            {
                return "it cannot be written to";
            }
            tokio::select! {
                changed = record.wait_until(|next| next.revision != now.revision) => {
                    if changed.is_err() {
                        return "the record has shut down";
                    }
                }
                line = lines.next_line() => match line {
                    Ok(Some(line)) => self.note(&line),
                    Ok(None) | Err(_) => return "it closed",
                },
                _ = renewal.tick() => {}
            }
        }
    }

    /// The record's routes as one line of JSON. `None` if they equal the routes that were sent last.
    fn line(&self, record: &Record, leaves: &mut Leaves, sent: &mut Option<Routes>) -> Option<Vec<u8>> {
        let here: &NodeRecord = record.nodes.get(&self.node)?;
        leaves.renew(record, [&here.host, &self.host], self.clock.now());
        let routes = routes::routes(record, here, self.listen, leaves, &self.signer);
        let is_same = |sent: &Routes| {
            (&sent.clusters, &sent.signer, sent.trust_serial) == (&routes.clusters, &routes.signer, routes.trust_serial)
        };
        if sent.as_ref().is_some_and(is_same) {
            return None;
        }
        let mut line = serde_json::to_vec(&routes).expect("routes are plain data");
        line.push(b'\n');
        *sent = Some(routes);
        Some(line)
    }

    fn note(&self, line: &str) {
        let reply: GatewayReply = serde_json::from_str(line).unwrap_or_default();
        let finding = |error: &ListenError| {
            let text = format!(
                "the gateway cannot listen on {}: {}; free the port, and the gateway retries automatically",
                error.address, error.why
            );
            Finding::error("port_taken", text).on_node(self.node)
        };
        self.health.set(reply.errors.iter().map(finding).collect());
        self.health.report.send_replace(Some(reply.report));
    }
}
