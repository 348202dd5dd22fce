//! Creates and removes pgstead's objects on a source. A standby cannot create roles, so they must be in the data that the head copies.
//! None of the roles has a password.

use crate::instance::imported_roles::internal_role_statements;
use crate::remote::{Remote, RemoteError, quote_identifier, quote_literal};

/// The comment on each role that an import has created. No other role is ever dropped.
const MARK: &str = "created by pgstead for an import";

/// Creates the missing roles in one transaction. `primary` must be a session in the database `postgres`.
pub async fn ensure_roles(primary: &Remote, major: u16) -> Result<(), RemoteError> {
    let doing = "create pgstead's roles";
    let mut statements = Vec::new();
    for (role, creation) in internal_role_statements(major) {
        if primary.value(doing, &format!("SELECT 1 FROM pg_roles WHERE rolname = '{role}'")).await?.is_none() {
            statements.extend(creation);
            statements.push(format!("COMMENT ON ROLE {role} IS '{MARK}'"));
        }
    }
    primary.rows(doing, &statements.join("; ")).await.map(drop)
}

/// Drops the roles that an import has created, unless the server is a standby or another import still has a slot there.
pub async fn drop_roles(server: &Remote) -> Result<(), RemoteError> {
    let doing = "drop pgstead's roles";
    // `DROP OWNED` must only revoke privileges, so a role stays if it owns anything or has got a password.
    let unused = format!(
        "SELECT rolname FROM pg_authid WHERE shobj_description(oid, 'pg_authid') = '{MARK}' AND rolpassword IS NULL \
         AND NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = pg_authid.oid AND deptype = 'o') \
         AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name ~ '^pgstead_') AND NOT pg_is_in_recovery()"
    );
    let roles = server.values(doing, &unused).await?;
    let statement = |role: &String| format!("DROP OWNED BY {0}; DROP ROLE {0};", quote_identifier(role));
    server.rows(doing, &roles.iter().map(statement).collect::<String>()).await.map(drop)
}

/// Drops the slot if it exists, also on a standby. It fails while the slot is in use.
pub async fn drop_slot(server: &Remote, slot: &str) -> Result<(), RemoteError> {
    let slot = quote_literal(slot);
    let text = format!("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {slot}");
    server.rows("drop the import's slot", &text).await.map(drop)
}
