//! Virtual time: the clock, and the futures that wait for it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SimInstant(pub(crate) Duration);

impl SimInstant {
    /// It is not zero, because openraft subtracts timeouts from the present time.
    pub(crate) const START: Self = Self(Duration::from_secs(1_000_000));
}

impl Add<Duration> for SimInstant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}
impl AddAssign<Duration> for SimInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}
impl Sub<Duration> for SimInstant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}
impl SubAssign<Duration> for SimInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}
impl Sub for SimInstant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// A deadline, and a number that orders timers with the same deadline.
type Timer = (SimInstant, u64);

/// All clones are the same.
#[derive(Clone)]
pub(crate) struct Clock(Arc<Mutex<State>>);

struct State {
    now: SimInstant,
    /// Every deadline here is after `now`.
    timers: BTreeMap<Timer, Waker>,
    timers_made: u64,
}

impl Clock {
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(State { now: SimInstant::START, timers: BTreeMap::new(), timers_made: 0 })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn now(&self) -> SimInstant {
        self.state().now
    }

    pub fn sleep_until(&self, deadline: SimInstant) -> Sleep {
        let mut state = self.state();
        state.timers_made += 1;
        Sleep { clock: self.clone(), timer: (deadline, state.timers_made) }
    }

    /// Jumps to the next deadline, and wakes everything that waits for it. Returns false if no timer is set.
    pub fn advance(&self) -> bool {
        let mut state = self.state();
        let Some(&(next, _)) = state.timers.keys().next() else { return false };
        state.now = next;
        while let Some(due) = state.timers.first_entry().filter(|first| first.key().0 == next) {
            due.remove().wake();
        }
        true
    }
}

pub struct Sleep {
    clock: Clock,
    timer: Timer,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.clock.state();
        if self.timer.0 <= state.now {
            return Poll::Ready(());
        }
        state.timers.insert(self.timer, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.clock.state().timers.remove(&self.timer);
    }
}

#[derive(Debug)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the deadline has passed")
    }
}

pub struct Timeout<F> {
    future: Pin<Box<F>>,
    limit: Sleep,
}

impl<F> Timeout<F> {
    pub(crate) fn new(future: F, limit: Sleep) -> Self {
        Self { future: Box::pin(future), limit }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    /// As in tokio, a future that is ready at its deadline succeeds.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => Pin::new(&mut self.limit).poll(context).map(|()| Err(Elapsed)),
        }
    }
}
