//! Reads the counters of all statements from `pg_stat_statements`, and the texts of some. The daemon makes a history of their growth.
//!
//! The texts are in a file that Postgres reads whole, so the counters come without them.

use super::query_text::{RAW_BYTES, Raw, hex_of, text_of};
use super::statements::MissingExtension;
use crate::instance::{Instance, InstanceError};
use serde::{Deserialize, Serialize};

/// Twice the default of `pg_stat_statements.max`. Beyond it, the statements with the least time are left out.
const COUNTED_MAX: usize = 10_000;

/// The oid of a database, and a `queryid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatementKey(pub u32, pub i64);

/// The totals of one statement for all roles. Postgres sends the fields as an array, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatementCounters {
    pub key: StatementKey,
    pub calls: f64,
    pub total_ms: f64,
    /// The pages that it used, from shared buffers or not.
    pub blocks: f64,
    /// The pages that were not in shared buffers.
    pub blocks_read: f64,
    pub temp_blocks: f64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementText {
    pub key: StatementKey,
    pub database: String,
    /// It ends before a password, or after 2000 bytes.
    pub text: String,
}

/// pgstead works as a superuser in the database `postgres`, and with its own roles.
fn counters_query(schema: &str) -> String {
    format!(
        "SELECT to_json(ARRAY(SELECT json_build_array(json_build_array(dbid::bigint, queryid), sum(calls), sum(total_exec_time), \
           sum(shared_blks_hit + shared_blks_read), sum(shared_blks_read), sum(temp_blks_written)) \
         FROM {schema}.pg_stat_statements(false) JOIN pg_roles r ON r.oid = userid JOIN pg_database d ON d.oid = dbid \
         WHERE toplevel AND calls > 0 AND NOT starts_with(rolname, 'pgstead_') AND NOT (rolsuper AND datname = current_database()) \
         GROUP BY dbid, queryid ORDER BY sum(total_exec_time) DESC LIMIT {COUNTED_MAX}))"
    )
}

fn texts_query(schema: &str, keys: &[StatementKey]) -> String {
    let keys = Vec::from_iter(keys.iter().map(|StatementKey(database, id)| format!("({database}, '{id}'::bigint)")));
    let (keys, database, text) = (keys.join(", "), hex_of("datname"), text_of("query"));
    format!(
        "{RAW_BYTES}; SELECT to_json(ARRAY(SELECT DISTINCT ON (dbid, queryid) \
           json_build_array(json_build_array(dbid::bigint, queryid), {database}, {text}) \
         FROM {schema}.pg_stat_statements(true) JOIN pg_database d ON d.oid = dbid \
         WHERE toplevel AND (dbid::bigint, queryid) IN (VALUES {keys})))"
    )
}

impl Instance {
    /// `None` if Postgres has not loaded the library, or lacks the extension.
    pub async fn statement_counters(
        &self,
        extension: MissingExtension,
    ) -> Result<Option<Vec<StatementCounters>>, InstanceError> {
        let Ok(schema) = self.statements_schema(extension).await? else { return Ok(None) };
        self.read_in_postgres(&counters_query(&schema)).await.map(Some)
    }

    /// Leaves out the statements that Postgres has forgotten meanwhile.
    pub async fn statement_texts(&self, keys: &[StatementKey]) -> Result<Vec<StatementText>, InstanceError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let Ok(schema) = self.statements_schema(MissingExtension::Leave).await? else { return Ok(Vec::new()) };
        let rows: Vec<(StatementKey, Raw, Raw)> = self.read_in_postgres(&texts_query(&schema, keys)).await?;
        let text = |(key, database, text): (StatementKey, Raw, Raw)| StatementText {
            key,
            database: database.as_name(),
            text: text.as_statement().0,
        };
        Ok(rows.into_iter().map(text).collect())
    }
}
