//! A watch channel that wakes its receivers in the order of their creation. That of tokio wakes them in an order that no seed repeats.

use openraft_rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft_rt::{OptionalSend, OptionalSync};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::task::{Poll, Waker};

pub struct SimWatch;

struct Channel<T> {
    value: RwLock<T>,
    ends: Mutex<Ends>,
}

#[derive(Default)]
struct Ends {
    /// The number of changes so far.
    version: u64,
    senders: usize,
    /// Every receiver by its id, with its waker while it waits.
    receivers: BTreeMap<u64, Option<Waker>>,
    receivers_made: u64,
}

impl Ends {
    fn wake_receivers(&mut self) {
        self.receivers.values_mut().filter_map(Option::take).for_each(Waker::wake);
    }
}

impl<T> Channel<T> {
    fn ends(&self) -> MutexGuard<'_, Ends> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn value(&self) -> RwLockReadGuard<'_, T> {
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_sender(self: &Arc<Self>) -> Sender<T> {
        self.ends().senders += 1;
        Sender(self.clone())
    }

    fn add_receiver(self: &Arc<Self>, seen: u64) -> Receiver<T> {
        let mut ends = self.ends();
        ends.receivers_made += 1;
        let id = ends.receivers_made;
        ends.receivers.insert(id, None);
        Receiver { channel: self.clone(), id, seen }
    }
}

impl Watch for SimWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let channel = Arc::new(Channel { value: RwLock::new(value), ends: Mutex::default() });
        (channel.add_sender(), channel.add_receiver(0))
    }
}

pub struct Sender<T>(Arc<Channel<T>>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.add_sender()
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut ends = self.0.ends();
        ends.senders -= 1;
        if ends.senders == 0 {
            ends.wake_receivers();
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<SimWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.ends().receivers.is_empty() {
            return Err(SendError(value));
        }
        self.send_if_modified(|held| {
            *held = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = modify(&mut self.0.value.write().unwrap_or_else(PoisonError::into_inner));
        if is_modified {
            let mut ends = self.0.ends();
            ends.version += 1;
            ends.wake_receivers();
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value()
    }

    fn subscribe(&self) -> Receiver<T> {
        let version = self.0.ends().version;
        self.0.add_receiver(version)
    }
}

pub struct Receiver<T> {
    channel: Arc<Channel<T>>,
    id: u64,
    /// The last version that this receiver has reported.
    seen: u64,
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.channel.add_receiver(self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.channel.ends().receivers.remove(&self.id);
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<SimWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        poll_fn(|context| {
            let mut ends = self.channel.ends();
            // The last change is reported before the end of the channel.
            if self.seen != ends.version {
                self.seen = ends.version;
                return Poll::Ready(Ok(()));
            }
            if ends.senders == 0 {
                return Poll::Ready(Err(RecvError(())));
            }
            ends.receivers.insert(self.id, Some(context.waker().clone()));
            Poll::Pending
        })
        .await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        self.seen = self.channel.ends().version;
        self.channel.value()
    }
}
