//! An async runtime for openraft with one thread, virtual time and one seed. The same seed gives the same course of events.
//!
//! `scheduler` runs the tasks, `time` has the clock, and `watch` is the one channel that tokio cannot supply.

mod scheduler;
mod time;
mod watch;

pub use time::SimInstant;

use futures::channel::oneshot;
use openraft_rt::{AsyncRuntime, Instant, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use scheduler::Scheduler;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use time::{Elapsed, Sleep, Timeout};

/// Tasks run only during `block_on`, and go on in the next call. A panic in any task ends `block_on`, and so fails the test.
pub struct SimRuntime(Arc<Scheduler>);

impl SimRuntime {
    pub fn with_seed(seed: u64) -> Self {
        Self(Scheduler::new(seed))
    }

    /// The virtual time since this runtime was made. Call it inside `block_on`.
    pub fn elapsed() -> Duration {
        SimInstant::START.elapsed()
    }
}

impl fmt::Debug for SimRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimRuntime")
    }
}

impl Drop for SimRuntime {
    fn drop(&mut self) {
        self.0.drop_tasks();
    }
}

impl Instant for SimInstant {
    fn now() -> Self {
        Scheduler::current().clock.now()
    }
    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }
    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl AsyncRuntime for SimRuntime {
    type JoinError = oneshot::Canceled;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = Sleep;
    type Instant = SimInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Watch = watch::SimWatch;
    // These three work without tokio's runtime, and serve their waiters in order.
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn new(_threads: usize) -> Self {
        Self::with_seed(0)
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (output, handle) = oneshot::channel();
        Scheduler::current().spawn(Box::pin(async move { drop(output.send(future.await)) }));
        handle
    }

    /// Runs `work` in the caller, because a thread would end at another moment in each run.
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        std::future::ready(Ok(work()))
    }

    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn sleep(duration: Duration) -> Sleep {
        Self::sleep_until(<SimInstant as Instant>::now() + duration)
    }

    fn sleep_until(deadline: SimInstant) -> Sleep {
        Scheduler::current().clock.sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Timeout<F> {
        Timeout::new(future, Self::sleep(duration))
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: SimInstant, future: F) -> Timeout<F> {
        Timeout::new(future, Self::sleep_until(deadline))
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(Scheduler::current().draw())
    }
}
