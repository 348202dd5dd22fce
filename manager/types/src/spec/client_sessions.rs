//! The sessions of clients as a member's Postgres lists them, with each client's real address.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionSeen {
    pub pid: i32,
    pub role: String,
    pub database: String,
    pub application: String,
    /// The address of the client itself, also if it has connected through a gateway.
    pub address: IpAddr,
    /// The address of the gateway that the client has connected through.
    pub gateway: Option<IpAddr>,
}

/// The sessions of one cluster. Both maps have members' names as keys.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterSessions {
    pub listed: BTreeMap<String, Vec<SessionSeen>>,
    /// The members that did not list their sessions, each with the reason.
    pub unknown: BTreeMap<String, String>,
}
