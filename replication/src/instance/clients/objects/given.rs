//! Remembers the options that the spec has given to roles, so that they can be taken back when the spec drops them. Rights from SQL or
//! from a command stay. The note is the comment on one of pgstead's roles, so every later leader has it.

use super::statements::{ask, name, run, text};
use crate::instance::InstanceError;
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names::GATEWAY_ROLE;
use pgstead_types::ClusterId;
use pgstead_types::objects::{RoleSpec, Roles};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Note {
    /// A fork has its source's note, and a spec of its own.
    cluster: ClusterId,
    roles: Roles,
}

/// The roles as the spec had them at the last check. `None` while the role for the note does not exist.
pub async fn read(sql: &Sql, cluster: ClusterId) -> Result<Option<Roles>, InstanceError> {
    let question = format!(
        "SELECT coalesce(json_agg(concat(shobj_description(oid, 'pg_authid'))), '[]') FROM pg_roles WHERE rolname = '{GATEWAY_ROLE}'"
    );
    let comments: Vec<String> = ask(sql, &question).await?;
    let roles = |comment: &String| serde_json::from_str::<Note>(comment).ok().filter(|note| note.cluster == cluster);
    Ok(comments.first().map(|comment| roles(comment).map(|note| note.roles).unwrap_or_default()))
}

pub async fn write(sql: &Sql, cluster: ClusterId, roles: &Roles) -> Result<(), InstanceError> {
    let note = serde_json::to_string(&Note { cluster, roles: roles.clone() }).expect("a note is a plain struct");
    run(sql, &format!("COMMENT ON ROLE {GATEWAY_ROLE} IS {}", text(&note))).await
}

/// The statements that take back the options that `given` has and `wanted` lacks, if `wanted` asks for that.
/// `exists` tells whether a role is still there.
pub fn take_back(role: &str, given: &RoleSpec, wanted: &RoleSpec, exists: impl Fn(&str) -> bool) -> Vec<String> {
    if !wanted.revoke_removed {
        return Vec::new();
    }
    let defaults = [
        (given.login == Some(false) && wanted.login.is_none(), "LOGIN"),
        (given.createdb == Some(true) && wanted.createdb.is_none(), "NOCREATEDB"),
        (given.connection_limit.is_some() && wanted.connection_limit.is_none(), "CONNECTION LIMIT -1"),
    ];
    let reset = defaults
        .into_iter()
        .filter(|(is_dropped, _)| *is_dropped)
        .map(|(_, option)| format!("ALTER ROLE {} {option}", name(role)));
    let revoked = given.member_of.difference(&wanted.member_of).filter(|of| exists(of));
    reset.chain(revoked.map(|of| format!("REVOKE {} FROM {}", name(of), name(role)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_takes_rights_back_only_if_it_asks_for_that() {
        let member_of = ["pg_monitor".to_string()].into();
        let given = RoleSpec { member_of, createdb: Some(true), ..RoleSpec::default() };
        assert!(take_back("etl", &given, &RoleSpec::default(), |_| true).is_empty());
        let wanted = RoleSpec { revoke_removed: true, ..RoleSpec::default() };
        let statements = take_back("etl", &given, &wanted, |_| true).join("; ");
        assert!(statements.contains("NOCREATEDB; REVOKE") && statements.contains("pg_monitor"), "{statements}");
    }
}
