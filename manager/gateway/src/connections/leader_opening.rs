//! A leader that has just been published lets clients in a moment later. Until it does, one connection of this gateway at a
//! time finds out; if all that wait did, their TLS handshakes would take the time that the leader needs to open.

use pgstead_types::Tick;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

/// The longest wait for the connection that probes a new leader. That connection may be stuck for an unrelated reason.
const PATIENCE: Duration = Duration::from_millis(250);
/// The leader's node learns of the confirmation together with the gateways, signals its postmaster some 10 ms later, and the reload takes
/// as long again. A connection before the signal is refused after its handshake, which delays the signal and the next attempt. One during
/// the reload waits in the postmaster's queue.
const HEAD_START: Duration = Duration::from_millis(20);

/// Tracks whether the leader of one epoch has begun to accept clients.
pub struct Opening {
    published: Tick,
    open: watch::Sender<bool>,
    first: Arc<Mutex<()>>,
}

impl Default for Opening {
    fn default() -> Self {
        Self { published: Tick::now(), open: watch::Sender::default(), first: Arc::default() }
    }
}

/// The right to probe a new leader. Other connections wait until it is dropped, including between two attempts.
pub struct GoesFirst {
    _turn: OwnedMutexGuard<()>,
}

impl Opening {
    /// Waits until this connection may try the leader. Returns `Some` if it is the probing connection, and `None` if the leader is known to
    /// be open or the probe takes too long.
    pub async fn turn(&self) -> Option<GoesFirst> {
        let mut open = self.open.subscribe();
        let early = (self.published + HEAD_START).since(Tick::now());
        if !early.is_zero() {
            tokio::time::sleep(early).await;
        }
        tokio::select! {
            biased;
            _ = open.wait_for(|open| *open) => None,
            turn = self.first.clone().lock_owned() => Some(GoesFirst { _turn: turn }),
            () = tokio::time::sleep(PATIENCE) => None,
        }
    }

    /// Records that the leader has accepted a client.
    pub fn note_open(&self) {
        self.open.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_goes_first_and_the_others_follow_once_it_was_let_in() {
        let opening = Opening::default();
        let first = opening.turn().await.expect("nobody has tried yet");
        let other = opening.turn();
        tokio::pin!(other);
        assert!(tokio::time::timeout(Duration::ZERO, other.as_mut()).await.is_err(), "it waits");
        opening.note_open();
        assert!(other.await.is_none(), "it need not find out, nor wait for the first to be done");
        drop(first);
        assert!(opening.turn().await.is_none(), "nobody waits any more");
    }

    #[tokio::test]
    async fn the_leader_gets_a_head_start() {
        let opening = Opening::default();
        assert!(opening.turn().await.is_some() && Tick::now().since(opening.published) >= HEAD_START);
    }

    #[tokio::test]
    async fn the_next_one_takes_over_where_the_first_gave_up() {
        let opening = Opening::default();
        drop(opening.turn().await.expect("nobody has tried yet"));
        assert!(opening.turn().await.is_some());
    }

    #[tokio::test]
    async fn one_that_is_stuck_holds_nobody_up() {
        let opening = Opening::default();
        let _stuck = opening.turn().await.expect("nobody has tried yet");
        assert!(opening.turn().await.is_none());
    }
}
