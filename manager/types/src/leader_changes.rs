//! What gateways must know of a change of leader: its present phase, and which commits the new leader is known to have.

use crate::ids::MemberId;
use crate::position::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The epochs from which on the published leader has all commits. A gateway can miss an epoch, so it cannot work this out from the routes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Continuity {
    /// The leader has every commit that was acknowledged in this epoch or a later one.
    pub acknowledged_since: Epoch,
    /// The leader has every commit of this epoch and the later ones, also those that did not wait for a standby.
    pub complete_since: Epoch,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlannedChange {
    /// Differs for every phase and attempt. A gateway repeats it in its report.
    pub step: u64,
    /// `None` if only standbys are affected.
    pub leader: Option<LeaderPhase>,
    /// The standbys that will stop or be promoted. Their sessions move away between two transactions.
    pub leaving: BTreeSet<MemberId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaderPhase {
    /// The leader will stop. Gateways probe idle sessions and report long transactions, but hold nothing.
    Announced,
    /// Gateways hold each session's next transaction. They resume after 2 s if the routes stay like this.
    Parking,
    /// The leader stops, or the next one is being elected. The route has no leader.
    Draining,
    /// The new leader is published, but only sessions with `LISTEN` may attach to it yet.
    ListenersFirst,
}
