//! A cluster's roles, databases and extensions: their specs, the requests to change them, and their reported state.
//! The leader creates missing objects. Objects that the spec does not name are not touched.

use super::client_sessions::{ClusterSessions, SessionSeen};
use super::gateway::{PoolMode, RoleLimits};
use super::locale::LocaleChoice;
use crate::secret::Secret;
use crate::spec::error::SpecError;
use crate::spec::limits::OBJECTS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Postgres truncates identifiers to this many bytes.
const NAME_BYTES_MAX: usize = 63;

/// Members of these roles run programs or use files as Postgres' OS user, and so reach every cluster on the host.
pub const HOST_ACCESS_ROLES: [&str; 3] = ["pg_execute_server_program", "pg_read_server_files", "pg_write_server_files"];

/// The kind of database object that a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Role,
    Database,
    Extension,
}

impl Kind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Kind::Role => "role",
            Kind::Database => "database",
            Kind::Extension => "extension",
        }
    }
    /// The names that a user may neither create nor drop.
    const fn reserved(self) -> &'static [&'static str] {
        match self {
            // The role `postgres` is reserved because `initdb` creates it. The other reserved names are keywords wherever SQL expects a
            // role.
            Kind::Role => &["postgres", "public", "none", "current_user", "current_role", "session_user"],
            Kind::Database => &["postgres", "template0", "template1"],
            Kind::Extension => &[],
        }
    }
}

/// Refuses a name that Postgres would truncate or reject, or that is reserved for Postgres or pgstead.
pub fn check_object(kind: Kind, name: &str) -> Result<(), SpecError> {
    let reserved = "that name is Postgres' own";
    let own = "this prefix is reserved for Postgres' and pgstead's own names";
    check_form(kind, name)?;
    let why = match name {
        _ if kind.reserved().contains(&name) => reserved,
        _ if kind == Kind::Role && (name.starts_with("pg_") || name.starts_with("pgstead_")) => own,
        _ => return Ok(()),
    };
    Err(SpecError::BadObject { what: kind.as_str(), text: name.to_string(), why })
}

/// Checks only a name's length and characters. Use it for objects that may already exist, including reserved ones.
pub fn check_form(kind: Kind, name: &str) -> Result<(), SpecError> {
    let why = if name.is_empty() {
        "it is empty"
    } else if name.len() > NAME_BYTES_MAX {
        "it is longer than 63 bytes, so Postgres would truncate it"
    } else if name.chars().any(char::is_control) {
        "it has a line break or another control character in it"
    } else {
        return Ok(());
    };
    let text = name.chars().take(80).collect();
    Err(SpecError::BadObject { what: kind.as_str(), text, why })
}

/// The desired options of a role. An absent option keeps its current value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleSpec {
    /// Whether the role can log in, with a password that pgstead generates. The default for a new role is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<bool>,
    /// Roles that are granted to this role, such as `pg_read_all_data`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub member_of: BTreeSet<String>,
    /// The role's `CONNECTION LIMIT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u16>,
    /// Whether the role may create databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub createdb: Option<bool>,
    /// Whether a membership or an option that leaves this spec is taken back in Postgres.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoke_removed: bool,
    /// `session` or `transaction`. It overrides `gateway.pool` for this role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolMode>,
    /// The most shared backends of this role per gateway and database. It overrides `gateway.pool_size`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool_size: Option<u32>,
    /// The most transactions that the role may start per second at each gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactions_per_second: Option<u32>,
}

impl RoleSpec {
    /// The options that gateways apply. Postgres knows nothing of them.
    pub fn limits(&self) -> RoleLimits {
        RoleLimits { pool: self.pool, pool_size: self.pool_size, transactions_per_second: self.transactions_per_second }
    }

    /// Returns a warning if a membership gives the role access to the host's files or programs.
    pub fn host_access_warning(&self, role: &str) -> Option<String> {
        let granted = HOST_ACCESS_ROLES.into_iter().find(|name| self.member_of.contains(*name))?;
        Some(format!(
            "as a member of {granted}, role {role} acts as Postgres' OS user, and can reach the data of all other clusters on \
             the same hosts"
        ))
    }

    pub fn logs_in(&self) -> bool {
        self.login.unwrap_or(true)
    }
}

/// The desired options of a database. An absent option keeps its current value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseSpec {
    /// The database's owner. The default for a new database is the cluster's owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The extensions to create in the database. pgstead never drops an extension that is missing here.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub extensions: BTreeSet<String>,
    /// The locale of a new database. If both this and `encoding` are absent, the database gets the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locale: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

impl DatabaseSpec {
    pub fn locale_choice(&self) -> LocaleChoice<'_> {
        LocaleChoice { locale: self.locale.as_deref(), encoding: self.encoding.as_deref() }
    }
}

pub type Roles = BTreeMap<String, RoleSpec>;
pub type Databases = BTreeMap<String, DatabaseSpec>;

/// Validates all roles, databases and extensions of a spec.
pub fn check_objects(roles: &Roles, databases: &Databases) -> Result<(), SpecError> {
    let extensions = databases.values().map(|database| database.extensions.len()).sum();
    for (what, asked) in [("roles", roles.len()), ("databases", databases.len()), ("extensions", extensions)] {
        if asked > OBJECTS_MAX {
            return Err(SpecError::TooManyObjects { what, asked });
        }
    }
    for (name, role) in roles {
        check_object(Kind::Role, name)?;
        role.member_of.iter().try_for_each(|of| check_granted_role(of))?;
        role.limits().check()?;
    }
    for (name, database) in databases {
        check_object(Kind::Database, name)?;
        database.locale_choice().check()?;
        database.owner.iter().try_for_each(|owner| check_object(Kind::Role, owner))?;
        database.extensions.iter().try_for_each(|one| check_object(Kind::Extension, one))?;
    }
    Ok(())
}

/// Validates a role in `member_of`. Postgres' predefined `pg_` roles may be granted, but not `postgres` or pgstead's own roles.
fn check_granted_role(role: &str) -> Result<(), SpecError> {
    if role.starts_with("pg_") { check_form(Kind::Role, role) } else { check_object(Kind::Role, role) }
}

/// The leader's report on the roles and databases that the record names.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ObjectsSeen {
    /// The cluster revision whose roles and databases the leader has applied.
    pub revision: u64,
    /// Postgres' error messages for the spec's roles, databases and extensions that could not be created.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
    /// Roles whose password differs from the recorded one, because a user has changed it by SQL.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub other_passwords: BTreeSet<String>,
    /// Roles that can log in over the network and are superusers or members of [`HOST_ACCESS_ROLES`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub host_access: BTreeSet<String>,
    /// Objects of the spec that had vanished and were created again, such as `database shop`, until an event records them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub recreated: BTreeSet<String>,
}

/// An operator's request to list or change roles, databases or extensions on the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectsAsked {
    ListRoles,
    ListDatabases,
    /// Lists the extensions of one database, or of all databases.
    ListExtensions {
        database: Option<String>,
    },
    /// Lists the sessions of clients. Unlike the other requests, it goes to every member. Version 0.2.0 does not know it.
    ListSessions,
    CreateRole {
        name: String,
        role: RoleSpec,
        password: Option<Secret>,
    },
    /// Gives an existing role the options that `role` names. Version 0.2.0 does not know this request.
    AlterRole {
        name: String,
        role: RoleSpec,
    },
    /// Changes a database's owner. Version 0.2.0 does not know this request.
    SetDatabaseOwner {
        name: String,
        owner: String,
    },
    /// Updates an extension to the default version on the leader's host. Version 0.2.0 does not know this request.
    UpdateExtension {
        name: String,
        database: String,
    },
    DropRole {
        name: String,
    },
    CreateDatabase {
        name: String,
        database: DatabaseSpec,
    },
    /// Drops a database. With `force`, its sessions are terminated first.
    DropDatabase {
        name: String,
        force: bool,
    },
    CreateExtension {
        name: String,
        database: String,
    },
    /// Drops an extension. With `cascade`, the objects that depend on it are dropped too.
    DropExtension {
        name: String,
        database: String,
        cascade: bool,
    },
    /// Checks whether the role can log in with this password.
    CheckPassword {
        role: String,
        password: Secret,
    },
    /// Sets the role's password, replacing the current one.
    GivePassword {
        role: String,
        password: Secret,
    },
    /// Reads the stored password hashes of all roles.
    Verifiers,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectsAnswer {
    Roles(Vec<RoleSeen>),
    Databases(Vec<DatabaseSeen>),
    Extensions(Vec<ExtensionSeen>),
    /// The sessions on one member.
    Sessions(Vec<SessionSeen>),
    /// The sessions on all members.
    ClusterSessions(ClusterSessions),
    /// The request succeeded. `changed` is false if the object was already in the requested state.
    Done {
        changed: bool,
    },
    /// The role, database or extension already existed, and was altered as requested.
    Altered,
    Password {
        fits: bool,
    },
    Verifiers(BTreeMap<String, Secret>),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RoleSeen {
    pub name: String,
    pub login: bool,
    pub superuser: bool,
    pub has_password: bool,
    pub member_of: BTreeSet<String>,
    #[serde(default)]
    pub connection_limit: Option<u16>,
    #[serde(default)]
    pub createdb: bool,
    /// The role's password is stored as MD5, which works only with the method `md5`.
    #[serde(default)]
    pub password_md5: bool,
    /// The role's `VALID UNTIL` has passed.
    #[serde(default)]
    pub expired: bool,
    /// Those of `CREATEROLE`, `REPLICATION` and `BYPASSRLS` that the role has. No spec gives them.
    #[serde(default)]
    pub other_rights: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DatabaseSeen {
    pub name: String,
    pub owner: String,
    pub bytes: u64,
    pub locale: String,
    pub sessions: u32,
    /// The locale provider: `libc`, `icu` or `builtin`. Version 0.2.0 reports neither this nor the encoding.
    #[serde(default)]
    pub locale_provider: Option<String>,
    #[serde(default)]
    pub encoding: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExtensionSeen {
    pub database: String,
    pub name: String,
    pub version: String,
    /// The version that `ALTER EXTENSION ... UPDATE` would install, if it differs from the current one.
    #[serde(default)]
    pub newer: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_or_truncated_names_are_refused_and_unusual_ones_accepted() {
        for good in ["reporter", "My App", "shop-eu", "größe", "o'neil\"s"] {
            check_object(Kind::Role, good).unwrap();
            check_object(Kind::Database, good).unwrap();
        }
        for bad in ["", "postgres", "pg_monitor", "pgstead_replication", "a\nb", "public", &"x".repeat(64)] {
            let refused = check_object(Kind::Role, bad).unwrap_err().to_string();
            assert!(refused.contains("role"), "{refused}");
        }
        assert!(check_object(Kind::Database, "template1").is_err());
    }

    #[test]
    fn rights_come_from_postgres_own_roles_and_not_from_pgsteads() {
        let of = |role: &str| {
            let reporter = RoleSpec { member_of: [role.to_string()].into(), ..RoleSpec::default() };
            check_objects(&[("reporter".to_string(), reporter)].into(), &Databases::new())
        };
        of("pg_read_all_data").unwrap();
        assert!(of("pgstead_rewind").is_err() && of("postgres").is_err());
    }

    #[test]
    fn too_many_are_refused() {
        let many = (0..=OBJECTS_MAX).map(|n| (format!("r{n}"), RoleSpec::default())).collect();
        assert!(check_objects(&many, &Databases::new()).unwrap_err().to_string().contains("201 roles"));
    }
}
