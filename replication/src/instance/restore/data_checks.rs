//! Checks restored data in single-user mode before clients use it: the collation versions of its indexes and, in a restore drill, all
//! tables.

use crate::instance::config::settings_check::extract_error_text;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_types::backups::{Objects, TableName, Wanted};

/// In single-user mode only a prepared transaction can hold a lock, and waiting for it would never end.
const NO_WAITING: &str = "lock_timeout=10s";

/// The amcheck statements, one per line. Checksums and b-trees can look valid in a restore that stopped too early, so the heap is checked
/// too.
const CHECKS: &str = "CREATE EXTENSION IF NOT EXISTS plpgsql\n\
    DROP EXTENSION IF EXISTS amcheck CASCADE\n\
    CREATE EXTENSION amcheck SCHEMA pg_catalog\n\
    DO $$ DECLARE fault record; BEGIN FOR fault IN WITH heaps AS MATERIALIZED (SELECT c.oid FROM pg_class c JOIN pg_am a ON a.oid = relam \
    WHERE amname = 'heap' AND relkind IN ('r', 'm', 't') AND relpersistence = 'p') SELECT oid::regclass AS name, blkno, msg \
    FROM heaps, verify_heapam(oid, on_error_stop => true) LOOP RAISE 'table %, block %: %', fault.name, fault.blkno, fault.msg; END LOOP; END $$\n\
    SELECT count(bt_index_check(c.oid)) FROM pg_class c JOIN pg_am a ON a.oid = relam JOIN pg_index ON indexrelid = c.oid \
    WHERE amname = 'btree' AND relkind = 'i' AND relpersistence = 'p' AND indisvalid AND indisready\n";

/// Lists the collations in use whose version in this host's glibc or ICU differs from the catalog. OID 100 is the database's default
/// collation.
pub(crate) const OUTDATED: &str = "WITH used AS MATERIALIZED (SELECT oid, collversion FROM pg_collation WHERE oid <> 100 AND oid IN \
    (SELECT attcollation FROM pg_attribute UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)) \
    SELECT oid::regcollation AS name FROM used WHERE collversion <> pg_collation_actual_version(oid) UNION SELECT 100::regcollation \
    FROM pg_database WHERE datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)";

/// The users' indexes that may compare text. The catalog names no collation for text within jsonb, a range or a composite type.
pub(crate) const TEXT_INDEXES: &str = "SELECT indexrelid::regclass AS name, relowner FROM pg_index JOIN pg_class c ON c.oid = indexrelid \
    WHERE c.oid >= 16384 AND indisvalid AND relkind = 'i' AND relpersistence = 'p' AND (indexprs IS NOT NULL OR indpred IS NOT NULL \
    OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey) AND (attlen < 0 OR attcollation <> 0)))";

/// The last statement of each script that runs in single-user mode. An earlier error skips it, so `application_name` shows whether the
/// script succeeded.
const DONE: &str = "SET application_name = pgstead_done";

/// Limits on the time and the temporary files of a user's query in a restore test. Old backups do not expire while the test runs, and other
/// clusters share the test's storage pool.
const QUERY_LIMITS: [&str; 2] = ["statement_timeout=1h", "temp_file_limit=1GB"];

/// SQL that creates a function to run a user's query with the database owner's rights. The query cannot change its role, and the
/// transaction is never committed. Each statement is on one line, for single-user mode.
const AS_OWNER: &str = "BEGIN\n\
    CREATE EXTENSION IF NOT EXISTS plpgsql\n\
    CREATE FUNCTION pg_temp.drill(query text, path text) RETURNS void SECURITY DEFINER SET search_path = pg_catalog, pg_temp LANGUAGE plpgsql AS $$ \
    DECLARE answer record; wrong record; BEGIN PERFORM set_config('search_path', path, true); FOR answer IN EXECUTE query LOOP \
    FOR wrong IN SELECT key FROM json_each(to_json(answer)) WHERE value::text <> 'true' LOOP RAISE 'column % is not true', wrong.key; END LOOP; \
    END LOOP; IF NOT FOUND THEN RAISE 'the query returns no row'; END IF; \
    EXCEPTION WHEN invalid_cursor_definition THEN RAISE 'expected one SELECT, with a column for each check'; END $$\n";

/// Encodes any text as an SQL expression in hexadecimal, so that its quotes and line breaks cannot end the statement.
fn text_of(text: &str) -> String {
    let hex: Vec<String> = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("convert_from('\\x{}', 'UTF8')", hex.concat())
}

impl Instance {
    pub async fn restored_databases(&self) -> Result<Vec<String>, InstanceError> {
        let query = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
        self.list_single_user("list the databases", "template1", query).await
    }

    /// Lists the first file of each wanted table, and of its partitions, children, TOAST table and indexes, and of every sequence.
    pub async fn restored_files(&self, wanted: &Wanted) -> Result<Vec<String>, InstanceError> {
        let in_schema = |schema: &String| format!("nspname = {}", text_of(schema));
        let is_table = |table: &TableName| {
            format!("relname = {} AND {}", text_of(&table.name), table.schema.as_ref().map_or("true".into(), in_schema))
        };
        let is_wanted = match &wanted.objects {
            Objects::Tables(tables) => Vec::from_iter(tables.iter().map(is_table)).join(" OR "),
            Objects::Schema(schema) => in_schema(schema),
            Objects::Database | Objects::Accident(_) => "true".into(),
        };
        let query = format!(
            "WITH RECURSIVE parts(whole, part) AS MATERIALIZED (SELECT inhparent, inhrelid FROM pg_inherits \
             UNION ALL SELECT oid, reltoastrelid FROM pg_class UNION ALL SELECT indrelid, indexrelid FROM pg_index), \
             wanted(oid) AS (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
             WHERE relkind = 'S' OR {is_wanted} UNION SELECT part FROM parts JOIN wanted ON wanted.oid = whole) \
             SELECT path FROM wanted, pg_relation_filepath(wanted.oid) path WHERE path IS NOT NULL"
        );
        self.list_single_user("list the files of the tables", &wanted.database, &query).await
    }

    /// Lists the collations that may sort differently on this host. Indexes that use them may miss rows and accept duplicates.
    pub async fn outdated_collations(&self, database: &str) -> Result<Vec<String>, InstanceError> {
        self.list_single_user("compare the versions of collations", database, OUTDATED).await
    }

    /// Rebuilds the indexes that may compare text, and refreshes the collation versions. A collation that bounds range partitions is not
    /// refreshed, so Postgres keeps warning about it: rows are not moved between partitions.
    pub async fn rebuild_text_indexes(&self, database: &str) -> Result<(), InstanceError> {
        let query = "SELECT lanname FROM pg_language WHERE lanname = 'plpgsql'";
        let (before, after) = match self.list_single_user("look for PL/pgSQL", database, query).await?.is_empty() {
            true => ("CREATE EXTENSION plpgsql\n", "DROP EXTENSION plpgsql\n"),
            false => ("", ""),
        };
        // Postgres quotes the names in the generated statements. Before version 17, a function in an index expression may need a
        // `search_path`. It runs as the table's owner, so use that role's path.
        let path = search_path_of(&self.config(), "relowner");
        let statement = format!(
            "{before}DO $$ DECLARE step text; BEGIN FOREACH step IN ARRAY \
             ARRAY(SELECT format('SELECT pg_catalog.set_config(''search_path'', %L, true); REINDEX INDEX %s', \
             concat_ws(', ', 'pg_catalog', nullif({path}, ''), 'public'), name) FROM ({TEXT_INDEXES}) i) \
             || ARRAY(SELECT CASE name::oid WHEN 100 THEN format('ALTER DATABASE %I REFRESH COLLATION VERSION', current_database()) \
             ELSE format('ALTER COLLATION %s REFRESH VERSION', name) END FROM ({OUTDATED}) c \
             WHERE NOT EXISTS (SELECT FROM pg_partitioned_table WHERE partstrat = 'r' AND name::oid = ANY (partcollation))) \
             LOOP EXECUTE step; COMMIT; END LOOP; {DONE}; END $$\n{after}"
        );
        self.run_users_code(&format!("rebuild the indexes of database {database}"), database, &[], &statement).await
    }

    /// Checks every table and b-tree with amcheck. This modifies the data directory, which must be deleted afterwards.
    pub async fn check_restored(&self, database: &str) -> Result<(), InstanceError> {
        self.run_single_user(&format!("check database {database}"), database, &[NO_WAITING, "fsync=off"], CHECKS)
            .await
            .map(drop)
    }

    /// Runs a user's query as `owner`. It must return rows, and every value must be true.
    pub async fn run_drill_query(&self, database: &str, owner: &str, query: &str) -> Result<(), InstanceError> {
        let (owner, query) = (text_of(owner), text_of(query));
        let path = search_path_of(&self.config(), &format!("(SELECT oid FROM pg_roles WHERE rolname = {owner})"));
        let statements = format!(
            "{AS_OWNER}DO $$ BEGIN EXECUTE format('ALTER FUNCTION pg_temp.drill(text, text) OWNER TO %I', {owner}); END $$\n\
             SET TRANSACTION READ ONLY\nSELECT pg_temp.drill({query}, {path})\n{DONE}\n"
        );
        self.run_users_code("confirm the drill's query", database, &QUERY_LIMITS, &statements).await
    }

    /// Runs statements that call users' functions. `exit_on_error` would end Postgres even at an error that a function catches, so it is
    /// off, and success means that the statements reached [`DONE`].
    async fn run_users_code(
        &self,
        doing: &str,
        database: &str,
        limits: &[&str],
        statements: &str,
    ) -> Result<(), InstanceError> {
        let settings = [&[NO_WAITING, "exit_on_error=off"], limits].concat();
        let said =
            self.run_single_user(doing, database, &settings, &format!("{statements}SHOW application_name\n")).await?;
        if said.stdout.contains("pgstead_done") {
            return Ok(());
        }
        // Report the first error. Later ones only say that the transaction is aborted.
        let first = said.stderr.lines().find(|line| line.contains("ERROR:")).unwrap_or(&said.stderr);
        Err(InstanceError::SingleUserMode { doing: doing.to_string(), why: extract_error_text(first) })
    }

    /// Runs a one-column query in single-user mode and returns its values.
    pub(crate) async fn list_single_user(
        &self,
        doing: &'static str,
        database: &str,
        query: &str,
    ) -> Result<Vec<String>, InstanceError> {
        let answer = self
            .run_single_user(doing, database, &[NO_WAITING], &format!("SELECT to_json(ARRAY({query})) AS names\n"))
            .await?
            .stdout;
        let names = answer.split_once("names = \"").and_then(|(_, rest)| rest.split_once("\"\t"));
        names.and_then(|(json, _)| serde_json::from_str(json).ok()).ok_or(InstanceError::SqlAnswer { doing, answer })
    }
}

/// An SQL expression for the `search_path` that a login of the role gets in the current database. `role` is an expression for
/// its OID. Single-user mode applies no settings of roles and databases, so this repeats the order of `process_settings`.
pub(crate) fn search_path_of(config: &InstanceConfig, role: &str) -> String {
    let of_spec = config.settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("search_path"));
    format!(
        "coalesce((SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) setting \
         WHERE starts_with(setting, 'search_path=') AND setrole IN (0, {role}) \
         AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
         ORDER BY setrole = 0, setdatabase = 0 LIMIT 1), {})",
        text_of(of_spec.map_or("\"$user\", public", |(_, path)| path))
    )
}
