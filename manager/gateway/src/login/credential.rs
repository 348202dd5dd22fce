//! The means by which the gateway repeats a client's login. It exists only in memory, and has no `Debug`.

use super::scram::{ClientKey, Verifier};
use pgstead_types::spec::clients::Method;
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
    /// Differs for each password that a role has had. It logs no client in.
    pub fn fingerprint(&self) -> [u8; 32] {
        match self {
            Self::Scram(keys) => keys.verifier.fingerprint(),
            Self::Certificate => [0; 32],
        }
    }

    /// Whether a role with this method still logs in this way.
    pub fn fits(&self, method: Method) -> bool {
        matches!((self, method), (Self::Scram(_), Method::Scram | Method::Md5) | (Self::Certificate, Method::Cert))
    }

    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Scram(ours), Self::Scram(theirs)) => ours.key.is_same(&theirs.key),
            (Self::Certificate, Self::Certificate) => true,
            _ => false,
        }
    }
}
