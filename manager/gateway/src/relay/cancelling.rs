//! Forwards a session's cancel request from within the session's own task. So the watch on commits needs no lock, and the request goes
//! to the backend that runs the session at that moment.

use crate::checks::commit_watch::{CommitWatch, Delivery};
use crate::connections::cancel::{Connecting, Delivering};
use crate::connections::signals::CancelReceipt;
use std::task::{Context, Poll, ready};

/// Further cancel requests that wait for this one to end. More add nothing.
const WAITING_MAX: usize = 8;

/// A cancel request on its way.
pub struct Cancelling {
    step: Step,
    /// Their cancel connections stay open until these are dropped.
    _receipts: Vec<CancelReceipt>,
    /// Requests that came later. This one may have reached Postgres too early for them.
    waiting: Vec<CancelReceipt>,
}

enum Step {
    Connecting(Connecting),
    Delivering(Delivering),
    Ended,
}

impl Cancelling {
    pub fn begin(connecting: Connecting, receipts: Vec<CancelReceipt>, watch: &mut CommitWatch) -> Self {
        watch.on_cancel_begins();
        Self { step: Step::Connecting(connecting), _receipts: receipts, waiting: Vec::new() }
    }

    pub fn add_waiting(&mut self, receipts: Vec<CancelReceipt>) {
        self.waiting.extend(receipts);
        self.waiting.truncate(WAITING_MAX);
    }

    /// Returns the requests that have waited, when this one has ended.
    pub fn poll(&mut self, context: &mut Context<'_>, watch: &mut CommitWatch) -> Poll<Vec<CancelReceipt>> {
        let delivery = loop {
            match &mut self.step {
                // Asked before the first byte leaves: from there on a success may be that of a cancelled wait.
                Step::Connecting(connecting) => match ready!(connecting.as_mut().poll(context)) {
                    Some(delivering) if watch.try_cancel_leaves() => self.step = Step::Delivering(delivering),
                    _ => break Delivery::NotSent,
                },
                Step::Delivering(delivering) => break ready!(delivering.as_mut().poll(context)),
                Step::Ended => return Poll::Ready(Vec::new()),
            }
        };
        self.step = Step::Ended;
        watch.on_cancel_ends(delivery);
        Poll::Ready(std::mem::take(&mut self.waiting))
    }
}

/// A client may cancel and disconnect at once. Its statement must still stop. The backend never reaches a safe point, so it serves no
/// other client. The cancel connections close at once, because their session has ended, and its member may be silent.
impl Drop for Cancelling {
    fn drop(&mut self) {
        let step = std::mem::replace(&mut self.step, Step::Ended);
        if matches!(step, Step::Ended) {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            let delivering = match step {
                Step::Connecting(connecting) => connecting.await,
                Step::Delivering(delivering) => Some(delivering),
                Step::Ended => None,
            };
            if let Some(delivering) = delivering {
                delivering.await;
            }
        });
    }
}
