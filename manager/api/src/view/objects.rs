//! Roles, databases and extensions of a cluster, as its leader's Postgres has them.

use crate::schema::ToSchema;
use pgstead_types::objects::{DatabaseSeen, ExtensionSeen, RoleSeen, RoleSpec};
use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::gateway::{PoolMode, RoleLimits};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoleView {
    pub name: String,
    pub login: bool,
    pub superuser: bool,
    /// Roles that it is a member of.
    pub member_of: BTreeSet<String>,
    /// Maximum number of concurrent sessions; `null` means no limit.
    pub connection_limit: Option<u16>,
    /// `recorded` (`getConnection` returns it), `unknown` (it was set with SQL) or `none`.
    pub password: PasswordState,
    /// The password is stored as MD5. It logs in only if the spec gives the role the method `md5`.
    #[serde(default)]
    pub password_md5: bool,
    /// The role's `VALID UNTIL` has passed, so no password logs in.
    #[serde(default)]
    pub expired: bool,
    /// Whether it may create databases.
    #[serde(default)]
    pub createdb: bool,
    /// The role's own pool mode, `session` or `transaction`. It is absent if the spec sets none, like the next two fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pool: Option<PoolMode>,
    /// The most shared backends of this role per gateway and database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool_size: Option<u32>,
    /// The most transactions that the role may start per second at each gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactions_per_second: Option<u32>,
    /// Whether the cluster's spec lists it.
    pub in_spec: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PasswordState {
    Recorded,
    Unknown,
    None,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatabaseView {
    pub name: String,
    pub owner: String,
    pub size_bytes: u64,
    pub locale: String,
    /// `libc`, `icu` or `builtin`; `null` if the leader's host runs an earlier version of pgstead.
    #[serde(default)]
    pub locale_provider: Option<String>,
    #[serde(default)]
    pub encoding: Option<String>,
    /// Clients that are connected to it.
    pub sessions: u32,
    /// Whether the cluster's spec lists it.
    pub in_spec: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtensionView {
    pub database: String,
    pub name: String,
    pub version: String,
    /// The version on the leader's host that `ALTER EXTENSION ... UPDATE` would install; `null` if up to date.
    pub newer_version: Option<String>,
}

/// The result of a request to create or drop an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedView {
    /// `false` if nothing needed to change.
    pub changed: bool,
    /// The object existed already, and has got the requested options.
    #[serde(default)]
    pub altered: bool,
    /// Consequences that the caller should know.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The result of a password change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PasswordView {
    pub role: String,
    /// Whether the password works yet. If `false`, it is recorded and will be applied as soon as there is a leader.
    pub in_effect: bool,
    /// The role's `VALID UNTIL` has passed, so no password logs in.
    #[serde(default)]
    pub expired: bool,
    /// `true` if a token that a break-in has exposed can read the new password. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exposed_reader: bool,
}

impl RoleView {
    pub fn new(cluster: &ClusterRecord, seen: RoleSeen, other_passwords: &BTreeSet<String>) -> Self {
        let recorded = cluster.password(&seen.name).is_some() && !other_passwords.contains(&seen.name);
        let limits = cluster.spec.roles.get(&seen.name).map(RoleSpec::limits).unwrap_or_default();
        Self {
            pool: limits.pool,
            pool_size: limits.pool_size,
            transactions_per_second: limits.transactions_per_second,
            in_spec: seen.name == cluster.spec.owner || cluster.spec.roles.contains_key(&seen.name),
            password: match (seen.has_password, recorded) {
                (false, _) => PasswordState::None,
                (true, true) => PasswordState::Recorded,
                (true, false) => PasswordState::Unknown,
            },
            name: seen.name,
            login: seen.login,
            password_md5: seen.password_md5,
            expired: seen.expired,
            createdb: seen.createdb,
            superuser: seen.superuser,
            member_of: seen.member_of,
            connection_limit: seen.connection_limit,
        }
    }

    pub fn limits(&self) -> RoleLimits {
        RoleLimits { pool: self.pool, pool_size: self.pool_size, transactions_per_second: self.transactions_per_second }
    }
}

impl DatabaseView {
    pub fn new(cluster: &ClusterRecord, seen: DatabaseSeen) -> Self {
        Self {
            in_spec: seen.name == cluster.spec.database || cluster.spec.databases.contains_key(&seen.name),
            name: seen.name,
            owner: seen.owner,
            size_bytes: seen.bytes,
            locale: seen.locale,
            locale_provider: seen.locale_provider,
            encoding: seen.encoding,
            sessions: seen.sessions,
        }
    }
}

impl From<ExtensionSeen> for ExtensionView {
    fn from(seen: ExtensionSeen) -> Self {
        let ExtensionSeen { database, name, version, newer } = seen;
        Self { database, name, version, newer_version: newer }
    }
}
