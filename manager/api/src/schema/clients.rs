//! The spec's tables `[clients]` and `[tls]` as the API describes them.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// Which clients are admitted, and how each role logs in.
#[derive(Serialize, ToSchema)]
#[schema(as = ClientRules)]
#[serde(deny_unknown_fields)]
pub struct ClientRulesSchema {
    /// Up to 64 rules. A client is admitted if any rule matches. Without this key all clients are admitted; an empty list
    /// admits none.
    #[schema(required = false)]
    allow: Option<Vec<AllowSchema>>,
    /// The login method of each role that does not use SCRAM: `md5`, `cert` or `ldap`.
    #[schema(required = false)]
    methods: BTreeMap<String, String>,
    /// The CAs that sign the certificates of roles with the method `cert`, in PEM.
    #[schema(required = false)]
    client_ca: Option<String>,
    /// The directory server for roles with the method `ldap`.
    #[schema(required = false)]
    ldap: LdapSchema,
}

/// One rule for clients. An omitted key matches everything.
#[derive(Serialize, ToSchema)]
#[schema(as = ClientRule)]
#[serde(deny_unknown_fields)]
pub struct AllowSchema {
    /// Networks such as `10.1.0.0/16`, or single addresses.
    #[schema(required = false)]
    from: Option<Vec<String>>,
    /// Names of roles. There are no groups or patterns.
    #[schema(required = false)]
    roles: Option<BTreeSet<String>>,
    /// Names of databases.
    #[schema(required = false)]
    databases: Option<BTreeSet<String>>,
    /// `optional` lets gateways admit SCRAM and md5 logins without TLS. It needs `from` with private networks only.
    #[schema(required = false, default = "required")]
    tls: String,
}

/// A directory server that checks passwords by a simple bind.
#[derive(Serialize, ToSchema)]
#[schema(as = LdapDirectory)]
#[serde(deny_unknown_fields)]
pub struct LdapSchema {
    /// `ldap://HOST[:PORT]`, which always uses StartTLS, or `ldaps://HOST[:PORT]`.
    url: String,
    /// The CAs that sign the directory server's certificate, in PEM.
    ca: String,
    /// The name as which a role binds, with `%u` for the role: `uid=%u,ou=people,dc=example,dc=com`.
    dn: String,
}

/// The names under which clients reach a cluster.
#[derive(Serialize, ToSchema)]
#[schema(as = TlsSpec)]
#[serde(deny_unknown_fields)]
pub struct TlsSchema {
    /// Up to 16 DNS names or IP addresses that lead to the gateways, such as that of a load balancer. The server
    /// certificates are valid for all of them, and connection strings use the first. A node's host is refused.
    #[schema(required = false)]
    names: Vec<String>,
}
