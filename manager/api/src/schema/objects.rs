//! The spec's roles and databases as the API describes them.

use pgstead_types::spec::gateway::PoolMode;
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The desired state of a role. Omitted fields are unchanged. Mirrors `pgstead_types::objects::RoleSpec`.
#[derive(Serialize, ToSchema)]
#[schema(as = RoleSpec)]
#[serde(deny_unknown_fields)]
pub struct RoleSchema {
    /// Whether the role can log in, with a password that pgstead generates. Defaults to `true` for a new role.
    #[schema(required = false)]
    login: Option<bool>,
    /// Roles that it is a member of, such as `pg_read_all_data`. Other memberships are not revoked.
    #[schema(required = false)]
    member_of: BTreeSet<String>,
    /// Maximum number of concurrent sessions.
    #[schema(required = false)]
    connection_limit: Option<u16>,
    /// Whether the role may create databases.
    #[schema(required = false)]
    createdb: Option<bool>,
    /// Revokes a membership that leaves `member_of`, and resets `login`, `createdb` or `connection_limit` when that key leaves the spec.
    #[schema(required = false, default = false)]
    revoke_removed: bool,
    /// `session` or `transaction`. It overrides `gateway.pool` for this role.
    #[schema(required = false, value_type = Option<String>)]
    pool: Option<PoolMode>,
    /// The most shared backends of this role per gateway and database. It overrides `gateway.pool_size`.
    #[schema(required = false, minimum = 1, maximum = 10000)]
    pool_size: Option<u32>,
    /// The most transactions that the role may start per second at each gateway. Further transactions wait.
    #[schema(required = false, minimum = 1, maximum = 1000000)]
    transactions_per_second: Option<u32>,
}

/// The desired state of a database. Omitted fields are unchanged. Mirrors `pgstead_types::objects::DatabaseSpec`.
#[derive(Serialize, ToSchema)]
#[schema(as = DatabaseSpec)]
#[serde(deny_unknown_fields)]
pub struct DatabaseSchema {
    /// Defaults to the cluster's owner for a new database.
    #[schema(required = false)]
    owner: Option<String>,
    /// Extensions that must exist. Other extensions are not dropped.
    #[schema(required = false)]
    extensions: BTreeSet<String>,
    /// The locale of a new database. If both this and `encoding` are absent, it gets the cluster's.
    #[schema(required = false)]
    locale: Option<String>,
    /// The encoding of a new database.
    #[schema(required = false)]
    encoding: Option<String>,
}
