//! The facts that a cluster's gateways publish to its followers. Two deployments share no record, so a promotion rests on these facts.

use crate::Processor;
use crate::ids::ClusterId;
use crate::position::{Position, Timeline};
use serde::{Deserialize, Serialize};

/// A gateway answers this statement of a follower itself, with a [`Published`] in JSON.
pub const SHOW_PUBLISHED: &str = "SHOW pgstead.source";

/// A cluster as one gateway's copy of the record has it. That copy may be of any age.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Published {
    pub cluster: ClusterId,
    pub name: String,
    pub revision: u64,
    pub system_identifier: Option<String>,
    /// The timeline of its confirmed leader, if it has one.
    pub writes_on: Option<Timeline>,
    /// The highest timeline that it has assigned.
    pub last_timeline: Timeline,
    pub seal: Option<PublishedSeal>,
    #[serde(default, skip_serializing_if = "Processor::is_default")]
    pub processor: Processor,
}

impl Published {
    /// Refuses a follower whose hosts have another processor.
    pub fn check_processor(&self, of_follower: &Processor) -> Result<(), String> {
        match self.processor == *of_follower {
            true => Ok(()),
            false => Err(format!(
                "{} runs on the processor {}, and its follower would have {of_follower}, so some indexes would miss rows; cordon the \
                 hosts of that kind, or use a logical import",
                self.name, self.processor
            )),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PublishedSeal {
    /// The start of the shutdown checkpoint with which the WAL ends.
    pub position: Position,
    /// The only standby cluster that may take over. `None` if the successor is a plain Postgres.
    pub successor: Option<ClusterId>,
}

/// Whether an operator has given `--accept-loss`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataLoss {
    Refused,
    Accepted,
}

impl From<bool> for DataLoss {
    fn from(is_accepted: bool) -> Self {
        if is_accepted { Self::Accepted } else { Self::Refused }
    }
}
