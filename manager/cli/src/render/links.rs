//! Links, the plan of a logical import, and verifications.

use super::layout::{age, or_dash, pairs, size, table};
use crate::plain::one_line;
use pgstead_api::links::{LinkView, LogicalImportView, VerificationView};
use pgstead_types::text::counted;

pub fn list(all: &[LinkView], width: u16) -> String {
    if all.is_empty() {
        return "no links; `pgstead link create` replicates tables to another cluster".to_string();
    }
    let row = |one: &LinkView| {
        let state = if one.progress.problem.is_some() { "stopped" } else { &one.state };
        vec![
            one.name.clone(),
            one.kind.replace('_', " "),
            one.from.clone(),
            one.to.clone(),
            state.to_string(),
            size(one.progress.lag_bytes),
        ]
    };
    let mut lines = vec![table(&["link", "kind", "from", "to", "state", "lag"], all.iter().map(row).collect(), width)];
    lines.extend(
        all.iter().filter_map(|one| Some(one_line(&format!("{}: {}", one.name, one.progress.problem.as_ref()?)))),
    );
    lines.join("\n")
}

pub fn one(link: &LinkView, width: u16) -> String {
    let verdict =
        if link.differing.is_empty() { "equal".to_string() } else { format!("{} differed", link.differing.join(", ")) };
    let mut rows = vec![
        ("link", format!("{} ({}), {} in SQL", link.name, link.kind.replace('_', " "), link.sql_name)),
        ("from", link.from.clone()),
        ("to", link.to.clone()),
        ("databases", link.databases.join(", ")),
        ("tables", if link.tables.is_empty() { "all".to_string() } else { link.tables.join(", ") }),
        ("state", progress(link)),
        ("lag", size(link.progress.lag_bytes)),
        ("verified", or_dash(link.verified_at.as_ref().map(|at| format!("{verdict} at {at}")))),
    ];
    rows.extend(link.writer.clone().map(|writer| ("clients use", writer)));
    rows.extend(link.failure.iter().flat_map(|why| why.lines()).map(|line| ("last failure", line.to_string())));
    rows.extend(link.progress.differences.iter().map(|difference| ("schema", difference.clone())));
    pairs(rows, width)
}

fn left(ms: Option<u64>) -> String {
    ms.map(|ms| format!(", about {} left", age(ms))).unwrap_or_default()
}

pub fn progress(link: &LinkView) -> String {
    let seen = &link.progress;
    let detail = match (link.state.as_str(), seen.tables_ready.zip(seen.tables), &seen.problem) {
        (_, _, Some(why)) => format!("stopped: {why}"),
        ("copying", Some((ready, all)), _) => {
            format!(
                "{ready} of {}, {} of {}{}",
                counted(all, "table", "tables"),
                size(seen.copied_bytes),
                size(seen.size_bytes),
                left(seen.left_ms)
            )
        }
        ("publishing", ..) => "the slot waits for the transactions that are running".to_string(),
        ("subscribing", ..) => "copying the schema".to_string(),
        ("preparing", ..) => "checks, statistics and materialized views; writes continue".to_string(),
        ("opening", ..) if link.failure.is_some() => "the cutover is abandoned".to_string(),
        ("fenced" | "opening", ..) => "writes may be paused".to_string(),
        ("promoted", ..) if link.streams => format!("{} is fenced, and receives the new writes", link.from),
        ("promoted", ..) => "there is no way back".to_string(),
        _ => return link.state.clone(),
    };
    format!("{}: {detail}", link.state)
}

pub fn import_plan(plan: &LogicalImportView, width: u16) -> String {
    let mut rows = vec![
        ("source", format!("{}, Postgres {}", plan.source, plan.source_postgres)),
        ("cluster", format!("Postgres {}, with {}", plan.postgres, plan.databases.join(", "))),
        ("data", format!("{}, {}", counted(plan.tables, "table", "tables"), size(Some(plan.size_bytes)))),
    ];
    rows.extend(plan.notes.iter().map(|note| ("note", note.clone())));
    rows.extend(plan.obstacles.iter().map(|obstacle| ("obstacle", obstacle.clone())));
    rows.extend(plan.obstacles.is_empty().then(|| ("obstacles", "none".to_string())));
    pairs(rows, width)
}

pub fn verification(view: &VerificationView, width: u16) -> String {
    if !view.ended && view.tables == 0 {
        return "listing the tables".to_string();
    }
    let (tables, rows) = (counted(view.tables, "table", "tables"), counted(view.rows, "row", "rows"));
    let counts = format!("{} of {tables}, {rows}", view.tables_compared);
    if view.ended && !view.differing.is_empty() {
        let rows = view.differing.iter().map(|one| {
            vec![one.database.clone(), one.table.clone(), one.source_rows.to_string(), one.rows.to_string()]
        });
        return format!(
            "compared {counts}\n{}",
            table(&["database", "differing table", "rows sent", "rows held"], rows.collect(), width)
        );
    }
    let verdict = if view.ended && view.error.is_none() { ": all are equal" } else { "" };
    format!("compared {counts}{}{verdict}", left(view.left_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verification_counts_only_once_it_knows_its_tables() {
        let said = |ended: bool, count: u64| {
            let view = VerificationView {
                began_at: String::new(),
                ended,
                error: None,
                tables: count,
                tables_compared: count,
                size_bytes: 0,
                compared_bytes: 0,
                rows: count,
                left_ms: None,
                differing: Vec::new(),
            };
            verification(&view, 100)
        };
        assert_eq!(said(false, 0), "listing the tables");
        assert_eq!(said(true, 1), "compared 1 of 1 table, 1 row: all are equal");
        assert_eq!(said(false, 2), "compared 2 of 2 tables, 2 rows");
    }
}
