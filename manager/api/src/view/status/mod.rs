//! The status of the whole deployment.

mod answer;

pub use answer::{
    AffectedClusterView, AreaView, Condition, FindingsView, ForecastView, Impact, LeaderChangeView, Level,
    StatusClusterView, StatusCounts, StatusMemberView, StatusNodeView, StatusView, VerdictView,
};
