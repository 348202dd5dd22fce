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
