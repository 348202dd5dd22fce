//! What a table recovery is asked to bring back into a running cluster, and what it reports.

use super::accident::Accident;
use crate::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest name that Postgres stores.
const NAME_BYTES_MAX: usize = 63;
/// The record holds the request.
const TABLES_MAX: usize = 100;
/// The record holds each cluster's last report.
const REPORT_BYTES_MAX: usize = 64 << 10;

/// The objects to bring back, by the names that they had at the recovery's target. All names are exact, and without quotes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Wanted {
    pub database: String,
    pub objects: Objects,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rename: Option<Rename>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objects {
    Tables(Vec<TableName>),
    Schema(String),
    Database,
    /// Whatever these transactions have changed. It needs the format version [`crate::record::SITES`].
    Accident(Accident),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableName {
    /// If absent, exactly one schema must have a table of this name.
    pub schema: Option<String>,
    pub name: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rename {
    /// The new name of the one table, the schema or the database.
    As(String),
    /// The tables go into this schema, which is created if it is missing.
    IntoSchema(String),
}

impl std::str::FromStr for TableName {
    type Err = String;

    /// Reads `table` or `schema.table`. Case counts, and a part with a dot needs double quotes.
    fn from_str(text: &str) -> Result<Self, String> {
        let (mut parts, mut part, mut is_quoted) = (Vec::new(), String::new(), false);
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            match letter {
                '"' if is_quoted && letters.next_if_eq(&'"').is_some() => part.push('"'),
                '"' => is_quoted = !is_quoted,
                '.' if !is_quoted => parts.push(std::mem::take(&mut part)),
                other => part.push(other),
            }
        }
        let schema = parts.pop();
        if is_quoted || !parts.is_empty() || part.is_empty() || schema.as_deref() == Some("") {
            return Err(format!("{text:?} is not a table's name; expected orders, shop.orders or \"a.b\".orders"));
        }
        Ok(Self { schema, name: part })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |name: &String| match name.contains(['.', '"']) {
            true => format!("\"{}\"", name.replace('"', "\"\"")),
            false => name.clone(),
        };
        f.write_str(&Vec::from_iter(self.schema.iter().chain([&self.name]).map(quoted)).join("."))
    }
}

impl Wanted {
    pub fn check(&self) -> Result<(), String> {
        let mut names = vec![&self.database];
        match (&self.objects, &self.rename) {
            (Objects::Tables(tables), _) if !(1..=TABLES_MAX).contains(&tables.len()) => {
                return Err(format!("expected 1 to {TABLES_MAX} tables; recover their schema instead"));
            }
            (Objects::Tables(tables), Some(Rename::As(_))) if tables.len() > 1 => {
                return Err("--as names one table; use --into-schema for several".into());
            }
            (Objects::Database, Some(Rename::IntoSchema(_))) => {
                return Err("a database does not fit into a schema; give it another name with --as".into());
            }
            (Objects::Accident(_), Some(_)) => return Err("an accident is undone in place; give no new name".into()),
            (Objects::Tables(tables), _) => {
                names.extend(tables.iter().flat_map(|table| table.schema.iter().chain([&table.name])))
            }
            (Objects::Schema(schema), _) => names.push(schema),
            (Objects::Database | Objects::Accident(_), _) => {}
        }
        names.extend(self.rename.iter().map(|(Rename::As(name) | Rename::IntoSchema(name))| name));
        let is_name = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
        match names.into_iter().find(|name| !is_name(name)) {
            Some(name) => Err(format!(
                "{name:?} cannot be used as a name; expected 1 to {NAME_BYTES_MAX} bytes without control characters"
            )),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.objects {
            Objects::Tables(tables) => match tables.as_slice() {
                [table] => write!(f, "table {table} of "),
                _ => write!(f, "{} tables of ", tables.len()),
            }?,
            Objects::Schema(schema) => write!(f, "schema {schema} of ")?,
            Objects::Accident(Accident { xid, transactions: 1, .. }) => {
                write!(f, "what transaction {xid} changed in ")?
            }
            Objects::Accident(Accident { first, transactions, .. }) => {
                write!(f, "what {transactions} transactions from {first} on changed in ")?;
            }
            Objects::Database => {}
        }
        write!(f, "database {}", self.database)
    }
}

/// What a table recovery brings back, or would in a dry run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RecoveryReport {
    pub returns: Vec<Returned>,
    pub left_out: Vec<LeftOut>,
    /// The reasons why nothing can be brought back, such as a name that is taken. Each is a sentence with its remedy.
    pub obstacles: Vec<String>,
    /// The space that the objects take in the copy, with indexes and TOAST.
    pub size: Bytes,
    /// The number of entries that [`Self::bounded`] has removed.
    pub unlisted: usize,
    /// Facts that the user should know, and that leave nothing missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<LeftOut>,
    /// The objects that the accident had created, and that are dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<Returned>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<TableRows>,
    /// The conflicts come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub samples: Vec<RowSample>,
    /// The id of the transaction that makes the changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<u64>,
    /// [`Self::bounded`] has removed an entry that says that something is missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hides_difference: bool,
}

/// The numbers of rows that a recovery changes in one table.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableRows {
    pub table: String,
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
    /// These stay as they are.
    pub conflicts: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowChange {
    Conflict,
    Insert,
    Update,
    Delete,
}

/// One row. Its key and its versions are JSON objects with shortened values. Two versions have only the columns that differ.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowSample {
    pub table: String,
    pub change: RowChange,
    /// The cause of a conflict.
    pub why: Option<String>,
    pub key: Option<String>,
    /// The row before the accident, if it existed.
    pub before: Option<String>,
    /// The row that the recovery has found, if there was one.
    pub found: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Returned {
    /// In lower case, such as `table`, `index` or `trigger`.
    pub kind: String,
    /// The name in the running cluster.
    pub name: String,
}

/// Something that is not as it was at the recovery's target.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeftOut {
    pub kind: String,
    pub name: String,
    /// The statement that creates it again. It is empty if there is none.
    pub sql: String,
}

impl RecoveryReport {
    /// Whether nothing is known to differ from the recovery's target.
    pub fn is_whole(&self) -> bool {
        self.left_out.is_empty() && !self.hides_difference && self.rows.iter().all(|rows| rows.conflicts == 0)
    }

    /// Keeps as many entries as the record may hold: first the obstacles, then the objects that need the user's work.
    pub fn bounded(mut self) -> Self {
        let (mut room, mut unlisted, was_whole) = (REPORT_BYTES_MAX, 0, self.is_whole());
        let mut fits = |bytes: usize| {
            // Each entry also has the names of its fields.
            let left = room.checked_sub(bytes + 32);
            (room, unlisted) = (left.unwrap_or(room), unlisted + usize::from(left.is_none()));
            left.is_some()
        };
        self.obstacles.retain(|why| fits(why.len()));
        self.left_out.retain(|one| fits(one.kind.len() + one.name.len() + one.sql.len()));
        self.rows.retain(|one| fits(one.table.len() + 64));
        self.samples.sort_by_key(|one| one.change);
        self.samples.retain(|one| {
            let texts = [&one.why, &one.key, &one.before, &one.found].into_iter().flatten();
            fits(one.table.len() + 48 + texts.map(String::len).sum::<usize>())
        });
        self.notes.retain(|one| fits(one.kind.len() + one.name.len() + one.sql.len()));
        self.removed.retain(|one| fits(one.kind.len() + one.name.len()));
        self.returns.retain(|one| fits(one.kind.len() + one.name.len()));
        self.unlisted += unlisted;
        self.hides_difference |= !was_whole && self.is_whole();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_text_is_refused_or_names_a_table_that_reads_back() {
        for number in 0..4_usize.pow(8) {
            let text = String::from_iter((0..8).filter_map(|at| ['a', '.', '"'].get((number >> (2 * at)) & 3)));
            if let Ok(table) = text.parse::<TableName>() {
                assert_eq!(table.to_string().parse(), Ok(table), "{text}");
            }
        }
        assert_eq!(r#""a.b".C"#.parse(), Ok(TableName { schema: Some("a.b".into()), name: "C".into() }));
        assert!(["", ".a", "a.", "a.b.c", "\"a"].iter().all(|text| text.parse::<TableName>().is_err()));
    }

    #[test]
    fn a_long_report_keeps_its_obstacles_and_counts_the_rest() {
        let returns = vec![Returned { kind: "table".into(), name: "t".repeat(63) }; 10_000];
        let report = RecoveryReport { returns, obstacles: vec!["taken".into()], ..Default::default() }.bounded();
        assert_eq!((report.obstacles.len(), report.returns.len() + report.unlisted), (1, 10_000));
        assert!(serde_json::to_vec(&report).unwrap().len() < REPORT_BYTES_MAX);
    }

    #[test]
    fn a_difference_that_does_not_fit_the_report_still_counts() {
        let huge = LeftOut { kind: "view".into(), name: "v".into(), sql: "x".repeat(REPORT_BYTES_MAX) };
        assert!(RecoveryReport { notes: vec![huge.clone()], ..Default::default() }.bounded().is_whole());
        assert!(!RecoveryReport { left_out: vec![huge], ..Default::default() }.bounded().is_whole());
    }
}
