//! Gives a notification the process id that its sender got at the login, if the sender has its own backend through this gateway.

use super::tap::{Answer, Reply, Tap};
use crate::protocol::wire::encode_message;
use pgstead_types::MemberId;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The process id that each client knows, by its member and the process id of its backend.
#[derive(Clone, Default)]
pub struct Notifiers(Arc<Mutex<HashMap<(MemberId, u32), u32>>>);

impl Notifiers {
    fn lock(&self) -> MutexGuard<'_, HashMap<(MemberId, u32), u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn enter(&self, backend: (MemberId, u32), client_pid: u32) -> Notifier {
        self.lock().insert(backend, client_pid);
        Notifier { all: self.clone(), backend }
    }
}

/// One session's entry, until it is dropped. As a tap, it changes the notifications that this session receives.
pub struct Notifier {
    all: Notifiers,
    backend: (MemberId, u32),
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.all.lock().remove(&self.backend);
    }
}

impl Tap for Notifier {
    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        let Some((pid, rest)) = answer.body.split_first_chunk().filter(|_| answer.kind == b'A') else {
            return Reply::Pass;
        };
        let known = self.all.lock().get(&(self.backend.0, u32::from_be_bytes(*pid))).copied();
        known.map_or(Reply::Pass, |pid| Reply::Replace(encode_message(b'A', &[&pid.to_be_bytes(), rest])))
    }
}
