//! Transactions that have destroyed data, as a search of a repository's WAL lists them.

use super::moment::{Moment, Restorable};
use crate::{ClusterId, Lsn, Position, Timeline};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The position just before a loss, written like `2-3A0F5C8`. It is the same in every search and every repository.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct LossId(pub Position);

impl fmt::Display for LossId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}-{:X}", self.0.timeline.0, self.0.lsn.0)
    }
}

impl FromStr for LossId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once('-').and_then(|(timeline, lsn)| {
            let timeline = Timeline(u32::from_str_radix(timeline, 16).ok()?);
            Some(Self(Position { timeline, lsn: Lsn(u64::from_str_radix(lsn, 16).ok()?) }))
        });
        parsed.ok_or_else(|| {
            let text: String = text.chars().take(60).collect();
            format!("{text:?} is not the id of a loss; expected one from `pgstead backup find`, such as 2-3A0F5C8")
        })
    }
}

impl From<LossId> for String {
    fn from(id: LossId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for LossId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// One committed transaction that has destroyed data.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    pub id: LossId,
    /// The cluster whose WAL has it. Before a major upgrade, that is the old cluster.
    pub cluster: ClusterId,
    /// The time of the commit.
    pub at: Moment,
    /// The lower 32 bits of the transaction's id, as the WAL has them.
    pub xid: u32,
    /// The objects that match the search, the worst first.
    pub objects: Vec<LostObject>,
    /// The number of further objects that match and are not listed.
    pub objects_left_out: u64,
    /// `None` if no other transaction belongs with it.
    #[serde(default)]
    pub run: Option<LossRun>,
}

/// A loss with the losses and the changes of definitions that followed it closely, as the statements of one script do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LossRun {
    pub first: LossId,
    /// The time of the first commit.
    pub began: Moment,
    pub transactions: u32,
}

impl Loss {
    /// A restore that stops here has the data.
    pub fn before(&self) -> Position {
        self.id.0
    }
}

/// What a transaction did, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossKind {
    DropDatabase,
    DropSchema,
    DropTable,
    DropColumn,
    Truncate,
    Delete,
    Update,
    /// The table has a new file, as after a change of a column's type, `VACUUM FULL` or `CLUSTER`.
    Rewrite,
    DropView,
    DropConstraint,
    DropIndex,
    DropTrigger,
    DropPolicy,
    DropDefault,
}

impl LossKind {
    pub fn is_drop(self) -> bool {
        matches!(self, Self::DropDatabase | Self::DropSchema | Self::DropTable)
    }

    /// Whether a view or a part of a table was lost. Version 1.0.0 knows none of these kinds.
    pub fn is_of_part(self) -> bool {
        self == Self::DropColumn || self > Self::Rewrite
    }
}

impl fmt::Display for LossKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DropDatabase => "drop database",
            Self::DropSchema => "drop schema",
            Self::DropTable => "drop table",
            Self::Truncate => "truncate",
            Self::Delete => "delete",
            Self::Update => "update",
            Self::Rewrite => "rewrite",
            Self::DropColumn => "drop column",
            Self::DropView => "drop view",
            Self::DropConstraint => "drop constraint",
            Self::DropIndex => "drop index",
            Self::DropTrigger => "drop trigger",
            Self::DropPolicy => "drop policy",
            Self::DropDefault => "drop default",
        })
    }
}

/// A table, a schema or a database, with the names that it had just before the loss. Names are not quoted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LostObject {
    pub kind: LossKind,
    pub database: String,
    /// `None` for a database.
    pub schema: Option<String>,
    /// `None` for a database or a schema.
    pub table: Option<String>,
    /// It tells apart two objects that had the same name.
    pub oid: u32,
    /// Counted for a delete or an update. Otherwise the estimate in `pg_class.reltuples`, if the table had one.
    pub rows: Option<u64>,
    /// The tables of which this one is a partition or a child, each as `schema.name`, the nearest first.
    pub parents: Vec<String>,
    /// The table's earlier and later names, each as `schema.name`.
    pub other_names: Vec<String>,
    /// The name of the table's column, constraint, index, trigger or policy.
    #[serde(default)]
    pub part: Option<String>,
    /// The loss's run has created the object, so it did not exist before the run.
    #[serde(default)]
    pub is_made_by_run: bool,
}

/// The losses that a search lists. All given conditions must hold.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LossFilter {
    pub database: Option<String>,
    pub schema: Option<String>,
    /// `name` or `schema.name`, not quoted: of the table or a parent, at any time. It also finds the drop of the table's database.
    pub table: Option<String>,
    pub since: Option<Moment>,
    pub until: Option<Moment>,
    /// The least number of deleted or updated rows in one table with its partitions. By default [`MANY_ROWS`], or half of a smaller
    /// table. A table without an estimate of its rows counts as small.
    pub rows_min: Option<u64>,
}

/// A delete or an update of this many rows of one table is a loss.
pub const MANY_ROWS: u64 = 1000;
/// The index of the WAL has no delete or update of fewer rows. A search for those reads the WAL itself.
pub const ROWS_LEAST: u64 = 10;

/// The result of a search.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Losses {
    /// Newest first.
    pub losses: Vec<Loss>,
    /// Older losses may match too, and are not listed.
    pub is_cut: bool,
    /// The times that were searched, oldest first.
    pub searched: Vec<Restorable>,
    /// One sentence for each part of the WAL or of a backup that could not be read. Losses may be missing then.
    pub warnings: Vec<String>,
}

/// Data that a table recovery needs from a backup. Names are those at the stop, not quoted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NeededTables {
    /// `None` for every database.
    pub database: Option<String>,
    /// All tables of these schemas.
    pub schemas: Vec<String>,
    /// Each is `name` or `schema.name`. A name without a schema stands for that table in every schema.
    pub tables: Vec<String>,
    /// All tables of the database. With no table at all, only the catalogs are needed.
    pub is_whole_database: bool,
    /// Tables by their OID, or by the number of their file.
    pub numbers: std::collections::BTreeSet<u32>,
    /// The names and numbers are those at this position, if it is before the stop.
    pub at: Option<Lsn>,
}
