//! Tables, lists and units that fit the terminal.

use crate::plain::one_line;
use comfy_table::{ColumnConstraint, ContentArrangement, Table, presets};
use pgstead_api::view::FindingView;
use pgstead_types::{Bytes, Severity};

/// The keys of a spec's table on one line.
pub fn keys_and_values(keys: &std::collections::BTreeMap<String, String>) -> String {
    keys.iter().map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join(", ")
}

/// A table without lines: columns under upper-case heads.
pub fn table(head: &[&str], rows: Vec<Vec<String>>, width: u16) -> String {
    let mut table = bare(width);
    table.set_header(head.iter().map(|name| name.to_uppercase()));
    for row in rows {
        table.add_row(row.iter().map(|cell| one_line(cell)));
    }
    // Names and ids are typed again or copied, so they are never broken.
    if let Some(first) = table.column_mut(0) {
        first.set_constraint(ColumnConstraint::ContentWidth);
    }
    trim(&table)
}

/// Names and values side by side.
pub(super) fn pairs(rows: Vec<(&str, String)>, width: u16) -> String {
    let mut table = bare(width);
    for (name, value) in rows {
        table.add_row(vec![format!("{name}:"), one_line(&value)]);
    }
    trim(&table)
}

fn bare(width: u16) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
    table
}

fn trim(table: &Table) -> String {
    // Every cell is padded by one blank at both sides.
    let lines: Vec<String> =
        table.lines().map(|line| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_string()).collect();
    lines.join("\n")
}

pub(super) fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_string())
}

pub(super) fn size(bytes: Option<u64>) -> String {
    or_dash(bytes.map(|bytes| Bytes(bytes).to_string()))
}

pub(super) fn age(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}

/// A serialised enum's text with blanks: `writes_wait` reads `writes wait`.
pub(super) fn words(value: &impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(text)) => text.replace('_', " "),
        _ => String::new(),
    }
}

pub(super) fn findings(all: &[FindingView], width: u16) -> String {
    by_severity(all, |one| vec![finding_line(one)], width)
}

pub(super) fn finding_line(one: &FindingView) -> String {
    let about = one.member.as_ref().or(one.node.as_ref()).or(one.cluster.as_ref());
    let about = about.map_or_else(String::new, |about| format!("{about}: "));
    format!("{about}{} [{}]", one.message, one.code)
}

/// Each finding's lines, with its severity beside the first.
pub(super) fn by_severity(all: &[FindingView], lines: impl Fn(&FindingView) -> Vec<String>, width: u16) -> String {
    let mut table = bare(width);
    for one in all {
        let severity = match one.severity {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        for (index, line) in lines(one).iter().enumerate() {
            table.add_row(vec![if index == 0 { severity } else { "" }.to_string(), one_line(line)]);
        }
    }
    trim(&table)
}
