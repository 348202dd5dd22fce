//! Keeps together the two halves of an `UPDATE` that has changed a row's key or its partition. A shadow has them as an insert and a delete.
//! If only one went back, the row would be there twice, or not at all.

use super::target::Target;
use crate::instance::table_recovery::session::{Result, Session};
use crate::remote::quote_literal;

/// The halves of each row of which one half is in conflict, or which has neither of its keys any more.
const SPLIT: &str = "SELECT shadow || ' ' || string_agg(DISTINCT id::text, ',') FROM pg_temp.moved JOIN (
      SELECT step, origin FROM pg_temp.moved GROUP BY 1, 2 HAVING bool_or(is_old) AND bool_or(NOT is_old)
        AND (bool_or(is_conflict) OR bool_or(is_old AND is_absent) AND bool_or(NOT is_old AND is_absent))) split USING (step, origin)
    WHERE NOT is_conflict GROUP BY shadow";

/// The SQL that notes the halves among the images `stage`, before their step is taken back. `key` gives an image's key for an alias.
pub(super) fn note(target: &Target, stage: &str, step: usize, key: impl Fn(&str) -> String) -> String {
    let (shadow, own) = (&target.shadow, key("a."));
    format!(
        "INSERT INTO pg_temp.moved SELECT step, origin, is_old, {}, id, want IS NULL, false FROM {stage} a JOIN {shadow} s ON s.key = {own}
         WHERE step = {step} AND origin IS NOT NULL
           AND NOT EXISTS (SELECT FROM {stage} b WHERE b.step = {step} AND b.origin = a.origin AND b.is_old <> a.is_old AND {} = {own});",
        quote_literal(shadow),
        key("b.")
    )
}

/// Returns the SQL that makes conflicts of the halves whose other half stays. It is empty if there are none.
pub(super) async fn check(cluster: Session<'_>, targets: &[Target]) -> Result<String> {
    let (doing, mut conflicts) = ("match the rows whose key has changed", String::new());
    let marks = cluster.run(doing, "SELECT DISTINCT shadow FROM pg_temp.moved").await?.into_iter().map(|shadow| {
        format!("UPDATE pg_temp.moved m SET is_conflict = true FROM {shadow} s WHERE shadow = '{shadow}' AND s.id = m.id AND conflict IS NOT NULL;")
    });
    for line in cluster.run(doing, &format!("{} {SPLIT}", String::from_iter(marks))).await? {
        let Some((shadow, ids)) = line.split_once(' ') else { continue };
        let reasons = format!(
            "SELECT unnest('{{{ids}}}'::int8[]), 'the accident changed its key, and later work has touched the old or the new one'"
        );
        conflicts.extend(targets.iter().filter(|target| target.shadow == shadow).map(|target| target.keep(&reasons)));
    }
    Ok(conflicts)
}
