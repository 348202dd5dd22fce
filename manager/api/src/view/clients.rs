//! The sessions of clients, and the verdict of the rules on one client.

use crate::schema::ToSchema;
use pgstead_types::spec::clients::{Client, ClientRules, ClusterSessions, Method, SessionSeen, Verdict, is_own_role};
use serde::{Deserialize, Serialize};

/// A cluster's rules for clients, and the sessions on all its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientsView {
    #[schema(value_type = crate::schema::ClientRulesSchema)]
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
