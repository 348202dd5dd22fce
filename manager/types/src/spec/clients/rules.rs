//! The keys of the table `[clients]`.

use super::ldap::Ldap;
use super::network::Network;
use super::pem_text;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The table `[clients]`. By default, every client with TLS is admitted and logs in by SCRAM.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientRules {
    /// A client is admitted if any rule matches. Without this key all clients are admitted; an empty list admits none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<Allow>>,
    /// The login method of each role that does not use SCRAM.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub methods: BTreeMap<String, Method>,
    /// The CAs that sign the certificates of roles with the method `cert`, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "pem_text::read_optional")]
    pub client_ca: Option<String>,
    /// The directory server for roles with the method `ldap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap: Option<Ldap>,
}

/// One rule. An omitted key matches everything.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Allow {
    /// The networks that the client may come from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Vec<Network>>,
    /// The roles as which the client may log in. Names are literal: there are no groups or patterns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<BTreeSet<String>>,
    /// The databases to which the client may connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub databases: Option<BTreeSet<String>>,
    /// With `optional`, gateways also admit the client without TLS.
    #[serde(default, skip_serializing_if = "TlsNeed::is_required")]
    pub tls: TlsNeed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsNeed {
    #[default]
    Required,
    Optional,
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

impl TlsNeed {
    pub fn is_required(&self) -> bool {
        *self == Self::Required
    }
}

impl Method {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scram => "scram",
            Self::Md5 => "md5",
            Self::Cert => "cert",
            Self::Ldap => "ldap",
        }
    }

    /// Whether Postgres checks the role's own password, by a challenge. Only such a login can do without TLS.
    pub const fn uses_stored_password(self) -> bool {
        matches!(self, Self::Scram | Self::Md5)
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl ClientRules {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The method of the role with exactly this name.
    pub fn method_of(&self, role: &str) -> Method {
        self.methods.get(role).copied().unwrap_or_default()
    }

    /// The roles for which `methods` names this method.
    pub fn roles_with(&self, method: Method) -> impl Iterator<Item = &str> {
        self.methods.iter().filter(move |(_, named)| **named == method).map(|(role, _)| role.as_str())
    }

    /// Whether any client may connect to a gateway without TLS.
    pub fn allows_plain_text(&self) -> bool {
        self.allow.iter().flatten().any(|rule| rule.tls == TlsNeed::Optional)
    }

    /// Whether members accept passwords on their Unix socket, for gateways' pools. A session can reach that socket too, by `dblink`.
    /// So it is open only if the rules admit every role's password from every address.
    pub fn allows_socket(&self) -> bool {
        self.allow.is_none() && self.methods.values().all(|method| matches!(method, Method::Scram | Method::Md5))
    }
}
