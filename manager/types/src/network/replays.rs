//! A port on which gateways pass HTTP requests to an application, and send them again to the leader's region if it asks for that.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replay {
    /// The cluster's name, which stays the same after a rollback.
    pub cluster: String,
    pub port: u16,
    /// The application's servers, by region.
    pub backends: BTreeMap<String, Vec<SocketAddr>>,
}

/// Every request is ranked over all of them.
const BACKENDS_MAX: usize = 256;

impl Replay {
    /// Checks what does not depend on the record.
    pub fn check(&self) -> Result<(), String> {
        let all: Vec<&SocketAddr> = self.backends.values().flatten().collect();
        if !(1..=BACKENDS_MAX).contains(&all.len()) {
            return Err(format!("{} backends are out of range; expected 1 to {BACKENDS_MAX}", all.len()));
        }
        for (place, backend) in all.iter().enumerate() {
            if backend.port() == 0 || backend.ip().is_unspecified() || backend.ip().is_multicast() {
                return Err(format!(
                    "the backend {backend} is no server's address; expected one such as 10.0.1.21:3000"
                ));
            }
            if all[..place].contains(backend) {
                return Err(format!("the backend {backend} is listed twice; remove one"));
            }
        }
        Ok(())
    }
}
