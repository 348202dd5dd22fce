//! The client's calls about a cluster's history.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::view::{DiagnosisView, OldestSessionsView, SeriesView, ServerLogView};
use pgstead_types::WallTime;
use std::time::Duration;

/// The parameters of `GET /v1/clusters/{cluster}/series`.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeriesQuery<'a> {
    /// All series if empty.
    pub names: &'a [String],
    pub since: Option<WallTime>,
    pub until: Option<WallTime>,
    pub step: Option<Duration>,
    pub member: Option<&'a str>,
}

/// The parameters of `GET /v1/clusters/{cluster}/logs`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogQuery<'a> {
    pub member: Option<&'a str>,
    pub since: Option<WallTime>,
    pub tail: Option<u16>,
    pub after: Option<u64>,
}

fn path(cluster: &str, resource: &str, parameters: &[(&str, Option<String>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encode(value.as_deref()?))));
    let query = given.collect::<Vec<_>>().join("&");
    format!("/v1/clusters/{}/{resource}{}{query}", encode(cluster), if query.is_empty() { "" } else { "?" })
}

impl Client {
    pub async fn series(&self, cluster: &str, query: SeriesQuery<'_>) -> Result<SeriesView, ClientError> {
        let parameters = [
            ("names", (!query.names.is_empty()).then(|| query.names.join(","))),
            ("since", query.since.map(|time| time.to_string())),
            ("until", query.until.map(|time| time.to_string())),
            ("step", query.step.map(|step| format!("{}s", step.as_secs()))),
            ("member", query.member.map(str::to_string)),
        ];
        self.get(&path(cluster, "series", &parameters)).await
    }

    /// `member` and the times are as for a series.
    pub async fn why(
        &self,
        cluster: &str,
        member: Option<&str>,
        since: Option<WallTime>,
        until: Option<WallTime>,
    ) -> Result<DiagnosisView, ClientError> {
        let [since, until] = [since, until].map(|time| time.map(|time| time.to_string()));
        self.get(&path(cluster, "why", &[("since", since), ("until", until), ("member", member.map(str::to_string))]))
            .await
    }

    pub async fn logs(&self, cluster: &str, query: LogQuery<'_>) -> Result<ServerLogView, ClientError> {
        let parameters = [
            ("member", query.member.map(str::to_string)),
            ("since", query.since.map(|time| time.to_string())),
            ("tail", query.tail.map(|tail| tail.to_string())),
            ("after", query.after.map(|after| after.to_string())),
        ];
        self.get(&path(cluster, "logs", &parameters)).await
    }

    pub async fn oldest_sessions(
        &self,
        cluster: &str,
        member: Option<&str>,
    ) -> Result<OldestSessionsView, ClientError> {
        self.get(&path(cluster, "oldest-sessions", &[("member", member.map(str::to_string))])).await
    }
}
