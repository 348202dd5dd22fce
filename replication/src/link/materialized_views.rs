//! Fills the materialized views of a subscriber. No publication includes them.

use super::error::{Result, obstacle};
use super::session::Session;
use super::suspension::{KEPT_PATH, SUSPENDED, USUAL_PATH, path_dependent};
use super::tables::ALL_RELATIONS;
use super::verify::compare_at_rest;
use crate::remote::quote_literal;
use pgstead_types::links::Purpose;
use std::collections::BTreeSet;

const DOING: &str = "refresh a materialized view";
/// The errors for an unknown table, function and type.
const NOT_FOUND: [&str; 3] = ["42P01", "42883", "42704"];
/// The error for a materialized view that has not been filled.
const NOT_POPULATED: &str = "55000";
const LOCK_NOT_AVAILABLE: &str = "55P03";
/// Pairs each materialized view with itself and with every relation below it.
const READS: &str = "WITH RECURSIVE reads (top, relation) AS (SELECT oid, oid FROM pg_class WHERE relkind = 'm'
    UNION SELECT top, refobjid FROM reads JOIN pg_rewrite r ON ev_class = relation
      JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid AND refclassid = 'pg_class'::regclass)";

/// Refreshes the views that are filled on the writer, each after the views that it reads.
///
/// The sides of an upgrade began as copies. A view keeps its rows if they are still equal, because its tables may no longer have them.
pub async fn refresh(writer: &Session, reader: &Session, purpose: Purpose) -> Result<()> {
    let ordered = format!(
        "{READS} SELECT top::regclass FROM reads JOIN {ALL_RELATIONS} c ON c.oid = top WHERE relispopulated GROUP BY top ORDER BY count(*), top"
    );
    let mut views = writer.values(DOING, &ordered).await?;
    if matches!(purpose, Purpose::Upgrade | Purpose::WayBack) {
        let filled = reader.values(DOING, &ordered).await?.into_iter().collect::<BTreeSet<_>>();
        for view in std::mem::take(&mut views) {
            if !filled.contains(&view) || !has_same_rows(writer, reader, &view).await? {
                tracing::info!(?view, "refreshes a materialized view that has changed since the copy");
                views.push(view);
            }
        }
    }
    // Postgres does not know which views a function reads, so a view can come too early.
    while !views.is_empty() {
        let mut early = Vec::new();
        for view in &views {
            match refresh_one(reader, view).await {
                Ok(()) => {}
                Err(error) if error.code() == Some(NOT_POPULATED) && early.len() + 1 < views.len() => {
                    early.push(view.clone())
                }
                Err(error) => return Err(obstacle(format!("{view}: {error}; correct the view on both sides"))),
            }
        }
        views = early;
    }
    Ok(())
}

async fn has_same_rows(writer: &Session, reader: &Session, view: &str) -> Result<bool> {
    match compare_at_rest(writer, reader, view).await {
        // A refresh is running.
        Err(error) if error.code() == Some(LOCK_NOT_AVAILABLE) => {
            tokio::try_join!(writer.run(DOING, "ROLLBACK"), reader.run_slow(DOING, "ROLLBACK")).map(|_| false)
        }
        compared => Ok(compared?.is_equal),
    }
}

async fn refresh_one(session: &Session, view: &str) -> Result<()> {
    let [path] = session.row(DOING, &format!("SELECT {USUAL_PATH}")).await?;
    // Without the forced row security, the view would get rows that its owner cannot see.
    let notes = session.notes(SUSPENDED).await?;
    let tables: Vec<&str> = notes.keys().filter_map(|name| name.strip_prefix("forced row security on ")).collect();
    let [force, relax] = ["", "NO"].map(|no| {
        tables.iter().map(|table| format!("ALTER TABLE {table} {no} FORCE ROW LEVEL SECURITY;")).collect::<String>()
    });
    let refresh = format!(
        "{force} SET LOCAL row_security = on; SET LOCAL timezone TO DEFAULT; SET LOCAL search_path = {path};
         REFRESH MATERIALIZED VIEW {view}; SET LOCAL search_path = pg_catalog, pg_temp; {relax} ANALYZE {view}"
    );
    match session.run_slow(DOING, &refresh).await {
        Err(error) if error.code().is_some_and(|code| NOT_FOUND.contains(&code)) => {}
        done => return done,
    }
    // From Postgres 17 on, a refresh ignores the session's `search_path`. The functions keep theirs, or every later refresh would fail too.
    let functions = format!(
        "{READS} SELECT oid::regprocedure FROM {} p WHERE oid IN (SELECT refobjid FROM reads JOIN pg_rewrite r ON ev_class = relation
           JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid AND refclassid = 'pg_proc'::regclass WHERE top = {}::regclass)",
        path_dependent(),
        quote_literal(view)
    );
    let pin = |function: String| {
        format!("ALTER FUNCTION {function} SET search_path = {path}; {};", session.noting(KEPT_PATH, &function, ""))
    };
    let pins: String = session.values(DOING, &functions).await?.into_iter().map(pin).collect();
    session.run_slow(DOING, &format!("{pins} {refresh}")).await
}
