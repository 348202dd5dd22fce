//! Requests about access tokens and projects, and what the node must provide to answer them.

use crate::backend_answers::rejected::Rejected;
use crate::rate_limits::RateLimits;
use crate::schema::ToSchema;
use crate::sso::ProviderService;
use async_trait::async_trait;
use pgstead_types::access::tokens::{AccessChange, Role};
use pgstead_types::projects::ProjectChange;
use pgstead_types::record::EventRecord;
use pgstead_types::{AccessTokenId, NodeId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The `ttl` of a token that never expires.
pub const NEVER: &str = "never";

#[async_trait]
pub trait AccessService: Send + Sync {
    /// 256 random bits in hexadecimal.
    fn random_secret(&self) -> Secret;
    /// Records the change, and waits about a second for every node to apply it. Returns the nodes that have not confirmed it.
    async fn change_tokens(&self, change: AccessChange) -> Result<Vec<NodeId>, Rejected>;
    /// The audit's `password_read` events of these tokens, oldest first.
    async fn passwords_read(&self, tokens: &BTreeSet<AccessTokenId>) -> Vec<EventRecord>;
    /// The way to the OpenID Connect provider.
    fn provider(&self) -> &dyn ProviderService;
    /// Records a change of the projects.
    async fn change_project(&self, change: ProjectChange) -> Result<(), Rejected>;
    /// The limits for each token below the role admin. With `None`, no request is counted.
    fn rate_limits(&self) -> Option<RateLimits>;
}

/// An access token to create.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAccessToken {
    /// The name under which the audit shows the token.
    pub name: String,
    /// `viewer`, `operator`, `owner` or `admin`.
    #[schema(value_type = String)]
    pub role: Role,
    /// Limits the token to this cluster, by name or id. Without `cluster` and `project`, the scope is the deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Limits the token to the present and future clusters of this project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// How long the token is valid, such as `30d`, or `never`. If absent, 90 days, or until the caller's token expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
}

/// Options for a token's new secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateAccessToken {
    /// How long the new secret is valid, such as `30d`, or `never`. If absent, as long as the old one was, or until the caller's token
    /// expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
}
