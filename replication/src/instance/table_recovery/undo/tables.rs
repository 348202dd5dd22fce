//! Describes tables from the catalogs alone, in the copy and in the running cluster.

use crate::instance::table_recovery::session::{Result, Session};
use serde::{Deserialize, Serialize};

/// A key is the primary key, or else a unique index on columns that cannot be null. To plan a query, Postgres evaluates the constants
/// in the expressions of indexes and statistics.
const TABLES: &str = "SELECT c.oid::int8, c.oid::regclass AS name, nspname AS schema, relname AS own_name, relkind AS kind,
      relpersistence = 'u' AS is_unlogged, relfilenode::int8 AS file,
      ARRAY(SELECT json_build_object('number', attnum, 'name', quote_ident(attname), 'kind', format_type(atttypid, -1),
          'exact_kind', format_type(atttypid, atttypmod), 'is_always', attidentity = 'a',
          'equals', coalesce((SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) FROM pg_amop JOIN pg_operator o ON o.oid = amopopr
            WHERE (amopmethod, amopstrategy, oprname) = (403, 3, '=') AND amoplefttype = amoprighttype AND amoplefttype IN (t.oid, typbasetype) LIMIT 1), '='))
        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum) AS columns,
      ARRAY(SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY ((
        SELECT keys FROM pg_index, LATERAL (SELECT (indkey::int2[])[0:indnkeyatts - 1] AS keys) k
        WHERE indrelid = c.oid AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
          AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (keys) AND (NOT attnotnull OR attgenerated <> ''))
        ORDER BY indisprimary DESC, indexrelid LIMIT 1)::int2[]) ORDER BY attnum) AS key,
      EXISTS (SELECT FROM (SELECT c.tableoid, indexrelid FROM pg_index WHERE indrelid = c.oid
          UNION ALL SELECT tableoid, oid FROM pg_statistic_ext WHERE stxrelid = c.oid) part (class, id)
        JOIN pg_depend ON (classid, objid) = (class, id)
        WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass)) AS plans_with_code,
      ARRAY(SELECT pg_relation_filepath(id) FROM (SELECT unnest(ARRAY[c.oid, reltoastrelid])
        UNION ALL SELECT indexrelid FROM pg_index WHERE indrelid IN (c.oid, reltoastrelid)) parts (id) WHERE id <> 0) AS paths
    FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace
    WHERE relkind IN ('r', 'S') AND relpersistence <> 't' AND (c.oid >= 16384 OR c.oid IN (2613, 2995))";

/// A table or a sequence. Its name and those of its columns are quoted.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Table {
    pub oid: u32,
    pub name: String,
    pub schema: String,
    pub own_name: String,
    /// Its `relkind`.
    pub kind: char,
    pub is_unlogged: bool,
    pub file: u32,
    /// Without the generated ones.
    pub columns: Vec<Column>,
    /// Empty if it has none.
    pub key: Vec<String>,
    /// The plan of any query on it may call a user's function.
    pub plans_with_code: bool,
    /// Of its files, with those of its indexes and its TOAST table.
    pub paths: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Column {
    pub number: u16,
    pub name: String,
    /// Its type without a length, so that a cast cuts nothing off.
    pub kind: String,
    pub exact_kind: String,
    /// It is `GENERATED ALWAYS AS IDENTITY`.
    pub is_always: bool,
    /// The operator that a B-tree on it uses. An extension's may be outside of the search path.
    pub equals: String,
}

impl Table {
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }
}

/// `condition` is about `pg_class c`.
pub(super) async fn describe(session: Session<'_>, condition: &str) -> Result<Vec<Table>> {
    session.rows("describe the tables", &format!("{TABLES} AND ({condition})")).await
}
