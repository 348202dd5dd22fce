//! Streams the rows of tables and the values of sequences from the copy into the running cluster.

use super::as_owner::{USUAL_PATH, as_owner};
use super::session::{Result, Session, oid_array};
use crate::remote::{quote_identifier, quote_literal};
use futures::{SinkExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::pin::pin;

/// Rows that their owner must insert pass through a temporary table, this many bytes at a time.
const STAGED_BYTES_MAX: usize = 64 << 20;

/// The relations in `taken`, and the configuration tables of the extensions there.
/// A hash of an enum value depends on its OID, so rows below a hash-partitioned table are routed again.
const RELATIONS: &str = "SELECT c.oid::regclass AS name, relkind AS kind, nspname AS schema, pg_get_userbyid(relowner) AS owner,
      coalesce((SELECT relid FROM pg_partition_ancestors(c.oid) WITH ORDINALITY up (relid, n) JOIN pg_partitioned_table ON partrelid = relid
        WHERE partstrat = 'h' AND relid = ANY (taken) ORDER BY n DESC LIMIT 1), c.oid::regclass) AS target,
      filter, relpersistence = 'u' AS is_unlogged, relispopulated AS is_populated, getdatabaseencoding() AS encoding,
      coalesce(pg_table_size(c.oid), 0) AS bytes, coalesce(pg_total_relation_size(c.oid), 0) AS total_bytes,
      ARRAY(SELECT quote_ident(attname) FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
        WHERE attrelid = c.oid AND attnum > 0 AND attgenerated = '' AND 'oid'::regtype IN (t.oid, typbasetype)) AS oid_columns,
      ARRAY(SELECT json_build_array(quote_ident(attname), format_type(atttypid, atttypmod), atttypid < 10000) FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum) AS columns
    FROM asked, LATERAL (SELECT id, '' AS filter, n FROM unnest(taken) WITH ORDINALITY t (id, n)
        UNION ALL SELECT unnest(extconfig), unnest(extcondition), 0 FROM pg_extension WHERE oid = ANY (extensions)) listed
      JOIN pg_class c ON c.oid = id JOIN pg_namespace s ON s.oid = relnamespace
    WHERE relkind IN ('r', 'm', 'S') ORDER BY n";

/// Gives a row if `COPY` into the table `c` evaluates no expression, and so cannot call a user's function. Only C functions read the
/// values of base types and enums.
const RUNS_NO_CODE: &str = "SELECT 1 FROM asked JOIN pg_class c ON c.oid = target
    WHERE relkind = 'r' AND relchecks = 0 AND NOT relhastriggers AND NOT relhasindex
      AND NOT EXISTS (SELECT FROM pg_partition_ancestors(c.oid) JOIN pg_partitioned_table ON partrelid = relid WHERE partexprs IS NOT NULL)
      AND (SELECT count(*) = width AND count(*) FILTER (WHERE attgenerated = ''
            AND (atttypid < 10000 OR t.typtype IN ('b', 'e') AND coalesce(e.typtype IN ('b', 'e') AND e.typelem = 0, true))) = width
        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_type e ON e.oid = t.typelem WHERE attrelid = c.oid AND attnum > 0)";

/// A table, a materialized view or a sequence of the copy. `name` and `target` are quoted.
#[derive(Serialize, Deserialize)]
pub(super) struct Relation {
    pub name: String,
    /// Its `relkind`.
    pub kind: char,
    pub schema: String,
    pub owner: String,
    target: String,
    /// An extension's `WHERE` clause for the rows that users have added.
    pub filter: String,
    pub is_unlogged: bool,
    pub is_populated: bool,
    encoding: String,
    pub bytes: u64,
    /// With indexes.
    pub total_bytes: u64,
    /// These may name large objects.
    oid_columns: Vec<String>,
    /// The quoted name, the type, and whether the type is built in.
    columns: Vec<(String, String, bool)>,
}

pub(super) async fn list(copy: Session<'_>, taken: &[u32], extensions: &[u32]) -> Result<Vec<Relation>> {
    let asked = format!("WITH asked (taken, extensions) AS (VALUES ({}, {}))", oid_array(taken), oid_array(extensions));
    copy.rows("list the tables", &format!("{asked} {RELATIONS}")).await
}

impl Relation {
    fn names(&self) -> String {
        Vec::from_iter(self.columns.iter().map(|(name, ..)| name.as_str())).join(", ")
    }

    fn column_list(&self) -> String {
        if self.columns.is_empty() { String::new() } else { format!("({})", self.names()) }
    }

    /// The statements that create the temporary table, and that move its rows into the real one.
    fn staging(&self) -> (String, String) {
        let (mut columns, mut values) = (Vec::new(), Vec::new());
        for (at, (_, kind, is_built_in)) in self.columns.iter().enumerate() {
            columns.push(format!("c{at} {}", if *is_built_in { kind.as_str() } else { "text" }));
            values.push(format!("c{at}::{kind}"));
        }
        let (columns, values, owner) = (columns.join(", "), values.join(", "), quote_identifier(&self.owner));
        let insert = format!(
            "{USUAL_PATH} INSERT INTO {} {} OVERRIDING SYSTEM VALUE SELECT {values} FROM pg_temp.stage",
            self.target,
            self.column_list()
        );
        (
            format!("CREATE TEMP TABLE stage ({columns}); GRANT SELECT ON pg_temp.stage TO {owner}"),
            format!("{} TRUNCATE pg_temp.stage", as_owner(&self.owner, &self.schema, 0, &insert)),
        )
    }

    pub async fn set_sequence(&self, copy: Session<'_>, cluster: Session<'_>) -> Result {
        let doing = format!("set sequence {}", self.name);
        let value =
            copy.run(&doing, &format!("SELECT last_value || ', ' || is_called FROM {}", self.name)).await?.concat();
        cluster.run(&doing, &format!("SELECT setval({}, {value})", quote_literal(&self.name))).await.map(drop)
    }

    /// The members of `wanted` that the table has in a column of the type `oid`.
    pub async fn find_oids(&self, copy: Session<'_>, wanted: &BTreeSet<u32>) -> Result<BTreeSet<u32>> {
        let mut found = BTreeSet::new();
        if self.kind != 'r' || self.is_unlogged || self.oid_columns.is_empty() {
            return Ok(found);
        }
        let (unread, read) = (|error| copy.failed("find the large objects", error), self.oid_columns.join(", "));
        let mut rows = pin!(
            copy.client().copy_out(format!("COPY {} ({read}) TO STDOUT", self.name).as_str()).await.map_err(unread)?
        );
        while let Some(row) = rows.try_next().await.map_err(unread)? {
            let values = String::from_utf8_lossy(&row);
            found.extend(values.split_whitespace().filter_map(|oid| wanted.get(&oid.parse().ok()?)));
        }
        Ok(found)
    }

    /// `on_bytes` receives the number of bytes sent so far. Returns the number of rows.
    pub async fn copy_rows(
        &self,
        copy: Session<'_>,
        cluster: Session<'_>,
        on_bytes: &(dyn Fn(u64) + Sync),
    ) -> Result<u64> {
        let doing = format!("load the rows of {}", self.name);
        let (unread, unwritten) = (|error| copy.failed(&doing, error), |error| cluster.failed(&doing, error));
        // The rows stay in the database's encoding, because SQL_ASCII may hold any bytes.
        let (list, encoding) = (self.column_list(), format!("(ENCODING {})", quote_literal(&self.encoding)));
        let read = match self.filter.is_empty() {
            true => format!("COPY {} {list} TO STDOUT {encoding}", self.name),
            false => {
                format!("COPY (SELECT {} FROM ONLY {} {}) TO STDOUT {encoding}", self.names(), self.name, self.filter)
            }
        };
        let mut source = pin!(copy.client().copy_out(read.as_str()).await.map_err(unread)?);
        let mut next = source.try_next().await.map_err(unread)?;
        if next.is_none() {
            return Ok(0);
        }
        let asked = format!(
            "WITH asked (target, width) AS (VALUES ({}::regclass, {}))",
            quote_literal(&self.target),
            self.columns.len()
        );
        let is_staged = cluster.run(&doing, &format!("{asked} {RUNS_NO_CODE}")).await?.is_empty();
        let (create, insert) = self.staging();
        let mut write = format!("COPY {} {list} FROM STDIN {encoding}", self.target);
        if is_staged {
            cluster.run(&doing, &create).await?;
            write = format!("COPY pg_temp.stage FROM STDIN {encoding}");
        }
        let (mut sent, mut rows) = (0_usize, 0);
        while next.is_some() {
            let mut sink =
                pin!(cluster.client().copy_in::<str, bytes::Bytes>(write.as_str()).await.map_err(unwritten)?);
            let limit = if is_staged { sent + STAGED_BYTES_MAX } else { usize::MAX };
            // Postgres sends each row in a message of its own.
            while let Some(row) = next.take_if(|_| sent < limit) {
                sent += row.len();
                on_bytes(sent as u64);
                sink.feed(row).await.map_err(unwritten)?;
                next = source.try_next().await.map_err(unread)?;
            }
            rows += sink.as_mut().finish().await.map_err(unwritten)?;
            if is_staged {
                cluster.run(&doing, &insert).await?;
            }
        }
        if is_staged {
            cluster.run(&doing, "DROP TABLE pg_temp.stage").await?;
        }
        Ok(rows)
    }
}
