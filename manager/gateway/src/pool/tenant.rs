//! A pooled client as its backends know it: its name, its settings, and the backend that it used last.

use super::queue::ClientId;
use super::setup::{self, APPLICATION_NAME, LoginUsers, Setup};
use crate::protocol::messages::Oid;
use crate::protocol::startup::Startup;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Postgres keeps this much of `application_name`.
const NAME_BYTES_MAX: usize = 63;

/// The part of a client that outlives its transaction on a backend.
pub struct Identity {
    pub id: ClientId,
    /// As Postgres would show it. It is ASCII, so it means the same in every encoding.
    pub application: Vec<u8>,
    /// The messages that set this `application_name`.
    pub naming: Vec<u8>,
    has_lost_state: AtomicBool,
}

impl Identity {
    /// The audit has closed a backend on which this client had left state.
    pub fn note_lost_state(&self) {
        self.has_lost_state.store(true, Ordering::Relaxed);
    }

    pub fn has_lost_state(&self) -> bool {
        self.has_lost_state.load(Ordering::Relaxed)
    }
}

pub struct Tenant {
    pub identity: Arc<Identity>,
    /// `None` until the first probe. The client then has the settings of a new login.
    pub setup: Option<Arc<Setup>>,
    /// Postgres' answer when it was asked for the values of those settings, just after their probe.
    pub shown: Option<Vec<u8>>,
    pub users: LoginUsers,
    /// The serial number of the backend that ran the client's last transaction.
    pub last_backend: Option<u64>,
}

impl Tenant {
    pub fn new(startup: &Startup, session_user: Option<Oid>) -> Self {
        let printable = |byte: u8| if (b' '..=b'~').contains(&byte) { byte } else { b'?' };
        let application: Vec<u8> = startup.application_name.bytes().take(NAME_BYTES_MAX).map(printable).collect();
        let naming = setup::set(APPLICATION_NAME, &application);
        let identity = Identity { id: ClientId(next_serial()), application, naming, has_lost_state: false.into() };
        let users = LoginUsers { session_user, has_role: false };
        Self { identity: Arc::new(identity), setup: None, shown: None, users, last_backend: None }
    }
}

/// A number that no other client or backend of this process has.
pub fn next_serial() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
