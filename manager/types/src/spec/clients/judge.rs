//! Decides whether the rules admit a client. Postgres must reach the same verdict from the rendered `pg_hba.conf`.

use super::rules::{Allow, ClientRules, Method, TlsNeed};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Postgres cuts the names in a start-up packet to this many bytes, also in the middle of a character.
const NAME_BYTES_MAX: usize = 63;

/// The roles that every member's `pg_hba.conf` rejects before it reaches the rules for clients.
const OWN_ROLES: [&str; 6] =
    ["postgres", "pgstead_superuser", "pgstead_replication", "pgstead_rewind", "pgstead_gateway", "pgstead_follower"];

/// Whether the role is one that only pgstead itself logs in as.
pub fn is_own_role(role: &str) -> bool {
    OWN_ROLES.contains(&role)
}

/// A client as its connection and its start-up packet describe it.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    pub address: IpAddr,
    pub role: &'a str,
    /// If it is empty, Postgres uses the role's name.
    pub database: &'a str,
    pub uses_tls: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// `rule` counts from 1. It is `None` if the spec has no list of rules.
    Admitted { rule: Option<usize>, method: Method },
    /// `why` is sent to the client before it logs in, so it does not describe the rules.
    Refused { why: String },
}

/// The name as Postgres reads it. `None` if the cut splits a character: no name in a spec equals such bytes.
fn as_postgres_reads(name: &str) -> Option<&str> {
    name.get(..name.len().min(NAME_BYTES_MAX))
}

fn printable(name: &str) -> String {
    format!("{:?}", name.chars().take(NAME_BYTES_MAX).collect::<String>())
}

fn matches(rule: &Allow, address: IpAddr, role: Option<&str>, database: Option<&str>) -> bool {
    let lists = |names: &Option<BTreeSet<String>>, name: Option<&str>| {
        names.as_ref().is_none_or(|names| name.is_some_and(|name| names.contains(name)))
    };
    rule.from.as_ref().is_none_or(|networks| networks.iter().any(|network| network.contains(address)))
        && lists(&rule.roles, role)
        && lists(&rule.databases, database)
}

impl ClientRules {
    /// Decides whether a client of a gateway may try to log in, and by which method.
    /// Without a table `[clients]`, every client with TLS is left to the member's own `pg_hba.conf`.
    pub fn judge(&self, client: &Client<'_>) -> Verdict {
        let needs_tls = || Verdict::Refused { why: "this gateway requires TLS; use sslmode=verify-full".into() };
        let database = if client.database.is_empty() { client.role } else { client.database };
        let role = as_postgres_reads(client.role);
        let method = role.map(|role| self.method_of(role)).unwrap_or_default();
        if !client.uses_tls && !self.allows_plain_text() {
            return needs_tls();
        }
        if is_own_role(client.role) && !self.is_default() {
            return Verdict::Refused { why: format!("role {} cannot log in over the network", printable(client.role)) };
        }
        let Some(rules) = &self.allow else { return Verdict::Admitted { rule: None, method } };
        let mut lacks_only_tls = false;
        for (index, rule) in rules.iter().enumerate() {
            if matches(rule, client.address, role, as_postgres_reads(database)) {
                if client.uses_tls || (rule.tls == TlsNeed::Optional && method.uses_stored_password()) {
                    return Verdict::Admitted { rule: Some(index + 1), method };
                }
                lacks_only_tls = true;
            }
        }
        if lacks_only_tls {
            return needs_tls();
        }
        let (role, database, address) = (printable(client.role), printable(database), client.address.to_canonical());
        Verdict::Refused {
            why: format!("no rule in [clients] admits role {role} to database {database} from {address}"),
        }
    }

    /// Decides about a client that connects to a member's own port. Members accept neither plain text nor users' certificates.
    pub fn judge_direct(&self, client: &Client<'_>) -> Verdict {
        match self.judge(client) {
            _ if !client.uses_tls => Verdict::Refused { why: "members require TLS; use sslmode=verify-full".into() },
            Verdict::Admitted { method: Method::Cert, .. } => {
                Verdict::Refused { why: "the method cert works only through a gateway".into() }
            }
            verdict => verdict,
        }
    }
}
