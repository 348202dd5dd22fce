//! Limits the clients that wait on a node: streams and long polls. They must leave connections for everything else.
//! The limits count requests, so that HTTP/2 cannot multiply them.

use crate::caller::Caller;
use crate::origin::ClientLink;
use crate::problem::{Code, Problem};
use axum::extract::FromRequestParts;
use http::request::Parts;
use pgstead_types::AccessTokenId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The streams and long polls of events on one node. With `OPERATIONS_MAX`, they leave 100 of the node's 500 connections free.
pub const EVENTS_MAX: usize = 300;
/// Waits for an operation are counted apart, so that dashboards cannot make a command fail.
pub const OPERATIONS_MAX: usize = 100;
/// The share of either limit for a token that is not for the whole deployment.
pub const SCOPED_MAX: usize = 50;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum WaitsFor {
    Events,
    Operation,
}

/// The waiting requests of one node. The router adds it to each request as an extension.
#[derive(Clone, Default)]
pub(crate) struct WaitingRoom(Arc<Mutex<Counts>>);

type Counts = BTreeMap<(WaitsFor, AccessTokenId), usize>;

impl WaitingRoom {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One waiting request. Dropping it frees its slot.
pub(crate) struct Slot {
    room: WaitingRoom,
    key: (WaitsFor, AccessTokenId),
}

impl Slot {
    /// The number of requests that wait for the same thing on this node, including this one.
    pub(crate) fn crowd(&self) -> usize {
        total(&self.room.counts(), self.key.0)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.room.counts();
        if let Some(count) = counts.remove(&self.key).filter(|count| *count > 1) {
            counts.insert(self.key, count - 1);
        }
    }
}

fn total(counts: &Counts, what: WaitsFor) -> usize {
    counts.iter().filter(|(key, _)| key.0 == what).map(|(_, count)| count).sum()
}

/// A request that may have to wait. A route gets it as an argument.
pub(crate) struct Waiter {
    room: WaitingRoom,
    pub(crate) link: ClientLink,
}

impl Waiter {
    pub(crate) fn take_slot(&self, what: WaitsFor, caller: &Caller) -> Result<Slot, Problem> {
        let (most, waits) = match what {
            WaitsFor::Events => (EVENTS_MAX, "streams and long polls of events"),
            WaitsFor::Operation => (OPERATIONS_MAX, "waits for operations"),
        };
        let (key, mut counts) = ((what, caller.token), self.room.counts());
        let why = if total(&counts, what) >= most {
            format!("this node serves {most} {waits} already, which is its limit")
        } else if !caller.sees_all() && counts.get(&key).is_some_and(|count| *count >= SCOPED_MAX) {
            format!("token {} has {SCOPED_MAX} {waits} on this node already, which is its limit", caller.name)
        } else {
            *counts.entry(key).or_default() += 1;
            return Ok(Slot { room: self.room.clone(), key });
        };
        // A refused client that kept its idle connection would still use one of the node's connections.
        self.link.close_when_idle.notify_one();
        Err(Problem::new(Code::TooManyWaiting, format!("{why}; ask another node, or try again in a few seconds")))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Waiter {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let room = parts.extensions.get::<WaitingRoom>().cloned();
        let room = room.ok_or_else(|| Problem::new(Code::Internal, "this route was reached without its limits"))?;
        Ok(Self { room, link: parts.extensions.get::<ClientLink>().cloned().unwrap_or_default() })
    }
}
