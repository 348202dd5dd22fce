//! Decides which client gets which backend of one pool. It does no IO and reads no clock.
//!
//! A backend serves only clients of its own [`Kind`], but all kinds share the pool's size. So a client that varies its start-up
//! packet cannot open more backends than any other.

use pgstead_types::Tick;
use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;

/// A backend is closed for a client of another kind once that client has waited this much longer than the backend's own clients.
/// A login costs Postgres about 3 ms, so strict order would spend most of a mixed pool's time on logins.
const LEAD_MAX: Duration = Duration::from_millis(100);

/// A digest of everything that two clients must have in common to share a backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Kind(pub u128);

/// Names one pooled session. No two sessions of a gateway process have the same.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClientId(pub u64);

pub struct Idle<B> {
    pub backend: B,
    pub kind: Kind,
    pub last_client: Option<ClientId>,
    pub since: Tick,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub client: ClientId,
    pub kind: Kind,
    pub since: Tick,
    pub deadline: Tick,
}

#[derive(PartialEq, Eq, Debug)]
pub enum Grant<B> {
    Backend(B),
    /// The client may log in. It first closes the backend of another kind whose slot it takes.
    Slot(Option<B>),
    TimedOut,
}

pub struct Queue<B> {
    size: usize,
    /// The backends that are idle, in use or logging in. Pinned backends do not count.
    slots_taken: usize,
    /// The most recently used backend is last.
    idle: Vec<Idle<B>>,
    waiting: VecDeque<(Request, Waker)>,
    /// The answers that their clients have not fetched yet.
    granted: Vec<(ClientId, Grant<B>)>,
    /// Set while Postgres has no connection slot, so that waiting clients use the present backends.
    logins_paused: bool,
    /// For tests: a client gets another backend for each transaction, if the pool has room.
    pub rotates: bool,
}

impl<B> Queue<B> {
    pub fn new(size: usize) -> Self {
        let (idle, waiting, granted) = Default::default();
        Self { size, slots_taken: 0, idle, waiting, granted, logins_paused: false, rotates: false }
    }

    pub fn slots_taken(&self) -> usize {
        self.slots_taken
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.slots_taken == 0 && self.waiting.is_empty() && self.granted.is_empty()
    }

    /// Serves the request at once, or queues it. `waker` is woken when [`Self::fetch`] has the answer.
    pub fn ask(&mut self, request: Request, waker: &Waker) -> Option<Grant<B>> {
        // No backend stays idle while a client waits, so this overtakes no client.
        let grant = self.try_grant(request);
        if grant.is_none() {
            let place = self.waiting.iter().rposition(|(other, _)| other.since <= request.since).map_or(0, |at| at + 1);
            self.waiting.insert(place, (request, waker.clone()));
        }
        grant
    }

    fn try_grant(&mut self, request: Request) -> Option<Grant<B>> {
        let fits = |idle: &Idle<B>| idle.kind == request.kind;
        let may_log_in = self.slots_taken < self.size && !self.logins_paused;
        let own = || self.idle.iter().rposition(|idle| idle.last_client == Some(request.client) && fits(idle));
        let chosen = match self.rotates {
            false => own().or_else(|| self.idle.iter().rposition(fits)),
            true => self.idle.iter().position(fits).filter(|oldest| !may_log_in || Some(*oldest) != own()),
        };
        if let Some(at) = chosen {
            return Some(Grant::Backend(self.idle.remove(at).backend));
        }
        if may_log_in {
            self.slots_taken += 1;
            return Some(Grant::Slot(None));
        }
        (!self.idle.is_empty()).then(|| Grant::Slot(Some(self.idle.remove(0).backend)))
    }

    pub fn fetch(&mut self, client: ClientId) -> Option<Grant<B>> {
        let at = self.granted.iter().position(|(to, _)| *to == client)?;
        Some(self.granted.swap_remove(at).1)
    }

    /// Takes the client out of the queue. The caller gives back what the client was granted meanwhile.
    pub fn withdraw(&mut self, client: ClientId) -> Option<Grant<B>> {
        self.waiting.retain(|(request, _)| request.client != client);
        self.fetch(client)
    }

    /// Takes back a backend that has a slot. Returns it if the pool has shrunk, for the caller to close.
    pub fn give_back(&mut self, idle: Idle<B>) -> Option<B> {
        if self.slots_taken > self.size {
            self.slots_taken -= 1;
            return Some(idle.backend);
        }
        let Some(first_since) = self.waiting.front().map(|(request, _)| request.since) else {
            self.idle.push(idle);
            return None;
        };
        let in_time = self.waiting.iter().take_while(|(request, _)| request.since.since(first_since) <= LEAD_MAX);
        match in_time.map(|(request, _)| request.kind).position(|kind| kind == idle.kind) {
            Some(at) => self.grant(at, Grant::Backend(idle.backend)),
            None => self.grant(0, Grant::Slot(Some(idle.backend))),
        }
        None
    }

    fn try_take_slot(&mut self) -> bool {
        let is_free = self.slots_taken < self.size;
        self.slots_taken += usize::from(is_free);
        is_free
    }

    /// Frees the slot of a backend that was closed or pinned, or of a login that failed.
    pub fn free_slot(&mut self) {
        self.slots_taken -= 1;
        self.grant_slots();
    }

    pub fn pause_logins(&mut self) {
        self.logins_paused = true;
    }

    /// Applies the pool's size, ends a pause of logins, and fails the requests whose time is over.
    pub fn on_tick(&mut self, size: usize, now: Tick) {
        (self.size, self.logins_paused) = (size, false);
        self.grant_slots();
        while let Some(at) = self.waiting.iter().position(|(request, _)| request.deadline <= now) {
            self.grant(at, Grant::TimedOut);
        }
    }

    /// Removes the idle backends beyond the pool's size, for the caller to close. Their slots are free at once, or a backend that still
    /// exits would count as surplus again.
    pub fn take_surplus(&mut self) -> Vec<B> {
        let count = self.slots_taken.saturating_sub(self.size).min(self.idle.len());
        self.slots_taken -= count;
        self.idle.drain(..count).map(|idle| idle.backend).collect()
    }

    /// Removes the idle backends that `picks` selects. Each keeps its slot.
    pub fn take_idle(&mut self, mut picks: impl FnMut(&Idle<B>) -> bool) -> Vec<Idle<B>> {
        self.idle.extract_if(.., |idle| picks(idle)).collect()
    }

    fn grant_slots(&mut self) {
        while !self.waiting.is_empty() && !self.logins_paused && self.try_take_slot() {
            self.grant(0, Grant::Slot(None));
        }
    }

    fn grant(&mut self, at: usize, grant: Grant<B>) {
        let (request, waker) = self.waiting.remove(at).expect("the caller has found this waiter");
        self.granted.push((request.client, grant));
        waker.wake();
    }
}

#[cfg(test)]
mod tests;
