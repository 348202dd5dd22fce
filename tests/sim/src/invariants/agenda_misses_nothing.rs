//! Invariants: no step of a change of leader waits for a review, and no cluster goes without decisions.
//!
//! A review is a decision without a cause. It hides a missed wake-up as a delay of up to half a second, which no other invariant sees.

use crate::world::World;
use pgstead_types::Tick;
use pgstead_types::record::{ClusterChange, Command};
use std::time::Duration;

/// Every cluster is reviewed within this time: the pause between two reviews, and the tick that follows.
const REVIEWED_WITHIN: Duration = Duration::from_secs(1);

/// Counts a controller's decisions.
pub struct Pace {
    since: Tick,
    decisions: usize,
}

impl Pace {
    pub fn since(since: Tick) -> Self {
        Self { since, decisions: 0 }
    }

    /// Notes a turn. A cluster gets no decision while its proposal `is_waiting` for Raft.
    pub fn note(&mut self, now: Tick, decisions: usize, clusters: usize, is_waiting: bool) -> Result<(), String> {
        self.decisions += decisions;
        if is_waiting || self.decisions >= clusters {
            *self = Self::since(now);
        }
        match now.since(self.since) > REVIEWED_WITHIN {
            true => Err(format!("a cluster starves: {} decisions in a second about {clusters}", self.decisions)),
            false => Ok(()),
        }
    }
}

/// Checks a proposal of a turn that no report, change or timer had asked for.
pub fn check_review(world: &mut World, command: &Command) {
    use ClusterChange::{BeginEpoch, Choose, Confirm, FetchLog, NotePromotion};
    let (Command::ChangeCluster { change, .. } | Command::ChangeLeader { change, .. }) = command else { return };
    if matches!(change, BeginEpoch { .. } | FetchLog { .. } | Choose { .. } | NotePromotion { .. } | Confirm { .. }) {
        world.checks.break_rule(format!("a wake-up was missed: only a review found {change:?}"));
    }
    let name = format!("{change:?}");
    world.count(format!("found by a review: {}", name.split(' ').next().unwrap_or_default()));
}
