//! On a worker: sends reports as lines of one long request, on the connection that single reports use.
//!
//! The stream carries only accepted reports. After a refusal the next report is a request of its own, whose answer has the reason.

use crate::network::peers::{Lane, PeerAddress, Peers};
use crate::network::report_lines::{self, Answer, LineReader, WANTS_LEASE, WANTS_NOTHING, WANTS_RECEIPT};
use crate::tasks;
use bytes::Bytes;
use pgstead_types::report::update::ReportEncoder;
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
        Self { to: node, renewals, lines, state, reader }
    }

    /// After a line has healed, the stream's connection would wait out TCP's back-off.
    pub fn leads_to(&self, node: NodeId, peers: &Peers) -> bool {
        self.to == node && self.renewals == peers.renewals() && !lock(&self.state).has_ended
    }

    /// Returns `None` at once for a heartbeat that needs no answer.
    ///
    /// If the answer is late, the next reports build on this one, because they arrive behind it. Repeating its changes would keep a busy
    /// controller busy for good. Should the stream break first, the controller asks for a whole report.
    pub async fn send(
        &self,
        json: &[u8],
        sequence: u64,
        asks_for_lease: bool,
        limit: Duration,
        encoder: &Mutex<ReportEncoder>,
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
        let Ok(answer) = tokio::time::timeout(limit, answered).await else {
            encoder.lock().expect("nothing panics while it holds the encoder").on_accepted(sequence);
            return Err(Unanswered);
        };
        answer.map(Some).map_err(|_| Unanswered)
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

    #[tokio::test]
    async fn a_change_whose_answer_is_late_is_not_sent_again() {
        let (node, encoder, (lines, mut unsent)) = (NodeId::from_u128(1), Mutex::default(), mpsc::channel(1));
        let stream =
            ReportStream { to: node, renewals: 0, lines, state: Arc::default(), reader: tokio::spawn(async {}) };
        let send = async |sequence: u64, version: &str| {
            let report = serde_json::json!({
                "node": node, "session": 1, "sequence": sequence, "revision": 1, "members": [], "version": version,
            });
            let report = serde_json::from_value(report).unwrap();
            let update =
                ReportEncoder::encode(&mut encoder.lock().unwrap(), report, Tick::now(), Duration::ZERO, |_| false);
            let json = serde_json::to_vec(&update).unwrap();
            let _ = stream.send(&json, sequence, false, Duration::from_millis(1), &encoder).await;
            !is_heartbeat(&json)
        };
        assert!(send(1, "old").await);
        assert!(send(2, "new").await, "the queue is full, so this report is lost");
        unsent.recv().await.unwrap();
        assert!(send(3, "new").await, "a lost change is repeated");
        assert!(!send(4, "new").await, "the controller reads this report after the change");
    }
}
