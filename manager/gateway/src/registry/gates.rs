//! Limits the probes and logins of one cluster's sessions, so that many sessions do not overload a member at the same moment.

use super::returns::Returns;
use pgstead_types::{MemberId, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A login costs Postgres about 3 ms of CPU. More logins at a time only make each of them slower.
const LOGINS_MAX: usize = 8;
/// Idle sessions log in one after the other, so that they take at most one core from the sessions that work.
const IDLE_LOGINS_MAX: usize = 1;
/// A probe costs about 1 ms of CPU. With this many at a time, each ends long before its deadline.
const PROBES_MAX: usize = 32;
/// 50 probes of idle sessions per second take about 5 % of a core.
const IDLE_PROBE_GAP: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// The session listens, or holds a request.
    Waiting,
    /// The session is idle, but a new client waits for its return.
    Awaited,
    Idle,
}

pub struct Gates {
    /// By member, so that attempts at a frozen member do not delay the logins to another one.
    logins: BTreeMap<MemberId, LoginGate>,
    pub probes: Arc<Semaphore>,
    pub returns: Returns,
    next_idle_probe: Tick,
}

impl Default for Gates {
    fn default() -> Self {
        Self {
            logins: BTreeMap::new(),
            returns: Returns::default(),
            probes: Arc::new(Semaphore::new(PROBES_MAX)),
            next_idle_probe: Tick::default(),
        }
    }
}

impl Gates {
    pub fn of_member(&mut self, member: MemberId) -> LoginGate {
        self.logins.entry(member).or_default().clone()
    }

    pub fn retain_members(&mut self, members: &[MemberId]) {
        self.logins.retain(|member, _| members.contains(member));
    }

    pub fn reserve_idle_probe(&mut self, now: Tick) -> Tick {
        let at = self.next_idle_probe.max(now);
        self.next_idle_probe = at + IDLE_PROBE_GAP;
        at
    }
}

#[derive(Clone)]
pub struct LoginGate {
    all: Arc<Semaphore>,
    idle: Arc<Semaphore>,
}

impl Default for LoginGate {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(LOGINS_MAX)), idle: Arc::new(Semaphore::new(IDLE_LOGINS_MAX)) }
    }
}

/// The right to one login, until it is dropped.
pub struct LoginTurn {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl LoginGate {
    /// Turns are first in, first out. Idle sessions queue in a line of their own first, so at most one is ahead of a waiting session.
    pub async fn turn(self, urgency: Urgency) -> LoginTurn {
        let idle = match urgency {
            Urgency::Waiting | Urgency::Awaited => None,
            Urgency::Idle => self.idle.acquire_owned().await.ok(),
        };
        LoginTurn { _permits: [idle, self.all.acquire_owned().await.ok()] }
    }
}
