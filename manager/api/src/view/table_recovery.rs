//! A cluster's running or last table recovery.

use super::log::OperationView;
use crate::schema::ToSchema;
use pgstead_types::ClusterId;
use pgstead_types::backups::{LeftOut, Objects, Returned, RowChange, RowSample, TableRows};
use pgstead_types::record::{Record, TableRecovery};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableRecoveryView {
    /// `null` once the record has forgotten the operation.
    pub operation: Option<OperationView>,
    /// The temporary cluster. It is deleted when the recovery ends.
    #[schema(value_type = String, format = "uuid")]
    pub copy: ClusterId,
    /// The request in words, such as `table public.orders of database app`.
    pub wanted: String,
    /// The point in time that the data reflects.
    pub moment: String,
    pub dry_run: bool,
    /// The objects that come back. This list and the next ones are empty until the load is complete or has failed.
    pub returns: Vec<RecoveredObjectView>,
    /// Whatever still differs from that moment, apart from rows in conflict.
    pub left_out: Vec<RecoveredObjectView>,
    /// The reasons why nothing comes back.
    pub obstacles: Vec<String>,
    /// The number of entries for which the lists had no room.
    pub unlisted: u64,
    /// The space that the objects need on each member.
    pub size_bytes: u64,
    /// Whether an accident is undone in place. `moment` is then the time of its last commit.
    #[serde(default)]
    pub undo: bool,
    /// Whether something differs: `left_out` or the conflicts name it. It is final when the operation has succeeded.
    #[serde(default)]
    pub differs: bool,
    /// Facts that leave nothing missing, such as the foreign keys that a renamed copy does not get.
    #[serde(default)]
    pub notes: Vec<RecoveredObjectView>,
    /// The objects without data that the accident had created. They are dropped.
    #[serde(default)]
    pub removed: Vec<RecoveredObjectView>,
    #[serde(default)]
    pub rows: Vec<RecoveredRowsView>,
    /// Some of the rows of an undo, the conflicts first.
    #[serde(default)]
    pub samples: Vec<RowSampleView>,
    /// The transaction of an undo. Another undo takes it back.
    #[serde(default)]
    pub transaction: Option<u64>,
}

/// The numbers of rows that a recovery changes in one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveredRowsView {
    pub table: String,
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
    /// The rows that stay as they are, because of later work.
    pub conflicts: u64,
}

/// One row. The key and the versions are JSON objects as text, with shortened values. Two versions have only the columns that differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RowSampleView {
    pub table: String,
    /// `conflict`, `insert`, `update` or `delete`.
    #[schema(value_type = String)]
    pub change: RowChange,
    /// The cause of a conflict.
    pub why: Option<String>,
    pub key: Option<String>,
    /// The row before the accident, if it existed.
    pub before: Option<String>,
    /// The row that the undo has found, if there was one.
    pub found: Option<String>,
}

impl RowSampleView {
    /// What happens to the row, for people.
    pub fn action(&self) -> String {
        match self.change {
            RowChange::Conflict => format!("stays, because {}", self.why.as_deref().unwrap_or_default()),
            RowChange::Insert => "is inserted".into(),
            RowChange::Update => "is updated".into(),
            RowChange::Delete => "is deleted".into(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveredObjectView {
    /// Such as `table`, `index` or `view`.
    pub kind: String,
    pub name: String,
    /// The statement that creates an object that is left out.
    pub sql: Option<String>,
}

impl TableRecoveryView {
    pub fn new(record: &Record, recovery: &TableRecovery) -> Self {
        let report = recovery.report.clone().unwrap_or_default();
        let returned = |Returned { kind, name }: Returned| RecoveredObjectView { kind, name, sql: None };
        let left_out = |LeftOut { kind, name, sql }: LeftOut| RecoveredObjectView {
            kind,
            name,
            sql: Some(sql).filter(|sql| !sql.is_empty()),
        };
        let rows = |TableRows { table, inserted, updated, deleted, conflicts }| RecoveredRowsView {
            table,
            inserted,
            updated,
            deleted,
            conflicts,
        };
        let sample = |RowSample { table, change, why, key, before, found }| RowSampleView {
            table,
            change,
            why,
            key,
            before,
            found,
        };
        Self {
            undo: matches!(recovery.asked.wanted.objects, Objects::Accident(_)),
            differs: !report.is_whole(),
            notes: report.notes.into_iter().map(left_out).collect(),
            removed: report.removed.into_iter().map(returned).collect(),
            rows: report.rows.into_iter().map(rows).collect(),
            samples: report.samples.into_iter().map(sample).collect(),
            transaction: report.transaction,
            operation: record.operations.get(&recovery.asked.operation).map(|held| OperationView::new(record, held)),
            copy: recovery.copy,
            wanted: recovery.asked.wanted.to_string(),
            moment: recovery.moment.to_string(),
            dry_run: recovery.asked.dry_run,
            returns: report.returns.into_iter().map(returned).collect(),
            left_out: report.left_out.into_iter().map(left_out).collect(),
            obstacles: report.obstacles,
            unlisted: report.unlisted as u64,
            size_bytes: report.size.0,
        }
    }
}
