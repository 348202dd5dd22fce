//! The rules for clients as the API's description shows them, the sessions of clients, and the verdict on one client.

use pgstead_types::spec::clients::{Client, ClientRules, ClusterSessions, Method, SessionSeen, Verdict, is_own_role};
use serde::{Deserialize, Serialize};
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

/// A cluster's rules for clients, and the sessions on all its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientsView {
    #[schema(value_type = ClientRulesSchema)]
    pub rules: ClientRules,
    pub sessions: Vec<SessionView>,
    /// Rules that match no client, and members whose sessions are missing here.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionView {
    /// The name of the member that serves the session.
    pub member: String,
    pub pid: i32,
    pub role: String,
    pub database: String,
    pub application: String,
    /// The client's own address, also if it has connected through a gateway.
    pub address: String,
    /// The address of that gateway; `null` for a direct session.
    pub gateway: Option<String>,
}

impl SessionView {
    /// The listed sessions for which `wanted` is true.
    pub(crate) fn select(all: &ClusterSessions, wanted: impl Fn(&SessionSeen) -> bool) -> Vec<Self> {
        let mut views = Vec::new();
        for (member, sessions) in &all.listed {
            views.extend(sessions.iter().filter(|session| wanted(session)).map(|session| Self {
                member: member.clone(),
                pid: session.pid,
                role: session.role.clone(),
                database: session.database.clone(),
                application: session.application.clone(),
                address: session.address.to_string(),
                gateway: session.gateway.map(|address| address.to_string()),
            }));
        }
        views
    }
}

/// Whether the rules admit a client. It must still log in with its method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdmissionView {
    /// Whether a gateway admits the client over TLS.
    pub admitted: bool,
    pub why: String,
    /// The number of the first matching rule, from 1.
    pub rule: Option<usize>,
    /// `scram`, `md5`, `cert` or `ldap`; `null` if the client is refused.
    pub method: Option<String>,
    /// Whether a gateway also admits it without TLS.
    pub without_tls: bool,
    /// Whether it is also admitted on the members' port.
    pub direct: bool,
}

impl AdmissionView {
    pub(crate) fn new(rules: &ClientRules, client: &Client<'_>) -> Self {
        let refused = |why| Self { admitted: false, why, rule: None, method: None, without_tls: false, direct: false };
        if is_own_role(client.role) {
            return refused(format!("role {} belongs to pgstead; no client logs in as it", client.role));
        }
        let (rule, method): (Option<usize>, Method) = match rules.judge(client) {
            Verdict::Admitted { rule, method } => (rule, method),
            Verdict::Refused { why } => return refused(why),
        };
        let matched = rule.and_then(|number| Some((number, rules.allow.as_ref()?.get(number - 1)?)));
        let admits = |verdict: Verdict| matches!(verdict, Verdict::Admitted { .. });
        Self {
            admitted: true,
            why: match matched {
                Some((number, allow)) => format!("rule {number} matches: {allow}"),
                None => "the spec has no list clients.allow, so all clients are admitted".to_string(),
            },
            rule,
            method: Some(method.to_string()),
            without_tls: admits(rules.judge(&Client { uses_tls: false, ..*client })),
            direct: admits(rules.judge_direct(client)),
        }
    }
}
