//! Reads the changes of columns, defaults, constraints, triggers and policies from the tuples of their catalogs.
//!
//! The layouts are those of Postgres' `catalog/pg_*.h`. No column that is read here follows one of variable length.

use super::names::{Key, read_name};
use super::tuples::Effect;
use crate::wal::extract::{PG_ATTRDEF, PG_ATTRIBUTE, PG_CLASS, PG_CONSTRAINT, PG_POLICY, PG_TRIGGER};
use crate::wal::layout::{length_at, number_at};
use pgstead_types::backups::LossKind;
use pgstead_types::majors;

/// Postgres keeps a dropped column, under a name that begins so.
const DROPPED: &str = "........pg.dropped.";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Change {
    Added,
    Altered,
    Removed,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Part {
    pub table: Key,
    /// The loss that its removal is.
    pub kind: LossKind,
    /// A default has only the number of its column.
    pub name: String,
    pub change: Change,
}

/// `None` also for the triggers that Postgres keeps for constraints.
pub fn read_part(database: u32, catalog: u32, major: u16, effect: &Effect) -> Option<Part> {
    let (data, mut change) = match (&effect.removed, &effect.added) {
        (Some(old), None) => (old, Change::Removed),
        (Some(old), Some(_)) => (old, Change::Altered),
        (None, new) => (new.as_ref()?, Change::Added),
    };
    let (kind, table_at, name) = match catalog {
        PG_ATTRIBUTE => {
            let is_dropped = read_name(effect.added.as_ref()?, 4)?.starts_with(DROPPED);
            change = if is_dropped && change == Change::Altered { Change::Removed } else { Change::Altered };
            (LossKind::DropColumn, 0, read_name(data, 4).filter(|name| !name.starts_with(DROPPED))?)
        }
        PG_ATTRDEF => (LossKind::DropDefault, 4, format!("of column {}", length_at(data, 8)?)),
        PG_CONSTRAINT => {
            (LossKind::DropConstraint, if majors::CONENFORCED.is_in(major) { 80 } else { 76 }, read_name(data, 4)?)
        }
        PG_TRIGGER if *data.get(83)? == 0 => (LossKind::DropTrigger, 4, read_name(data, 12)?),
        PG_POLICY => (LossKind::DropPolicy, 68, read_name(data, 4)?),
        _ => return None,
    };
    Some(Part { table: Key::new(database, PG_CLASS, number_at(data, table_at)?), kind, name, change })
}
