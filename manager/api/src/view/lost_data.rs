//! Transactions that have destroyed data, as a search of a cluster's WAL lists them.

use super::backups::RangeView;
use crate::schema::ToSchema;
use pgstead_types::ClusterId;
use pgstead_types::backups::{Loss, LossId, LossKind, Losses, LostObject};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataLossesView {
    /// Newest first.
    pub losses: Vec<DataLossView>,
    /// Whether the limit has ended the search. Older losses may match too.
    pub more: bool,
    /// The times that were searched, oldest first.
    pub searched: Vec<RangeView>,
    /// The reasons why losses may be missing, such as WAL that cannot be read.
    pub warnings: Vec<String>,
}

/// One committed transaction that has destroyed data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataLossView {
    /// A restore takes it as `before`.
    #[schema(value_type = String)]
    pub id: LossId,
    /// The cluster whose WAL has it. Before a major upgrade, that is the old cluster.
    #[schema(value_type = String, format = "uuid")]
    pub cluster: ClusterId,
    /// The time of the commit.
    #[schema(format = DateTime)]
    pub at: String,
    /// The lower 32 bits of the transaction's id.
    pub transaction: u32,
    /// The WAL position just before the loss.
    pub position_before: String,
    /// The objects that match the search, the worst loss first.
    pub objects: Vec<LostObjectView>,
    /// The number of further objects that match.
    pub objects_left_out: u64,
}

/// A table, a schema or a database, with the names that it had just before the loss. Names are not quoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostObjectView {
    /// `drop_database`, `drop_schema`, `drop_table`, `truncate`, `delete`, `update` or `rewrite`.
    #[schema(value_type = String)]
    pub kind: LossKind,
    pub database: String,
    pub schema: Option<String>,
    pub table: Option<String>,
    /// It tells apart two objects that had the same name.
    pub oid: u32,
    /// Counted for a delete or an update. Otherwise Postgres' estimate, if it had one.
    pub rows: Option<u64>,
    /// The tables of which this one is a partition or a child, the nearest first.
    pub parents: Vec<String>,
    /// The table's earlier and later names.
    pub other_names: Vec<String>,
}

impl LostObjectView {
    /// The name within the database, or the database's own name.
    pub fn name(&self) -> String {
        match (&self.schema, &self.table) {
            (Some(schema), Some(table)) => format!("{schema}.{table}"),
            (Some(name), None) | (None, Some(name)) => name.clone(),
            (None, None) => self.database.clone(),
        }
    }

    /// The name with the table's parent and its other names, for people.
    pub fn description(&self) -> String {
        let parent = self.parents.first().map(|parent| format!("part of {parent}"));
        let others = (!self.other_names.is_empty()).then(|| format!("also named {}", self.other_names.join(", ")));
        match Vec::from_iter(parent.into_iter().chain(others)).join("; ") {
            notes if notes.is_empty() => self.name(),
            notes => format!("{} ({notes})", self.name()),
        }
    }

    /// The number of rows for people, with `~` before an estimate.
    pub fn rows_text(&self) -> String {
        match (self.rows, self.kind) {
            (None, _) => "-".to_string(),
            (Some(rows), LossKind::Delete | LossKind::Update) => rows.to_string(),
            (Some(rows), _) => format!("~{rows}"),
        }
    }
}

impl From<LostObject> for LostObjectView {
    fn from(object: LostObject) -> Self {
        let LostObject { kind, database, schema, table, oid, rows, parents, other_names } = object;
        Self { kind, database, schema, table, oid, rows, parents, other_names }
    }
}

impl From<Loss> for DataLossView {
    fn from(loss: Loss) -> Self {
        Self {
            id: loss.id,
            cluster: loss.cluster,
            at: loss.at.to_string(),
            transaction: loss.xid,
            position_before: loss.before().lsn.to_string(),
            objects_left_out: loss.objects_left_out,
            objects: loss.objects.into_iter().map(LostObjectView::from).collect(),
        }
    }
}

impl From<Losses> for DataLossesView {
    fn from(found: Losses) -> Self {
        Self {
            losses: found.losses.into_iter().map(DataLossView::from).collect(),
            more: found.is_cut,
            searched: found.searched.into_iter().map(RangeView::from).collect(),
            warnings: found.warnings,
        }
    }
}
