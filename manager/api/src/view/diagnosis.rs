//! The answer to "why is it slow?", for now or for a time in the past.

use super::{ClusterRef, FigureSeriesView, MemberRef};
use crate::schema::ToSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/clusters/{cluster}/why?since=15m&until=&member=`. It needs the role `operator`, because it quotes statements.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiagnosisView {
    pub cluster: ClusterRef,
    /// `null` means the leader of each moment.
    pub member: Option<MemberRef>,
    /// The start of the first step.
    #[schema(format = DateTime)]
    pub from: String,
    /// The end of the last step.
    #[schema(format = DateTime)]
    pub until: String,
    pub step_seconds: u32,
    /// The sentence of the first cause, or why there is none.
    pub answer: String,
    /// Up to three, the most telling first.
    pub causes: Vec<CauseView>,
    /// What the active sessions waited for, the longest first.
    pub waits: Vec<WaitView>,
    /// The statements with the most time.
    pub statements: Vec<StatementLoadView>,
    /// Figures of the whole range, beside those of the same range 24 hours earlier.
    pub figures: Vec<ComparedFigureView>,
    /// Active sessions, CPU and latencies for each step. The unit of a latency is `milliseconds`.
    pub series: Vec<FigureSeriesView>,
    /// Changes of the schema, the settings and the leader, oldest first. They begin 5 minutes before the range.
    pub changes: Vec<ChangeView>,
    /// What the answer lacks, and how to get it.
    pub notes: Vec<String>,
    /// The names of the nodes that did not answer. They may have more.
    pub incomplete_nodes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CauseView {
    /// Such as `blocked` or `more_pages`. The manual lists the codes, and later versions may add some.
    pub code: String,
    /// The cause with its evidence. Statements stand between backticks.
    pub sentence: String,
    pub remedy: String,
    /// The start of its first step.
    #[schema(format = DateTime)]
    pub from: String,
    /// The end of its last step. `null` if it still goes on.
    pub until: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct WaitView {
    /// Postgres' wait event, such as `Lock:relation`, or `CPU` for none.
    pub event: String,
    pub meaning: String,
    /// The mean number of sessions in it.
    pub sessions: f64,
    /// Its share of the active sessions' time.
    pub percent: f64,
}

/// One statement in the range. It counts only in the steps in which it was among the 20 with the most time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatementLoadView {
    /// The `queryid` of `pg_stat_statements`, as text. A statement without one has a checksum of its text.
    pub query_id: String,
    pub database: String,
    /// A long text loses its middle, and passwords are masked. A statement that was only seen running keeps its numbers.
    pub text: String,
    /// Its share of the active sessions' time.
    pub percent: f64,
    /// `null` if no sample has seen it running.
    pub main_wait: Option<String>,
    pub calls_per_second: f64,
    /// `null` if no call has ended, as for the next two.
    pub mean_ms: Option<f64>,
    pub blocks_per_call: Option<f64>,
    /// The blocks that were not in shared buffers.
    pub blocks_read_per_call: Option<f64>,
    /// What the member had learned before the range.
    pub usual_mean_ms: Option<f64>,
    /// `null` if it was not among yesterday's statements with the most time.
    pub yesterday_calls_per_second: Option<f64>,
    pub yesterday_mean_ms: Option<f64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ComparedFigureView {
    pub name: String,
    pub title: String,
    /// The unit of a series, or `milliseconds`.
    pub unit: String,
    pub value: Option<f64>,
    pub yesterday: Option<f64>,
    /// One value is at least twice the other, and is not small.
    pub differs: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeView {
    /// A statement has the time of the sample that counted it.
    #[schema(format = DateTime)]
    pub at: String,
    pub kind: ChangeKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// A statement such as `ALTER`, `DROP` or `ANALYZE`.
    Schema,
    Settings,
    Leader,
}
