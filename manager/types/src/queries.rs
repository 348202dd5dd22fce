//! The running queries and the top statements of one Postgres, as a member's node sends them to the node that answers a request.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The backends of clients that are not idle, or that block another.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct QueriesSeen {
    /// The time on the member's host, in microseconds since 1970. All ages count up to it.
    pub at_us: i64,
    pub backends: Vec<BackendSeen>,
    /// The number of backends beyond the limit of the list.
    pub left_out: u32,
    /// The number of idle backends of clients that block no other.
    pub idle: u32,
    /// Processes that block a listed backend and are not listed, with a few words about each.
    pub other_blockers: Vec<(u32, String)>,
}

/// One row of `pg_stat_activity`. Times are microseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackendSeen {
    pub pid: u32,
    pub started_us: i64,
    pub role: String,
    pub database: String,
    pub application: String,
    /// The client's own address, also behind a gateway. `None` for a pooled backend and on the Unix socket.
    pub client: Option<IpAddr>,
    pub state: String,
    pub wait_type: Option<String>,
    pub wait: Option<String>,
    pub query_started_us: Option<i64>,
    pub transaction_started_us: Option<i64>,
    pub state_changed_us: Option<i64>,
    pub text: String,
    pub text_is_cut: bool,
    pub blocked_by: Vec<u32>,
    pub cannot_cancel: Option<CancelObstacle>,
}

/// Why a query is not cancelled. Ending its backend is always possible.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CancelObstacle {
    /// No statement runs, so Postgres would ignore the cancel.
    Idle,
    /// A commit waits for standbys. Postgres would report it as a success.
    WaitsForStandbys,
    /// The cancel could reach the next commit, and no gateway would withhold that commit's success.
    Direct,
}

/// A request to cancel a query, or to end its backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CancelAsked {
    pub pid: u32,
    /// The backend's start. It tells the backend from a later one with the same pid.
    pub started_us: i64,
    /// If present, the backend must still be at the statement that started then.
    pub query_started_us: Option<i64>,
    pub ends_backend: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CancelOutcome {
    Signalled,
    /// No client's backend has this pid and start.
    Gone,
    /// The backend has begun another statement.
    OtherQuery,
    Refused(CancelObstacle),
}

impl CancelAsked {
    /// The outcome that the request would have for a backend as it was seen.
    pub fn judge(&self, seen: &BackendSeen) -> CancelOutcome {
        if (seen.pid, seen.started_us) != (self.pid, self.started_us) {
            return CancelOutcome::Gone;
        }
        if self.query_started_us.is_some() && self.query_started_us != seen.query_started_us {
            return CancelOutcome::OtherQuery;
        }
        seen.cannot_cancel.filter(|_| !self.ends_backend).map_or(CancelOutcome::Signalled, CancelOutcome::Refused)
    }
}

/// The content of `pg_stat_statements`, or why there is none.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StatementsSeen {
    Listed {
        /// The last reset of the statistics, in microseconds since 1970.
        since_us: Option<i64>,
        /// The execution time of all clients' statements, also of those that are not listed.
        total_ms: f64,
        /// The statements with the most execution time, in descending order.
        statements: Vec<StatementSeen>,
    },
    /// The running Postgres has not loaded the library.
    NotLoaded,
    /// The database `postgres` lacks the extension, and only a primary can create it.
    NotInstalled,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct StatementSeen {
    pub query_id: i64,
    pub role: String,
    pub database: String,
    pub text: String,
    pub text_is_cut: bool,
    pub calls: u64,
    pub total_ms: f64,
    pub max_ms: f64,
    pub rows: u64,
    pub blocks_hit: u64,
    pub blocks_read: u64,
}
