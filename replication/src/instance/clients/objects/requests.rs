//! Executes an operator's requests on the leader: lists, creates, alters and drops roles, databases and extensions.

use super::databases::{create_database, create_extension, locale_mismatch};
use super::roles::{change_role, create_role, roles_found};
use super::statements::{ask, name, run, session, text};
use crate::instance::clients::{sessions, stored_passwords};
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Secret;
use pgstead_types::objects::{DatabaseSpec, ExtensionSeen, ObjectsAnswer, ObjectsAsked, RoleSpec};

/// The most databases whose extensions are listed, because each needs its own connection.
const DATABASES_MAX: usize = 200;

const ROLES: &str = "SELECT coalesce(json_agg(one), '[]') FROM (SELECT rolname AS name, rolcanlogin AS login, rolsuper AS superuser, \
    rolpassword IS NOT NULL AS has_password, nullif(least(rolconnlimit, 65535), -1) AS connection_limit, \
    rolcreatedb AS createdb, coalesce(rolpassword LIKE 'md5%', false) AS password_md5, \
    coalesce(rolvaliduntil < now(), false) AS expired, \
    array_remove(ARRAY[CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolreplication THEN 'REPLICATION' END, \
      CASE WHEN rolbypassrls THEN 'BYPASSRLS' END], NULL) AS other_rights, \
    (SELECT coalesce(json_agg(of.rolname ORDER BY of.rolname), '[]') FROM pg_auth_members JOIN pg_roles AS of ON of.oid = roleid \
     WHERE member = pg_authid.oid) AS member_of \
    FROM pg_authid WHERE rolname !~ '^pg(_|stead_)' ORDER BY rolname) AS one";

/// A query that lists the databases. Before Postgres 17, the column with the locale of a provider other than libc is `daticulocale`.
const DATABASES: &str = "SELECT coalesce(json_agg(one), '[]') FROM (SELECT datname AS name, pg_get_userbyid(datdba) AS owner, \
    pg_database_size(oid) AS bytes, pg_encoding_to_char(encoding) AS encoding, \
    coalesce(to_jsonb(pg_database) ->> 'datlocale', to_jsonb(pg_database) ->> 'daticulocale', datcollate) AS locale, \
    CASE datlocprovider WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END AS locale_provider, \
    (SELECT count(*) FROM pg_stat_activity WHERE datid = pg_database.oid AND backend_type = 'client backend') AS sessions \
    FROM pg_database WHERE NOT datistemplate ORDER BY datname) AS one";

const EXTENSIONS: &str = "SELECT coalesce(json_agg(one), '[]') FROM (SELECT current_database() AS database, extname AS name, \
    extversion AS version, nullif((SELECT default_version FROM pg_available_extensions WHERE name = extname), extversion) AS newer \
    FROM pg_extension ORDER BY extname) AS one";

async fn exists(sql: &Sql, table: &str, column: &str, object: &str) -> Result<bool, InstanceError> {
    let question = format!("SELECT 1 FROM {table} WHERE {column} = {}", text(object));
    Ok(sql.value("check whether it is there", &question).await?.is_some())
}

/// Runs `statement` if `needed`, and reports whether it changed anything.
async fn run_if_needed(sql: &Sql, needed: bool, statement: &str) -> Result<ObjectsAnswer, InstanceError> {
    if needed {
        run(sql, statement).await?;
    }
    Ok(ObjectsAnswer::Done { changed: needed })
}

impl Instance {
    /// Executes one request on the primary. Repeating the request changes nothing more.
    pub async fn run_object_request(&self, asked: &ObjectsAsked) -> Result<ObjectsAnswer, InstanceError> {
        // Sessions are listed on standbys too, and `session` refuses those.
        let sql = match asked {
            ObjectsAsked::ListSessions => Sql::connect(&self.config()).await?,
            _ => session(self, None).await?,
        };
        match asked {
            ObjectsAsked::ListSessions => Ok(ObjectsAnswer::Sessions(sessions::list(&sql).await?)),
            ObjectsAsked::ListRoles => Ok(ObjectsAnswer::Roles(ask(&sql, ROLES).await?)),
            ObjectsAsked::ListDatabases => Ok(ObjectsAnswer::Databases(ask(&sql, DATABASES).await?)),
            ObjectsAsked::ListExtensions { database } => self.extensions(&sql, database.as_ref()).await,
            ObjectsAsked::CreateRole { name, role, password } => {
                let there = exists(&sql, "pg_authid", "rolname", name).await?;
                run_if_needed(&sql, !there, &create_role(&self.config(), name, role, password.as_ref()).await?).await
            }
            ObjectsAsked::AlterRole { name, role } => self.alter_role(&sql, name, role).await,
            ObjectsAsked::SetDatabaseOwner { name: database, owner } => {
                let question =
                    format!("SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = {}", text(database));
                if sql.value("read the owner of a database", &question).await?.as_ref() == Some(owner) {
                    return Ok(ObjectsAnswer::Done { changed: false });
                }
                run(&sql, &format!("ALTER DATABASE {} OWNER TO {}", name(database), name(owner))).await?;
                Ok(ObjectsAnswer::Altered)
            }
            ObjectsAsked::UpdateExtension { name: extension, database } => {
                let sql = session(self, Some(database)).await?;
                let installed: Vec<ExtensionSeen> = ask(&sql, EXTENSIONS).await?;
                // Run `ALTER EXTENSION ... UPDATE` even if the extension is not installed, so that the operator gets Postgres' error.
                let is_current = installed.iter().any(|one| one.name == *extension && one.newer.is_none());
                run_if_needed(&sql, !is_current, &format!("ALTER EXTENSION {} UPDATE", name(extension))).await
            }
            ObjectsAsked::DropRole { name: role } => {
                let there = exists(&sql, "pg_authid", "rolname", role).await?;
                run_if_needed(&sql, there, &format!("DROP ROLE {}", name(role))).await
            }
            ObjectsAsked::CreateDatabase { name, database } => self.create_database(&sql, name, database).await,
            ObjectsAsked::DropDatabase { name: database, force } => {
                let there = exists(&sql, "pg_database", "datname", database).await?;
                let force = if *force { " WITH (FORCE)" } else { "" };
                run_if_needed(&sql, there, &format!("DROP DATABASE {}{force}", name(database))).await
            }
            ObjectsAsked::CreateExtension { name, database } => {
                let sql = session(self, Some(database)).await?;
                let there = exists(&sql, "pg_extension", "extname", name).await?;
                run_if_needed(&sql, !there, &create_extension(name)).await
            }
            ObjectsAsked::DropExtension { name: extension, database, cascade } => {
                let sql = session(self, Some(database)).await?;
                let there = exists(&sql, "pg_extension", "extname", extension).await?;
                let cascade = if *cascade { " CASCADE" } else { "" };
                run_if_needed(&sql, there, &format!("DROP EXTENSION {}{cascade}", name(extension))).await
            }
            ObjectsAsked::CheckPassword { role, password } => {
                let question = format!("SELECT rolpassword FROM pg_authid WHERE rolname = {}", text(role));
                let kept = sql.value("look at a password", &question).await?.unwrap_or_default();
                let logs_in = !stored_passwords::is_md5(&kept) || stored_passwords::uses_md5(&self.config(), role);
                Ok(ObjectsAnswer::Password { fits: logs_in && stored_passwords::fits(role, password, &kept).await })
            }
            ObjectsAsked::GivePassword { role, password } => {
                let verifier = stored_passwords::make(&self.config(), role, password).await?;
                run_if_needed(&sql, true, &format!("ALTER ROLE {} PASSWORD '{verifier}'", name(role))).await
            }
            ObjectsAsked::Verifiers => {
                let question = "SELECT coalesce(json_object_agg(rolname, rolpassword), '{}') FROM pg_authid \
                                WHERE rolpassword IS NOT NULL AND rolname !~ '^pgstead_'";
                Ok(ObjectsAnswer::Verifiers(ask(&sql, question).await?))
            }
        }
    }

    async fn alter_role(&self, sql: &Sql, role: &str, spec: &RoleSpec) -> Result<ObjectsAnswer, InstanceError> {
        let found = roles_found(sql, &format!("ARRAY[{}]", text(role))).await?;
        let missing = || InstanceError::ObjectRefused { why: format!("role {role} was dropped meanwhile; try again") };
        let statements = change_role(self.config().major, role, spec, found.get(role).ok_or_else(missing)?);
        if statements.is_empty() {
            return Ok(ObjectsAnswer::Done { changed: false });
        }
        // Send the statements as one query string, so that Postgres runs them in one transaction.
        run(sql, &statements.join("; ")).await?;
        Ok(ObjectsAnswer::Altered)
    }

    async fn create_database(
        &self,
        sql: &Sql,
        database: &str,
        spec: &DatabaseSpec,
    ) -> Result<ObjectsAnswer, InstanceError> {
        let there = exists(sql, "pg_database", "datname", database).await?;
        if let Some(why) = locale_mismatch(sql, database, spec).await? {
            return Err(InstanceError::ObjectRefused { why: format!("database {database}: {why}") });
        }
        let owner = spec.owner.as_deref().unwrap_or(role_names::SUPERUSER);
        let done = run_if_needed(sql, !there, &create_database(database, owner, spec)).await?;
        if spec.extensions.is_empty() {
            return Ok(done);
        }
        let inside = session(self, Some(database)).await?;
        for extension in &spec.extensions {
            run(&inside, &create_extension(extension)).await?;
        }
        Ok(done)
    }

    async fn extensions(&self, sql: &Sql, database: Option<&String>) -> Result<ObjectsAnswer, InstanceError> {
        let databases = match database {
            Some(database) => vec![database.clone()],
            None => {
                let all = "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate ORDER BY datname";
                sql.values("list the databases", all).await?.into_iter().flatten().take(DATABASES_MAX).collect()
            }
        };
        let mut found: Vec<ExtensionSeen> = Vec::new();
        for database in databases {
            let inside = session(self, Some(&database)).await?;
            found.extend(ask::<Vec<ExtensionSeen>>(&inside, EXTENSIONS).await?);
        }
        Ok(ObjectsAnswer::Extensions(found))
    }
}

/// The statement that sets a role's password in a fork to the given verifier, or removes the password.
pub(crate) fn take_verifier(role: &str, verifier: Option<&Secret>) -> String {
    match verifier {
        Some(verifier) => format!("ALTER ROLE {} PASSWORD {}", name(role), text(verifier.expose())),
        None => format!("ALTER ROLE {} PASSWORD NULL", name(role)),
    }
}
