//! Prepares the running copy: it finds the wanted objects and gives them their new names, so that `pg_dump` writes the right SQL.
//! No statement here plans a query on a user's table, so none runs a user's function.

use super::choice::Roots;
use super::session::{Result, SAME_TEXT, Session, obstacle, oid_array};
use crate::instance::InstanceConfig;
use crate::instance::connection::local_sql::Sql;
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::backups::{Objects, Rename, TableName, Wanted};

/// The transaction that renames creates this role. Its comment has the tables' OIDs, for an attempt that follows an interrupted one.
const RENAMED: &str = "pgstead_renamed";

/// A database is often closed before it is dropped.
const OPEN_DATABASES: &str =
    "UPDATE pg_database SET datallowconn = true WHERE datname <> 'template0' AND NOT datallowconn";

/// A renamed child must not add its rows to a parent in the running cluster.
const DISINHERIT: &str = "SELECT format('ALTER TABLE %s NO INHERIT %s', inhrelid::regclass, inhparent::regclass)
    FROM asked, pg_inherits JOIN pg_class c ON c.oid = inhrelid WHERE inhrelid = ANY (tables) AND inhparent <> ALL (tables) AND NOT relispartition";

/// The table's partitions, indexes, sequences and statistics get its new name as their prefix. The OID keeps a shortened name unique.
const RENAME: &str = "SELECT format('ALTER %s %s RENAME TO %I', kind, (pg_identify_object(class, id, 0)).identity,
      CASE WHEN octet_length(longer) > 63 THEN left(longer::name::text, -11) || '_' || id ELSE longer END)
    FROM asked, LATERAL (SELECT relname::text AS former FROM pg_class WHERE oid = tables[1]) root, LATERAL (
      SELECT 'TABLE' AS kind, tableoid AS class, oid AS id, relname::text AS name FROM pg_class WHERE oid = ANY (tables)
        OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = ANY (tables))
        OR relkind = 'S' AND oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = classid
          AND refobjid = ANY (tables) AND deptype IN ('a', 'i'))
      UNION ALL SELECT 'STATISTICS', tableoid, oid, stxname FROM pg_statistic_ext WHERE stxrelid = ANY (tables)) parts,
      concat(given, CASE WHEN starts_with(name, former) THEN substr(name, length(former) + 1) ELSE '_' || name END) longer";

/// Indexes and sequences move with their table.
const MOVE: &str = "SELECT format('CREATE SCHEMA IF NOT EXISTS %I AUTHORIZATION %s', given, relowner::regrole) FROM asked, pg_class WHERE oid = tables[1]
    UNION ALL SELECT format('ALTER TABLE %s SET SCHEMA %I', id::regclass, given) FROM asked, unnest(tables) id
    UNION ALL SELECT format('ALTER STATISTICS %s.%I SET SCHEMA %I', stxnamespace::regnamespace, stxname, given)
      FROM asked, pg_statistic_ext WHERE stxrelid = ANY (tables)";

/// A session in the wanted database.
pub(super) struct Prepared {
    pub sql: Sql,
    pub roots: Roots,
    /// The database's name in the running cluster, which it now has in the copy too.
    pub database: String,
}

fn new_name(wanted: &Wanted) -> Option<&str> {
    wanted.rename.as_ref().map(|(Rename::As(name) | Rename::IntoSchema(name))| name.as_str())
}

/// `extensions` are those that the running cluster has. They keep their schema.
pub(super) async fn prepare(config: &InstanceConfig, wanted: &Wanted, extensions: &[String]) -> Result<Prepared> {
    let (is_whole, doing) = (wanted.objects == Objects::Database, "prepare the copy");
    // A session cannot rename its own database.
    let outside = match wanted.database.as_str() {
        "postgres" => Sql::try_connect_to(config, "template1").await?,
        _ => Sql::connect(config).await?,
    };
    let shared = Session::Copy(outside.client());
    shared.run(doing, OPEN_DATABASES).await?;
    for database in shared.run(doing, "SELECT DISTINCT database FROM pg_prepared_xacts").await? {
        let sql = Sql::try_connect_to(config, &database).await?;
        let list =
            "SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database()";
        for statement in Session::Copy(sql.client()).run(doing, list).await? {
            Session::Copy(sql.client()).run(doing, &statement).await?;
        }
    }
    let note = format!("SELECT shobj_description(to_regrole('{RENAMED}'), 'pg_authid')");
    let renamed = shared.run(doing, &note).await?.pop();
    let database = new_name(wanted).filter(|_| is_whole).unwrap_or(&wanted.database).to_string();
    if renamed.is_none() {
        let name = &wanted.database;
        let find = format!("SELECT datconnlimit FROM pg_database WHERE datname = {}", quote_literal(name));
        // `DROP DATABASE` sets this mark, and then discards dirty pages. The files may lack committed rows.
        if shared.run(doing, &find).await?.pop().ok_or_else(|| missing("database", name))? == "-2" {
            return Err(obstacle(format!(
                "database {name} was being dropped at that moment; use --before-drop, or an earlier moment"
            )));
        }
        if database != wanted.database {
            let (old, new) = (quote_identifier(&wanted.database), quote_identifier(&database));
            rename(shared, vec![format!("ALTER DATABASE {old} RENAME TO {new}")], &[]).await?;
        }
    }
    let sql = Sql::try_connect_to(config, &database).await?;
    let copy = Session::Copy(sql.client());
    copy.run(doing, SAME_TEXT).await?;
    if !is_whole {
        // `ENABLE ALWAYS` defeats the replica role.
        copy.run(doing, "UPDATE pg_event_trigger SET evtenabled = 'D'").await?;
    }
    let roots = match (&wanted.objects, renamed) {
        (Objects::Database, _) => Roots::Database,
        (Objects::Accident(_), _) => return Err(obstacle("an accident is undone from a hot standby".into())),
        (Objects::Tables(_), Some(note)) => Roots::Tables(note.split(' ').filter_map(|oid| oid.parse().ok()).collect()),
        (Objects::Tables(tables), None) => Roots::Tables(prepare_tables(copy, tables, wanted.rename.as_ref()).await?),
        (Objects::Schema(schema), renamed) => {
            if renamed.is_none() {
                prepare_schema(copy, schema, new_name(wanted), extensions).await?;
            }
            Roots::Schema(new_name(wanted).unwrap_or(schema).to_string())
        }
    };
    Ok(Prepared { sql, roots, database })
}

fn missing(kind: &str, name: &str) -> crate::instance::InstanceError {
    obstacle(format!(
        "there was no {kind} {name} at that moment; check the name and the moment with `pgstead backup find`"
    ))
}

async fn rename(copy: Session<'_>, statements: Vec<String>, tables: &[u32]) -> Result {
    let note = Vec::from_iter(tables.iter().map(u32::to_string)).join(" ");
    let all = format!("{}; CREATE ROLE {RENAMED}; COMMENT ON ROLE {RENAMED} IS 'tables {note}'", statements.join("; "));
    copy.run("use the new name among the names of that moment", &all).await.map(drop)
}

/// Returns the OIDs of the tables, and then those of their partitions and children.
async fn prepare_tables(copy: Session<'_>, tables: &[TableName], how: Option<&Rename>) -> Result<Vec<u32>> {
    let (doing, mut oids) = ("find the tables", Vec::<u32>::new());
    for table in tables {
        let (name, schema) = (quote_literal(&table.name), table.schema.as_deref().map(quote_literal));
        let find = format!(
            "SELECT json_build_array(c.oid::int8, c.oid::regclass) FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace
             WHERE relname = {name} AND nspname = {} AND relkind IN ('r', 'p', 'v', 'm', 'f') AND relpersistence <> 't' AND c.oid >= 16384",
            schema.as_deref().unwrap_or("nspname")
        );
        let found = copy.run(doing, &find).await?;
        let found: Vec<(u32, String)> =
            found.iter().filter_map(|row| serde_json::from_slice(row.as_bytes()).ok()).collect();
        match found.as_slice() {
            [] => return Err(missing("table", &table.to_string())),
            [(oid, _)] => oids.extend((!oids.contains(oid)).then_some(*oid)),
            several => {
                let names = Vec::from_iter(several.iter().map(|(_, name)| name.as_str())).join(", ");
                return Err(obstacle(format!("several schemas had a table {table}; name one of {names}")));
            }
        }
    }
    let named = oid_array(&oids);
    let children = format!(
        "WITH RECURSIVE tree (id) AS (SELECT unnest({named}) UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id)
         SELECT id FROM tree WHERE id <> ALL ({named})"
    );
    let children = copy.run(doing, &children).await?;
    oids.extend(children.iter().filter_map(|oid| oid.parse::<u32>().ok()));
    let (query, given) = match how {
        None => return Ok(oids),
        Some(Rename::As(name)) => (RENAME, name),
        Some(Rename::IntoSchema(name)) => (MOVE, name),
    };
    let asked = format!("WITH asked (tables, given) AS (VALUES ({}, {}))", oid_array(&oids), quote_literal(given));
    let statements = copy.run(doing, &format!("{asked} {DISINHERIT}; {asked} {query}")).await?;
    rename(copy, statements, &oids).await?;
    Ok(oids)
}

async fn prepare_schema(copy: Session<'_>, schema: &str, given: Option<&str>, extensions: &[String]) -> Result {
    let doing = "find the schema";
    let find = format!(
        "SELECT oid FROM pg_namespace WHERE nspname = {} AND nspname !~ '^(pg_|information_schema$)'",
        quote_literal(schema)
    );
    let oid = copy.run(doing, &find).await?.pop().ok_or_else(|| missing("schema", schema))?;
    let Some(given) = given.filter(|given| *given != schema) else { return Ok(()) };
    let tables = format!("ARRAY(SELECT oid FROM pg_class WHERE relnamespace = {oid} AND relkind IN ('r', 'f'))");
    let mut statements = copy.run(doing, &format!("WITH asked (tables) AS (SELECT {tables}) {DISINHERIT}")).await?;
    let (old, new) = (quote_identifier(schema), quote_identifier(given));
    statements.push(format!("ALTER SCHEMA {old} RENAME TO {new}; CREATE SCHEMA {old}"));
    for extension in copy.run(doing, &format!("SELECT extname FROM pg_extension WHERE extnamespace = {oid}")).await? {
        if extensions.contains(&extension) {
            statements.push(format!("ALTER EXTENSION {} SET SCHEMA {old}", quote_identifier(&extension)));
        }
    }
    rename(copy, statements, &[]).await
}
