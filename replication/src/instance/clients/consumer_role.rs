//! Maintains `pgstead_consumer`, the role with which clients read logical slots.

use super::scram_verifiers;
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Secret;

/// What consumers log in with.
#[derive(Clone, Debug)]
pub struct Consumer {
    pub password: Secret,
    /// Another one for another password, of which it tells nothing: lower-case letters and digits.
    pub mark: String,
}

/// The mark of a role that nobody logs in as.
const LOCKED: &str = "locked";

/// WAL senders that consumers leave to members: two each, for the stream and a copy, and some that are ending.
const SENDERS_LEFT: u32 = 16;

impl Instance {
    /// Lets consumers log in, or locks them out. Only on the primary. What a person has taken from the role since is not given back,
    /// until there is another password.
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
        let statement = match (consumer, held.as_deref()) {
            (Some(Consumer { mark, .. }), Some(held)) if held == mark => return Ok(()),
            (Some(Consumer { password, mark }), _) => {
                let verb = if held.is_some() { "ALTER" } else { "CREATE" };
                let verifier = scram_verifiers::verifier(&self.config(), password).await?;
                format!(
                    "{verb} ROLE {role} LOGIN REPLICATION CONNECTION LIMIT {limit} PASSWORD '{verifier}'; \
                     COMMENT ON ROLE {role} IS '{mark}'"
                )
            }
            (None, Some(held)) if held != LOCKED => format!(
                "ALTER ROLE {role} NOLOGIN NOREPLICATION PASSWORD NULL; COMMENT ON ROLE {role} IS '{LOCKED}'; \
                 SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"
            ),
            (None, _) => return Ok(()),
        };
        let sql = Sql::connect(&self.config()).await?;
        // What the statement says stays out of logs.
        let quiet =
            "SET log_statement = 'none'; SET log_min_duration_statement = -1; SET log_min_error_statement = 'panic'";
        sql.values(doing, quiet).await?;
        sql.values(doing, &statement).await.map(drop)
    }
}
