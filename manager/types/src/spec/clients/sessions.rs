//! The sessions of clients as a member's Postgres lists them, with each client's real address.

use super::judge::{Client, Verdict};
use super::rules::ClientRules;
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

/// Reads the client's address from the subject of a gateway's certificate, as `pg_stat_ssl.client_dn` shows it.
pub fn address_in_subject(subject: &str) -> Option<IpAddr> {
    subject.strip_prefix("/O=gateway/")?.split('/').find_map(|part| part.strip_prefix("L="))?.parse().ok()
}

impl ClientRules {
    /// Whether the rules would refuse the session's login. A member cannot see whether a gateway's client uses TLS; this assumes so.
    pub fn refuses(&self, session: &SessionSeen) -> bool {
        let client =
            Client { address: session.address, role: &session.role, database: &session.database, uses_tls: true };
        let verdict = if session.gateway.is_some() { self.judge(&client) } else { self.judge_direct(&client) };
        matches!(verdict, Verdict::Refused { .. })
    }
}
