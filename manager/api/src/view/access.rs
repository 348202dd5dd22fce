//! Access tokens and join tokens as the API shows them. Only the answer that makes a secret contains it.

use super::world::cluster_named;
use super::{ClusterRef, NodeRef};
use crate::schema::ToSchema;
use pgstead_types::access::tokens::{AccessToken, Role, Scope, Tokens};
use pgstead_types::record::{EventRecord, JoinToken, Record};
use pgstead_types::{AccessTokenId, NodeId, TokenId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A token for this API, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessTokenView {
    #[schema(value_type = String, format = "uuid")]
    pub id: AccessTokenId,
    pub name: String,
    /// `viewer`, `operator`, `owner` or `admin`.
    #[schema(value_type = String)]
    pub role: Role,
    /// The clusters in its scope; `null` if the scope is the deployment.
    pub clusters: Option<Vec<ClusterRef>>,
    /// The project, if the scope is a whole project. `clusters` then lists its present clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// When its current secret was made.
    pub created_at: String,
    /// `null` if it never expires.
    pub expires_at: Option<String>,
    pub expired: bool,
    /// The names of the tokens that made or rotated it. Revoking one of them revokes this token too.
    pub parents: Vec<String>,
    /// The node on which root made it with `pgstead access recover`.
    pub recovered_on: Option<NodeRef>,
    /// For a login by single sign-on, the group that gives it its role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sso_group: Option<String>,
}

impl AccessTokenView {
    pub(crate) fn new(record: &Record, tokens: &Tokens, token: &AccessToken, now: WallTime) -> Self {
        let ids = match &token.scope {
            Scope::Deployment => None,
            Scope::Project { clusters, .. } => Some(&**clusters),
            Scope::Cluster { ids } => Some(ids),
        };
        let clusters = ids.map(|ids| {
            let present = ids.iter().filter(|id| record.clusters.contains_key(id));
            present.map(|id| cluster_named(record, *id)).collect()
        });
        let parents = token.parents.iter().filter_map(|id| tokens.by_id.get(id));
        Self {
            id: token.id,
            name: token.name.clone(),
            role: token.role,
            clusters,
            project: token.scope.project().map(str::to_string),
            created_at: token.created_at.to_string(),
            expires_at: token.expires_at.map(|end| end.to_string()),
            expired: token.has_expired(now),
            parents: parents.map(|parent| parent.name.clone()).collect(),
            recovered_on: token.recovered_on.map(|node| node_named(record, node)),
            sso_group: token.login.as_ref().map(|login| login.group.clone()),
        }
    }
}

/// A token with its new secret, shown only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuedTokenView {
    /// The text for the header `authorization: Bearer`.
    pub secret: String,
    pub token: AccessTokenView,
    /// The nodes that have not confirmed the change. Until they receive it, they know only the earlier secret.
    pub unconfirmed_nodes: Vec<NodeRef>,
}

/// Everything that a revocation has ended, and what remains to be done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokedView {
    /// The names of the token and its descendants.
    pub tokens: Vec<String>,
    /// Their unused join tokens.
    #[schema(value_type = Vec<String>)]
    pub join_tokens: Vec<TokenId>,
    /// The names of their webhooks. Absent if they had none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub webhooks: Vec<String>,
    /// The passwords that these tokens have read. They stay valid until they are changed.
    pub passwords_read: Vec<PasswordReadView>,
    /// The nodes that have not confirmed the revocation. Until they receive it, they answer these tokens' reads from their own record.
    pub unconfirmed_nodes: Vec<NodeRef>,
}

/// The last time at which a token read a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PasswordReadView {
    pub cluster: ClusterRef,
    /// The token's name.
    pub token: String,
    /// The text of the audit's event.
    pub message: String,
    pub at: String,
}

impl PasswordReadView {
    /// Keeps the last of equal events.
    pub(crate) fn of_events(record: &Record, events: &[EventRecord]) -> Vec<Self> {
        let keyed = events
            .iter()
            .filter_map(|event| Some(((event.cluster?, &event.by.as_ref()?.name, &event.message), event.at)));
        let last: BTreeMap<_, _> = keyed.collect();
        let views = last.into_iter().map(|((cluster, token, message), at)| Self {
            cluster: cluster_named(record, cluster),
            token: token.clone(),
            message: message.clone(),
            at: at.to_string(),
        });
        views.collect()
    }
}

/// A join token that a host can still use, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenView {
    #[schema(value_type = String, format = "uuid")]
    pub id: TokenId,
    pub expires_at: String,
    /// The name of the access token that made it.
    pub made_by: Option<String>,
    /// It admits an edge, and no full node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub edge: bool,
    /// It admits the witness, and no full node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

impl JoinTokenView {
    pub(crate) fn new(tokens: &Tokens, token: &JoinToken) -> Self {
        let made_by = tokens.by_id.get(&tokens.maker_of(token.id)).map(|maker| maker.name.clone());
        Self {
            id: token.id,
            expires_at: token.expires_at.to_string(),
            made_by,
            edge: tokens.for_edges.contains(&token.id),
            witness: tokens.for_witness.contains(&token.id),
        }
    }
}

pub(crate) fn node_named(record: &Record, id: NodeId) -> NodeRef {
    NodeRef { id, name: record.node_or_witness(id).map_or_else(|| id.to_string(), |node| node.name.clone()) }
}
