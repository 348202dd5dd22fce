//! The patience with silent hosts: its request, its view, and the pauses of one host.

use crate::extract::parse_duration;
use crate::schema::ToSchema;
use pgstead_types::patience::{WAIT_DEFAULT, WAIT_MAX, WAIT_MIN, Wait};
use pgstead_types::record::Record;
use pgstead_types::{NodeId, WallTime};
use serde::{Deserialize, Serialize};

/// Chooses the patience of the whole deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatienceBody {
    /// A time from `1s` to `2m`, or `fast` for the quickest failover that a quiet site allows.
    pub wait: String,
    /// The pauses of a host do not lengthen the wait for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fixed: bool,
}

/// How long a leader's host may be silent before the leader is replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PatienceView {
    /// 0 stands for `fast`.
    pub wait_ms: u64,
    /// The pauses of a host do not lengthen the wait for it.
    pub fixed: bool,
    /// `default`, `chosen`, or `suspicion_ms` if that key of the controller's `node.toml` applies.
    pub origin: String,
    /// How long a leader runs without an answer from the controller or its standbys.
    pub lease_ms: u64,
    /// The hosts that have paused in the last five weeks, by name.
    pub hosts: Vec<PausedHostView>,
}

/// A host that has paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PausedHostView {
    pub node: String,
    pub pauses: PausesView,
    /// The wait for this host.
    pub wait_ms: u64,
}

/// The times in which the controller heard nothing of a host whose daemon kept running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PausesView {
    /// The longest time between two of its reports. It includes up to one heartbeat.
    pub longest_ms: u64,
    /// When the host last paused for about that long.
    #[schema(format = "date-time")]
    pub longest_at: String,
    /// The leaders that were replaced while this host had only paused.
    pub false_alarms: u32,
}

/// Parses `fast` or a time.
pub fn parse_wait(text: &str) -> Result<Wait, String> {
    let text = text.trim().to_ascii_lowercase();
    match parse_duration(&text) {
        _ if text == "fast" => Ok(Wait::FAST),
        Ok(time) if (WAIT_MIN..=WAIT_MAX).contains(&time) => Ok(Wait::of(time)),
        _ => {
            let text: String = text.chars().take(40).collect();
            Err(format!("{text:?} is no patience; expected a time from 1s to 2m, such as 3s or 30s, or the word fast"))
        }
    }
}

impl PausesView {
    pub(super) fn of(record: &Record, node: NodeId, now: WallTime) -> Option<Self> {
        let held = record.patience.pauses_of(node, now)?;
        Some(Self {
            longest_ms: held.longest_ms,
            longest_at: held.longest_at.to_string(),
            false_alarms: held.false_alarms,
        })
    }
}

impl PatienceView {
    pub(crate) fn new(record: &Record, suspicion_ms: Option<u64>, now: WallTime) -> Self {
        let (patience, base) = (&record.patience, record.base_lease());
        let (wait_ms, fixed, origin) = match (patience.chosen, suspicion_ms) {
            (Some(choice), _) => (choice.wait.0, choice.fixed, "chosen"),
            (None, Some(suspicion_ms)) => (suspicion_ms, true, "suspicion_ms"),
            (None, None) => (Wait::of(WAIT_DEFAULT).0, false, "default"),
        };
        let default = suspicion_ms.is_none().then_some(WAIT_DEFAULT);
        let mut hosts = Vec::from_iter(record.nodes.values().filter_map(|node| {
            let wait_ms = patience.wait_for(node.id, default, base, now).map_or(wait_ms, |wait| Wait::of(wait).0);
            Some(PausedHostView { node: node.name.clone(), pauses: PausesView::of(record, node.id, now)?, wait_ms })
        }));
        hosts.sort_by(|one, other| one.node.cmp(&other.node));
        Self { wait_ms, fixed, origin: origin.to_string(), lease_ms: Wait::of(patience.lease(base).lease).0, hosts }
    }
}
