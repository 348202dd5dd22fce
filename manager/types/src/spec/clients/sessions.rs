//! Applies the rules for clients to the sessions that a member lists.

use super::judge::{Client, Verdict};
use super::rules::ClientRules;
use crate::spec::client_sessions::SessionSeen;
use std::net::IpAddr;

/// Reads the client's address from the subject of a gateway's certificate, as `pg_stat_ssl.client_dn` shows it.
pub fn address_in_subject(subject: &str) -> Option<IpAddr> {
    subject.strip_prefix("/O=gateway/")?.split('/').find_map(|part| part.strip_prefix("L="))?.parse().ok()
}

/// Whether the subject is that of a backend in a gateway's pool. Only the gateway knows and judges the clients of such a backend.
pub fn is_pool_subject(subject: &str) -> bool {
    subject.starts_with("/O=gateway/OU=pool")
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
