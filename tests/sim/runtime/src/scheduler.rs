//! Polls tasks in the order in which they were woken, and advances the clock when none is ready.

use crate::time::Clock;
use futures::future::BoxFuture;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// The id of the future that `block_on` was given.
const MAIN: u64 = 0;
/// More polls than this at one moment are a busy loop, which would stop virtual time for ever.
const POLLS_AT_ONE_MOMENT_MAX: u64 = 100_000;

thread_local! {
    /// openraft calls its runtime through functions without `self`.
    static CURRENT: RefCell<Option<Arc<Scheduler>>> = const { RefCell::new(None) };
}

pub(crate) struct Scheduler {
    pub clock: Clock,
    ready: Ready,
    /// No task is polled or dropped under this lock, because it may spawn another.
    state: Mutex<State>,
}

struct State {
    tasks: BTreeMap<u64, (BoxFuture<'static, ()>, Waker)>,
    last_id: u64,
    rng: SmallRng,
}

/// The ids of the woken tasks. An id may outlive its task.
#[derive(Clone, Default)]
struct Ready(Arc<Mutex<VecDeque<u64>>>);

impl Ready {
    fn ids(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a new task, and returns its waker.
    fn admit(&self, id: u64) -> Waker {
        let waker = Waker::from(Arc::new(Wakes { id, ready: self.clone() }));
        waker.wake_by_ref();
        waker
    }
}

struct Wakes {
    id: u64,
    ready: Ready,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        let mut ids = self.ready.ids();
        if !ids.contains(&self.id) {
            ids.push_back(self.id);
        }
    }
}

/// Holds the thread's previous scheduler, and puts it back when it is dropped.
struct Entered(Option<Arc<Scheduler>>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl Scheduler {
    pub fn new(seed: u64) -> Arc<Self> {
        let state = State { tasks: BTreeMap::new(), last_id: MAIN, rng: SmallRng::seed_from_u64(seed) };
        Arc::new(Self { clock: Clock::new(), ready: Ready::default(), state: Mutex::new(state) })
    }

    pub fn current() -> Arc<Self> {
        CURRENT.with_borrow(Clone::clone).expect("the simulated runtime is used only inside its `block_on`")
    }

    fn enter(self: &Arc<Self>) -> Entered {
        Entered(CURRENT.replace(Some(self.clone())))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next random number of this seed.
    pub fn draw(&self) -> u64 {
        self.state().rng.next_u64()
    }

    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        let mut state = self.state();
        state.last_id += 1;
        let id = state.last_id;
        state.tasks.insert(id, (task, self.ready.admit(id)));
    }

    pub fn block_on<T>(self: &Arc<Self>, main: impl Future<Output = T>) -> T {
        let _entered = self.enter();
        let (mut main, waker) = (pin!(main), self.ready.admit(MAIN));
        let mut polls = 0;
        loop {
            let next = self.ready.ids().pop_front();
            let Some(id) = next else {
                assert!(self.clock.advance(), "every task waits, and no timer is set");
                polls = 0;
                continue;
            };
            polls += 1;
            assert!(polls <= POLLS_AT_ONE_MOMENT_MAX, "a task runs without end at {:?}", self.clock.now());
            if id != MAIN {
                self.poll_task(id);
            } else if let Poll::Ready(output) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
        }
    }

    fn poll_task(&self, id: u64) {
        let Some((mut task, waker)) = self.state().tasks.remove(&id) else { return };
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.state().tasks.insert(id, (task, waker));
        }
    }

    /// A task's destructors may read the clock, or spawn further tasks.
    pub fn drop_tasks(self: &Arc<Self>) {
        let _entered = self.enter();
        loop {
            let Some(task) = self.state().tasks.pop_first() else { return };
            drop(task);
        }
    }
}
