//! The part of a cluster's route that tells gateways how to keep its sessions, and the gateways' answer during a planned change.

use crate::ids::MemberId;
use crate::position::{Epoch, Timeline};
use crate::spec::gateway::{GatewaySpec, RoleLimits};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// A daemon of an older build sends none of this. The default then makes the gateway end sessions at every change of leader.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSessions {
    pub spec: GatewaySpec,
    /// Only the roles that have limits of their own.
    pub roles: BTreeMap<String, RoleLimits>,
    /// Without it, no session outlives its epoch's leader.
    pub continuity: Option<Continuity>,
    /// The planned change that is under way.
    pub change: Option<PlannedChange>,
    /// The timeline of the current epoch, once the epoch has a leader.
    pub timeline: Option<Timeline>,
    /// The members in the gateway's own region.
    pub near: BTreeSet<MemberId>,
    /// The member on the gateway's own node, with the path of its Unix socket, once it admits pooled logins there.
    pub local_socket: Option<(MemberId, PathBuf)>,
}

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

/// The sessions of one cluster at one gateway, during a planned change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ParkReport {
    /// The [`PlannedChange::step`] that this report answers.
    pub step: u64,
    /// Sessions on the leader whose transaction has been open for over 250 ms.
    pub long_transactions: u32,
    /// Sessions on the leader that could be kept, and are not parked and probed yet.
    pub unparked: u32,
    /// Sessions with `LISTEN` that could be kept, and do not listen on the new leader yet.
    pub listeners: u32,
    /// Sessions that could be kept, and are still on a leaving standby.
    pub on_leaving: u32,
}
