//! Suspends the parts of a schema that would change or refuse replicated rows, while a side is closed to clients. Each has a note with the
//! statement that restores it.

use super::error::Result;
use super::session::{Session, text_array};
use super::tables::{ALL_RELATIONS, of_users};

pub const SUSPENDED: &str = "suspended";
/// The functions that have a `search_path` only while their side is closed.
pub const PINNED: &str = "pinned";
/// The functions that keep the `search_path` that a materialized view has needed.
pub const KEPT_PATH: &str = "kept path";
const DOING: &str = "suspend triggers, checks and row security";

/// The query for each object's name as in `shape`, and the statements that suspend and restore it.
fn suspendable() -> String {
    let relations = format!("(SELECT * FROM {ALL_RELATIONS} c WHERE pg_has_role(relowner, 'USAGE'))");
    format!(
        "SELECT format('trigger %s on %s', tgname, c.oid::regclass), format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', c.oid::regclass, tgname),
           format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', c.oid::regclass, CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, tgname)
           FROM {relations} c JOIN pg_trigger ON tgrelid = c.oid WHERE tgenabled IN ('A', 'R') AND relkind = 'r'
         UNION ALL SELECT format('forced row security on %s', oid::regclass), format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', oid::regclass),
           format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', oid::regclass) FROM {relations} c WHERE relforcerowsecurity
         UNION ALL SELECT format('constraint %s on %s', conname, name), format('ALTER %s %s DROP CONSTRAINT %I', kind, name, conname),
           format('ALTER %1$s %2$s ADD CONSTRAINT %3$I %4$s; COMMENT ON CONSTRAINT %3$I ON %6$s %2$s IS %5$L', kind, name, conname,
             pg_get_constraintdef(k.oid), obj_description(k.oid, 'pg_constraint'), nullif(kind, 'TABLE'))
           FROM pg_constraint k, LATERAL (SELECT 'TABLE', conrelid::regclass::text WHERE conrelid <> 0
             UNION ALL SELECT 'DOMAIN', contypid::regtype::text WHERE conrelid = 0) owner (kind, name)
           WHERE contype = 'c' AND NOT convalidated AND coninhcount = 0"
    )
}

/// An expression for the `search_path` that applications have in this database, as a list for `SET`.
pub const USUAL_PATH: &str = r#"coalesce((SELECT (SELECT string_agg(quote_literal(coalesce(replace(part[1], '""', '"'), part[2])), ', ')
      FROM regexp_matches(substr(setting, 13), '"((?:[^"]|"")*)"|([^, ]+)', 'g') part)
    FROM pg_db_role_setting, unnest(setconfig) setting, pg_database d WHERE datname = current_database() AND setting ~ '^search_path='
      AND setdatabase IN (0, d.oid) AND setrole IN (0, datdba) ORDER BY setrole DESC, setdatabase DESC LIMIT 1), '"$user", public')"#;

/// A subquery for users' functions that look names up in their caller's `search_path`.
pub fn path_dependent() -> String {
    format!(
        "(SELECT * FROM {} p WHERE prolang IN (SELECT oid FROM pg_language WHERE lanname NOT IN ('c', 'internal'))
           AND pg_has_role(proowner, 'USAGE') AND NOT EXISTS (SELECT FROM unnest(proconfig) setting WHERE setting ~ '^search_path='))",
        of_users("pg_proc", "pronamespace")
    )
}

pub async fn suspend(session: &Session) -> Result<()> {
    // An apply worker has an empty `search_path`, and runs the functions of checks, indexes and generated columns.
    let pins = format!(
        "SELECT oid::regprocedure, format('ALTER FUNCTION %s SET search_path = %s', oid::regprocedure, {USUAL_PATH}),
           format('ALTER FUNCTION %s RESET search_path', oid::regprocedure) FROM {} p
         WHERE oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_proc'::regclass
           AND classid::regclass IN ('pg_constraint', 'pg_class', 'pg_attrdef'))",
        path_dependent()
    );
    for (kind, query) in [(SUSPENDED, suspendable()), (PINNED, pins)] {
        let noted =
            |[name, suspend, restore]: [String; 3]| format!("{suspend}; {}", session.noting(kind, &name, &restore));
        session.run_all(DOING, &session.rows(DOING, &query).await?.into_iter().map(noted).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

/// Makes the reader's notes describe the writer's objects as they are now.
pub async fn follow(writer: &Session, reader: &Session) -> Result<()> {
    let (present, mut statements) = (writer.rows::<3>(DOING, &suspendable()).await?, Vec::new());
    for (name, noted) in reader.notes(SUSPENDED).await? {
        match present.iter().find(|[of, ..]| *of == name) {
            Some([.., restore]) if *restore == noted => {}
            Some([.., restore]) => statements.push(reader.noting(SUSPENDED, &name, restore)),
            None => statements.push(reader.forgetting(SUSPENDED, &name)),
        }
    }
    let pinned = reader.notes(PINNED).await?;
    let paths = format!(
        "SELECT name, format('ALTER FUNCTION %s %s', name, coalesce(CASE WHEN proconfig::text ~ '[{{,]\"?search_path='
           THEN substring(pg_get_functiondef(oid) FROM '\\n (SET search_path [^\\n]*)') END, 'RESET search_path'))
         FROM unnest({}) name JOIN pg_proc ON oid::regprocedure::text = name",
        text_array(pinned.keys())
    );
    for [name, restore] in if pinned.is_empty() { Vec::new() } else { writer.rows(DOING, &paths).await? } {
        statements.extend((pinned.get(&name) != Some(&restore)).then(|| reader.noting(PINNED, &name, &restore)));
    }
    reader.run_all(DOING, &statements).await
}

/// The query for the statements that restore everything.
pub fn restoring(link: &str) -> String {
    format!(
        "SELECT format('%s; DELETE FROM {link}.notes WHERE kind = %L AND name = %L', value, kind, name) FROM {link}.notes
         WHERE CASE kind WHEN '{PINNED}' THEN to_regprocedure(name) IS NOT NULL ELSE kind = '{SUSPENDED}' END"
    )
}

/// The subscription must not run afterwards.
pub async fn restore(session: &Session) -> Result<()> {
    session.run_generated("restore triggers, checks and row security", &restoring(&session.link)).await
}

/// Names the objects that [`suspend`] would weaken.
pub async fn list(session: &Session) -> Result<Vec<String>> {
    session.values(DOING, &suspendable()).await
}
