//! Decides when a standby gets no new sessions because connections to it fail. Only the member's own faults count. If a wrong password or
//! an SQL error counted, one client could take a standby away from all others.

use crate::connections::member::ConnectError;
use pgstead_types::Tick;
use std::time::Duration;

/// A connection takes about four round trips. It is too slow if it takes this much longer than the quickest one.
const SLACK: Duration = Duration::from_millis(300);
/// The time for a connection to a member that has never answered: four round trips to another continent.
const CONNECT_UNKNOWN: Duration = Duration::from_millis(1200);
/// The pause before a trial doubles with each failure. A standby that has served for the longest pause starts again at the shortest.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// What an attempt to connect says about the member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The member answered. That includes a refusal of the client, and a full server.
    Answered,
    /// The member cannot be reached, or does not answer.
    Fault,
    /// The client or the gateway may have caused the failure.
    Unclear,
}

impl Outcome {
    pub fn of<T>(result: &Result<T, ConnectError>) -> Self {
        result.as_ref().map_or_else(Self::of_error, |_| Self::Answered)
    }

    pub fn of_error(why: &ConnectError) -> Self {
        match why {
            ConnectError::Tcp { .. }
            | ConnectError::NoTls { .. }
            | ConnectError::Tls { .. }
            | ConnectError::Silent { .. }
            | ConnectError::Distrusts { .. } => Self::Fault,
            _ => Self::Unclear,
        }
    }
}

#[derive(Default)]
pub struct Breaker {
    is_open: bool,
    /// The pause before the latest trial.
    pause: Duration,
    closed_at: Tick,
    answered_at: Option<Tick>,
    quickest: Option<Duration>,
}

impl Breaker {
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// How long an attempt may take before it counts as a fault.
    pub fn patience(&self) -> Duration {
        self.quickest.unwrap_or(CONNECT_UNKNOWN) + SLACK
    }

    /// Notes an answer to an attempt or a trial. A late answer closes the breaker too, because the member was only busy.
    pub fn on_answer(&mut self, began: Tick, now: Tick) {
        let took = now.since(began);
        self.quickest = Some(self.quickest.map_or(took, |quickest| quickest.min(took)));
        self.answered_at = Some(now);
        if std::mem::take(&mut self.is_open) {
            self.closed_at = now;
            // The way to the member may have become longer.
            self.quickest = Some(took);
        }
    }

    /// Notes a failed or slow attempt, and says whether it has opened the breaker. It does not if the member has answered another
    /// attempt meanwhile. Otherwise a burst of connections would send the readers to the leader.
    pub fn on_fault(&mut self, began: Tick, now: Tick) -> bool {
        if self.is_open || self.answered_at.is_some_and(|at| at > began) {
            return false;
        }
        if now.since(self.closed_at) >= PAUSE_MAX {
            self.pause = Duration::ZERO;
        }
        self.is_open = true;
        true
    }

    /// The pause before the next trial.
    pub fn next_pause(&mut self) -> Duration {
        self.pause = (self.pause * 2).clamp(PAUSE_FIRST, PAUSE_MAX);
        self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Tick {
        Tick::from_millis(ms)
    }

    #[test]
    fn one_fault_opens_and_the_pause_doubles_up_to_its_limit() {
        let mut breaker = Breaker::default();
        assert!(breaker.on_fault(at(0), at(1)) && breaker.is_open());
        assert!(!breaker.on_fault(at(0), at(2)), "it is open already");
        assert_eq!([(); 7].map(|()| breaker.next_pause().as_secs()), [1, 2, 4, 8, 16, 30, 30]);
        breaker.on_answer(at(100_000), at(100_005));
        assert!(!breaker.is_open());
    }

    #[test]
    fn a_flapping_standby_stays_out_longer_each_time() {
        let mut breaker = Breaker::default();
        let mut fails_at = |ms| {
            assert!(breaker.on_fault(at(ms), at(ms)));
            let pause = breaker.next_pause();
            breaker.on_answer(at(ms) + pause, at(ms) + pause);
            pause.as_secs()
        };
        assert_eq!([100_000, 102_000, 105_000, 200_000].map(&mut fails_at), [1, 2, 4, 1]);
    }

    #[test]
    fn a_busy_standby_that_answers_others_stays_in() {
        let mut breaker = Breaker::default();
        assert_eq!(breaker.patience(), Duration::from_millis(1500));
        breaker.on_answer(at(0), at(8));
        breaker.on_answer(at(10), at(200));
        assert_eq!(breaker.patience(), Duration::from_millis(308));
        assert!(!breaker.on_fault(at(100), at(408)));
        assert!(breaker.on_fault(at(300), at(608)));
    }

    #[test]
    fn a_refusal_of_one_client_is_no_fault() {
        let (host, port) = ("db".to_string(), 1);
        let rejects = ConnectError::Rejects { host: host.clone(), port };
        assert_eq!(Outcome::of::<()>(&Err(rejects)), Outcome::Unclear);
        assert_eq!(Outcome::of::<()>(&Err(ConnectError::Silent { host, port })), Outcome::Fault);
    }
}
