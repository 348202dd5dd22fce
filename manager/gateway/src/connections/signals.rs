//! How other tasks reach a session: flags that wake it, and the cancel requests that wait for it.
//! The relay reads one atomic word per step. Locks are taken only to raise a flag or to go to sleep for the first time.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use tokio::sync::oneshot;

/// More cancel requests than this for one session add nothing, and are dropped.
const CANCELS_MAX: usize = 8;
/// The flag for cancel requests. The relay handles it, so it is no [`Signal`].
const CANCEL: u32 = 1 << 31;

/// A reason for a session to look up from its relay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
    /// The routes of its cluster have changed.
    Routes,
    /// The gateway stops.
    Stop,
    /// An operator ends the session.
    End,
    /// An operator lists the sessions.
    List,
    /// A time that the session asked for has come.
    Alarm,
}

/// A set of signals.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Raised(u32);

impl Raised {
    pub fn has(self, signal: Signal) -> bool {
        self.0 & (1 << signal as u32) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// Dropped when the cancel request has been dealt with. The client's cancel connection stays open until then.
pub type CancelReceipt = oneshot::Sender<()>;

/// One per session. Only the session's own task may wait on it.
#[derive(Debug, Default)]
pub struct Signals {
    flags: AtomicU32,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    session: Option<Waker>,
    cancels: Vec<CancelReceipt>,
}

impl Signals {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn raise(&self, signal: Signal) {
        self.raise_flag(1 << signal as u32);
    }

    fn raise_flag(&self, flag: u32) {
        self.flags.fetch_or(flag, Ordering::SeqCst);
        if let Some(session) = &self.waiting().session {
            session.wake_by_ref();
        }
    }

    /// Returns the raised signals and lowers them. The relay does not move until they are taken.
    pub fn take(&self) -> Raised {
        Raised(self.flags.fetch_and(CANCEL, Ordering::SeqCst) & !CANCEL)
    }

    /// Returns the raised signals and leaves them raised.
    pub fn peek(&self) -> Raised {
        Raised(self.flags.load(Ordering::SeqCst) & !CANCEL)
    }

    /// Returns when a signal is raised, and leaves it raised.
    #[cfg(test)]
    pub async fn raised(&self) {
        use std::task::Poll;
        std::future::poll_fn(|context| {
            self.register(context.waker());
            if self.peek().is_empty() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Makes every later signal wake this task.
    pub fn register(&self, waker: &Waker) {
        self.waiting().session = Some(waker.clone());
    }

    /// Asks the session to cancel its request. The result resolves when that is done. Dropping it withdraws a request that still waits.
    pub fn ask_cancel(&self) -> oneshot::Receiver<()> {
        let (receipt, done) = oneshot::channel();
        {
            let cancels = &mut self.waiting().cancels;
            cancels.retain(|receipt| !receipt.is_closed());
            if cancels.len() < CANCELS_MAX {
                cancels.push(receipt);
            }
        }
        self.raise_flag(CANCEL);
        done
    }

    pub fn has_cancel(&self) -> bool {
        self.flags.load(Ordering::SeqCst) & CANCEL != 0
    }

    /// The cancel requests that still wait.
    pub fn take_cancels(&self) -> Vec<CancelReceipt> {
        self.flags.fetch_and(!CANCEL, Ordering::SeqCst);
        let mut cancels = std::mem::take(&mut self.waiting().cancels);
        cancels.retain(|receipt| !receipt.is_closed());
        cancels
    }
}
