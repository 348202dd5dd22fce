//! The superuser as which a table recovery's copy logs in to the running cluster. It is named and admitted like a link's admin.

use super::error::Result;
use super::logins::{Login, create_roles, drop_roles, hash_with};
use crate::InstanceConfig;
use crate::instance::{LocalSql, staging_database};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::{OperationId, Secret};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DROP_TIME_MAX: Duration = Duration::from_secs(50);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Carrier {
    operation: OperationId,
    secret: Secret,
}

impl Carrier {
    /// `key` is a secret of the running cluster. The same key gives the same password.
    pub fn new(operation: OperationId, key: &Secret) -> Self {
        Self { operation, secret: Secret::new(hash_with(key, &operation.simple())) }
    }

    /// The name to add to [`InstanceConfig::links`] of the running cluster.
    pub fn sql_name(operation: OperationId) -> String {
        format!("pgstead_link_{}", operation.short())
    }

    fn role(&self) -> String {
        Login::Admin.role(&Self::sql_name(self.operation))
    }

    /// The same hosts with this login.
    pub fn at(&self, cluster: &ServerAddress) -> ServerAddress {
        let user = self.role();
        ServerAddress { password: Some(Secret::new(hash_with(&self.secret, &user))), user, ..cluster.clone() }
    }

    /// Creates the role on a leader.
    pub async fn admit(&self, config: &InstanceConfig) -> Result<()> {
        create_roles(config, &Self::sql_name(self.operation), &self.secret, &[Login::Admin]).await
    }

    /// Removes an unfinished load and the role from a leader. The proof of a committed load goes with the role.
    pub async fn dismiss(&self, config: &InstanceConfig) -> Result<()> {
        let (sql, role, doing) = (LocalSql::connect(config).await?, self.role(), "remove an unfinished load");
        let end = format!("SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_activity WHERE usename = '{role}'");
        sql.values_within(doing, &end, DROP_TIME_MAX).await?;
        let drop = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", staging_database(&role));
        sql.values_within(doing, &drop, DROP_TIME_MAX).await?;
        drop_roles(config, &Self::sql_name(self.operation)).await
    }
}
