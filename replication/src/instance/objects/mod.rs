//! Roles, databases, extensions and passwords on the leader: those that the record names are made and kept so, and `asked` does what a person
//! asks for. Nothing that the record does not name is changed.

mod asked;

pub(super) use asked::take_verifier;

use super::sql::Sql;
use super::{Instance, InstanceError, passwords};
use pgstead_types::Secret;
use pgstead_types::objects::{DatabaseSpec, Databases, ObjectsSeen, RoleSpec, Roles};
use pgstead_types::record::PasswordHeld;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Making a database copies a template, and a commit waits for standbys.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(60);
const DOING: &str = "manage roles and databases";

/// What the record says of them.
#[derive(Clone, Debug, Default)]
pub struct ObjectsWanted {
    pub roles: Roles,
    pub databases: Databases,
    pub passwords: BTreeMap<String, PasswordHeld>,
    /// Owns databases whose spec names nobody.
    pub owner: String,
}

/// Whether passwords were seen to fit what Postgres keeps: that costs milliseconds each, and changes seldom.
#[derive(Debug, Default)]
pub struct PasswordsSeen(BTreeMap<String, (Secret, String, bool)>);

impl PasswordsSeen {
    async fn fits(&mut self, role: &str, password: &Secret, verifier: &str) -> bool {
        if let Some((asked, kept, fits)) = self.0.get(role)
            && (asked, kept.as_str()) == (password, verifier)
        {
            return *fits;
        }
        let asked = (password.clone(), verifier.to_string());
        let fits = tokio::task::spawn_blocking(move || passwords::fits(&asked.0, &asked.1)).await.unwrap_or(false);
        self.0.insert(role.to_string(), (password.clone(), verifier.to_string(), fits));
        fits
    }
}

#[derive(Deserialize)]
struct RoleFound {
    login: bool,
    connection_limit: i32,
    member_of: BTreeSet<String>,
    verifier: Option<String>,
}

/// A session for statements that people count on: each waits for as many standbys as their own commits do. What they say stays out of logs.
pub(super) async fn session(instance: &Instance, database: Option<&str>) -> Result<Sql, InstanceError> {
    let config = instance.config();
    let sql = match database {
        Some(database) => Sql::try_connect_to(&config, database).await?,
        None => Sql::connect(&config).await?,
    };
    if sql.is_in_recovery().await? {
        return Err(InstanceError::NotAPrimary);
    }
    let own = "SET synchronous_commit = 'on'; SET log_statement = 'none'; SET log_min_duration_statement = -1; \
               SET log_min_error_statement = 'panic'";
    sql.values(DOING, own).await?;
    Ok(sql)
}

pub(super) async fn run(sql: &Sql, statement: &str) -> Result<(), InstanceError> {
    let done = sql.values_within(DOING, statement, STATEMENT_TIME_MAX).await;
    if let Err(InstanceError::SqlTooSlow { .. }) = done {
        // Its session would stay for as long as no standby confirms, and the next attempt's beside it.
        sql.cancel().await;
    }
    done.map(drop)
}

/// One row of JSON.
pub(super) async fn ask<T: DeserializeOwned>(sql: &Sql, question: &str) -> Result<T, InstanceError> {
    let answer = sql.value(DOING, question).await?.unwrap_or_default();
    serde_json::from_str(&answer).map_err(|error| InstanceError::SqlAnswer {
        doing: DOING,
        answer: format!("it is not in the expected format: {error}"),
    })
}

pub(super) fn name(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

/// Our sessions have `standard_conforming_strings`.
pub(super) fn text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<String> = names.map(|one| text(one)).collect();
    format!("ARRAY[{}]::text[]", names.join(", "))
}

/// Refusals are for the person who wrote the spec, and the next thing is tried all the same; anything else ends the attempt.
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

/// For a role that is not there yet.
pub(super) fn create_role(role: &str, spec: &RoleSpec, password: Option<&Secret>) -> String {
    let login = if spec.logs_in() { "LOGIN" } else { "NOLOGIN" };
    let limit = spec.connection_limit.map_or_else(String::new, |limit| format!(" CONNECTION LIMIT {limit}"));
    let password = password.filter(|_| spec.logs_in());
    let password = password.map_or_else(String::new, |it| format!(" PASSWORD '{}'", passwords::verifier(it)));
    let granted: Vec<String> = spec.member_of.iter().map(|of| name(of)).collect();
    let granted = if granted.is_empty() { String::new() } else { format!(" IN ROLE {}", granted.join(", ")) };
    format!("CREATE ROLE {} {login}{limit}{password}{granted}", name(role))
}

/// What a role lacks that is there.
fn change_role(role: &str, spec: &RoleSpec, found: &RoleFound) -> Vec<String> {
    let mut statements = Vec::new();
    if let Some(login) = spec.login.filter(|login| *login != found.login) {
        statements.push(format!("ALTER ROLE {} {}", name(role), if login { "LOGIN" } else { "NOLOGIN" }));
    }
    if let Some(limit) = spec.connection_limit.filter(|limit| i32::from(*limit) != found.connection_limit) {
        statements.push(format!("ALTER ROLE {} CONNECTION LIMIT {limit}", name(role)));
    }
    let missing = spec.member_of.difference(&found.member_of);
    statements.extend(missing.map(|of| format!("GRANT {} TO {}", name(of), name(role))));
    statements
}

pub(super) fn create_database(database: &str, owner: &str) -> String {
    format!("CREATE DATABASE {} OWNER {}", name(database), name(owner))
}

impl InstanceError {
    /// What Postgres says against a statement, in its own words; `None` where it was something else, which may pass.
    pub fn refusal(&self) -> Option<String> {
        let Self::Sql { error, .. } = self else { return None };
        let said = error.as_db_error()?;
        // Shutting down, cancelled, or short of something: it may be taken the next time.
        if ["57", "53", "08", "40"].iter().any(|class| said.code().code().starts_with(class)) {
            return None;
        }
        let more = [said.detail(), said.hint()].into_iter().flatten();
        Some(more.fold(said.message().to_string(), |text, more| format!("{text}. {}", more.replace('\n', " "))))
    }
}

impl Instance {
    /// Makes what the record names and is not there, on the primary. What Postgres refuses is told, and who has another password than the
    /// recorded one. `revision` is for the answer.
    pub async fn ensure_objects(
        &self,
        wanted: &ObjectsWanted,
        seen: &mut PasswordsSeen,
        revision: u64,
    ) -> Result<ObjectsSeen, InstanceError> {
        let sql = session(self, None).await?;
        let mut refused = Vec::new();
        // A right may be that of another one that is still to be made.
        let mut late = Vec::new();
        let found = Self::roles_found(&sql, wanted).await?;
        for (role, spec) in &wanted.roles {
            let statements = match found.get(role) {
                Some(found) => change_role(role, spec, found),
                None => {
                    let password = wanted.passwords.get(role).map(|held| &held.password);
                    let bare = RoleSpec { member_of: BTreeSet::new(), ..spec.clone() };
                    late.extend(
                        spec.member_of.iter().map(|of| (role, format!("GRANT {} TO {}", name(of), name(role)))),
                    );
                    vec![create_role(role, &bare, password)]
                }
            };
            for statement in statements {
                note_refused(&mut refused, &format!("role {role}"), run(&sql, &statement).await)?;
            }
        }
        for (role, statement) in late {
            note_refused(&mut refused, &format!("role {role}"), run(&sql, &statement).await)?;
        }
        let other_passwords = Self::ensure_passwords(&sql, wanted, &found, seen).await?;
        self.ensure_databases(&sql, wanted, &mut refused).await?;
        Ok(ObjectsSeen { revision, refused, other_passwords })
    }

    async fn roles_found(sql: &Sql, wanted: &ObjectsWanted) -> Result<BTreeMap<String, RoleFound>, InstanceError> {
        let names = list(wanted.roles.keys().chain(wanted.passwords.keys()));
        let question = format!(
            "SELECT coalesce(json_object_agg(rolname, json_build_object('login', rolcanlogin, 'connection_limit', rolconnlimit, \
             'verifier', rolpassword, 'member_of', (SELECT coalesce(json_agg(of.rolname), '[]') FROM pg_auth_members \
             JOIN pg_roles AS of ON of.oid = roleid WHERE member = pg_authid.oid))), '{{}}') FROM pg_authid WHERE rolname = ANY ({names})"
        );
        ask(sql, &question).await
    }

    /// Roles that have passwords which are not recorded. A role that is not there, or that cannot log in, has none to speak of.
    async fn ensure_passwords(
        sql: &Sql,
        wanted: &ObjectsWanted,
        found: &BTreeMap<String, RoleFound>,
        seen: &mut PasswordsSeen,
    ) -> Result<BTreeSet<String>, InstanceError> {
        let mut others = BTreeSet::new();
        for (role, held) in &wanted.passwords {
            let Some(found) = found.get(role).filter(|found| found.login) else { continue };
            let kept = found.verifier.as_deref().unwrap_or_default();
            if seen.fits(role, &held.password, kept).await {
                continue;
            }
            if !held.waits {
                others.insert(role.clone());
                continue;
            }
            let new = passwords::verifier(&held.password);
            run(sql, &format!("ALTER ROLE {} PASSWORD '{new}'", name(role))).await?;
        }
        Ok(others)
    }

    async fn ensure_databases(
        &self,
        sql: &Sql,
        wanted: &ObjectsWanted,
        refused: &mut Vec<String>,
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
            let what = format!("database {database}");
            let statement = match (found.get(database), &spec.owner) {
                (None, owner) => create_database(database, owner.as_ref().unwrap_or(&wanted.owner)),
                (Some(owner), Some(asked)) if owner != asked => {
                    format!("ALTER DATABASE {} OWNER TO {}", name(database), name(asked))
                }
                (Some(_), _) => String::new(),
            };
            let before = refused.len();
            if !statement.is_empty() {
                note_refused(refused, &what, run(sql, &statement).await)?;
            }
            if refused.len() == before && !spec.extensions.is_empty() {
                self.ensure_extensions(database, spec, refused).await?;
            }
        }
        Ok(())
    }

    async fn ensure_extensions(
        &self,
        database: &str,
        spec: &DatabaseSpec,
        refused: &mut Vec<String>,
    ) -> Result<(), InstanceError> {
        let sql = match session(self, Some(database)).await {
            // Such as a database that takes no connections.
            Err(error) if error.refusal().is_some() => {
                return note_refused(refused, &format!("extensions in database {database}"), Err(error));
            }
            other => other?,
        };
        let found: BTreeSet<String> = ask(&sql, "SELECT coalesce(json_agg(extname), '[]') FROM pg_extension").await?;
        for extension in spec.extensions.difference(&found) {
            let done = run(&sql, &create_extension(extension)).await;
            note_refused(refused, &format!("extension {extension} in database {database}"), done)?;
        }
        Ok(())
    }
}

/// With those that it needs. They go where the extension says, or into `public`: our sessions have no other schema in their path.
pub(super) fn create_extension(extension: &str) -> String {
    format!("SET search_path = public; CREATE EXTENSION IF NOT EXISTS {} CASCADE", name(extension))
}
