//! The requests and answers of single sign-on, and what the node must do at the OpenID Connect provider.

use crate::problem::Problem;
use crate::schema::ToSchema;
use async_trait::async_trait;
use pgstead_types::Secret;
use pgstead_types::access::sso::Provider;
use pgstead_types::access::tokens::Role;
use serde::{Deserialize, Serialize};

/// The provider sends a browser back to this path of the console.
pub const CALLBACK_PATH: &str = "/ui/login/callback";

/// The remedy for the provider's error `invalid_scope`. A browser gets that error in the console, and a terminal from the controller.
pub const INVALID_SCOPE_REMEDY: &str = "an admin must allow the client its scopes at the provider, or run `pgstead access sso enable` again \
                                        with --no-groups-scope or with another --scope";

/// Each call has a time limit, and keeps nothing for the next one.
#[async_trait]
pub trait ProviderService: Send + Sync {
    /// Checks that the provider answers, and has keys that can be used. Returns warnings.
    async fn check(&self, provider: &Provider) -> Result<Vec<String>, Problem>;
    async fn begin(&self, provider: &Provider, asked: &BeginLogin) -> Result<BegunLoginView, Problem>;
    async fn finish(&self, provider: &Provider, asked: &FinishLogin) -> Result<Outcome, Problem>;
}

pub enum Outcome {
    /// The person has not confirmed the code yet.
    Waiting {
        slow_down: bool,
    },
    Known(Person),
}

/// What the provider has vouched for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    pub subject: String,
    pub name: String,
    /// `None` if the provider has not sent the claim.
    pub groups: Option<Vec<String>>,
}

/// The OpenID Connect provider, and this deployment's client there.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SsoBody {
    /// The provider's `https` URL, exactly as its ID tokens have it.
    pub issuer: String,
    pub client_id: String,
    /// Absent for a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub client_secret: Option<Secret>,
    /// The client for logins from a terminal, by the device flow. If absent, `client_id` serves them too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terminal_client_id: Option<String>,
    /// Absent if the client for terminals is public.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub terminal_client_secret: Option<Secret>,
    /// The only CAs that may vouch for the provider. If absent, those of the controller's host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
    /// The claim that lists a person's groups, or a path such as `realm_access.roles`. If absent, `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// Requested besides `openid`, `profile`, `email`, and `groups` if the provider has that scope.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// Leaves out the scope `groups`, unless `scopes` has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_groups_scope: bool,
    /// How long a login lasts, at most `7d`. If absent, `12h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
}

/// The rights of a group's members.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupBody {
    /// `viewer`, `operator`, `owner` or `admin`.
    #[schema(value_type = String)]
    pub role: Role,
    /// Limits the role to these projects. Without any, it holds for the whole deployment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<String>,
}

/// The settings of single sign-on, without the clients' secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoView {
    /// `null` while single sign-on is off.
    pub provider: Option<ProviderView>,
    pub groups: Vec<GroupView>,
    /// The provider's client must allow those at which browsers open the console.
    pub redirect_uris: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderView {
    pub issuer: String,
    pub client_id: String,
    pub has_client_secret: bool,
    /// `null` if `client_id` serves terminals too.
    #[serde(default)]
    pub terminal_client_id: Option<String>,
    #[serde(default)]
    pub has_terminal_client_secret: bool,
    pub has_own_ca: bool,
    pub groups_claim: String,
    pub scopes: Vec<String>,
    #[serde(default)]
    pub no_groups_scope: bool,
    /// How long a login lasts.
    pub ttl_s: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupView {
    pub group: String,
    #[schema(value_type = String)]
    pub role: Role,
    /// Empty for the whole deployment.
    pub projects: Vec<String>,
}

/// The kind of login.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginLogin {
    /// Where the provider sends the browser with a code. Without it, the person confirms a code on another device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect_uri: Option<String>,
}

/// A login that waits for the person. No node remembers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BegunLoginView {
    /// The provider's page that the person must open.
    pub url: String,
    /// Finishes this login. It must not be shown or put into a URL.
    #[schema(value_type = String)]
    pub secret: Secret,
    /// With `redirect_uri`: the `state` with which the browser must return.
    pub state: Option<String>,
    /// Without `redirect_uri`: the code that the person confirms.
    pub user_code: Option<String>,
    /// The pause between two attempts to finish.
    pub interval_s: u64,
    /// The time that the person has.
    pub expires_in_s: u64,
}

/// The proof of a login.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishLogin {
    /// From the answer that began the login.
    #[schema(value_type = String)]
    pub secret: Secret,
    /// The code with which the browser has returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub code: Option<Secret>,
    /// Needed with `code`. It is the one that began the login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect_uri: Option<String>,
    /// Asks for the person's role in this project. If absent, the role for the deployment, or else the highest role in a project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}
