//! Lets the sessions that have left a leader log in at the next one before any new client. On a full server, a new client would otherwise
//! take the connection slot of an open session.

use tokio::sync::watch;

/// Clones share the counts.
#[derive(Clone, Default)]
pub struct Returns {
    sessions: watch::Sender<usize>,
    newcomers: watch::Sender<usize>,
}

/// Counts until it is dropped. Only a change from or to zero wakes the waiting tasks.
pub struct Counted(watch::Sender<usize>);

impl Counted {
    fn new(count: &watch::Sender<usize>) -> Self {
        count.send_if_modified(|count| {
            *count += 1;
            *count == 1
        });
        Self(count.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.send_if_modified(|count| {
            *count -= 1;
            *count == 0
        });
    }
}

impl Returns {
    /// Notes a session that has no backend, and needs one on the leader.
    pub fn note_session(&self) -> Counted {
        Counted::new(&self.sessions)
    }

    pub fn are_all_back(&self) -> bool {
        *self.sessions.borrow() == 0
    }

    /// For a new client. Its wait makes the idle sessions hurry.
    pub async fn until_all_back(&self) {
        let _waiting = Counted::new(&self.newcomers);
        let _ = self.sessions.subscribe().wait_for(|count| *count == 0).await;
    }

    pub async fn until_awaited(&self) {
        let _ = self.newcomers.subscribe().wait_for(|count| *count > 0).await;
    }
}
