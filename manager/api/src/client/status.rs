//! The client's calls for the status and the findings.

use super::{Client, ClientError};
use crate::page::LIMIT_MAX;
use crate::percent::encode;
use crate::view::{FindingsView, StatusView};
use pgstead_types::Severity;

/// The findings to list.
#[derive(Clone, Copy, Debug, Default)]
pub struct FindingQuery<'a> {
    /// This severity or a higher one.
    pub severity: Option<Severity>,
    pub code: Option<&'a str>,
    pub cluster: Option<&'a str>,
    pub node: Option<&'a str>,
}

impl Client {
    /// The answer to any read, with all its fields.
    pub async fn document(&self, path: &str) -> Result<serde_json::Value, ClientError> {
        self.get(path).await
    }

    /// The status with the worst 50 clusters.
    pub async fn status(&self) -> Result<StatusView, ClientError> {
        self.get("/v1/status").await
    }

    /// The worst 1000 findings. `matching` tells whether there are more.
    pub async fn findings(&self, query: FindingQuery<'_>) -> Result<FindingsView, ClientError> {
        let severity = query.severity.map(|severity| match severity {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Error => "error",
        });
        let given = [("severity", severity), ("code", query.code), ("cluster", query.cluster), ("node", query.node)];
        let given: String =
            given.into_iter().filter_map(|(name, value)| Some(format!("&{name}={}", encode(value?)))).collect();
        self.get(&format!("/v1/findings?limit={LIMIT_MAX}{given}")).await
    }
}
