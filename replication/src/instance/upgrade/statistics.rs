//! Carries the planner's statistics into Postgres 16 and 17, through a file for each database. From version 18 on, `pg_upgrade` does it.
//!
//! Users' tables, columns and types keep their numbers in an upgrade. Operators and collations do not, so they go by name.

use super::session::{Database, Session};
use crate::instance::clients::objects::literal;
use crate::instance::{InstanceConfig, InstanceError};

/// With these settings, every value is read back as it was written.
const FORMATS: &str = "SET extra_float_digits = 3; SET datestyle = ISO; SET intervalstyle = postgres; SET lc_monetary = 'C'; \
                       SET array_nulls = on; SET xmloption = content";

/// Lists the types whose input runs no code of a user. A domain's check would run as the superuser, also within an array, a range or a
/// composite type. Only a superuser can create a base type.
const HARMLESS: &str = "WITH plain AS (SELECT oid, typarray FROM pg_type \
    WHERE typtype = 'e' OR (typtype = 'b' AND typinput <> 'array_in'::regproc) OR (typtype IN ('r', 'm') AND oid < 16384)) \
    SELECT oid FROM plain UNION SELECT typarray FROM plain";

fn file_of(config: &InstanceConfig, database: &Database) -> String {
    literal(&config.work_dir().join(format!("statistics-{}", database.oid)).to_string_lossy())
}

/// Repeats a list of columns for the five slots of `pg_statistic`. `#` stands for the slot's number.
fn per_slot(columns: &str) -> String {
    ["1", "2", "3", "4", "5"].map(|slot| columns.replace('#', slot)).join(", ")
}

/// Writes a line of JSON for each table and index. Returns false if the database has none.
pub(super) async fn export(old: &Session, config: &InstanceConfig, database: &Database) -> Result<bool, InstanceError> {
    let doing = "export the statistics";
    let relations =
        "FROM pg_class c WHERE oid >= 16384 AND relkind IN ('r', 'm', 'p', 'f', 'i') AND relpersistence = 'p'";
    if old.run(doing, &format!("SELECT 1 {relations} LIMIT 1")).await?.is_empty() {
        return Ok(false);
    }
    let slots = per_slot(
        "stakind#, staop#::regoperator::text, stacoll#::regcollation::text, stanumbers#::text, stavalues#::text",
    );
    // JSON escapes control characters, so this form of CSV changes nothing. SQL_ASCII keeps the database's encoding.
    // `json_agg` would put line breaks between the columns.
    let copy = format!(
        "{FORMATS}; COPY (SELECT to_json(r) FROM (SELECT oid, relpages, reltuples, relallvisible, (SELECT array_agg(s) FROM \
         (SELECT staattnum, stainherit, stanullfrac, stawidth, stadistinct, {slots} FROM pg_statistic WHERE starelid = c.oid) s) AS columns \
         {relations}) r) TO {} (FORMAT csv, DELIMITER E'\\x01', QUOTE E'\\x02', ENCODING 'SQL_ASCII')",
        file_of(config, database)
    );
    old.run(doing, &copy).await.map(|_| true)
}

/// Loads the exported statistics. It changes only catalogs. Returns false if Postgres refuses them, so that the database needs `ANALYZE`.
pub(super) async fn import(new: &Session, config: &InstanceConfig, database: &Database) -> Result<bool, InstanceError> {
    let relations = format!(
        "string_to_table(rtrim(pg_read_file({}), E'\\n'), E'\\n') line, \
         json_to_record(line::json) r (oid oid, relpages int, reltuples real, relallvisible int, columns json)",
        file_of(config, database)
    );
    let targets = per_slot("stakind#, staop#, stacoll#, stanumbers#, stavalues#");
    let fields =
        per_slot("stakind# int2, staop# regoperator, stacoll# regcollation, stanumbers# real[], stavalues# text");
    // pg_statistic.h gives the type of each kind's values: 4 has elements, 6 has lengths of ranges, and 7 has their bounds.
    let values = per_slot(
        "stakind#, staop#, stacoll#, stanumbers#, array_in(stavalues#::cstring, CASE stakind# \
         WHEN 4 THEN coalesce(nullif(t.typelem, 0), 'text'::regtype) WHEN 6 THEN 'float8'::regtype::oid \
         WHEN 7 THEN coalesce((SELECT rngtypid FROM pg_range WHERE rngmultitypid = t.oid), t.oid) ELSE t.oid END, -1)",
    );
    let known_kinds = per_slot("stakind# <= 7 OR stavalues# IS NULL");
    // A domain's values are read as its base type. An index column is left out if it stores another type than its expression has.
    let statements = format!(
        "{FORMATS}; UPDATE pg_class c SET relpages = r.relpages, reltuples = r.reltuples, relallvisible = r.relallvisible \
         FROM {relations} WHERE c.oid = r.oid; \
         INSERT INTO pg_statistic (starelid, staattnum, stainherit, stanullfrac, stawidth, stadistinct, {targets}) \
         SELECT r.oid, staattnum, stainherit, stanullfrac, stawidth, stadistinct, {values} FROM {relations}, json_to_recordset(columns) \
         s (staattnum int2, stainherit bool, stanullfrac real, stawidth int, stadistinct real, {fields}), pg_attribute, pg_type declared, pg_type t \
         WHERE attrelid = r.oid AND attnum = staattnum AND declared.oid = atttypid AND t.oid = coalesce(nullif(declared.typbasetype, 0), atttypid) \
         AND (t.oid IN ({HARMLESS})) IS TRUE AND true = ALL (ARRAY[{known_kinds}]) AND NOT EXISTS (SELECT FROM pg_index, pg_opclass o \
         WHERE indexrelid = r.oid AND o.oid = indclass[staattnum - 1] AND (opckeytype <> 0 OR opcmethod <> 403))"
    );
    // Postgres' message is not logged, because it may quote a user's value.
    Ok(new.attempt("import the statistics", &statements).await?.is_ok())
}
