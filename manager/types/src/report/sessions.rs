//! The client activity on a primary that is about to be stopped. It is read on request, and is not part of the regular reports.

use serde::{Deserialize, Serialize};

/// A transaction that is open for longer than this counts as long, because its client would notice the loss of its work.
pub const LONG_TRANSACTION_MS: u64 = 30_000;
/// The most prepared transactions that are listed by name. The others are only counted.
pub const PREPARED_NAMED_MAX: usize = 10;

/// The sessions, transactions and unlogged data that stopping a primary would affect.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SessionsSeen {
    /// Client sessions, busy or not.
    pub sessions: u64,
    /// The number of transactions that have been open for longer than [`LONG_TRANSACTION_MS`].
    pub long_transactions: u64,
    /// Age of the oldest open transaction.
    pub oldest_ms: u64,
    /// The number of prepared transactions. They hold their locks until `COMMIT PREPARED` or `ROLLBACK PREPARED`.
    pub prepared: u64,
    /// The names of the first few prepared transactions.
    pub prepared_names: Vec<String>,
    /// The current logical slots that must survive a change of leader.
    #[serde(default)]
    pub logical_slots: Vec<String>,
    /// The number of unlogged tables with rows. They will be empty after a restart or a change of leader.
    #[serde(default)]
    pub unlogged_tables: u64,
    /// The estimated number of rows in unlogged tables.
    #[serde(default)]
    pub unlogged_rows: u64,
    /// Databases whose unlogged tables could not be counted.
    #[serde(default)]
    pub unchecked_databases: u64,
    /// The first few roles, databases and subscriptions whose commits do not wait for a standby's disk, each with its setting.
    #[serde(default)]
    pub async_commits: Vec<String>,
}
