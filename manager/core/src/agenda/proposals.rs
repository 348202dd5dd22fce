//! The controller's proposals that Raft has not answered yet, and the pause before a refused change is proposed again.

use pgstead_types::record::Command;
use pgstead_types::{ClusterId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause after the first refusal. It doubles with each further refusal of the same change, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How a proposal ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposalEnd {
    Recorded,
    /// The record refused the change. That has cost an entry in Raft's log.
    Refused,
    /// Raft gave no answer, so the change may still be recorded.
    Unknown,
}

struct Refused {
    command: Command,
    pause: Duration,
    until: Tick,
}

/// The commands here carry no time and no evidence, so that two proposals of one change are equal.
#[derive(Default)]
pub(super) struct Proposals {
    in_flight: BTreeMap<ClusterId, Command>,
    refused: BTreeMap<ClusterId, Refused>,
}

impl Proposals {
    pub fn count(&self) -> usize {
        self.in_flight.len()
    }

    pub fn is_in_flight(&self, cluster: ClusterId) -> bool {
        self.in_flight.contains_key(&cluster)
    }

    /// Notes a proposal, or returns the end of its pause. Only the very change that was refused waits, so no refusal delays a failover.
    pub fn try_begin(&mut self, cluster: ClusterId, command: Command, now: Tick) -> Result<(), Tick> {
        if let Some(refused) = self.refused.get(&cluster).filter(|last| last.command == command && now < last.until) {
            return Err(refused.until);
        }
        self.in_flight.insert(cluster, command);
        Ok(())
    }

    pub fn on_ended(&mut self, cluster: ClusterId, end: ProposalEnd, now: Tick) {
        let before = self.refused.remove(&cluster);
        if let Some(command) = self.in_flight.remove(&cluster).filter(|_| end == ProposalEnd::Refused) {
            let same = before.filter(|before| before.command == command);
            let pause = same.map_or(PAUSE_MIN, |before| (before.pause * 2).min(PAUSE_MAX));
            self.refused.insert(cluster, Refused { command, pause, until: now + pause });
        }
    }

    pub fn forget(&mut self, cluster: ClusterId) {
        self.refused.remove(&cluster);
    }
}
