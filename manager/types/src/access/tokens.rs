//! Access tokens as the record holds them: a role, a scope, an expiry, and the hash of the secret.

use super::project_clusters::ProjectClusters;
use super::sso::{Login, Sso, SsoChange};
use crate::ids::{AccessTokenId, ClusterId, NodeId, TokenId};
use crate::secret::Secret;
use crate::time::WallTime;
use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub use super::role::Role;

/// The id of the token `admin`, which `pgstead init` writes. Its text has no id until it is rotated.
pub const FOUNDING: AccessTokenId = AccessTokenId::from_u128(0);
/// Limits the tokens to about 400 kB of the record.
pub const TOKENS_MAX: usize = 1000;
/// The record remembers this many revoked tokens, so that the audit can name a revoked token that is still in use.
pub const REVOKED_MAX: usize = 100;

/// Lets scanners for leaked secrets recognise a token.
const PREFIX: &str = "pgs_";

/// The clusters that a token can see and change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Scope {
    Deployment,
    /// All clusters of a project, also those that it gains later. It needs the format version [`crate::record::CONSOLE`].
    Project {
        name: String,
        /// The project's clusters as of the record that holds the token. They are stored once, in [`Tokens::projects`], so a scope that
        /// is stored or sent elsewhere arrives without them. Keep the token's id instead of a copy of its scope.
        #[serde(skip)]
        clusters: Arc<BTreeSet<ClusterId>>,
    },
    /// One cluster. A rollback gives the cluster's name a new id, so the scope holds every id that the name has had.
    /// It also holds the forks and restores that the token has made.
    Cluster {
        ids: BTreeSet<ClusterId>,
    },
}

impl Scope {
    /// The scope for a new token of a project. The record fills in the clusters.
    pub fn of_project(name: &str) -> Self {
        Self::Project { name: name.to_string(), clusters: Arc::default() }
    }

    /// The project's name, if the scope is a whole project.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Project { name, .. } => Some(name),
            Self::Deployment | Self::Cluster { .. } => None,
        }
    }

    pub fn contains(&self, cluster: ClusterId) -> bool {
        match self {
            Self::Deployment => true,
            Self::Project { clusters, .. } => clusters.contains(&cluster),
            Self::Cluster { ids } => ids.contains(&cluster),
        }
    }

    pub fn covers(&self, other: &Self) -> bool {
        match other {
            Self::Deployment => *self == Self::Deployment,
            Self::Project { name, .. } => *self == Self::Deployment || self.project() == Some(name.as_str()),
            Self::Cluster { ids } => ids.iter().all(|id| self.contains(*id)),
        }
    }
}

/// One token for the admin API.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessToken {
    pub id: AccessTokenId,
    pub name: String,
    pub role: Role,
    pub scope: Scope,
    /// The SHA-256 of the token's whole text, in hexadecimal.
    pub secret_sha256: String,
    /// When the current secret was made.
    pub created_at: WallTime,
    /// `None` if the token never expires.
    pub expires_at: Option<WallTime>,
    /// The tokens whose holders may know this token's secret. Revoking one of them revokes this token too.
    /// It is the token that made or last rotated this one, plus the former parents of a parent that was rotated.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub parents: BTreeSet<AccessTokenId>,
    /// The node on which root made this token with `pgstead access recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_on: Option<NodeId>,
    /// Set if a person has got this token by single sign-on. All logins of a person have the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Login>,
}

impl AccessToken {
    pub fn has_expired(&self, now: WallTime) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Checks that this token may be given the secret of a token with this role, scope and expiry.
    pub fn check_can_issue(&self, role: Role, scope: &Scope, expires_at: Option<WallTime>) -> Result<(), String> {
        let name = &self.name;
        if role > self.role {
            return Err(format!(
                "token {name} has the role {}, and cannot issue a token with the role {role}",
                self.role
            ));
        }
        if let Some(own) = self.scope.project().filter(|_| !self.scope.covers(scope)) {
            return Err(format!(
                "token {name} issues tokens only within project {own}; name that project, or one of its clusters"
            ));
        }
        if !self.scope.covers(scope) {
            return Err(format!("token {name} cannot issue a token with a wider scope than its own; name its cluster"));
        }
        match self.expires_at.filter(|own| expires_at.is_none_or(|end| end > *own)) {
            Some(own) => Err(format!(
                "token {name} expires {own}, and cannot issue a token that lasts longer; ask for a shorter lifetime"
            )),
            None => Ok(()),
        }
    }

    /// Compares hashes, so the time that it takes says nothing about the secret.
    pub fn accepts(&self, shown: &Presented) -> bool {
        self.id == shown.id && self.secret_sha256 == shown.sha256
    }
}

/// A token's text, reduced to the id that it names and its hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Presented {
    pub id: AccessTokenId,
    pub sha256: String,
}

impl Presented {
    /// A text without an id can only be the token that `pgstead init` wrote.
    pub fn of(text: &str) -> Self {
        let id = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('_')).and_then(|(id, _)| id.parse().ok());
        let sha256 = Sha256::digest(text.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
        Self { id: id.unwrap_or(FOUNDING), sha256 }
    }
}

/// The text that a client sends: `pgs_<id>_<random>`. `random` has 256 bits in hexadecimal.
pub fn token_text(id: AccessTokenId, random: &Secret) -> Secret {
    Secret::new(format!("{PREFIX}{}_{}", id.simple(), random.expose()))
}

/// The deployment's access tokens. Read them through `Record::access_tokens`, which adds the token `admin`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tokens {
    #[serde(default)]
    pub by_id: BTreeMap<AccessTokenId, AccessToken>,
    /// The tokens that were revoked last, oldest first.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub revoked: VecDeque<AccessToken>,
    /// The access token that made each join token.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub join_makers: BTreeMap<TokenId, AccessTokenId>,
    /// The join tokens that admit an edge.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub for_edges: BTreeSet<TokenId>,
    /// The join tokens that admit a witness. All others admit a full node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub for_witness: BTreeSet<TokenId>,
    /// The clusters of each project. `default` is listed from its first token on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<String, ProjectClusters>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sso: Option<Sso>,
}

impl Tokens {
    /// Reads stored tokens, and gives the scopes of projects their clusters.
    pub(crate) fn read_linked<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut tokens = Self::deserialize(deserializer)?;
        tokens.link_projects();
        Ok(tokens)
    }

    /// Gives the scopes of projects their clusters. The tokens of one project share one set.
    pub(crate) fn link_projects(&mut self) {
        let mut shared: BTreeMap<String, Arc<BTreeSet<ClusterId>>> = BTreeMap::new();
        for token in self.by_id.values_mut().chain(&mut self.revoked) {
            let Scope::Project { name, clusters } = &mut token.scope else { continue };
            let listed = || Arc::new(self.projects.get(name.as_str()).map(ProjectClusters::all).unwrap_or_default());
            *clusters = Arc::clone(shared.entry(name.clone()).or_insert_with(listed));
        }
    }

    /// The token with this id or name.
    pub fn find(&self, asked: &str) -> Option<&AccessToken> {
        let by_id = asked.parse().ok().and_then(|id: AccessTokenId| self.by_id.get(&id));
        by_id.or_else(|| self.by_id.values().find(|token| token.name == asked))
    }

    /// A join token without a recorded maker is from the time when `admin` was the only token.
    pub fn maker_of(&self, join_token: TokenId) -> AccessTokenId {
        self.join_makers.get(&join_token).copied().unwrap_or(FOUNDING)
    }

    /// The token and all its descendants.
    pub fn family(&self, root: AccessTokenId) -> BTreeSet<AccessTokenId> {
        self.families(BTreeSet::from([root]))
    }

    /// These tokens and all their descendants.
    pub fn families(&self, roots: BTreeSet<AccessTokenId>) -> BTreeSet<AccessTokenId> {
        let (mut open, mut family) = (Vec::from_iter(roots.iter().copied()), roots);
        while let Some(parent) = open.pop() {
            for child in self.by_id.values().filter(|token| token.parents.contains(&parent)) {
                if family.insert(child.id) {
                    open.push(child.id);
                }
            }
        }
        family
    }

    /// The tokens that `by` may list and revoke: its descendants, and all tokens with no higher role and no wider scope.
    pub fn managed_by(&self, by: AccessTokenId) -> Vec<&AccessToken> {
        let Some(manager) = self.by_id.get(&by) else { return Vec::new() };
        let family = self.family(by);
        let is_weaker = |token: &AccessToken| token.role <= manager.role && manager.scope.covers(&token.scope);
        self.by_id.values().filter(|token| family.contains(&token.id) || is_weaker(token)).collect()
    }
}

/// One change of the access tokens. `by` is the token that asked. The record checks its rights again, because a revocation may have
/// been recorded since the request was admitted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum AccessChange {
    Create {
        token: AccessToken,
        by: AccessTokenId,
    },
    /// Gives a token a new secret and expiry. The old secret stops working.
    Rotate {
        id: AccessTokenId,
        secret_sha256: String,
        expires_at: Option<WallTime>,
        by: AccessTokenId,
    },
    /// Revokes a token, its descendants, and their unused join tokens.
    Revoke {
        id: AccessTokenId,
        by: AccessTokenId,
    },
    /// Adds an admin token without expiry for root on `node`.
    Recover {
        token: Presented,
        node: NodeId,
    },
    AddJoinToken {
        id: TokenId,
        secret_sha256: String,
        expires_at: WallTime,
        by: AccessTokenId,
    },
    RevokeJoinToken {
        id: TokenId,
    },
    Sso {
        sso: SsoChange,
        by: AccessTokenId,
    },
    /// Adds the token of a person whom the provider has vouched for, under the settings with this `stamp`.
    LogIn {
        token: AccessToken,
        stamp: String,
    },
}
