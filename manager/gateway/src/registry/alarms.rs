//! One timer for all sessions, so that a session's task polls no timer while it relays. The timer does not run without an alarm.

use crate::relay::{Signal, Signals};
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

#[derive(Default)]
pub struct Alarms {
    /// By time and the session's serial number. Each session has at most one.
    due: Mutex<BTreeMap<(Tick, u64), Arc<Signals>>>,
    has_new_first: Notify,
}

impl Alarms {
    fn due(&self) -> MutexGuard<'_, BTreeMap<(Tick, u64), Arc<Signals>>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, serial: u64, replaced: Option<Tick>, at: Tick, signals: Arc<Signals>) {
        let mut due = self.due();
        if let Some(replaced) = replaced {
            due.remove(&(replaced, serial));
        }
        if due.first_key_value().is_none_or(|((first, _), _)| at < *first) {
            self.has_new_first.notify_one();
        }
        due.insert((at, serial), signals);
    }

    pub fn clear(&self, serial: u64, at: Tick) {
        self.due().remove(&(at, serial));
    }

    /// Signals the sessions whose alarms are due, then waits until another alarm may be. Safe to cancel.
    pub async fn ring(&self) {
        let now = Tick::now();
        match self.ring_due(now) {
            Some(next) => drop(tokio::time::timeout(next.since(now), self.has_new_first.notified()).await),
            None => self.has_new_first.notified().await,
        }
    }

    /// Returns the time of the first remaining alarm.
    fn ring_due(&self, now: Tick) -> Option<Tick> {
        let mut due = self.due();
        while let Some(first) = due.first_entry() {
            if first.key().0 > now {
                return Some(first.key().0);
            }
            first.remove().raise(Signal::Alarm);
        }
        None
    }
}
