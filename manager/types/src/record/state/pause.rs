//! An operator's pause of a cluster or of the deployment. While it is recorded, pgstead begins nothing without a request.

use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// A pause holds until its end is recorded, so all nodes and every later controller agree on it, whatever their clocks show.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pause {
    pub since: WallTime,
    /// When the controller ends the pause. `None` if only an operator does.
    pub until: Option<WallTime>,
    /// The operator's note for colleagues.
    pub reason: Option<String>,
}

impl Pause {
    pub const REASON_CHARS_MAX: usize = 200;

    /// The pause after [`PauseChange::Begin`].
    pub fn begun(before: Option<&Self>, at: WallTime, until: Option<WallTime>, reason: Option<String>) -> Self {
        let reason = reason.or_else(|| before?.reason.clone());
        Self { since: before.map_or(at, |before| before.since), until, reason }
    }

    /// Such as `until 2026-03-01T10:00:00Z (switch firmware)`.
    pub fn in_words(&self) -> String {
        let until = self.until.map_or_else(|| "it is resumed".to_string(), |until| until.to_string());
        format!("until {until}{}", self.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})")))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseChange {
    /// Begins a pause, or gives the present one another end. Without a `reason`, the present one stays.
    Begin { until: Option<WallTime>, reason: Option<String> },
    /// An operator ends the pause. For one cluster, this also takes it out of the deployment's pause.
    Resume,
    /// The controller ends the pause. This is refused if an operator has given it a later end meanwhile.
    Expire,
}
