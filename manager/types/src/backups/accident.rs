//! An accident that a recovery undoes in place: how the record names it, and what the WAL says about its transactions.

use super::loss::LossId;
use crate::Lsn;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// A file in a restored data directory, with the settings that a hot standby needs to replay the restored WAL.
pub const STANDBY_LIMITS_FILE: &str = "pgstead.limits";

/// What an operator asks to undo.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Undone {
    /// This loss, and the rest of its run.
    From(LossId),
    /// This transaction alone.
    Transaction(u64),
}

impl FromStr for Undone {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(xid) => Ok(Self::Transaction(xid)),
            Err(_) => text.parse().map(Self::From).map_err(|why| format!("{why}, or the XID of one transaction")),
        }
    }
}

impl fmt::Display for Undone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::From(id) => id.fmt(f),
            Self::Transaction(xid) => xid.fmt(f),
        }
    }
}

impl From<Undone> for String {
    fn from(undone: Undone) -> Self {
        undone.to_string()
    }
}

impl TryFrom<String> for Undone {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The transactions of an accident. The last one commits where the temporary copy's WAL ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Accident {
    /// The position before the first commit.
    pub first: LossId,
    /// Of the first transaction.
    pub xid: u32,
    pub transactions: u32,
}

/// One transaction of an accident.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccidentStep {
    pub xid: u32,
    /// Its commit record begins here, and ends at `end`.
    pub begin: Lsn,
    pub end: Lsn,
    /// The OIDs of the tables whose definition it has changed.
    pub defined: BTreeSet<u32>,
    /// The OIDs of the tables and sequences that have lost their file, or a column.
    pub replaced: BTreeSet<u32>,
    /// The row versions that it has removed and added, by the number of their file. `None` if there are too many to list.
    pub tuples: BTreeMap<u32, Option<Tuples>>,
    /// For each listed version that an `UPDATE` has removed or added, the first version of its row. A row may have moved to another partition.
    pub origins: BTreeMap<RowVersion, RowVersion>,
}

/// The file, the block and the line.
pub type RowVersion = (u32, u32, u16);

/// Each is a `ctid`: the block, and the line in it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tuples {
    pub removed: Vec<(u32, u16)>,
    pub added: Vec<(u32, u16)>,
}
