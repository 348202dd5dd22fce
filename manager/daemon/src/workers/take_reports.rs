//! On the controller: checks the sender of a report, and reads the workers' streams of reports.

use crate::admin_requests::node_backend::NodeBackend;
use crate::network::bulk_work::{PLACES_FOR_LONG_STEPS, PLACES_FOR_SHORT_STEPS, Queue};
use crate::network::report_lines::{self, Answer, LineReader, WANTS_LEASE, WANTS_NOTHING, WANTS_RECEIPT};
use crate::network::server::Connection;
use crate::pki::presented::PublicKey;
use crate::tasks;
use axum::body::Body;
use bytes::Bytes;
use pgstead_types::NodeId;
use pgstead_types::lease::LeaseGrant;
use pgstead_types::report::NodeReport;
use pgstead_types::report::update::ReportUpdate;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// A stream is not read while this many of its answers are unsent or wait for a lease.
const ANSWERS_MAX: usize = 32;
/// The whole report of about 16 members. Heartbeats, promises and the changes of a few members are shorter.
const BULK_BYTES: usize = 16 << 10;
/// A longer line has more than a heartbeat.
const HEARTBEAT_BYTES_MAX: usize = 128;

static LONG_REPORTS: Queue = Queue::new(PLACES_FOR_LONG_STEPS);
/// After the loss of a zone, all workers have news at once.
static STREAMED_NEWS: Queue = Queue::new(PLACES_FOR_SHORT_STEPS);

/// A new controller gets long reports from all nodes at once, and must grant leases meanwhile.
pub async fn parse(json: &[u8]) -> serde_json::Result<ReportUpdate> {
    let parsing = async { serde_json::from_slice::<ReportUpdate>(json) };
    if json.len() < BULK_BYTES { parsing.await } else { LONG_REPORTS.run(parsing).await }
}

/// The node whose report this is, if the connection has proved that. The controller is then told when the connection closes.
pub fn admit(connection: &Connection, update: &ReportUpdate) -> Option<NodeId> {
    // A node may offer only the key that it has proved in this connection's handshake.
    let proved = connection.presented.as_ref().map(|presented| &presented.key);
    let is_own = |report: &NodeReport| {
        connection.peer == Some(report.node)
            && report.trust.root_pem.as_ref().is_none_or(|root| PublicKey::of_pem(root).ok().as_ref() == proved)
    };
    let node = connection.peer.filter(|_| update.host().is_none_or(is_own))?;
    connection.reports.store(true, Ordering::Relaxed);
    Some(node)
}

/// Returns the answers to a stream of reports. They end with the first line that is refused.
pub fn serve(backend: NodeBackend, connection: Arc<Connection>, reports: Body) -> Body {
    let (answers, unsent) = mpsc::channel(ANSWERS_MAX);
    tasks::spawn(take_all(Arc::new(backend), connection, LineReader::new(reports), answers));
    report_lines::body_of(unsent)
}

async fn take_all(
    backend: Arc<NodeBackend>,
    connection: Arc<Connection>,
    mut lines: LineReader,
    answers: mpsc::Sender<Bytes>,
) -> Option<()> {
    let mut leases = JoinSet::new();
    loop {
        let line = lines.read().await?;
        let [wants @ (WANTS_NOTHING | WANTS_RECEIPT | WANTS_LEASE), ref json @ ..] = line[..] else { return None };
        let is_short_news = (HEARTBEAT_BYTES_MAX..BULK_BYTES).contains(&json.len());
        let update = if is_short_news { STREAMED_NEWS.run(parse(json)).await } else { parse(json).await }.ok()?;
        // Like a request, each line needs a node that is still accepted.
        let is_accepted = |node: &NodeId| {
            connection.refusal(backend.peers.keys()).is_none()
                && !backend.consensus.record().removed_nodes.contains(node)
        };
        let (node, sequence) = (admit(&connection, &update).filter(is_accepted)?, update.sequence());
        backend.controller.receive(node, update, connection.id).ok()?;
        if wants == WANTS_RECEIPT {
            answers.send(answer(&backend, sequence, None)).await.ok()?;
        } else if wants == WANTS_LEASE {
            while leases.try_join_next().is_some() {}
            let place = answers.clone().reserve_owned().await.ok()?;
            let backend = backend.clone();
            leases.spawn(async move {
                let grant = backend.controller.lease(node).await;
                place.send(answer(&backend, sequence, grant));
            });
        }
    }
}

fn answer(backend: &NodeBackend, sequence: u64, grant: Option<LeaseGrant>) -> Bytes {
    let (no_quorum, median_clock) = (backend.reachability.no_quorum(), backend.peers.clock().median());
    let mut line = serde_json::to_vec(&Answer { sequence, grant, no_quorum, median_clock })
        .expect("an answer has only numbers and text");
    line.push(b'\n');
    line.into()
}
