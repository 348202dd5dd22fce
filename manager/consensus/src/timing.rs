//! Raft's times, and how they become openraft's. openraft has one setting for both the interval of heartbeats and their time limit.
//! It gets the time limit here, and [`pace_heartbeats`] supplies the interval.

use crate::leadership::{Leadership, Watched};
use crate::store::state_machine::StateMachine;
use crate::type_config::TypeConfig;
use openraft::{AsyncRuntime, Instant, Raft};
use std::time::Duration;

/// The elections must be several times longer than the heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// Between two heartbeats.
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// The longest round trip between two nodes. Zero if every answer comes well within `heartbeat`.
    pub round_trip_max: Duration,
}

impl Default for Timing {
    /// A dead leader is replaced about a second and a half after its last heartbeat.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(900),
            round_trip_max: Duration::from_millis(200),
        }
    }
}

impl Timing {
    /// The timeout for the answer to a heartbeat or a vote request. openraft needs it below the election timeout.
    pub(crate) fn answer_limit(&self) -> Duration {
        (self.round_trip_max * 3 / 2).min(self.election_min * 3 / 4)
    }

    /// The timeout for a batch of entries, which TCP's slow start spreads over several round trips.
    pub(crate) fn append_limit(&self) -> Duration {
        self.election_min + 6 * self.round_trip_max
    }

    /// The timeout for a snapshot of the whole record, which may be a few megabytes on a slow line.
    pub(crate) fn snapshot_limit(&self) -> Duration {
        10 * self.election_max + 60 * self.round_trip_max
    }

    /// An answer may come after the next heartbeat is due.
    pub(crate) fn allows_for_distance(&self) -> bool {
        self.answer_limit() > self.heartbeat
    }

    pub(crate) fn openraft_heartbeat_interval(&self) -> Duration {
        self.answer_limit().max(self.heartbeat)
    }

    /// openraft looks at its election timer every 13/64 of its heartbeat interval. A longer interval makes that look later, so the
    /// timer starts earlier by the difference, and elections are as fast on average as without distance.
    pub(crate) fn openraft_election_min(&self) -> Duration {
        self.election_min.saturating_sub((self.openraft_heartbeat_interval() - self.heartbeat) * 13 / 64)
    }
}

/// Triggers a heartbeat at every `interval` while this node leads. Ends when the node stops.
///
/// openraft's ticks then serve only to start elections, and they are most of an idle node's wake-ups. So they are off while no election
/// can be due: on a leader, and for the shortest election timeout after the last message from a leader.
pub(crate) async fn pace_heartbeats<R: AsyncRuntime>(
    raft: Raft<TypeConfig<R>, StateMachine<R>>,
    mut leadership: Watched<R, Leadership>,
    interval: Duration,
) {
    let election_min = Duration::from_millis(raft.config().election_timeout_min);
    loop {
        if leadership.get().am_leader {
            raft.runtime_config().tick(false);
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
            R::sleep(interval).await;
            continue;
        }
        let Ok(heard_at) = raft.with_raft_state(|state| state.vote_last_modified()).await else { return };
        let heard_at = heard_at.filter(|_| leadership.get().leader.is_some());
        let calm = heard_at.map(|at| election_min.saturating_sub(at.elapsed())).filter(|left| *left >= interval);
        raft.runtime_config().tick(calm.is_none());
        let leads = leadership.wait_until(|now| now.am_leader);
        if let Ok(Err(_)) = R::timeout(calm.unwrap_or(election_min), leads).await {
            return;
        }
    }
}
