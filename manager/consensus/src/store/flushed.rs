//! How far this node's own Raft log is on its disk.

use super::envelope::LogPosition;
use futures::channel::oneshot;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// All clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Flushed(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last: Option<LogPosition>,
    waiting: Vec<oneshot::Sender<()>>,
}

impl Flushed {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call it after the sync of the entries up to `last`.
    pub fn note(&self, last: LogPosition) {
        let mut state = self.state();
        state.last = Some(last);
        // Dropping a sender wakes its receiver.
        state.waiting.clear();
    }

    /// Returns once `entry` is on the disk. Entries of another term prove nothing, because they may have replaced it.
    pub async fn reach(&self, entry: LogPosition) {
        while let Some(next) = self.next_unless_at(entry) {
            next.await.ok();
        }
    }

    fn next_unless_at(&self, entry: LogPosition) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state();
        if state.last.is_some_and(|last| last.term == entry.term && last.index >= entry.index) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        state.waiting.retain(|waiting| !waiting.is_canceled());
        state.waiting.push(sender);
        Some(receiver)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn only_a_sync_in_the_entrys_own_term_counts() {
        let (flushed, at) = (Flushed::default(), |term, index| LogPosition { term, index });
        let mut reached = Box::pin(flushed.reach(at(2, 7)));
        for other in [at(1, 9), at(2, 6), at(3, 8)] {
            flushed.note(other);
            assert!(reached.as_mut().now_or_never().is_none(), "{other:?}");
        }
        flushed.note(at(2, 8));
        assert!(reached.now_or_never().is_some());
    }
}
