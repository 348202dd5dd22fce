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
    /// The tables, schemas and databases that match the search, the worst loss first.
    pub objects: Vec<LostObjectView>,
    /// The dropped views, and the dropped parts of the tables that match.
    #[serde(default)]
    pub parts: Vec<LostObjectView>,
    /// The number of further objects and parts that match.
    pub objects_left_out: u64,
    /// `null` if no other transaction belongs with it.
    #[serde(default)]
    pub run: Option<LossRunView>,
}

/// A loss with the losses and the changes of definitions that followed it closely, as the statements of one script do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossRunView {
    /// The id of its first loss, which the search may not have listed.
    #[schema(value_type = String)]
    pub id: LossId,
    /// The time of its first commit.
    #[schema(format = DateTime)]
    pub at: String,
    pub transactions: u32,
}

impl DataLossesView {
    /// The losses of each run together, the newest run first. A loss without a run is alone.
    pub fn runs(&self) -> Vec<Vec<&DataLossView>> {
        let mut runs = Vec::<Vec<&DataLossView>>::new();
        for loss in &self.losses {
            match runs.iter_mut().find(|run| run[0].start().0 == loss.start().0) {
                Some(run) => run.push(loss),
                None => runs.push(vec![loss]),
            }
        }
        runs
    }
}

impl DataLossView {
    /// The id and the time of its run, or else its own.
    pub fn start(&self) -> (LossId, &str) {
        self.run.as_ref().map_or((self.id, &self.at), |run| (run.id, &run.at))
    }

    /// The objects and the parts of some losses, the worst first.
    pub fn worst_first<'a>(losses: &[&'a Self]) -> Vec<(&'a Self, &'a LostObjectView)> {
        let each = losses
            .iter()
            .rev()
            .flat_map(|loss| loss.objects.iter().chain(&loss.parts).map(move |object| (*loss, object)));
        let mut all = Vec::from_iter(each);
        all.sort_by_key(|(_, object)| object.kind);
        all
    }
}

/// A table, a schema or a database, with the names that it had just before the loss. Names are not quoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostObjectView {
    /// `drop_database`, `drop_schema`, `drop_table`, `truncate`, `delete`, `update` or `rewrite`. Among the parts: `drop_column`,
    /// `drop_view`, `drop_constraint`, `drop_index`, `drop_trigger`, `drop_policy` or `drop_default`.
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
    /// The name of the table's part that was dropped.
    #[serde(default)]
    pub part: Option<String>,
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
        let name = self.part.as_ref().map_or_else(|| self.name(), |part| format!("{part} of {}", self.name()));
        match Vec::from_iter(parent.into_iter().chain(others)).join("; ") {
            notes if notes.is_empty() => name,
            notes => format!("{name} ({notes})"),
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
        let LostObject { kind, database, schema, table, oid, rows, parents, other_names, part, .. } = object;
        Self { kind, database, schema, table, oid, rows, parents, other_names, part }
    }
}

impl From<Loss> for DataLossView {
    fn from(loss: Loss) -> Self {
        let position_before = loss.before().lsn.to_string();
        // The command line of version 1.0.0 cannot read the newer kinds.
        let (parts, objects) =
            loss.objects.into_iter().map(LostObjectView::from).partition(|object| object.kind.is_of_part());
        Self {
            id: loss.id,
            cluster: loss.cluster,
            at: loss.at.to_string(),
            transaction: loss.xid,
            position_before,
            objects_left_out: loss.objects_left_out,
            objects,
            parts,
            run: loss.run.map(|run| LossRunView {
                id: run.first,
                at: run.began.to_string(),
                transactions: run.transactions,
            }),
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
