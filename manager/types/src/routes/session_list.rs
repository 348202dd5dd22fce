//! The sessions of a gateway as an operator sees them, and the gateway's counters.

use crate::ids::MemberId;
use crate::spec::gateway::PoolMode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The reason why a session is tied to its backend, cannot move, or has ended at a move.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// A request was running, or a transaction was open.
    OpenTransaction,
    TemporaryObjects,
    AdvisoryLocks,
    HeldCursors,
    /// The session has called `setseed`.
    RandomSeed,
    /// The session has run `LOAD`.
    LoadedLibrary,
    /// The session has called `dblink_connect`.
    RemoteConnection,
    Replication,
    /// The session or a routine sets a custom setting whose name is computed.
    ComputedSetting,
    /// `LISTEN` pins a pooled session. It prevents a move only if a notification may have been missed.
    Listening,
    /// A statement made with the SQL command `PREPARE` pins a pooled session.
    SqlPrepare,
    /// `currval` or `lastval` pins a pooled session.
    SequenceValue,
    /// The role logs in by md5 or LDAP, or the gateway could not read its verifier.
    NoLoginKey,
    /// The spec or the connection string says `sessions = cut`.
    CutByChoice,
    /// The probe failed, took too long or found too much state, or the member was lost before a probe.
    UnknownState,
    /// The new leader may lack commits that the session has seen.
    CommitsMayBeLost,
    /// The session has named an unlogged table or sequence, and a new leader has it empty.
    UnloggedData,
    /// The new member refused the login.
    LoginRefused,
    /// The new member refused a part of the session's state.
    RestoreFailed,
    /// No member took the session in time.
    NoMember,
    /// A reason that a newer gateway has reported.
    #[serde(other)]
    Other,
}

impl Obstacle {
    /// The reason as a clause, for errors and lists.
    pub fn explain(self) -> &'static str {
        match self {
            Self::OpenTransaction => "a transaction was open",
            Self::TemporaryObjects => "the session has temporary objects",
            Self::AdvisoryLocks => "the session holds advisory locks",
            Self::HeldCursors => "the session has cursors WITH HOLD",
            Self::RandomSeed => "the session has called setseed",
            Self::LoadedLibrary => "the session has run LOAD",
            Self::RemoteConnection => "the session has called dblink_connect",
            Self::Replication => "the session is a replication connection",
            Self::ComputedSetting => "a custom setting has a computed name; see gateway.custom_settings",
            Self::Listening => "the session listens, and could miss a notification",
            Self::SqlPrepare => "the session has statements made with PREPARE",
            Self::SequenceValue => "the session uses currval or lastval",
            Self::NoLoginKey => "the gateway cannot repeat this login; use SCRAM or a client certificate",
            Self::CutByChoice => "sessions is set to cut",
            Self::UnknownState => "the gateway could not read the session's state",
            Self::CommitsMayBeLost => "the new leader may lack commits of the session",
            Self::UnloggedData => {
                "the session has used an unlogged table or sequence, which a change of leader empties"
            }
            Self::LoginRefused => "the new member refused the login",
            Self::RestoreFailed => "the new member refused the session's state",
            Self::NoMember => "no member took the session in time",
            Self::Other => "a newer gateway gave another reason",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    Idle,
    /// A request is running, or a transaction is open.
    InTransaction,
    /// The gateway holds the session's request, for a leader, a pool or a rate limit.
    Waiting,
}

/// One client connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionSeen {
    /// The process id in the client's cancel key. It is unique on its node.
    pub id: u32,
    pub client: SocketAddr,
    pub role: String,
    pub database: String,
    pub application: String,
    pub read_only_port: bool,
    pub pool: PoolMode,
    pub activity: Activity,
    pub age_ms: u64,
    pub transaction_age_ms: Option<u64>,
    /// The session's present backend: its member and its process id there.
    pub backend: Option<(MemberId, u32)>,
    /// Why a pooled session keeps its backend.
    pub pinned: Vec<Obstacle>,
    /// Why the session would end at a planned change.
    pub cannot_move: Vec<Obstacle>,
    pub moves: u32,
}

/// Why the gateway held a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    Leader,
    Pool,
    RateLimit,
    Freshness,
    #[serde(other)]
    Other,
}

/// One cluster's counters at one gateway process, since that process started.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionCounters {
    pub clients: u64,
    pub pooled_backends: u64,
    pub moves: u64,
    pub ends: BTreeMap<Obstacle, u64>,
    pub pins: BTreeMap<Obstacle, u64>,
    pub waits: BTreeMap<WaitReason, u64>,
    pub pool_timeouts: u64,
    pub forwarded_writes: u64,
    pub breakers_opened: u64,
    /// Requests and answers together, without replication.
    pub relayed_bytes: u64,
}
