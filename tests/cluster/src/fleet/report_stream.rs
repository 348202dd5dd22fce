//! A simulated worker's stream of reports. Its lines and its rules for receipts are those of the real daemon.

use super::connection::Connection;
use anyhow::Context;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const PATH: &str = "/internal/updates";
const RECEIPT_EVERY: Duration = Duration::from_secs(4);
const UNSENT_MAX: usize = 32;

/// The stream ends when its last clone is dropped.
#[derive(Clone)]
pub(super) struct ReportStream {
    lines: mpsc::Sender<Bytes>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    receipt_asked_at: Tick,
    has_ended: bool,
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no simulated node panics while it holds a lock")
}

impl ReportStream {
    /// The caller runs the future, which reads the answers until the stream ends.
    pub fn open(mut connection: Connection) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let ((lines, mut unsent), state) = (mpsc::channel::<Bytes>(UNSENT_MAX), Arc::<Mutex<State>>::default());
        let next = move |context: &mut std::task::Context<'_>| {
            unsent.poll_recv(context).map(|line| line.map(|line| Ok::<_, !>(Frame::data(line))))
        };
        let (body, shared) = (StreamBody::new(futures::stream::poll_fn(next)).boxed_unsync(), state.clone());
        let reader = async move {
            if let Ok(answers) = connection.post_body(PATH, body).await {
                let _ = take_answers(answers, &shared).await;
            }
            *lock(&shared) = State { has_ended: true, ..State::default() };
        };
        (Self { lines, state }, reader)
    }

    pub fn has_ended(&self) -> bool {
        lock(&self.state).has_ended
    }

    /// Returns the future answer, unless the report is a heartbeat that needs none.
    pub fn send(&self, json: &[u8], sequence: u64) -> anyhow::Result<Option<oneshot::Receiver<()>>> {
        let (mut state, now) = (lock(&self.state), Tick::now());
        let is_heartbeat = json.iter().filter(|byte| **byte == b':').nth(1).is_none();
        let wants = if is_heartbeat && now.since(state.receipt_asked_at) < RECEIPT_EVERY {
            b'-'
        } else {
            state.receipt_asked_at = now;
            b'?'
        };
        self.lines.try_send([&[wants][..], json, &b"\n"[..]].concat().into()).ok().context("the stream is stuck")?;
        Ok((wants != b'-').then(|| {
            let (answer, answered) = oneshot::channel();
            state.waiting.insert(sequence, answer);
            answered
        }))
    }
}

async fn take_answers(answers: hyper::Response<hyper::body::Incoming>, state: &Mutex<State>) -> anyhow::Result<()> {
    anyhow::ensure!(answers.status().is_success(), "the controller takes no stream");
    let (mut body, mut unread) = (answers.into_body(), Vec::<u8>::new());
    while let Some(frame) = body.frame().await {
        unread.extend_from_slice(&frame?.into_data().unwrap_or_default());
        while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
            let answer: serde_json::Value = serde_json::from_slice(&unread[..end])?;
            unread.drain(..=end);
            let sequence = answer["sequence"].as_u64().context("an answer has no sequence number")?;
            let waiting = lock(state).waiting.remove(&sequence);
            if let Some(waiting) = waiting {
                let _ = waiting.send(());
            }
        }
    }
    Ok(())
}
