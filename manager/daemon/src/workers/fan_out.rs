//! On a keeper: streams the record's changes to the workers that have subscribed.
//!
//! A change of a worker's own clusters goes out at once. Other changes go to all workers in a broadcast, at the times of `broadcast_pace`.

use super::broadcast_pace::{Pace, calc_pause};
use super::catch_up::{CatchUps, common_frame, json};
use crate::network::json_body::Json;
use crate::network::peers::PeerAddress;
use crate::network::report_lines::body_of;
use crate::tasks;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::excerpt::{ControllerSeen, Feed, FrameKind, Subscriber, Subscription, frame};
use pgstead_types::{NodeId, Tick};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// The response header with [`Consensus::released_at`] as JSON.
pub(super) const RELEASED_AT: HeaderName = HeaderName::from_static("pgstead-released-at");

/// A stream with more unsent messages ends. Its worker subscribes again, and gets their sum.
const QUEUE_MAX: usize = 256;
const WAITING_MAX: usize = 2048;
/// The open streams wait while the own parts of this many new workers are encoded.
const ADMITTED_MAX: usize = 128;
const HEARD_WITHIN: Duration = Duration::from_millis(1500);

/// The answer of a node that does not stream.
#[derive(Serialize, Deserialize)]
pub(super) struct Declined {
    pub why: String,
    /// For a worker that was away while all its keepers were replaced.
    pub keepers: Vec<PeerAddress>,
}

struct Waiting {
    node: NodeId,
    asked: Subscription,
    queue: mpsc::Sender<Bytes>,
}

/// The handle of the task that writes all streams.
#[derive(Clone)]
pub struct FanOut {
    consensus: Consensus<TokioRuntime>,
    waiting: mpsc::Sender<Waiting>,
}

impl FanOut {
    pub fn start(consensus: &Consensus<TokioRuntime>, mut stop: watch::Receiver<bool>) -> Self {
        let (waiting, arrivals) = mpsc::channel(WAITING_MAX);
        let running = run(consensus.clone(), arrivals);
        tasks::spawn(async move {
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => {}
                _ = running => {}
            }
        });
        Self { consensus: consensus.clone(), waiting }
    }

    /// Answers the subscription of `node`, which has proved its key.
    pub fn serve(&self, node: NodeId, asked: Subscription) -> Response {
        let (released_at, record) = (self.consensus.released_at(node), self.consensus.record());
        let (queue, messages) = mpsc::channel(QUEUE_MAX);
        let why = if !is_keeper(&self.consensus) {
            "it does not keep the full record"
        } else if asked.recovery != self.consensus.recovery() {
            "it belongs to another recovery of the record; see `pgstead node recover-quorum --join`"
        } else if asked.revision > record.revision || !record.nodes.contains_key(&node) {
            "its record is older than this node's"
        } else if asked.held.is_none() && released_at.is_none() {
            "this node belongs to the Raft group"
        } else if asked.revision == 0 && !hears_controller(&self.consensus) {
            // A node that has lost its excerpt may have acted on a newer record than this one.
            "it hears no controller"
        } else if self.waiting.try_send(Waiting { node, asked, queue }).is_err() {
            "too many workers are subscribing"
        } else {
            let mut answer = Response::new(body_of(messages));
            answer
                .headers_mut()
                .extend(released_at.and_then(|at| HeaderValue::try_from(json(&at)).ok()).map(|at| (RELEASED_AT, at)));
            return answer;
        };
        let keepers = record.keeper_nodes().map(PeerAddress::from).collect();
        (StatusCode::CONFLICT, Json(Declined { why: why.into(), keepers })).into_response()
    }
}

fn is_keeper(consensus: &Consensus<TokioRuntime>) -> bool {
    let record = consensus.record();
    !record.is_excerpt() && record.is_keeper(consensus.node())
}

/// Whether this node is the controller and has a quorum, or has just heard from the controller.
pub(super) fn hears_controller(consensus: &Consensus<TokioRuntime>) -> bool {
    let is_recent = |ago: Option<Duration>| ago.is_some_and(|ago| ago < HEARD_WITHIN);
    if !consensus.leadership().am_leader {
        return is_recent(consensus.leader_heard_ago());
    }
    let silent =
        consensus.peers().into_iter().filter(|(_, peer)| !is_recent(peer.heard_ago)).map(|(node, _)| node).collect();
    consensus.membership().has_quorum_without(&silent)
}

/// Returns when Raft has stopped. It sets no timer while there is no stream.
async fn run(consensus: Consensus<TokioRuntime>, mut arrivals: mpsc::Receiver<Waiting>) -> Option<()> {
    let (mut records, mut leadership) = (consensus.watch_record(), consensus.watch_leadership());
    let (mut held, mut waiting) = (None::<Streams>, Vec::new());
    let (mut led, mut elected_at) = (leadership.get(), None);
    loop {
        // A busy record must not keep new workers waiting. They are taken first, so that the record is at least as new as theirs.
        waiting.extend(std::iter::from_fn(|| arrivals.try_recv().ok()).take(ADMITTED_MAX));
        let (record, leads, now) = (records.get(), leadership.get(), Tick::now());
        let is_elected = std::mem::replace(&mut led, leads) != leads && leads.leader.is_some();
        elected_at = if is_elected { Some(now) } else { elected_at };
        let is_needed =
            record.has_workers() || !waiting.is_empty() || held.as_ref().is_some_and(|held| !held.open.is_empty());
        let mut due = None;
        if is_needed && !record.is_excerpt() && record.is_keeper(consensus.node()) {
            let mut streams = held.take().unwrap_or_else(|| Streams::new(Feed::new(record.clone()), now));
            let touched = streams.feed.advance(&record);
            // The record that locks a node out ends its stream, so no later secret reaches it.
            if streams.removed != record.removed_nodes.len() {
                streams.open.retain(|node, _| !record.removed_nodes.contains(node));
                streams.removed = record.removed_nodes.len();
            }
            if streams.open.is_empty() {
                streams.feed.note_broadcast();
            }
            streams.pace.on_record(record.revision, streams.feed.has_new_leader(), now);
            if !streams.open.is_empty() || !waiting.is_empty() {
                let is_heard = leads.leader.is_some()
                    && (elected_at.is_some_and(|at| now.since(at) < HEARD_WITHIN) || hears_controller(&consensus));
                let seen = ControllerSeen {
                    node: leads.leader,
                    term: leads.term,
                    is_heard,
                    voters: consensus.membership().voters,
                };
                let mark = frame(FrameKind::Mark, &json(&streams.feed.mark(seen)));
                if is_elected || now >= streams.broadcast_due() {
                    streams.broadcast(&touched, &mark, now);
                } else {
                    streams.send_own(&touched, &mark);
                }
                if !waiting.is_empty() {
                    let new = std::mem::take(&mut waiting);
                    // Encoding the whole common part would hold up Raft's tasks.
                    streams = tasks::spawn_blocking(move || streams.admit(new, &mark)).await.ok()?;
                }
                due = Some(streams.broadcast_due());
            }
            // Under load, one round takes several entries.
            let rest = streams.pause() / 50;
            held = Some(streams);
            if rest >= Duration::from_millis(1) {
                tokio::time::sleep(rest).await;
            }
        } else {
            held = None;
            waiting.clear();
        }
        drop(record);
        tokio::select! {
            changed = records.changed() => drop(changed.ok()?),
            changed = leadership.changed() => changed.map(drop).ok()?,
            count = arrivals.recv_many(&mut waiting, 1) => if count == 0 { return None },
            () = tokio::time::sleep(due.unwrap_or(now).since(Tick::now())), if due.is_some() => {}
        }
    }
}

struct Streams {
    feed: Feed,
    open: BTreeMap<NodeId, (Subscriber, mpsc::Sender<Bytes>)>,
    catch_ups: CatchUps,
    /// The number of removed nodes whose streams are closed.
    removed: usize,
    pace: Pace,
}

impl Streams {
    fn new(feed: Feed, now: Tick) -> Self {
        Self {
            pace: Pace::new(feed.record().revision, now),
            feed,
            open: BTreeMap::new(),
            catch_ups: CatchUps::default(),
            removed: 0,
        }
    }

    fn pause(&self) -> Duration {
        calc_pause(self.open.len())
    }

    fn broadcast_due(&self) -> Tick {
        self.pace.calc_due(self.pause())
    }

    /// Updates the workers whose own part has changed.
    fn send_own(&mut self, touched: &BTreeSet<NodeId>, mark: &[u8]) {
        let mut common = None;
        for node in touched {
            let Some((subscriber, queue)) = self.open.get_mut(node) else { continue };
            let Some(own) = self.feed.own_news(subscriber) else { continue };
            let common = common.get_or_insert_with(|| self.feed.pending().map(common_frame).unwrap_or_default());
            if queue.try_send([&common[..], &frame(FrameKind::Own, &json(&own)), mark].concat().into()).is_err() {
                self.open.remove(node);
            }
        }
    }

    fn broadcast(&mut self, touched: &BTreeSet<NodeId>, mark: &[u8], now: Tick) {
        let shared = Bytes::from([&self.feed.pending().map(common_frame).unwrap_or_default()[..], mark].concat());
        self.open.retain(|node, (subscriber, queue)| {
            let message = match touched.contains(node).then(|| self.feed.own_news(subscriber)).flatten() {
                Some(own) => [&frame(FrameKind::Own, &json(&own))[..], &shared[..]].concat().into(),
                None => shared.clone(),
            };
            queue.try_send(message).is_ok()
        });
        self.feed.note_broadcast();
        let pause = self.pause();
        self.pace.on_broadcast(self.feed.record().revision, pause, now);
    }

    fn admit(mut self, waiting: Vec<Waiting>, mark: &[u8]) -> Self {
        for Waiting { node, asked, queue } in waiting {
            if queue.is_closed() || self.feed.record().removed_nodes.contains(&node) {
                continue;
            }
            let since = asked.held.as_ref().map(|_| asked.revision);
            let common = self.catch_ups.frames(&self.feed, since);
            let (subscriber, own) = self.feed.subscribe(node, &asked);
            let rest = Bytes::from([&frame(FrameKind::Own, &json(&own))[..], mark].concat());
            if common.into_iter().chain([rest]).all(|message| queue.try_send(message).is_ok()) {
                self.open.insert(node, (subscriber, queue));
            }
        }
        self
    }
}
