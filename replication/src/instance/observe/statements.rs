//! Reads the top statements from `pg_stat_statements`.
//!
//! The superuser reads them in the database `postgres` only. In any other database the owner could replace the extension's view with a
//! function, which would then run as the superuser.

use super::query_text::{RAW_BYTES, Raw, hex_of, text_of};
use crate::instance::{Instance, InstanceError};
use pgstead_types::queries::{StatementSeen, StatementsSeen};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const DOING: &str = "read pg_stat_statements";
const LISTED_MAX: usize = 50;

/// `schema` is the extension's schema, quoted. `is_safe` says whether only a superuser can replace the objects in it.
const STATE: &str = "SELECT json_build_object('is_loaded', EXISTS (SELECT FROM pg_settings WHERE name = 'pg_stat_statements.max'), \
    'is_standby', pg_is_in_recovery(), 'schema', quote_ident(nspname), \
    'is_safe', bool_and(rolsuper)) \
    FROM pg_database d LEFT JOIN pg_extension e ON extname = 'pg_stat_statements' LEFT JOIN pg_namespace n ON n.oid = extnamespace \
    JOIN pg_roles r ON r.oid IN (datdba, extowner, nullif(nspowner, 'pg_database_owner'::regrole)) \
    WHERE datname = current_database() GROUP BY nspname";

const INSTALL: &str =
    "CREATE SCHEMA IF NOT EXISTS pgstead; CREATE EXTENSION IF NOT EXISTS pg_stat_statements SCHEMA pgstead";

#[derive(Deserialize)]
struct State {
    is_loaded: bool,
    is_standby: bool,
    schema: Option<String>,
    is_safe: bool,
}

#[derive(Deserialize)]
struct Answer {
    since_us: Option<i64>,
    total_ms: f64,
    rows: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    query_id: i64,
    role: Raw,
    database: Raw,
    text: Raw,
    calls: u64,
    total_ms: f64,
    max_ms: f64,
    rows: u64,
    blocks_hit: u64,
    blocks_read: u64,
}

/// The statements of superusers are left out, because pgstead's own are among them.
fn list_query(schema: &str) -> String {
    let (role, database, text) = (hex_of("rolname"), hex_of("datname"), text_of("query"));
    format!(
        "{RAW_BYTES}; WITH clients AS MATERIALIZED (SELECT s.*, rolname, datname FROM {schema}.pg_stat_statements s \
           JOIN pg_roles r ON r.oid = userid JOIN pg_database d ON d.oid = dbid \
           WHERE toplevel AND calls > 0 AND NOT rolsuper AND NOT starts_with(rolname, 'pgstead_')) \
         SELECT json_build_object( \
           'since_us', (SELECT (extract(epoch FROM stats_reset) * 1000000)::bigint FROM {schema}.pg_stat_statements_info), \
           'total_ms', (SELECT coalesce(sum(total_exec_time), 0) FROM clients), \
           'rows', ARRAY(SELECT json_build_object('query_id', queryid, 'role', {role}, 'database', {database}, 'text', {text}, \
             'calls', calls, 'total_ms', total_exec_time, 'max_ms', max_exec_time, 'rows', rows, 'blocks_hit', shared_blks_hit, \
             'blocks_read', shared_blks_read) FROM clients ORDER BY total_exec_time DESC LIMIT {LISTED_MAX}))"
    )
}

impl From<Row> for StatementSeen {
    fn from(row: Row) -> Self {
        let Row { query_id, calls, total_ms, max_ms, rows, blocks_hit, blocks_read, .. } = row;
        let (role, database) = (row.role.as_name(), row.database.as_name());
        let (text, text_is_cut) = row.text.as_statement();
        Self { query_id, role, database, text, text_is_cut, calls, total_ms, max_ms, rows, blocks_hit, blocks_read }
    }
}

/// What to do if a primary has loaded the library, but the database `postgres` lacks the extension.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MissingExtension {
    Create,
    Leave,
}

impl Instance {
    /// The first call on a primary that has loaded the library creates the extension in the database `postgres`.
    pub async fn top_statements(&self) -> Result<StatementsSeen, InstanceError> {
        let schema = match self.statements_schema(MissingExtension::Create).await? {
            Ok(schema) => schema,
            Err(unavailable) => return Ok(unavailable),
        };
        let Answer { since_us, total_ms, rows } = self.read_in_postgres(&list_query(&schema)).await?;
        Ok(StatementsSeen::Listed { since_us, total_ms, statements: rows.into_iter().map(Into::into).collect() })
    }

    /// The extension's quoted schema, or why there is none.
    pub(super) async fn statements_schema(
        &self,
        missing: MissingExtension,
    ) -> Result<Result<String, StatementsSeen>, InstanceError> {
        let mut state: State = self.read_in_postgres(STATE).await?;
        if !state.is_loaded {
            return Ok(Err(StatementsSeen::NotLoaded));
        }
        if missing == MissingExtension::Create && state.schema.is_none() && state.is_safe && !state.is_standby {
            state = self.read_in_postgres(&format!("{INSTALL}; {STATE}")).await?;
        }
        if !state.is_safe {
            let answer =
                "the database postgres, or the schema of pg_stat_statements in it, does not belong to a superuser";
            return Err(InstanceError::SqlAnswer { doing: DOING, answer: answer.into() });
        }
        Ok(state.schema.ok_or(StatementsSeen::NotInstalled))
    }

    pub(super) async fn read_in_postgres<T: DeserializeOwned>(&self, text: &str) -> Result<T, InstanceError> {
        let rows = self.watch_in(Some("postgres"), DOING, text).await?;
        serde_json::from_str(&rows.into_iter().flatten().next().unwrap_or_default())
            .map_err(|error| InstanceError::SqlAnswer { doing: DOING, answer: error.to_string() })
    }
}
