//! One pool: the backends that a role's clients of one database share, on each member. A slot is the right to one of them.

use super::queue::{Grant, Idle, Queue, Request};
use super::shared_backend::SharedBackend;
use super::tenant::Tenant;
use crate::backend::Backend;
use crate::relay::{CLOSE_DEADLINE, stop_backend};
use crate::routing_table::Cluster;
use pgstead_types::{ClusterId, MemberId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, watch};

/// The cluster, the role and the database.
pub type PoolName = (ClusterId, String, String);
/// For each slot of a pool, this many backends may be pinned beside it. Further ones keep their slots.
const PINNED_PER_SLOT_MAX: usize = 4;
type Queues = BTreeMap<MemberId, Queue<Box<SharedBackend>>>;

pub struct Pool {
    pub(super) name: PoolName,
    queues: Mutex<Queues>,
    size: AtomicUsize,
    is_suspect: AtomicBool,
    /// A client may have set something for one transaction.
    pub has_local_settings: AtomicBool,
    /// Each client holds a clone.
    pub clients: Arc<()>,
    /// The pinned backends that have left their slots.
    pinned: AtomicUsize,
    suspects: watch::Sender<BTreeSet<PoolName>>,
    /// Wakes the caretaker, when the pool gets its first backend or is dropped.
    pub(super) stirred: Arc<Notify>,
}

impl Pool {
    pub(super) fn new(name: PoolName, suspects: watch::Sender<BTreeSet<PoolName>>) -> Self {
        let (queues, size, is_suspect, has_local_settings, clients, pinned, stirred) = Default::default();
        Self { name, queues, size, is_suspect, has_local_settings, clients, pinned, suspects, stirred }
    }

    pub(super) fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the pool's size from these routes, and returns it.
    pub(super) fn resize(&self, cluster: &Cluster) -> usize {
        let sessions = &cluster.route.sessions;
        let of_role = sessions.roles.get(&self.name.1).and_then(|role| role.pool_size);
        let size = of_role.unwrap_or(sessions.spec.pool_size).max(1) as usize;
        self.size.store(size, Ordering::Relaxed);
        size
    }

    pub(super) fn has_clients(&self) -> bool {
        Arc::strong_count(&self.clients) > 1
    }

    /// An audit has found unexplained state, so every transaction is probed.
    pub fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }

    pub fn note_hidden_state(&self) {
        if !self.is_suspect.swap(true, Ordering::Relaxed) {
            let (cluster, role, database) = &self.name;
            tracing::warn!(%cluster, ?role, ?database, "found hidden session state; probes the pool after every transaction");
            self.suspects.send_if_modified(|suspects| suspects.insert(self.name.clone()));
        }
    }

    /// Queues for a backend on this member. Dropping the ticket leaves the queue.
    pub fn ask(self: &Arc<Self>, member: MemberId, request: Request) -> Ticket<'_> {
        Ticket { pool: self, member, request, is_queued: false }
    }

    pub(super) fn slot(self: &Arc<Self>, member: MemberId) -> Slot {
        Slot { pool: self.clone(), member, is_held: true }
    }

    fn with_queue<T>(&self, member: MemberId, work: impl FnOnce(&mut Queue<Box<SharedBackend>>) -> T) -> T {
        let mut queues = self.queues();
        work(queues.entry(member).or_insert_with(|| {
            self.stirred.notify_one();
            let mut queue = Queue::new(self.size.load(Ordering::Relaxed));
            queue.rotates = std::env::var_os("PGSTEAD_TEST_ROTATE_BACKENDS").is_some();
            queue
        }))
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        if self.is_suspect() {
            self.suspects.send_if_modified(|suspects| suspects.remove(&self.name));
        }
        self.stirred.notify_one();
    }
}

pub enum Granted {
    Backend(Slot, Box<SharedBackend>),
    /// The client logs in, after it has closed the backend whose slot it takes.
    Login(Slot, Option<Box<SharedBackend>>),
    TimedOut,
}

/// A place in a pool's queue. The task that polls it first must be the one that keeps polling it.
pub struct Ticket<'a> {
    pool: &'a Arc<Pool>,
    member: MemberId,
    request: Request,
    is_queued: bool,
}

impl Ticket<'_> {
    fn wrap(&self, grant: Grant<Box<SharedBackend>>) -> Granted {
        match grant {
            Grant::Backend(backend) => Granted::Backend(self.pool.slot(self.member), backend),
            Grant::Slot(replaced) => Granted::Login(self.pool.slot(self.member), replaced),
            Grant::TimedOut => Granted::TimedOut,
        }
    }
}

impl Future for Ticket<'_> {
    type Output = Granted;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Granted> {
        let grant = self.pool.with_queue(self.member, |queue| match self.is_queued {
            true => queue.fetch(self.request.client),
            false => queue.ask(self.request, context.waker()),
        });
        self.is_queued = grant.is_none();
        grant.map_or(Poll::Pending, |grant| Poll::Ready(self.wrap(grant)))
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if !self.is_queued {
            return;
        }
        let client = self.request.client;
        match self.pool.with_queue(self.member, |queue| queue.withdraw(client)).map(|grant| self.wrap(grant)) {
            Some(Granted::Backend(slot, backend) | Granted::Login(slot, Some(backend))) => {
                slot.give_back(backend, Tick::now());
            }
            Some(Granted::Login(_, None) | Granted::TimedOut) | None => {}
        }
    }
}

/// Counts against the pool's size until it is dropped or given back.
pub struct Slot {
    pool: Arc<Pool>,
    member: MemberId,
    is_held: bool,
}

/// Counts a pinned backend until it is dropped.
pub struct Pinned {
    pool: Arc<Pool>,
    slot: Option<Slot>,
}

impl Drop for Pinned {
    fn drop(&mut self) {
        if self.slot.is_none() {
            self.pool.pinned.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Slot {
    /// Frees the slot of a backend that one client keeps, unless the pool has too many of those.
    pub fn pin(self) -> Pinned {
        let (pool, most) = (self.pool.clone(), PINNED_PER_SLOT_MAX * self.pool.size.load(Ordering::Relaxed));
        let has_room =
            pool.pinned.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < most).then_some(count + 1));
        Pinned { pool, slot: has_room.is_err().then_some(self) }
    }

    /// Gives back a backend that may have the tenant's settings. Its `idle_session_timeout` must not end another client's request.
    pub fn give_back_from(self, tenant: &mut Tenant, mut backend: Box<SharedBackend>, since: Tick) {
        if !backend.setup_of(tenant).has_idle_timeout {
            return self.give_back(backend, since);
        }
        // The tenant's next transaction needs a reset on this backend too.
        tenant.last_backend = None;
        spawn(async move {
            if backend.try_reset_idle_timeout().await {
                self.give_back(backend, since);
            } else {
                self.abandon(backend.backend);
            }
        });
    }

    /// Offers a backend at a safe point to the next client. It has been idle `since` then.
    pub fn give_back(mut self, backend: Box<SharedBackend>, since: Tick) {
        if backend.is_old(since) {
            return self.close(backend);
        }
        let idle = Idle { kind: backend.kind, last_client: backend.last_client_id(), since, backend };
        self.is_held = false;
        if let Some(surplus) = self.pool.with_queue(self.member, |queue| queue.give_back(idle)) {
            self.close(surplus);
        }
    }

    /// Closes a backend at a safe point. The slot is free once Postgres has freed its own.
    pub fn close(self, backend: Box<SharedBackend>) {
        spawn(async move {
            backend.backend.close().await;
            drop(self);
        });
    }

    /// Closes a backend in any state. A statement that still runs gets a second to finish, and is then cancelled, or clients that
    /// leave could keep more backends busy than the pool has slots.
    pub fn abandon(self, mut backend: Backend) {
        spawn(async move {
            let exit = async {
                backend.stream.shutdown().await?;
                tokio::io::copy(&mut backend.stream, &mut tokio::io::sink()).await
            };
            if tokio::time::timeout(CLOSE_DEADLINE, exit).await.is_err() {
                stop_backend(backend).await;
            }
            drop(self);
        });
    }

    /// For a login that found Postgres full: pauses the pool's logins if it has other backends to wait for.
    pub fn try_pause_logins(&self) -> bool {
        self.pool.with_queue(self.member, |queue| {
            let has_others = queue.slots_taken() > 1;
            if has_others {
                queue.pause_logins();
            }
            has_others
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if self.is_held {
            self.pool.with_queue(self.member, Queue::free_slot);
        }
    }
}

/// A ticket can be dropped while the runtime shuts down. The backend is then closed without a farewell.
fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(work);
    }
}
