//! Decides what a session with its own backend does next. It does no IO and reads no clock.
//! A session leaves its backend only at a safe point, and only with a probe that no forwarded message has voided.

use super::ending::Loss;
use crate::relay::Until;
use pgstead_types::Epoch;
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::routes::sessions::{Continuity, LeaderPhase};
use std::time::Duration;

/// A planned change does not hold all other clients for a transaction of this age.
pub const LONG_TRANSACTION: Duration = Duration::from_millis(250);

/// Whether the gateway may give this session another backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keeping {
    /// The routes have no continuity, as with an older daemon.
    Off,
    Barred(Obstacle),
    On,
}

/// The state of the session's member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Member {
    Serves,
    /// It serves, but lacks data that the held request needs.
    Stale,
    /// The routes no longer list it for this session.
    Dropped,
    /// The backend has ended.
    Lost(Loss),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// With the phase of a planned change, and whether the routes name a later epoch.
    Leader {
        phase: Option<LeaderPhase>,
        is_superseded: bool,
    },
    Standby {
        is_leaving: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// A request is unanswered, a transaction is open, or a cancel is under way.
    Busy,
    /// A slow probe is still running.
    Probing,
    /// At a safe point, without a request.
    Idle,
    /// At a safe point. The client's next request has arrived, and nothing of it is sent.
    Requested,
}

/// The result of the last probe, if no message has been forwarded since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probe {
    None,
    Blocked(Obstacle),
    Movable { listens: bool, has_weak_commits: bool },
}

#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub keeping: Keeping,
    pub member: Member,
    pub role: Role,
    pub work: Work,
    pub probe: Probe,
    /// The session has been quiet for a while, or a list has asked for a probe.
    pub wants_probe: bool,
    /// The next probe may only take another step in reading the catalog.
    pub awaits_catalog: bool,
    /// The session came to the leader from a standby, and a standby may serve it again. Or a new standby may be emptier than its own.
    pub may_return: bool,
    /// The session is one of many, and has long been idle. Their backends would make the leader's shutdown slow.
    pub may_release: bool,
    /// A rate limit, a freshness check or a pool must see every transaction.
    pub is_checked: bool,
    pub is_stopping: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Let a held request start, and relay.
    Relay(Until),
    /// Hold the next request until a signal.
    Hold,
    Probe,
    /// Wait for the end of a slow probe.
    Settle,
    /// Give up the backend, and attach to another one.
    Move,
    /// Try a standby, and keep the backend if none serves.
    Return,
    /// End with the gateway's error.
    End(Option<Obstacle>),
    /// End as the member has ended the backend.
    PassOn,
}

pub fn decide(facts: &Facts) -> Next {
    let is_leaving = facts.role == Role::Standby { is_leaving: true };
    match facts.member {
        Member::Serves => decide_on_serving(facts),
        // The change waits for this transaction, although the routes have dropped the standby already.
        Member::Dropped if is_leaving && facts.work == Work::Busy && facts.keeping == Keeping::On => {
            Next::Relay(Until::SafePoint)
        }
        Member::Lost(loss) if facts.keeping == Keeping::Off || !is_hidden(loss, facts.role) => Next::PassOn,
        Member::Stale | Member::Dropped | Member::Lost(_) => decide_departure(facts),
    }
}

/// Outside a planned stop, a terminated backend must end its session, or `pg_terminate_backend` would end no session.
pub fn is_hidden(loss: Loss, role: Role) -> bool {
    match (loss, role) {
        (Loss::Died, _) => true,
        (Loss::Terminated, Role::Leader { phase, .. }) => {
            matches!(phase, Some(LeaderPhase::Parking | LeaderPhase::Draining))
        }
        (Loss::Terminated, Role::Standby { is_leaving }) => is_leaving,
        (Loss::Expelled, _) => false,
    }
}

fn decide_on_serving(facts: &Facts) -> Next {
    let Facts { work, probe, .. } = *facts;
    let as_usual = Next::Relay(match (facts.is_stopping, facts.is_checked) {
        (true, true) => Until::SafePoint,
        (true, false) => Until::Drained,
        (false, true) => Until::NextRequest,
        (false, false) => Until::Signal,
    });
    if work == Work::Probing {
        return Next::Settle;
    }
    if facts.keeping != Keeping::On {
        return as_usual;
    }
    let (phase, is_leaving) = match facts.role {
        Role::Leader { phase, .. } => (phase, false),
        Role::Standby { is_leaving } => (None, is_leaving),
    };
    // A listener's own request waits too, because its commit would end the listeners that attach later.
    let holds = matches!(phase, Some(LeaderPhase::Parking | LeaderPhase::ListenersFirst));
    let needs_probe = holds || is_leaving || facts.may_return || facts.wants_probe;
    match (work, probe) {
        (Work::Busy, _) if needs_probe => Next::Relay(Until::SafePoint),
        (Work::Busy, _) => as_usual,
        (Work::Requested, Probe::None) if needs_probe && facts.awaits_catalog && !holds => {
            Next::Relay(Until::SafePoint)
        }
        (_, Probe::None) if needs_probe => Next::Probe,
        (_, Probe::None) => as_usual,
        _ if holds => Next::Hold,
        (_, Probe::Movable { listens: false, .. }) if is_leaving => Next::Move,
        (_, Probe::Movable { listens: false, .. }) if facts.may_return => Next::Return,
        (Work::Idle, Probe::Movable { listens: false, has_weak_commits: false })
            if facts.may_release && phase == Some(LeaderPhase::Announced) =>
        {
            Next::Move
        }
        // The next transaction may remove the obstacle.
        (Work::Requested, _) if is_leaving => Next::Relay(Until::SafePoint),
        (Work::Requested, _) => as_usual,
        // The session must notice the request that voids its probe, so that it is probed again later.
        _ => Next::Relay(Until::NextRequest),
    }
}

fn decide_departure(facts: &Facts) -> Next {
    let end = |obstacle| Next::End(Some(obstacle));
    // A deposed leader is not asked, because its answer cannot be trusted.
    let may_ask = matches!((facts.member, facts.role), (Member::Stale, _) | (Member::Dropped, Role::Standby { .. }));
    match (facts.keeping, facts.work, facts.probe) {
        (Keeping::Off, ..) => Next::End(None),
        (Keeping::Barred(obstacle), ..) => end(obstacle),
        (_, Work::Busy, _) => end(Obstacle::OpenTransaction),
        (_, Work::Probing, _) => end(Obstacle::UnknownState),
        (_, _, Probe::None) if may_ask => Next::Probe,
        (_, _, Probe::None) => end(Obstacle::UnknownState),
        (_, _, Probe::Blocked(obstacle)) => end(obstacle),
        (_, _, Probe::Movable { listens: true, .. }) if !is_draining(facts) => end(Obstacle::Listening),
        (_, _, Probe::Movable { has_weak_commits: true, .. }) if may_have_crashed(facts) => {
            end(Obstacle::CommitsMayBeLost)
        }
        (_, _, Probe::Movable { .. }) => Next::Move,
    }
}

/// Only a leader that is still running in a planned change can give a listener its last notifications.
fn is_draining(facts: &Facts) -> bool {
    facts.member == Member::Dropped && matches!(facts.role, Role::Leader { phase: Some(LeaderPhase::Draining), .. })
}

/// A crash loses commits that did not wait for the disk. The routes do not show that if the same epoch goes on.
fn may_have_crashed(facts: &Facts) -> bool {
    match (facts.member, facts.role) {
        (_, Role::Standby { .. }) | (Member::Lost(Loss::Terminated), _) => false,
        (Member::Dropped, Role::Leader { is_superseded, .. }) => !is_superseded && !is_draining(facts),
        _ => true,
    }
}

/// The commits that a session may have made or seen.
#[derive(Clone, Copy, Debug)]
pub struct Past {
    /// The epoch of the session's last transaction, or an earlier one.
    pub epoch: Epoch,
    /// The session may have committed without waiting for a standby.
    pub has_weak_commits: bool,
}

impl Past {
    /// Whether the published leader of `epoch` has all these commits. That epoch can be older than the session's: a restarted daemon has
    /// forgotten a peer's newer directory.
    pub fn is_kept_by(self, epoch: Epoch, continuity: Option<Continuity>) -> bool {
        continuity.is_some_and(|Continuity { acknowledged_since, complete_since }| {
            (acknowledged_since..=epoch).contains(&self.epoch)
                && (!self.has_weak_commits || complete_since <= self.epoch)
        })
    }
}

#[cfg(test)]
mod tests;
