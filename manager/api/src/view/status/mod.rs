//! The status of the whole deployment. A `Survey` judges every cluster once; each request then takes its scope's share of it.

mod answer;
mod clusters;
mod findings;
mod forecasts;
mod leader_changes;
mod nodes;
mod survey;
mod verdict;
mod words;

pub use answer::{
    AffectedClusterView, AreaView, Condition, FindingsView, ForecastView, Impact, LeaderChangeView, Level,
    StatusClusterView, StatusCounts, StatusMemberView, StatusNodeView, StatusView, VerdictView,
};
pub(crate) use findings::FindingFilter;
pub use findings::all_findings;
pub(crate) use survey::{ClusterFilter, Survey};
