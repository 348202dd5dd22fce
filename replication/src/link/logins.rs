//! The roles of a link in a pgstead cluster. The leader's node creates and drops them through the Unix socket.

use super::error::Result;
use crate::atomic_files;
use crate::instance::LocalSql;
use crate::remote::write_conninfo;
use crate::{InstanceConfig, InstanceError};
use pgstead_types::Secret;
use pgstead_types::links::Link;
use pgstead_types::server_address::ServerAddress;
use ring::hmac;
use std::time::Duration;

const STATEMENT_TIME_MAX: Duration = Duration::from_secs(30);
pub(super) const MD5_ROLES: &str =
    "SELECT rolname FROM pg_authid WHERE rolcanlogin AND rolpassword ~ '^md5' AND rolname !~ '^(postgres$|pgstead_)'";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Login {
    /// The superuser of the controller's sessions. Only the record has its password.
    Admin,
    /// The role of the other side's subscription. That side stores its password.
    Reader,
    /// Creates tables for the database's owner, because a schema can contain code of another cluster's owner.
    Builder,
    /// Owns the subscription on Postgres 15, whose apply worker runs users' functions as that owner. It has no password.
    Applier,
}

impl Login {
    const ALL: [Self; 4] = [Self::Admin, Self::Reader, Self::Builder, Self::Applier];

    fn suffix_and_options(self) -> (&'static str, &'static str) {
        match self {
            Self::Admin => ("admin", "SUPERUSER"),
            Self::Reader => ("reader", "REPLICATION BYPASSRLS"),
            Self::Builder => ("builder", ""),
            Self::Applier => ("applier", "BYPASSRLS"),
        }
    }

    pub(super) fn role(self, link: &str) -> String {
        format!("{link}_{}", self.suffix_and_options().0)
    }

    /// The same hosts and database with this login.
    pub fn at(self, link: &Link, cluster: &ServerAddress) -> ServerAddress {
        let user = self.role(&link.sql_name());
        ServerAddress { password: Some(Secret::new(keyed_hash(link, &user))), user, ..cluster.clone() }
    }
}

pub(super) fn keyed_hash(link: &Link, text: &str) -> String {
    hash_with(&link.secret, text)
}

pub(super) fn hash_with(secret: &Secret, text: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.expose().as_bytes());
    hmac::sign(&key, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Creates the link's roles on a leader, and writes the certificates that its subscription needs.
pub async fn admit(config: &InstanceConfig, link: &Link) -> Result<()> {
    let name = link.sql_name();
    if let Some(server) = link.server().filter(|server| server.pem_files().iter().any(|(_, pem)| pem.is_some())) {
        // The subscription is the same on all members, so it names its files relative to the data directory.
        let directory = config.data_dir.join(&name);
        let files = ServerAddress { password: None, ..server.clone() };
        write_conninfo(&files, &directory, config.owner()).map_err(InstanceError::file("write", &directory))?;
    }
    create_roles(config, &name, &link.secret, &Login::ALL).await
}

pub(super) async fn create_roles(config: &InstanceConfig, name: &str, secret: &Secret, logins: &[Login]) -> Result<()> {
    let (sql, doing) = (LocalSql::connect(config).await?, "create the link's roles");
    let found = sql.values(doing, "SELECT rolname FROM pg_roles WHERE rolname ~ '^pgstead_link'").await?;
    let is_missing = |role: &str| !found.iter().flatten().any(|found| found == role);
    let mut statements = Vec::from_iter(is_missing("pgstead_links").then(|| "CREATE ROLE pgstead_links".to_string()));
    for login in logins.iter().copied().filter(|login| is_missing(&login.role(name))) {
        let (role, options) = (login.role(name), login.suffix_and_options().1);
        statements.push(format!("CREATE ROLE {role} LOGIN {options} IN ROLE pgstead_links"));
        if login != Login::Applier {
            let verifier = postgres_protocol::password::scram_sha_256(hash_with(secret, &role).as_bytes());
            statements.push(format!("ALTER ROLE {role} PASSWORD '{verifier}'"));
        }
    }
    if !statements.is_empty() {
        sql.values(
            doing,
            "SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_error_statement = panic",
        )
        .await?;
        sql.values_within(doing, &statements.join("; "), STATEMENT_TIME_MAX).await?;
    }
    Ok(())
}

/// The login roles whose passwords are stored as MD5. It also works on a standby.
pub async fn md5_roles(config: &InstanceConfig) -> Result<Vec<String>> {
    Ok(LocalSql::connect(config).await?.values("list the roles", MD5_ROLES).await?.into_iter().flatten().collect())
}

/// Drops the link's roles and files on a leader.
pub async fn dismiss(config: &InstanceConfig, link: &Link) -> Result<()> {
    let name = link.sql_name();
    let directory = config.data_dir.join(&name);
    atomic_files::remove_directory(&directory).map_err(InstanceError::file("remove", &directory))?;
    drop_roles(config, &name).await
}

pub(super) async fn drop_roles(config: &InstanceConfig, name: &str) -> Result<()> {
    let (sql, doing) = (LocalSql::connect(config).await?, "drop the link's roles");
    let list = format!("SELECT string_agg(rolname, ', ') FROM pg_roles WHERE rolname ~ '^{name}_[a-z]+$'");
    let Some(roles) = sql.value(doing, &list).await? else { return Ok(()) };
    let used = format!(
        "SELECT DISTINCT datname FROM pg_shdepend JOIN pg_database ON pg_database.oid = dbid
         WHERE refclassid = 'pg_authid'::regclass AND pg_get_userbyid(refobjid) ~ '^{name}_'"
    );
    // Imported extensions belong to the role that restored the schema.
    let disown = format!(
        "SET synchronous_commit = on; SET session_replication_role = replica;
         REASSIGN OWNED BY {} TO CURRENT_USER; DROP OWNED BY {roles}",
        Login::Admin.role(name)
    );
    for database in sql.values(doing, &used).await?.into_iter().flatten() {
        let there = LocalSql::try_connect_to(config, &database).await.map_err(InstanceError::from)?;
        there.values_within(doing, &disown, STATEMENT_TIME_MAX).await?;
    }
    let end = format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename ~ '^{name}_'");
    sql.values_within(doing, &format!("{disown}; {end}; DROP ROLE {roles}"), STATEMENT_TIME_MAX).await?;
    Ok(())
}
