//! Counts the changes in a shadow for the report, and shows some of them.

use super::target::{Target, array, pick};
use crate::instance::table_recovery::session::{Result, Session};
use crate::remote::quote_literal;
use pgstead_types::backups::{RecoveryReport, RowSample, TableRows};

/// Of one table.
const CONFLICTS_SHOWN: usize = 20;
const CHANGES_SHOWN: usize = 3;
const VALUE_LETTERS_MAX: usize = 100;

pub(super) async fn add(cluster: Session<'_>, target: &Target, report: &mut RecoveryReport) -> Result {
    let ([deletes, updates, inserts], shadow, doing) = (target.changes(), &target.shadow, "count the rows");
    let updates = format!(
        "({updates} OR s.live IS NOT NULL AND s.want IS NOT NULL AND {} <> {})",
        pick("live", &target.filled),
        pick("want", &target.filled)
    );
    let table = quote_literal(&target.name);
    let counts = format!(
        "SELECT {table} AS table, count(*) FILTER (WHERE {inserts}) AS inserted, count(*) FILTER (WHERE {updates}) AS updated,
           count(*) FILTER (WHERE {deletes}) AS deleted, count(conflict) AS conflicts FROM {shadow} s"
    );
    let Some(rows) = cluster.rows::<TableRows>(doing, &counts).await?.pop() else { return Ok(()) };
    if rows.inserted + rows.updated + rows.deleted + rows.conflicts == 0 {
        return Ok(());
    }
    report.rows.push(rows);
    let name = |at: usize| quote_literal(&target.columns[at].name);
    let shown = |names: String, row: &str, other: &str| {
        format!(
            "(SELECT json_object_agg(name, left(v, {VALUE_LETTERS_MAX}))::text FROM unnest({names}, {row}, {other}) u (name, v, other)
              WHERE {row} IS NOT NULL AND ({other} IS NULL OR v IS DISTINCT FROM other))"
        )
    };
    let some = |change: &str, old: &str, condition: &str, most: usize| {
        format!(
            "(SELECT '{change}' AS change, key, live, {old} AS old, conflict FROM {shadow} s WHERE {condition} ORDER BY id LIMIT {most})"
        )
    };
    let changes = [("insert", inserts), ("update", updates), ("delete", deletes)];
    let changes = changes
        .map(|(change, condition)| some(change, "want", &format!("conflict IS NULL AND {condition}"), CHANGES_SHOWN));
    let samples = format!(
        "SELECT {table} AS table, change, conflict AS why, {} AS key, {} AS before, {} AS found FROM ({} UNION ALL {}) samples",
        shown(array(target.key.iter().copied().map(name)), "key", "NULL::text[]"),
        shown(target.row(name), "old", "live"),
        shown(target.row(name), "live", "old"),
        some("conflict", "old", "conflict IS NOT NULL", CONFLICTS_SHOWN),
        changes.join(" UNION ALL ")
    );
    report.samples.append(&mut cluster.rows::<RowSample>(doing, &samples).await?);
    Ok(())
}
