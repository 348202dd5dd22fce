//! The means by which the gateway repeats a client's login. It exists only in memory, and has no `Debug`.

use super::scram::{ClientKey, Verifier};
use std::sync::Arc;

#[derive(Clone)]
pub enum Credential {
    /// Valid for as long as the role keeps its password. Postgres checks it at every login.
    Scram(Arc<ScramKeys>),
    /// The role has the method `cert`. The client's certificate is checked again at every login.
    Certificate,
}

/// Both parts are overwritten when they are dropped.
pub struct ScramKeys {
    pub(super) key: ClientKey,
    pub(super) verifier: Verifier,
}

impl Credential {
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Scram(ours), Self::Scram(theirs)) => ours.key.is_same(&theirs.key),
            (Self::Certificate, Self::Certificate) => true,
            _ => false,
        }
    }
}
