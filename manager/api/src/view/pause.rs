//! The pause of a cluster or of the deployment: its request, its view and its finding. All come from the record, so they need no controller.

use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, Pause, Record};
use pgstead_types::{Finding, FindingCode};
use serde::{Deserialize, Serialize};

/// Begins a pause, or gives the present one another end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseBody {
    /// The length from now on: at most 30 days. The default is one hour, or the rest of a longer pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2592000)]
    pub for_seconds: Option<u64>,
    /// The pause lasts until it is resumed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub indefinitely: bool,
    /// One line of at most 200 characters. Every token that sees the pause can read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// An operator's pause. pgstead begins no failover and no other work of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PauseView {
    #[schema(format = "date-time")]
    pub since: String,
    /// When the pause expires; `null` if it lasts until it is resumed.
    #[schema(format = "date-time")]
    pub until: Option<String>,
    pub reason: Option<String>,
    /// Whether it is the pause of the whole deployment.
    pub deployment: bool,
}

impl PauseView {
    pub(crate) fn new(pause: &Pause, deployment: bool) -> Self {
        let (since, until) = (pause.since.to_string(), pause.until.map(|until| until.to_string()));
        Self { since, until, reason: pause.reason.clone(), deployment }
    }

    pub(super) fn of_cluster(record: &Record, cluster: &ClusterRecord) -> Option<Self> {
        let pause = record.pause_of(cluster)?;
        Some(Self::new(pause, cluster.planned.pause.as_ref() != Some(pause)))
    }

    /// Such as `until 2026-03-01T10:00:00Z (switch firmware)`.
    pub fn in_words(&self) -> String {
        let reason = self.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
        format!("until {}{reason}", self.until.as_deref().unwrap_or("it is resumed"))
    }
}

const EFFECT: &str = "pgstead begins no failover, replacement or other work of its own";

pub(super) fn deployment_paused(record: &Record) -> Option<Finding> {
    let text = format!("the deployment is paused {}: {EFFECT}", record.pause.as_ref()?.in_words());
    Some(Finding::warning(FindingCode::DeploymentPaused, text))
}

pub(super) fn cluster_paused(cluster: &ClusterRecord) -> Option<Finding> {
    let pause = cluster.planned.pause.as_ref().filter(|_| cluster.check_active().is_ok())?;
    let text = format!("{} is paused {}: {EFFECT}", cluster.spec.name, pause.in_words());
    Some(Finding::warning(FindingCode::ClusterPaused, text).on_cluster(cluster.id))
}
