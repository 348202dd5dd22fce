//! Creates and maintains the roles, databases, extensions and passwords that the record declares, on the leader. Objects that the record
//! does not name are not changed. `requests` executes an operator's one-time requests.

mod databases;
mod given;
mod requests;
mod roles;
mod statements;

pub(crate) use requests::take_verifier;
pub(crate) use statements::{name, text as literal};

use super::stored_passwords;
use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use databases::{create_database, create_extension, locale_mismatch};
use pgstead_types::objects::{DatabaseSpec, Databases, ObjectsSeen, RoleSpec, Roles};
use pgstead_types::record::PasswordHeld;
use pgstead_types::{ClusterId, Secret};
use roles::{RoleFound, change_role, create_role, grant, roles_found, with_host_access};
use serde::{Deserialize, Serialize};
use statements::{ask, list, run, session};
use std::collections::{BTreeMap, BTreeSet};

/// The roles, databases and passwords that the record declares for a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ObjectsWanted {
    pub roles: Roles,
    pub databases: Databases,
    pub passwords: BTreeMap<String, PasswordHeld>,
    /// The owner of each database whose spec names no owner.
    pub owner: String,
    /// Without it, no option of a role is ever taken back.
    #[serde(default)]
    pub cluster: Option<ClusterId>,
}

impl ObjectsWanted {
    /// A readable name for every object: `role reporter`, `database shop`, `extension pg_trgm in database shop`.
    pub fn names(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.roles.keys().map(|role| role_label(role)).collect();
        for (database, spec) in &self.databases {
            names.insert(database_label(database));
            names.extend(spec.extensions.iter().map(|extension| extension_label(extension, database)));
        }
        names
    }
}

fn role_label(role: &str) -> String {
    format!("role {role}")
}
fn database_label(database: &str) -> String {
    format!("database {database}")
}
fn extension_label(extension: &str, database: &str) -> String {
    format!("extension {extension} in database {database}")
}

/// Caches whether each role's password matches its stored verifier. A comparison costs milliseconds, and the result seldom changes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PasswordsSeen(BTreeMap<String, (Secret, String, bool)>);

impl PasswordsSeen {
    async fn fits(&mut self, role: &str, password: &Secret, verifier: &str) -> bool {
        if let Some((asked, kept, fits)) = self.0.get(role)
            && (asked, kept.as_str()) == (password, verifier)
        {
            return *fits;
        }
        let fits = stored_passwords::fits(role, password, verifier).await;
        self.0.insert(role.to_string(), (password.clone(), verifier.to_string(), fits));
        fits
    }
}

/// If Postgres refused a statement, adds its message to `refused` for the spec's author and returns `Ok`, so that the remaining statements
/// still run. Any other error is returned.
fn note_refused(refused: &mut Vec<String>, what: &str, done: Result<(), InstanceError>) -> Result<(), InstanceError> {
    match done {
        Err(error) => match error.refusal() {
            Some(said) => {
                refused.push(format!("{what}: {said}"));
                Ok(())
            }
            None => Err(error),
        },
        Ok(()) => Ok(()),
    }
}

/// The note changes after the old options are gone and before the new ones are given, so a crash forgets none.
async fn take_back_dropped_options(
    sql: &Sql,
    cluster: ClusterId,
    wanted: &Roles,
    refused: &mut Vec<String>,
) -> Result<(), InstanceError> {
    let Some(before) = given::read(sql, cluster).await?.filter(|before| before != wanted) else { return Ok(()) };
    let named = before.iter().flat_map(|(role, spec)| spec.member_of.iter().chain([role]));
    let found = roles_found(sql, &list(named)).await?;
    for (role, old) in before.iter().filter(|(role, _)| found.contains_key(*role)) {
        let Some(new) = wanted.get(role) else { continue };
        for statement in given::take_back(role, old, new, |of| found.contains_key(of)) {
            note_refused(refused, &role_label(role), run(sql, &statement).await)?;
        }
    }
    if refused.is_empty() { given::write(sql, cluster, wanted).await } else { Ok(()) }
}

impl InstanceError {
    /// Postgres' message, detail and hint if it refused a statement. `None` for errors that may be temporary.
    pub fn refusal(&self) -> Option<String> {
        let said = match self {
            Self::ObjectRefused { why } => return Some(why.clone()),
            Self::InGuest { refusal, .. } => return refusal.clone(),
            Self::Sql { error, .. } => error.as_db_error()?,
            _ => return None,
        };
        // These SQLSTATE classes may succeed on retry: shutdown or cancel, lack of resources, lost connection, and rollback.
        if ["57", "53", "08", "40"].iter().any(|class| said.code().code().starts_with(class)) {
            return None;
        }
        let more = [said.detail(), said.hint()].into_iter().flatten();
        Some(more.fold(said.message().to_string(), |text, more| format!("{text}. {}", more.replace('\n', " "))))
    }
}

impl Instance {
    /// Creates the declared objects that are missing, on the primary. The result lists the statements that Postgres refused, and the roles
    /// whose password differs from the record. `revision` is copied into the result. `created` gets each new object, named as by
    /// [`ObjectsWanted::names`], even if a later statement fails.
    pub async fn ensure_objects(
        &self,
        wanted: &ObjectsWanted,
        seen: &mut PasswordsSeen,
        created: &mut Vec<String>,
        revision: u64,
    ) -> Result<ObjectsSeen, InstanceError> {
        let sql = session(self, None).await?;
        let config = self.config();
        let mut refused = Vec::new();
        // Grant memberships after all roles exist, because a role may be a member of one that is created later.
        let mut late = Vec::new();
        let names = list(wanted.roles.keys().chain(wanted.passwords.keys()));
        if let Some(cluster) = wanted.cluster {
            take_back_dropped_options(&sql, cluster, &wanted.roles, &mut refused).await?;
        }
        let found = roles_found(&sql, &names).await?;
        for (role, spec) in &wanted.roles {
            let what = role_label(role);
            if let Some(found) = found.get(role) {
                for statement in change_role(config.major, role, spec, found) {
                    note_refused(&mut refused, &what, run(&sql, &statement).await)?;
                }
                continue;
            }
            let password = wanted.passwords.get(role).map(|held| &held.password);
            let bare = RoleSpec { member_of: BTreeSet::new(), ..spec.clone() };
            late.extend(spec.member_of.iter().map(|of| (what.clone(), grant(config.major, of, role))));
            let done = run(&sql, &create_role(&config, role, &bare, password).await?).await;
            created.extend(done.is_ok().then(|| what.clone()));
            note_refused(&mut refused, &what, done)?;
        }
        for (what, statement) in late {
            note_refused(&mut refused, &what, run(&sql, &statement).await)?;
        }
        let other_passwords = self.ensure_passwords(&sql, wanted, &found, seen).await?;
        self.ensure_databases(&sql, wanted, &mut refused, created).await?;
        let host_access = with_host_access(&sql, &config.clients).await?;
        Ok(ObjectsSeen { revision, refused, other_passwords, host_access, recreated: BTreeSet::new() })
    }

    /// Sets the recorded passwords that wait to be applied, and returns the other roles whose password differs from the record. Roles that
    /// are missing or cannot log in are skipped.
    async fn ensure_passwords(
        &self,
        sql: &Sql,
        wanted: &ObjectsWanted,
        found: &BTreeMap<String, RoleFound>,
        seen: &mut PasswordsSeen,
    ) -> Result<BTreeSet<String>, InstanceError> {
        let mut others = BTreeSet::new();
        for (role, held) in &wanted.passwords {
            let Some(found) = found.get(role).filter(|found| found.login) else { continue };
            let kept = found.verifier.as_deref().unwrap_or_default();
            let fits = seen.fits(role, &held.password, kept).await;
            // The right password is stored again if the role's method needs the other form.
            if fits && stored_passwords::is_md5(kept) == stored_passwords::uses_md5(&self.config(), role) {
                continue;
            }
            if !fits && !held.waits {
                others.insert(role.clone());
                continue;
            }
            let new = stored_passwords::make(&self.config(), role, &held.password).await?;
            run(sql, &format!("ALTER ROLE {} PASSWORD '{new}'", name(role))).await?;
        }
        Ok(others)
    }

    async fn ensure_databases(
        &self,
        sql: &Sql,
        wanted: &ObjectsWanted,
        refused: &mut Vec<String>,
        created: &mut Vec<String>,
    ) -> Result<(), InstanceError> {
        if wanted.databases.is_empty() {
            return Ok(());
        }
        let question = format!(
            "SELECT coalesce(json_object_agg(datname, pg_get_userbyid(datdba)), '{{}}') FROM pg_database WHERE datname = ANY ({})",
            list(wanted.databases.keys())
        );
        let found: BTreeMap<String, String> = ask(sql, &question).await?;
        for (database, spec) in &wanted.databases {
            let what = database_label(database);
            let statement = match (found.get(database), &spec.owner) {
                (None, owner) => create_database(database, owner.as_ref().unwrap_or(&wanted.owner), spec),
                (Some(owner), Some(asked)) if owner != asked => {
                    format!("ALTER DATABASE {} OWNER TO {}", name(database), name(asked))
                }
                (Some(_), _) => String::new(),
            };
            let before = refused.len();
            if !statement.is_empty() {
                let done = run(sql, &statement).await;
                created.extend((done.is_ok() && !found.contains_key(database)).then(|| what.clone()));
                note_refused(refused, &what, done)?;
            }
            if refused.len() == before && !spec.extensions.is_empty() {
                self.ensure_extensions(database, spec, refused, created).await?;
            }
            refused.extend(locale_mismatch(sql, database, spec).await?.map(|why| format!("{what}: {why}")));
        }
        Ok(())
    }

    async fn ensure_extensions(
        &self,
        database: &str,
        spec: &DatabaseSpec,
        refused: &mut Vec<String>,
        created: &mut Vec<String>,
    ) -> Result<(), InstanceError> {
        let sql = match session(self, Some(database)).await {
            // Postgres may refuse the login, for example if the database allows no connections. Report that and skip its extensions.
            Err(error) if error.refusal().is_some() => {
                return note_refused(refused, &format!("extensions in database {database}"), Err(error));
            }
            other => other?,
        };
        let found: BTreeSet<String> = ask(&sql, "SELECT coalesce(json_agg(extname), '[]') FROM pg_extension").await?;
        for extension in spec.extensions.difference(&found) {
            let done = run(&sql, &create_extension(extension)).await;
            let what = extension_label(extension, database);
            created.extend(done.is_ok().then(|| what.clone()));
            note_refused(refused, &what, done)?;
        }
        Ok(())
    }
}
