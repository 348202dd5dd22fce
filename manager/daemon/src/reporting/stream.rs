//! On a worker: sends reports as lines of one long request, on the connection that single reports use.
//!
//! The stream carries only accepted reports. After a refusal the next report is a request of its own, whose answer has the reason.

use crate::network::peers::{Lane, PeerAddress, Peers};
use crate::network::report_lines::{self, Answer, LineReader, WANTS_LEASE, WANTS_NOTHING, WANTS_RECEIPT};
use crate::tasks;
use bytes::Bytes;
use pgstead_types::{NodeId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// A report asks for a receipt at least this often. Receipts measure the round trip, and bring the median clock before it is stale.
const RECEIPT_EVERY: Duration = Duration::from_secs(4);
/// With this many unsent lines, a report fails and is made again.
const UNSENT_MAX: usize = 32;

pub(super) struct ReportStream {
    to: NodeId,
    peers: Peers,
    /// [`Peers::renewals`] when the stream began.
    renewals: u64,
    lines: mpsc::Sender<Bytes>,
    state: Arc<Mutex<State>>,
    reader: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
    receipt_asked_at: Tick,
    has_ended: bool,
}

/// The report may not have arrived.
pub(super) struct Unanswered;

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("nothing panics while it holds the stream's state")
}

/// Whether a message has nothing but its head, which is a list of numbers. A wrong answer only repeats a part of the report.
fn is_heartbeat(json: &[u8]) -> bool {
    json.iter().filter(|byte| **byte == b':').nth(1).is_none()
}

impl ReportStream {
    /// Takes reports at once. `on_end` runs when the controller or the connection has ended the stream.
    pub fn open(peers: &Peers, to: PeerAddress, on_end: impl Future<Output = ()> + Send + 'static) -> Self {
        let ((lines, unsent), state) = (mpsc::channel(UNSENT_MAX), Arc::<Mutex<State>>::default());
        let (node, renewals, caller, shared) = (to.node, peers.renewals(), peers.clone(), state.clone());
        let reader = tasks::spawn(async move {
            match caller.post_stream(&to, Lane::Report, report_lines::PATH, report_lines::body_of(unsent)).await {
                Ok(answers) => take_answers(LineReader::new(answers), &shared).await,
                Err(error) => tracing::debug!(%error, "cannot stream reports to the controller"),
            }
            *lock(&shared) = State { has_ended: true, ..State::default() };
            on_end.await;
        });
        Self { to: node, peers: peers.clone(), renewals, lines, state, reader }
    }

    /// After a line has healed, the stream's connection would wait out TCP's back-off.
    pub fn leads_to(&self, node: NodeId) -> bool {
        self.to == node && self.renewals == self.peers.renewals() && !lock(&self.state).has_ended
    }

    /// Returns `None` at once for a heartbeat that needs no answer.
    pub async fn send(
        &self,
        json: &[u8],
        sequence: u64,
        asks_for_lease: bool,
        limit: Duration,
    ) -> Result<Option<Answer>, Unanswered> {
        let (sent, (answer, answered)) = (Tick::now(), oneshot::channel());
        let wants = {
            let mut state = lock(&self.state);
            if state.has_ended {
                return Err(Unanswered);
            }
            let wants = if asks_for_lease {
                WANTS_LEASE
            } else if is_heartbeat(json) && sent.since(state.receipt_asked_at) < RECEIPT_EVERY {
                WANTS_NOTHING
            } else {
                state.receipt_asked_at = sent;
                WANTS_RECEIPT
            };
            state.waiting.retain(|_, waiting| !waiting.is_closed());
            state.waiting.insert(sequence, answer);
            wants
        };
        self.lines.try_send([&[wants][..], json, &b"\n"[..]].concat().into()).map_err(|_| Unanswered)?;
        if wants == WANTS_NOTHING {
            return Ok(None);
        }
        let Ok(Ok(answer)) = tokio::time::timeout(limit, answered).await else { return Err(Unanswered) };
        self.peers.round_trips().note(self.to, sent, Tick::now());
        if let Some(median) = answer.median_clock {
            self.peers.clock().note_median(median);
        }
        Ok(Some(answer))
    }
}

async fn take_answers(mut lines: LineReader, state: &Mutex<State>) {
    while let Some(line) = lines.read().await {
        let Ok(answer) = serde_json::from_slice::<Answer>(&line) else { return };
        let waiting = lock(state).waiting.remove(&answer.sequence);
        if let Some(waiting) = waiting {
            let _ = waiting.send(answer);
        }
    }
}

impl Drop for ReportStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::report::update::ReportUpdate;

    #[test]
    fn only_a_message_without_any_part_is_a_heartbeat() {
        let heartbeat = serde_json::to_string(&ReportUpdate::default()).unwrap();
        assert!(is_heartbeat(heartbeat.as_bytes()), "{heartbeat}");
        let with_gauges = heartbeat.replace('}', r#","gauges":[[0,[1]]]}"#);
        assert_ne!(serde_json::from_str::<ReportUpdate>(&with_gauges).unwrap(), ReportUpdate::default());
        assert!(!is_heartbeat(with_gauges.as_bytes()));
    }
}
