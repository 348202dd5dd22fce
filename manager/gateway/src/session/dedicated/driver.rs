//! What the driver remembers of a session between two decisions.

use crate::backend::Backend;
use crate::relay::Until;
use crate::replicas::Counted;
use crate::routing_table::{Access, Cluster};
use crate::session::client::Login;
use crate::session::decision::Work;
use crate::session::ending::Loss;
use crate::state::{SessionState, Tracker};
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::{Epoch, Tick};
use std::sync::Arc;
use std::time::Duration;

/// The pause between two attempts to return from the leader to a standby. An attempt can delay a request by 100 ms.
const RETURN_PAUSE_FIRST: Duration = Duration::from_secs(1);
const RETURN_PAUSE_MAX: Duration = Duration::from_secs(30);

/// When the driver hands the session back to its caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leave {
    Never,
    /// After a transaction that may have changed the session's state. A pool then checks whether the session is still pinned.
    WhenChanged,
}

/// The result of a probe. It is void once the relay has forwarded another message.
pub struct Probed {
    pub forwarded: u64,
    /// `None` if the probe failed.
    pub state: Option<SessionState>,
    /// The routes at the probe.
    pub cluster: Arc<Cluster>,
}

impl Probed {
    pub fn obstacles(&self) -> &[Obstacle] {
        self.state.as_ref().map_or(&[Obstacle::UnknownState][..], |state| &state.obstacles[..])
    }
}

pub struct Driver<'a> {
    pub tracker: &'a mut Tracker,
    pub access: Access,
    leave: Leave,
    /// A probe or a move has happened, which the tracker no longer shows.
    pub has_changed: bool,
    pub probed: Option<Box<Probed>>,
    /// The backend has had a probe. The first one fills its caches, and costs several times as much as the next.
    pub is_warm: bool,
    /// The last probe has only taken a step in reading the catalog.
    pub awaits_catalog: bool,
    /// How the backend has ended, with its last message.
    pub lost: Option<(Loss, Option<Vec<u8>>)>,
    /// The session has made or seen no commit that this epoch lacks.
    pub epoch: Epoch,
    /// The relay's count of messages, and when the driver first saw that count.
    pub quiet_since: (u64, Tick),
    /// The reserved time for the probe of this idle session.
    pub probe_turn: Option<Tick>,
    /// The step of a planned change in which a probe has found an obstacle. That step does not wait for the session.
    pub blocked_in: Option<u64>,
    /// The step in which the session has given up its idle backend early. It does so only once in a step.
    pub released_in: Option<u64>,
    /// The session must stay read-only on the leader, and returns to a standby when it can.
    pub is_read_only: bool,
    /// A standby has served the session, so its client relies on writes to fail.
    pub was_on_standby: bool,
    pub return_at: Tick,
    pub return_pause: Duration,
    /// The number of standbys in the routes that the driver saw last.
    pub standbys: usize,
    /// The attempts that are left to move to a standby that the routes have gained.
    pub spread_attempts: u8,
    pub counted: Counted,
}

impl<'a> Driver<'a> {
    pub fn new(
        login: &Login,
        cluster: &Cluster,
        backend: &Backend,
        tracker: &'a mut Tracker,
        access: Access,
        leave: Leave,
    ) -> Self {
        let now = Tick::now();
        let refuses_writes = backend.parameters.get("default_transaction_read_only") == Some(b"on".as_slice());
        Self {
            tracker,
            access,
            leave,
            has_changed: false,
            probed: None,
            is_warm: false,
            awaits_catalog: false,
            lost: None,
            epoch: backend.epoch,
            quiet_since: (0, now),
            probe_turn: None,
            blocked_in: None,
            released_in: None,
            is_read_only: access == Access::ReadOnly && (backend.target.leads.is_none() || refuses_writes),
            was_on_standby: backend.target.leads.is_none(),
            return_at: now + RETURN_PAUSE_FIRST,
            return_pause: RETURN_PAUSE_FIRST,
            standbys: cluster.route.replicas.len(),
            spread_attempts: 0,
            counted: login.shared.replicas.count(cluster, &backend.target),
        }
    }

    pub fn is_pooled(&self) -> bool {
        self.leave == Leave::WhenChanged
    }

    pub fn may_leave(&self) -> bool {
        self.is_pooled() && (self.has_changed || self.tracker.may_have_changed())
    }

    /// A pooled session halts after each transaction, because that transaction may have removed its pin.
    pub fn widen(&self, until: Until, work: Work) -> Until {
        if self.is_pooled() && work != Work::Idle { Until::SafePoint } else { until }
    }

    /// Sets the time of the next attempt to return to a standby. The pause doubles with each attempt.
    pub fn put_off_return(&mut self, now: Tick) {
        self.return_at = now + self.return_pause;
        self.return_pause = (self.return_pause * 2).min(RETURN_PAUSE_MAX);
    }

    pub fn reset_return_pause(&mut self) {
        self.return_pause = RETURN_PAUSE_FIRST;
    }
}
