//! Maintains `pgstead_consumer`, the role with which clients read logical slots.

use super::stored_passwords;
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Secret;
use serde::{Deserialize, Serialize};

/// The credentials of the role that consumers of logical slots log in as.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Consumer {
    pub password: Secret,
    /// A fingerprint that changes with the password without revealing it. It has only lower-case letters and digits.
    pub mark: String,
}

/// The comment on the consumers' role while its login is disabled.
const LOCKED: &str = "locked";

/// The WAL senders that consumers must leave for members: two per member, for streaming and a base backup, and some that are still exiting.
const SENDERS_LEFT: u32 = 16;

impl Instance {
    /// Enables the consumers' role with this password, or disables it for `None`. Runs on the primary. If an administrator has removed
    /// attributes from the role, they are restored only when the password changes.
    pub async fn ensure_consumer_role(&self, consumer: Option<&Consumer>) -> Result<(), InstanceError> {
        let role = role_names::CONSUMER_ROLE;
        let doing = "maintain the consumers' role";
        let state = format!(
            "SELECT coalesce(shobj_description(oid, 'pg_authid'), '') FROM pg_authid WHERE rolname = '{role}'; \
             SELECT greatest(2, current_setting('max_wal_senders')::int - {SENDERS_LEFT})"
        );
        let mut answer = self.query_briefly(doing, &state).await?;
        let limit = answer.pop().flatten().unwrap_or_else(|| "2".to_string());
        let held = answer.into_iter().next().flatten();
        // The comment also names the form of the stored password, so that a change of the method stores it again.
        let form = if stored_passwords::uses_md5(&self.config(), role) { " md5" } else { "" };
        let statement = match (consumer, held.as_deref()) {
            (Some(Consumer { mark, .. }), Some(held)) if held == format!("{mark}{form}") => return Ok(()),
            (Some(Consumer { password, mark }), _) => {
                let verb = if held.is_some() { "ALTER" } else { "CREATE" };
                let verifier = stored_passwords::make(&self.config(), role, password).await?;
                format!(
                    "{verb} ROLE {role} LOGIN REPLICATION CONNECTION LIMIT {limit} PASSWORD '{verifier}'; \
                     COMMENT ON ROLE {role} IS '{mark}{form}'"
                )
            }
            (None, Some(held)) if held != LOCKED => format!(
                "ALTER ROLE {role} NOLOGIN NOREPLICATION PASSWORD NULL; COMMENT ON ROLE {role} IS '{LOCKED}'; \
                 SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"
            ),
            (None, _) => return Ok(()),
        };
        let sql = Sql::connect(&self.config()).await?;
        // Keep the password verifier out of the server log.
        let quiet =
            "SET log_statement = 'none'; SET log_min_duration_statement = -1; SET log_min_error_statement = 'panic'";
        sql.values(doing, quiet).await?;
        sql.values(doing, &statement).await.map(drop)
    }
}
