//! Copies a schema: `pg_dump` on the subscriber's leader, whose version fits, and a restore in one transaction.

use super::error::{Result, obstacle};
use super::roles::{ORDINARY_POSTGRES, POSTGRES_HEIR};
use super::session::Session;
use super::tables::relations;
use crate::remote::{quote_identifier, quote_literal, write_conninfo};
use crate::{InstanceConfig, InstanceError, Program, RunError, atomic_files};
use pgstead_types::Tick;
use pgstead_types::server_address::ServerAddress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DumpRequest {
    pub source: ServerAddress,
    /// Quoted names. Empty means the whole database.
    pub tables: BTreeSet<String>,
    pub with_owners: bool,
}

impl DumpRequest {
    pub const TIME_MAX: Duration = Duration::from_secs(1800);
}

pub async fn dump_schema(config: &InstanceConfig, asked: &DumpRequest) -> Result<String> {
    let directory = config.run_file(&format!("dump-{}", Tick::now().as_nanos()));
    let conninfo =
        write_conninfo(&asked.source, &directory, config.owner()).map_err(InstanceError::file("write", &directory))?;
    let _credentials = atomic_files::RemovedOnDrop(directory);
    let fixed = "--schema-only --no-password --no-publications --no-subscriptions --no-tablespaces --no-security-labels \
        --no-blobs --encoding=UTF8 --lock-wait-timeout=60s --exclude-schema=pgstead_link_*";
    let anonymous = ["--no-owner", "--no-privileges"].into_iter().filter(|_| !asked.with_owners);
    let mut args: Vec<String> = fixed.split(' ').chain(anonymous).map(str::to_string).collect();
    args.extend(asked.tables.iter().map(|table| format!("--table={table}")));
    args.push(format!("--dbname={conninfo}"));
    // The restoring session reads amounts of money in this locale.
    let dump = config.programs().command(Program::PgDump, args).session_options("-c lc_monetary=C".into());
    match dump.deadline(DumpRequest::TIME_MAX).output().await {
        Ok(output) => Ok(without_psql_commands(&output.stdout)),
        Err(RunError::Failed { stderr, .. }) => Err(obstacle(stderr)),
        Err(error) => Err(obstacle(error.to_string())),
    }
}

/// Newer minor versions enclose a dump in `\restrict KEY` and `\unrestrict KEY`, with a random key.
fn without_psql_commands(dump: &str) -> String {
    let first = dump.lines().find(|line| !line.is_empty() && !line.starts_with("--"));
    match first.and_then(|line| line.strip_prefix("\\restrict ")) {
        Some(key) => dump.replace(&format!("\\restrict {key}\n"), "").replace(&format!("\\unrestrict {key}\n"), ""),
        None => dump.to_string(),
    }
}

/// Creates an import's database, fenced and with the source's locale. It replaces the empty database that the cluster was created with.
pub(super) async fn ensure_database(source: &Session, cluster: &ServerAddress, name: &str) -> Result<()> {
    let (doing, quoted) = ("create the database", quote_identifier(name));
    let outside = Session::open(&cluster.with_database("postgres"), &source.link).await?;
    if outside.exists(doing, &format!("pg_database WHERE datname = {}", quote_literal(name))).await? {
        let inside = Session::open(&cluster.with_database(name), &source.link).await?;
        if inside.has_notes().await? {
            return Ok(());
        }
        inside.set_connection_limit(name, 0).await?;
        inside.end_sessions().await?;
        if inside.exists(doing, &format!("{} c", relations())).await? {
            return Err(obstacle(format!(
                "database {name} of the new cluster has tables; drop them, or delete the cluster"
            )));
        }
        outside.run(doing, &format!("DROP DATABASE {quoted} WITH (FORCE)")).await?;
    }
    let locale = "SELECT concat(format('ENCODING %L LC_COLLATE %L LC_CTYPE %L', pg_encoding_to_char(encoding), datcollate, datctype),
          CASE j ->> 'datlocprovider' WHEN 'i' THEN format(' LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(j ->> 'datlocale', j ->> 'daticulocale'))
            WHEN 'b' THEN format(' LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', j ->> 'datlocale') END, ' ICU_RULES ' || quote_literal(j ->> 'daticurules'))
        FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()";
    let [locale] = source.row(doing, locale).await?;
    outside.run(doing, &format!("CREATE DATABASE {quoted} TEMPLATE template0 CONNECTION LIMIT 0 {locale}")).await
}

/// Surrounds a dump so that the objects of an ordinary role `postgres` go to its heir. Only the restoring transaction sees the swap.
pub(super) async fn for_heir(source: &Session, dump: String) -> Result<String> {
    if !source.exists("look for the role postgres", ORDINARY_POSTGRES).await? {
        return Ok(dump);
    }
    Ok(format!(
        "ALTER ROLE postgres RENAME TO pgstead_bootstrap; ALTER ROLE {POSTGRES_HEIR} RENAME TO postgres;\n{dump}\n;
         ALTER ROLE postgres RENAME TO {POSTGRES_HEIR}; ALTER ROLE pgstead_bootstrap RENAME TO postgres"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_dumps_own_psql_commands_are_removed() {
        let body = "SELECT '\n\\restrict mine\n';\n";
        assert_eq!(
            without_psql_commands(&format!("--\n\\restrict K3y\n{body}\\unrestrict K3y\n")),
            format!("--\n{body}")
        );
        assert_eq!(without_psql_commands(body), body);
    }
}
