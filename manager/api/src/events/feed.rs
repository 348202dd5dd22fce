//! The task behind one stream: it follows a cursor, and sends events, beats and gaps to the stream's connection.
//! A stream holds no events of its own, only one page on its way. A slow reader falls behind, and is then served from the journal.

use super::filter::EventFilter;
use super::read::read_forward;
use crate::app::App;
use crate::backend::Backend;
use crate::caller::Caller;
use crate::origin::ClientLink;
use crate::problem::{Code, Problem};
use crate::view::{BeatView, EventPage, EventView, MissedView};
use crate::waiting::Slot;
use pgstead_types::record::Record;
use pgstead_types::{EventKind, Tick, WallTime};
use serde::Serialize;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Proxies close a connection that is silent for a minute. A client can give a node up after three missing beats.
const BEAT_EVERY: Duration = Duration::from_secs(5);
/// The events of one page: about 100 kB.
const PAGE_MAX: usize = 200;
/// With more waiting clients than this, their writes would take processor time from a change of leader.
pub(crate) const CROWD: usize = 20;
/// A crowd gets the events of a change of leader when the change is complete, or after this many pauses.
const HOLDS_MAX: usize = 5;
const HOLD: Duration = Duration::from_millis(100);

/// One message of a stream. A WebSocket sends it in this JSON form.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case", tag = "type", content = "data")]
pub(crate) enum Frame {
    Event(Box<EventView>),
    Beat(BeatView),
    Missed(MissedView),
    /// The last message, with the reason.
    End(Problem),
}

pub(crate) struct Feed {
    pub app: App,
    pub caller: Caller,
    /// The hash of the secret with which the stream was opened. A rotation changes it.
    pub secret_sha256: String,
    /// The client's address, unless the client is a node.
    pub address: Option<IpAddr>,
    pub filter: EventFilter,
    pub after: Option<u64>,
    pub slot: Slot,
    pub link: ClientLink,
}

/// Whether this node's copy of the record is current, as far as the node can tell.
pub(crate) fn has_quorum(backend: &dyn Backend) -> bool {
    backend.controller().is_some() && backend.raft().no_quorum.is_none()
}

/// Lets a change of leader finish before a crowd of readers is told of its steps. `next` is the first event that the reader lacks.
pub(crate) async fn let_failover_pass(backend: &dyn Backend, slot: &Slot, next: u64) {
    let mut was_changing = false;
    for _ in 0..HOLDS_MAX {
        let is_changing = slot.crowd() > CROWD && is_leader_changing(&backend.record(), next);
        // One more pause follows the confirmation, because the applications reconnect then.
        if !is_changing && !was_changing {
            return;
        }
        was_changing = is_changing;
        tokio::time::sleep(HOLD).await;
    }
}

fn is_leader_changing(record: &Record, next: u64) -> bool {
    let unread = record.events.iter().rev().take_while(|event| event.sequence >= next);
    let mut steps = unread.filter(|event| {
        matches!(event.kind, EventKind::EpochBegan | EventKind::LeaderChosen | EventKind::LeaderPromoted)
    });
    steps.any(|event| {
        event
            .cluster
            .and_then(|id| record.clusters.get(&id))
            .is_some_and(|held| held.check_active().is_ok() && !held.has_stable_roles())
    })
}

impl Feed {
    /// Starts the task. It ends when the receiver is dropped.
    pub(crate) fn start(self) -> mpsc::Receiver<Vec<Frame>> {
        let (sender, frames) = mpsc::channel(1);
        tokio::spawn(self.run(sender));
        frames
    }

    async fn run(mut self, sender: mpsc::Sender<Vec<Frame>>) {
        let (link, mut revision) = (self.link.clone(), self.app.watch_revision());
        let mut next_beat = Tick::now();
        loop {
            let frames = tokio::select! {
                biased;
                () = sender.closed() => return,
                () = link.stopped() => Err(stopping()),
                frames = self.next_frames(&mut revision, &mut next_beat) => frames,
            };
            let is_last = frames.is_err();
            match sender.send_timeout(frames.unwrap_or_else(|why| vec![Frame::End(why)]), link.stall_limit).await {
                Ok(()) if !is_last => {}
                // The server is blocked in a write, and so never sees the end of the body.
                Err(mpsc::error::SendTimeoutError::Timeout(_)) => return link.hang_up.notify_one(),
                _ => return,
            }
        }
    }

    fn next(&self) -> u64 {
        self.after.map_or(0, |after| after.saturating_add(1))
    }

    /// Waits until there is something to send. An error ends the stream.
    async fn next_frames(
        &mut self,
        revision: &mut watch::Receiver<u64>,
        next_beat: &mut Tick,
    ) -> Result<Vec<Frame>, Problem> {
        loop {
            // Mark before the record is read, so that no change falls between the two.
            revision.mark_unchanged();
            let (valid_for, next_event) = self.check_caller()?;
            if Tick::now() >= *next_beat {
                *next_beat = Tick::now() + BEAT_EVERY;
                let (quorum, cursor_ahead) = (has_quorum(&*self.app), self.next() > next_event);
                return Ok(vec![Frame::Beat(BeatView { after: self.after, quorum, cursor_ahead })]);
            }
            if self.next() < next_event {
                let before = self.after;
                let frames = self.read_page().await?;
                if !frames.is_empty() {
                    return Ok(frames);
                }
                if self.after != before {
                    continue;
                }
            }
            let pause = next_beat.since(Tick::now()).min(valid_for);
            if let Ok(Err(_)) = tokio::time::timeout(pause, revision.changed()).await {
                return Err(stopping());
            }
        }
    }

    async fn read_page(&mut self) -> Result<Vec<Frame>, Problem> {
        let_failover_pass(&*self.app, &self.slot, self.next()).await;
        let mut page = EventPage::new(self.after, None, PAGE_MAX);
        // Check before the read for the scope, and after it so that no event follows a revocation.
        self.check_caller()?;
        read_forward(&*self.app, &self.filter, &mut page).await?;
        self.check_caller()?;
        let view = page.view;
        let missed = self.after.zip(view.next_after).filter(|_| view.missed > 0);
        let missed = missed.map(|(after, before)| Frame::Missed(MissedView { missed: view.missed, after, before }));
        self.after = view.next_after;
        Ok(missed.into_iter().chain(view.events.into_iter().map(|event| Frame::Event(Box::new(event)))).collect())
    }

    /// Refuses a token or an address that is no longer valid, and takes over the token's present scope.
    /// Returns how long the token stays valid, and the number of the record's next event.
    fn check_caller(&mut self) -> Result<(Duration, u64), Problem> {
        let (record, now, name) = (self.app.record(), WallTime::now(), &self.caller.name);
        if let Some(address) = self.address.filter(|address| record.trust.lock_outs.denies(*address)) {
            return Err(Problem::new(Code::Forbidden, format!("{address} belonged to a node that was locked out")));
        }
        let tokens = record.access_tokens();
        let ended = |why: &str| Problem::new(Code::Unauthorized, format!("token {name} {why}; use a valid token"));
        let token = match tokens.by_id.get(&self.caller.token) {
            None => return Err(ended("was revoked")),
            Some(token) if token.secret_sha256 != self.secret_sha256 => return Err(ended("was rotated")),
            Some(token) if token.has_expired(now) => return Err(ended("has expired")),
            Some(token) => token,
        };
        self.filter.scope = self.caller.at(&record).scope;
        let valid_for = token.expires_at.map_or(Duration::MAX, |end| Duration::from_millis(end.0.abs_diff(now.0)));
        Ok((valid_for, record.next_event))
    }
}

fn stopping() -> Problem {
    Problem::new(Code::Stopping, "this node's daemon is stopping; resume with your cursor on another node")
}
