//! Carries the tables that no publication has, by a copy at the cutover. These are mostly the tables of extensions.

use super::error::{Result, obstacle};
use super::session::Session;
use super::tables::{Choice, QUOTED, STORED, linked};
use crate::remote::quote_literal;

const DOING: &str = "copy a table that is not published";
/// The controller holds a table's rows in memory, and writes pause during the copy.
const TABLE_MB_MAX: u64 = 64;

/// A subquery for the logged tables that the link of a whole database does not publish.
fn unpublished(choice: Choice<'_>) -> String {
    format!(
        "(SELECT * FROM {STORED} c WHERE relpersistence = 'p' AND oid NOT IN (SELECT oid FROM {} c))",
        linked(choice)
    )
}

const IS_READABLE: &str = "has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE') AND NOT row_security_active(oid)";

pub async fn obstacles(session: &Session, choice: Choice<'_>) -> Result<Vec<String>> {
    let tables = unpublished(choice);
    let query = format!(
        "SELECT format('role %2$I cannot read all rows of table %1$s; give it SELECT there and BYPASSRLS, or empty that table with TRUNCATE',
             oid::regclass, current_user) FROM {tables} c WHERE NOT ({IS_READABLE}) AND pg_relation_size(oid) > 0
         UNION ALL SELECT format('table %1$s is copied while writes pause, and has more than {TABLE_MB_MAX} MB; make it smaller, or take it out of \
             its extension with ALTER EXTENSION ... DROP TABLE %1$s', oid::regclass) FROM {tables} c WHERE pg_table_size(oid) > {TABLE_MB_MAX} << 20"
    );
    session.values("check the tables of extensions", &query).await
}

/// Replaces the reader's rows where they differ. In an import, each side keeps the rows that its own version of an extension has
/// brought, such as PostGIS' reference systems.
pub async fn copy(writer: &Session, reader: &Session, choice: Choice<'_>) -> Result<()> {
    let tables = format!(
        "SELECT {QUOTED}, (SELECT filter FROM pg_extension, unnest(extconfig, extcondition) t (relation, filter) WHERE relation = c.oid AND {} LIMIT 1),
           names, literals FROM {} c, LATERAL (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum),
             string_agg(format('format(''%%L'', %I)', attname), ', ' ORDER BY attnum) FROM pg_attribute
           WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '') columns (names, literals)
         WHERE names IS NOT NULL AND ({IS_READABLE} OR pg_relation_size(oid) > 0)",
        matches!(choice, Choice::OfUsers),
        unpublished(choice)
    );
    for [table, filter, columns, literals] in writer.rows(DOING, &tables).await? {
        let read = [format!(
            "SELECT ('(' || array_to_string(ARRAY[{literals}], ',') || ')') COLLATE \"C\" FROM ONLY {table} {filter} ORDER BY 1"
        )];
        let named = |error| obstacle(format!("table {table}: {error}"));
        let names = [table.clone()];
        let (wanted, held) = tokio::try_join!(writer.read(&names, &read), reader.read(&names, &read)).map_err(named)?;
        if wanted == held {
            continue;
        }
        check_superuser_may_write(reader, &table).await?;
        let mut statements = vec![format!("DELETE FROM ONLY {table} {filter}")];
        let insert = |rows: &[String]| {
            format!("INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE VALUES {}", rows.join(", "))
        };
        statements.extend(wanted.chunks(1000).map(insert));
        reader.run_all(DOING, &statements).await.map_err(named)?;
        if reader.read(&names, &read).await? != wanted {
            return Err(obstacle(format!(
                "table {table} does not keep the rows that are copied into it; make it equal on both sides"
            )));
        }
    }
    Ok(())
}

/// The checks and indexes of an ordinary role's table would run that role's functions as the link's superuser.
async fn check_superuser_may_write(reader: &Session, table: &str) -> Result<()> {
    let of_ordinary_role = format!(
        "pg_class c JOIN pg_roles r ON r.oid = relowner WHERE c.oid = {}::regclass AND NOT rolsuper",
        quote_literal(table)
    );
    if reader.is_link_admin && reader.exists(DOING, &of_ordinary_role).await? {
        return Err(obstacle(format!(
            "table {table} belongs to an extension and to an ordinary role, so it cannot be copied; on both sides, run: ALTER EXTENSION ... \
             DROP TABLE {table}"
        )));
    }
    Ok(())
}

/// No link carries the rows of unlogged tables. The reader's own are from before the last cutover, and must not pass for current ones.
pub async fn empty_unlogged(reader: &Session) -> Result<()> {
    let truncate = format!(
        "SELECT 'TRUNCATE ' || string_agg('ONLY ' || oid::regclass, ', ') FROM {STORED} c WHERE relpersistence = 'u'
         HAVING max(pg_relation_size(oid)) > 0"
    );
    reader.run_generated("empty the unlogged tables", &truncate).await
}
