//! A cluster's past as the nodes have kept it: series of its main figures, server logs, and the oldest sessions. Any node answers, with or
//! without a controller. A deleted cluster is found by its name or id, with a token for the whole deployment.

use super::{ClusterRef, MemberRef};
use crate::schema::ToSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/clusters/{cluster}/series?names=a,b&since=1h&until=&step=30s&member=`. `crate::history::figures` has the names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SeriesView {
    pub cluster: ClusterRef,
    /// The cluster is gone, and only its history is left.
    pub deleted: bool,
    /// `null` means the leader of each moment.
    pub member: Option<MemberRef>,
    /// The start of the first step.
    #[schema(format = DateTime)]
    pub from: String,
    pub step_seconds: u32,
    pub series: Vec<FigureSeriesView>,
    /// The members that have a history, former ones included.
    pub members: Vec<PastMemberView>,
    /// The names of the nodes that did not answer. They may have more.
    pub incomplete_nodes: Vec<String>,
}

/// One figure over time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FigureSeriesView {
    /// Such as `commits_per_second`.
    pub name: String,
    /// Such as `Commits`.
    pub title: String,
    /// `per_second`, `bytes_per_second`, `count`, `bytes`, `seconds` or `percent`.
    pub unit: String,
    /// One value for each step, oldest first. `null` is a step without a sample.
    pub values: Vec<Option<f64>>,
}

/// A present or former member that has a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PastMemberView {
    pub member: MemberRef,
    /// The name of the node that it runs or ran on.
    pub node: String,
    /// It is no longer a member.
    pub retired: bool,
}

/// `GET /v1/series?name=commits_per_second&clusters=a,b&since=15m`: one figure of the leaders of up to 50 clusters, for up to an hour.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SeriesOverviewView {
    /// The start of the first step.
    #[schema(format = DateTime)]
    pub from: String,
    pub step_seconds: u32,
    /// The sum over all clusters in the token's scope, not only the requested ones. It lacks the leaders on `incomplete_nodes`.
    pub total: FigureSeriesView,
    /// In the order of the request. Unknown names are left out.
    pub clusters: Vec<ClusterSeriesView>,
    pub incomplete_nodes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSeriesView {
    pub cluster: ClusterRef,
    /// One value for each step, oldest first. `null` is a step without a sample.
    pub values: Vec<Option<f64>>,
}

/// `GET /v1/clusters/{cluster}/logs?member=&since=&tail=200&after=`: lines of one member's server log. It needs the role `operator`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerLogView {
    pub cluster: ClusterRef,
    /// The cluster is gone, and only its history is left.
    pub deleted: bool,
    /// The default is the leader, or the last one.
    pub member: MemberRef,
    /// The name of the node that the lines came from.
    pub node: String,
    /// The member's own node did not give the lines. This copy has only the time as a leader, and may lack the last 10 s.
    pub copy: bool,
    /// Oldest first.
    pub lines: Vec<ServerLogLineView>,
    /// Pass it as `after`, with the same `member`, to get the following lines. It is a position, not a count.
    pub next_after: u64,
    /// More lines follow already.
    pub more: bool,
    /// The members that have a history, former ones included.
    pub members: Vec<PastMemberView>,
    pub incomplete_nodes: Vec<String>,
}

/// One line of a server log. Any client of the database can put text into it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerLogLineView {
    /// The time at the start of the line, or of the message that it continues. `null` if `log_line_prefix` has none.
    pub at: Option<String>,
    /// `LOG`, `WARNING`, `ERROR`, `FATAL`, `PANIC`, `DETAIL` and so on; `null` for a line that continues a message.
    pub severity: Option<String>,
    /// The whole line, with its prefix. It is cut at 4000 bytes, and passwords are masked.
    pub text: String,
    /// Lines before this one are missing, because they were overwritten or not copied.
    pub gap_before: bool,
}

/// `GET /v1/clusters/{cluster}/oldest-sessions?member=`: the ten oldest transactions at a member's last sample. It needs the role
/// `operator`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OldestSessionsView {
    pub cluster: ClusterRef,
    /// The default is the leader, or the last one.
    pub member: MemberRef,
    /// The name of the node that the sample came from.
    pub node: String,
    /// The member's own node did not give the sample.
    pub copy: bool,
    /// `null` if the member was never sampled.
    pub sampled_at: Option<String>,
    /// Oldest first.
    pub sessions: Vec<SampledSessionView>,
    pub incomplete_nodes: Vec<String>,
}

/// A session with an open transaction. Its texts come from a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SampledSessionView {
    pub pid: u32,
    pub role: String,
    pub database: String,
    pub application: String,
    /// As in `pg_stat_activity`, such as `active` or `idle in transaction`.
    pub state: String,
    /// Such as `Lock:transactionid`.
    pub wait: Option<String>,
    pub transaction_age_ms: u64,
    /// Its current or last statement. It is cut at 500 characters, and passwords are masked.
    pub query: String,
}
