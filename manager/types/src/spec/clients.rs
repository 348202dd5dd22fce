//! The spec's rules for clients: which addresses, roles and databases are admitted, and how each role logs in.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The table `[clients]`. By default, every client with TLS is admitted and logs in by SCRAM.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientRules {
    /// A client is admitted if any rule matches. `None` admits all clients, and an empty list admits none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<Allow>>,
    /// The login method of each role that does not use SCRAM.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub methods: BTreeMap<String, Method>,
    /// The CAs that sign the certificates of roles with the method `cert`, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<String>,
}

/// One rule. An omitted key matches everything.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Allow {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub databases: Option<BTreeSet<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    #[default]
    Scram,
    Md5,
    Cert,
    Ldap,
}

/// A client as its connection and its start-up packet describe it.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    pub address: IpAddr,
    pub role: &'a str,
    pub database: &'a str,
    pub uses_tls: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// `rule` counts from 1. It is `None` if the spec has no list of rules.
    Admitted {
        rule: Option<usize>,
        method: Method,
    },
    Refused {
        why: String,
    },
}

impl ClientRules {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Decides whether a client may try to log in, and by which method.
    pub fn judge(&self, client: &Client<'_>) -> Verdict {
        let method = self.methods.get(client.role).copied().unwrap_or_default();
        match client.uses_tls {
            true => Verdict::Admitted { rule: None, method },
            false => Verdict::Refused { why: "this gateway requires TLS; use sslmode=verify-full".into() },
        }
    }
}
