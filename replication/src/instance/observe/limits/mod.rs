//! Reads what warns in time of a Postgres that will refuse writes: ages, sequences and integer keys. It also finds invalid indexes.
//! Each call is one short query on the connection for watching. The caller paces the calls.

use crate::instance::{Instance, InstanceError};
use serde::{Deserialize, Serialize};

/// The sequences of one query. Each takes an entry of the lock table, which has 64 for each connection.
const SEQUENCES_PER_PAGE: u32 = 250;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ages {
    pub xids: Counter,
    pub multixacts: Counter,
    /// The used share of the space for the members of multixacts, which has a wraparound of its own.
    pub members_percent: u32,
    /// Up to three, the oldest first.
    pub holders: Vec<Holder>,
}

/// The transaction IDs or the multixacts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Counter {
    pub age: u32,
    /// The database with that age.
    pub database: String,
    /// The next number. It wraps around.
    pub next: u32,
    /// The age at which Postgres forces an autovacuum.
    pub freeze_max_age: u32,
}

/// Something that keeps vacuum from freezing and removing rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holder {
    pub kind: HolderKind,
    /// In transactions.
    pub age: u32,
    /// 0 if no process belongs to it.
    pub pid: u32,
    /// A role, a slot, or the identifier of a prepared transaction. It may be in any encoding.
    pub name: Vec<u8>,
    pub database: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HolderKind {
    Session,
    Prepared,
    /// A logical slot, or a physical one that no standby uses.
    Slot,
    /// The `hot_standby_feedback` of the standby that uses this slot.
    Feedback,
    /// The `hot_standby_feedback` of a standby without a slot, or a subscriber's first copy.
    Sender,
}

/// One step through the catalog of a database.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CatalogPage {
    /// Up to five, the fullest first.
    pub sequences: Vec<SequenceUse>,
    /// Up to five names, quoted for SQL. Only the first page has them.
    pub invalid_indexes: Vec<String>,
    pub invalid_count: u32,
    /// Where the next page begins. `None` on the last one.
    pub more_after: Option<u32>,
}

/// Its names are quoted for SQL.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SequenceUse {
    pub percent: u8,
    pub sequence: String,
    /// The table and the column, if the column's type ends before the sequence does.
    pub column: Option<(String, String)>,
}

impl Instance {
    /// Reads the ages of a primary.
    pub async fn ages(&self) -> Result<Ages, InstanceError> {
        let mut ages = Ages::default();
        let doing = "read the ages of transaction IDs";
        for row in self.watch(doing, include_str!("ages.sql")).await?.into_iter().flatten() {
            ages.add(&row).ok_or(InstanceError::SqlAnswer { doing, answer: row })?;
        }
        Ok(ages)
    }

    /// Lists the databases for [`Self::catalog_page`]. Templates are left out, because a session there delays `CREATE DATABASE`.
    pub async fn user_databases(&self) -> Result<Vec<String>, InstanceError> {
        let query = "SELECT encode(replace(datname, '\\', '\\\\')::bytea, 'hex') FROM pg_database \
                     WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 ORDER BY datname";
        Ok(self.watch("list the databases", query).await?.iter().flatten().filter_map(|hex| text(hex)).collect())
    }

    /// Reads the sequences of a primary's database whose OIDs follow `after`. Begin with 0.
    pub async fn catalog_page(&self, database: &str, after: u32) -> Result<CatalogPage, InstanceError> {
        let sequences = include_str!("sequences.sql").replace("{page}", &SEQUENCES_PER_PAGE.to_string());
        let sequences = sequences.replace("{after}", &after.to_string());
        let indexes = if after == 0 { include_str!("invalid_indexes.sql") } else { "" };
        // This wait is shorter than the default `deadlock_timeout`, so no client's statement fails in a deadlock with this query.
        let query = format!("SET lock_timeout = '100ms';\n{sequences};\n{indexes}");
        let (doing, mut page) = ("read the sequences and indexes", CatalogPage::default());
        for row in self.watch_in(Some(database), doing, &query).await?.into_iter().flatten() {
            page.add(&row).ok_or(InstanceError::SqlAnswer { doing, answer: row })?;
        }
        Ok(page)
    }
}

impl Ages {
    fn add(&mut self, row: &str) -> Option<()> {
        match Vec::from_iter(row.split(' '))[..] {
            ["members", percent] => self.members_percent = percent.parse().ok()?,
            [kind @ ("xids" | "multixacts"), age, next, freeze_max_age, database] => {
                *(if kind == "xids" { &mut self.xids } else { &mut self.multixacts }) = Counter {
                    age: age.parse().ok()?,
                    database: text(database)?,
                    next: next.parse().ok()?,
                    freeze_max_age: freeze_max_age.parse().ok()?,
                };
            }
            [kind, age, pid, name, database] => {
                let kind = match kind {
                    "session" => HolderKind::Session,
                    "prepared" => HolderKind::Prepared,
                    "slot" => HolderKind::Slot,
                    "feedback" => HolderKind::Feedback,
                    "sender" => HolderKind::Sender,
                    _ => return None,
                };
                let (age, pid) = (age.parse().ok()?, pid.parse().ok()?);
                self.holders.push(Holder { kind, age, pid, name: bytes(name)?, database: text(database)? });
            }
            _ => return None,
        }
        Some(())
    }
}

impl CatalogPage {
    fn add(&mut self, row: &str) -> Option<()> {
        match Vec::from_iter(row.split(' '))[..] {
            ["more", after] => self.more_after = Some(after.parse().ok()?),
            ["index", count, name] => {
                self.invalid_count = count.parse().ok()?;
                self.invalid_indexes.push(text(name)?);
            }
            ["sequence", percent, name, ref column @ ..] => {
                let column = if let [table, column] = column { text(table).zip(text(column)) } else { None };
                self.sequences.push(SequenceUse { percent: percent.parse().ok()?, sequence: text(name)?, column });
            }
            _ => return None,
        }
        Some(())
    }
}

fn bytes(hex: &str) -> Option<Vec<u8>> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect()
}

fn text(hex: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&bytes(hex)?).into_owned())
}
