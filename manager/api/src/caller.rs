//! The sender of a request, as the check of its token found it. The checks of roles and the audit both read it.

use crate::problem::{Code, Problem};
use axum::extract::FromRequestParts;
use http::request::Parts;
use pgstead_types::access::retries::request_sha256;
use pgstead_types::access::tokens::{AccessToken, Role, Scope};
use pgstead_types::record::Record;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{AccessTokenId, ClusterId};
use uuid::{Builder, Variant, Version};

/// A request with a valid token has this extension. A route gets it as an argument.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub token: AccessTokenId,
    pub name: String,
    pub role: Role,
    pub scope: Scope,
}

impl Caller {
    pub fn of(token: &AccessToken) -> Self {
        Self { token: token.id, name: token.name.clone(), role: token.role, scope: token.scope.clone() }
    }

    /// Whether the cluster is in the token's scope. Lists, operations, events and findings leave out all other clusters.
    pub fn sees(&self, cluster: ClusterId) -> bool {
        self.scope.contains(cluster)
    }

    /// Whether the scope is the deployment. Only such a token sees events and findings that belong to no cluster.
    pub fn sees_all(&self) -> bool {
        self.scope == Scope::Deployment
    }

    /// Whether the scope has room for a new cluster. A token for one cluster has none.
    pub fn may_create(&self) -> bool {
        self.sees_all() || self.scope.project().is_some()
    }

    /// Whether the whole project is in the token's scope.
    pub fn sees_project(&self, project: &str) -> bool {
        self.sees_all() || self.scope.project() == Some(project)
    }

    /// Puts a spec that names no project into the token's own. A project outside the scope counts as unknown.
    pub fn fill_project(&self, spec: &mut ClusterSpec) -> Result<(), Problem> {
        let Some(own) = self.scope.project() else { return Ok(()) };
        if let Some(other) = spec.project.as_deref().filter(|asked| *asked != own) {
            return Err(Problem::not_found("project", other));
        }
        spec.set_project(own);
        Ok(())
    }

    /// The caller with the scope that it has in `record`. A fork or a rollback may have extended it since the request began.
    pub fn at(&self, record: &Record) -> Self {
        record.tokens.by_id.get(&self.token).map_or_else(|| self.clone(), Self::of)
    }

    /// Whether the token is a person's login by single sign-on.
    pub(crate) fn is_login(&self, record: &Record) -> bool {
        record.tokens.by_id.get(&self.token).is_some_and(|token| token.login.is_some())
    }

    /// Whether the caller may know of this cluster's backups. Only an admin may if the cluster is gone.
    pub fn sees_backups_of(&self, cluster: ClusterId, record: &Record) -> bool {
        self.role == Role::Admin || (record.clusters.contains_key(&cluster) && self.sees(cluster))
    }

    /// The id of a new cluster for which the caller has given an id. Backups are found by id, so only an admin may choose it freely.
    /// Other callers get the given id's time, and a hash of their token's id and the given id. A repeated request gets the same id.
    pub(crate) fn new_cluster_id(&self, given: ClusterId) -> ClusterId {
        /// The first 48 bits of a version 7 UUID.
        const TIME: u128 = u128::MAX << 80;
        if self.role == Role::Admin {
            return given;
        }
        let (token, given) = (self.token.as_uuid(), given.as_uuid());
        let hash = request_sha256(&[token.as_bytes().as_slice(), given.as_bytes().as_slice()]);
        let hash = hash
            .chars()
            .filter_map(|digit| digit.to_digit(16))
            .fold(0_u128, |bits, digit| (bits << 4) | u128::from(digit));
        let id = Builder::from_u128((given.as_u128() & TIME) | (hash & !TIME));
        ClusterId::from_uuid(id.with_version(Version::SortRand).with_variant(Variant::RFC4122).into_uuid())
    }

    /// Refuses a caller below admin if the request has a `privileged` part, such as `the setting "dynamic_library_path"`.
    pub fn check_admin_for(&self, privileged: Option<String>) -> Result<(), Problem> {
        match privileged.filter(|_| self.role < Role::Admin) {
            None => Ok(()),
            Some(what) => Err(Problem::new(
                Code::Forbidden,
                format!(
                    "{what} needs the role admin, because it may reach beyond the cluster; token {} has the role {}. \
                     Nothing was done. Leave it out, or ask an admin to set it",
                    self.name, self.role
                ),
            )),
        }
    }

    pub fn refused(&self, why: String) -> RefusedToken {
        RefusedToken { token: self.token, name: self.name.clone(), why }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let caller = parts.extensions.get::<Self>().cloned();
        caller.ok_or_else(|| Problem::new(Code::Internal, "this route was reached without the check of its token"))
    }
}

/// An answer has this extension if it refuses a known token: the token has expired or was revoked, its role is too low, or the target is
/// outside its scope.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RefusedToken {
    pub token: AccessTokenId,
    pub name: String,
    pub why: String,
}
