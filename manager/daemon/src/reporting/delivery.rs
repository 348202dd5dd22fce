//! Delivers this node's reports to the controller. While a daemon of an older build may be the controller, they also ask for leases.

use super::stream::{ReportStream, Unanswered};
use crate::controller::{ControllerHandle, GRANT_TIME_MAX};
use crate::lease::Leases;
use crate::network::peers::{Lane, NO_QUORUM, PeerAddress, Peers};
use crate::network::reachability::Reachability;
use crate::network::report_lines::Answer;
use crate::tasks;
use http::StatusCode;
use pgstead_types::record::{FLEET, OPERATOR, Record, SITES};
use pgstead_types::report::NodeReport;
use pgstead_types::report::update::{ReportEncoder, ReportUpdate, UPDATE_PATH, awaits_positions, calc_gauge_pause};
use pgstead_types::{NodeId, Tick};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

/// The time limit for sending a report, plus one round trip. One hanging report and its retry take much less than the silence after which
/// the controller suspects a node.
const SEND_TIMEOUT: Duration = Duration::from_millis(700);
/// A new controller reads the whole reports of all nodes at once. A node that gave up and sent its report again would add to that load.
const WHOLE_TIMEOUT_PER_NODE: Duration = Duration::from_millis(3);
/// How soon a report is sent again after its delivery has failed.
pub const RETRY: Duration = Duration::from_millis(100);
/// From this round trip on, a report does not wait for the answer to the previous one. Nearer nodes wait, which spares a busy controller.
const FAR: Duration = Duration::from_millis(5);
/// The most unanswered reports to a far controller. A promise makes about five.
const IN_FLIGHT_MAX: usize = 16;
/// A controller of an older build may drop a report that it has acknowledged, so it gets the inventories again after this many.
const RESEND_EVERY: u64 = 20;

/// The reports in flight share it.
pub struct Delivery {
    controller: ControllerHandle,
    peers: Peers,
    leases: Leases,
    reachability: Reachability,
    /// Wakes the task that makes the next report.
    again: Arc<Notify>,
    encoder: Mutex<ReportEncoder>,
    in_flight: Arc<Semaphore>,
    stream: Mutex<Option<Arc<ReportStream>>>,
}

struct Request {
    to: PeerAddress,
    path: &'static str,
    body: Vec<u8>,
    sequence: u64,
    limit: Duration,
    asks_for_lease: bool,
    /// Whether this is a worker's whole report. Until its answer, the next report would be whole too, and double a new controller's load.
    holds_next: bool,
    /// Whether this node is a worker, and every daemon takes streams of reports.
    may_stream: bool,
}

impl Delivery {
    pub fn new(
        controller: ControllerHandle,
        peers: Peers,
        leases: Leases,
        reachability: Reachability,
        again: Arc<Notify>,
    ) -> Arc<Self> {
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        let (encoder, stream) = (Mutex::default(), Mutex::default());
        Arc::new(Self { controller, peers, leases, reachability, again, encoder, in_flight, stream })
    }

    /// A controller forgets all reports in a new Raft term.
    pub fn on_new_term(&self) {
        self.encoder().restart();
    }

    /// Returns false if the report is known not to have arrived.
    pub async fn send(self: &Arc<Self>, report: NodeReport, leader: NodeId, record: &Record) -> bool {
        let sent = Tick::now();
        let is_counted = |member| report.members.iter().any(|seen| seen.member == member && seen.lease.is_some());
        let asks =
            !record.has_format(SITES) && self.leases.renewal().try_ask(record, (report.node, leader), sent, is_counted);
        let this = self.clone();
        if leader == report.node {
            let update = self.encode(report, record, sent);
            let sequence = update.sequence();
            let received = self.controller.receive(leader, update, 0);
            if asks {
                tasks::spawn(async move { this.leases.on_answer(sent, this.controller.lease(leader).await) });
            }
            match received {
                Ok(()) => self.encoder().on_accepted(sequence),
                Err(_) => self.encoder().on_refused(sequence),
            }
            return received.is_ok();
        }
        let Some(mut request) = self.request(report, leader, record, sent) else { return false };
        if asks {
            // A lease grant waits for the Raft quorum. Send in the background, so that the next report is not delayed.
            request.asks_for_lease = true;
            request.limit += GRANT_TIME_MAX;
            let holds_next = request.holds_next;
            let asking = tasks::spawn(async move {
                let answer = this.post(request).await;
                this.leases.on_answer(sent, answer.as_ref().and_then(|answer| answer.grant));
                if answer.is_none() {
                    this.retry().await;
                }
            });
            return !holds_next || asking.await.is_ok();
        }
        if request.holds_next || self.peers.round_trips().to(leader).is_none_or(|took| took < FAR) {
            return self.post(request).await.is_some();
        }
        // A promise must not wait for the answer to the report before it. The controller ignores a report that a later one has overtaken.
        let permit = self.in_flight.clone().acquire_owned().await;
        tasks::spawn(async move {
            if this.post(request).await.is_none() {
                this.retry().await;
            }
            drop(permit);
        });
        true
    }

    fn encoder(&self) -> MutexGuard<'_, ReportEncoder> {
        self.encoder.lock().expect("nothing panics while it holds the encoder")
    }

    fn encode(&self, report: NodeReport, record: &Record, now: Tick) -> ReportUpdate {
        let pause = calc_gauge_pause(report.members.len());
        self.encoder()
            .encode(report, now, pause, |member| awaits_positions(record.clusters.get(&member.cluster), member))
    }

    fn request(&self, report: NodeReport, leader: NodeId, record: &Record, now: Tick) -> Option<Request> {
        let sequence = report.sequence;
        let mut limit = self.peers.with_round_trips(SEND_TIMEOUT, 1, leader);
        let mut holds_next = false;
        let (path, body) = if record.has_format(FLEET) {
            let update = self.encode(report, record, now);
            if update.is_whole() {
                holds_next = record.is_excerpt();
                limit += WHOLE_TIMEOUT_PER_NODE * u32::try_from(record.nodes.len()).unwrap_or(0);
            }
            (UPDATE_PATH, serde_json::to_vec(&update))
        } else {
            let mut encoder = self.encoder();
            if sequence % RESEND_EVERY == RESEND_EVERY - 1 {
                encoder.restart();
            }
            ("/internal/report", serde_json::to_vec(&encoder.encode_for_older_build(report, now)))
        };
        let body = body.inspect_err(|error| tracing::error!(%error, "a report cannot be written")).ok()?;
        // Only now, because the encoder must have seen the inventories in this report.
        let to = PeerAddress::from(record.nodes.get(&leader)?);
        let may_stream = record.is_excerpt() && record.has_format(OPERATOR);
        Some(Request { to, path, body, sequence, limit, asks_for_lease: false, holds_next, may_stream })
    }

    fn stream(&self) -> MutexGuard<'_, Option<Arc<ReportStream>>> {
        self.stream.lock().expect("nothing panics while it holds the stream")
    }

    /// Returns `None` if the report may not have arrived. A heartbeat on a stream gets an empty answer.
    async fn post(&self, request: Request) -> Option<Answer> {
        self.stream().take_if(|stream| !request.may_stream || !stream.leads_to(request.to.node, &self.peers));
        let stream = self.stream().clone();
        let answer = match stream {
            Some(stream) => self.post_on(&stream, request).await.ok()?,
            None => Some(self.post_alone(request).await?),
        };
        if let Some(answer) = &answer {
            // A controller that reaches this node may still reach too few voters.
            self.reachability.note_controller_quorum(answer.no_quorum.clone());
            self.encoder().on_accepted(answer.sequence);
        }
        Some(answer.unwrap_or_default())
    }

    async fn post_on(&self, stream: &ReportStream, request: Request) -> Result<Option<Answer>, Unanswered> {
        let (Request { to, body, sequence, limit, asks_for_lease, .. }, sent) = (request, Tick::now());
        let answer = stream.send(&body, sequence, asks_for_lease, limit, &self.encoder).await?;
        if let Some(answer) = &answer {
            self.peers.round_trips().note(to.node, sent, Tick::now());
            if let Some(median) = answer.median_clock {
                self.peers.clock().note_median(median);
            }
        }
        Ok(answer)
    }

    /// Sends the report as a request of its own. If the controller accepts it, a worker's next reports go on a stream.
    async fn post_alone(&self, request: Request) -> Option<Answer> {
        let Request { to, path, body, sequence, limit, asks_for_lease, may_stream, .. } = request;
        let path = if asks_for_lease { format!("{path}?lease=true") } else { path.to_string() };
        let answer = self.peers.post_json(&to, Lane::Report, &path, body, limit).await;
        let answer = answer.inspect_err(|error| tracing::debug!(%error, "cannot report to the controller")).ok()?;
        let no_quorum = answer.headers().get(&NO_QUORUM).and_then(|why| why.to_str().ok()).map(str::to_string);
        if !answer.status().is_success() {
            self.reachability.note_controller_quorum(no_quorum);
            if answer.status() == StatusCode::CONFLICT {
                self.encoder().on_refused(sequence);
            }
            return None;
        }
        if may_stream {
            let again = self.again.clone();
            let on_end = async move {
                tokio::time::sleep(RETRY).await;
                again.notify_one();
            };
            self.stream().get_or_insert_with(|| Arc::new(ReportStream::open(&self.peers, to, on_end)));
        }
        Some(Answer { sequence, grant: serde_json::from_slice(answer.body()).ok(), no_quorum, median_clock: None })
    }

    async fn retry(&self) {
        tokio::time::sleep(RETRY).await;
        self.again.notify_one();
    }
}
