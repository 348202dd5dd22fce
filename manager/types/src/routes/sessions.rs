//! The part of a cluster's route that tells gateways how to keep its sessions, and the gateways' answer during a planned change.

use crate::ids::MemberId;
pub use crate::leader_changes::{Continuity, LeaderPhase, PlannedChange};
use crate::position::Timeline;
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
    /// The cluster is asleep or falling asleep. The gateway holds each login, and asks for the wake.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sleeps: bool,
    /// The timeline of the current epoch, once the epoch has a leader.
    pub timeline: Option<Timeline>,
    /// The members in the gateway's own region.
    pub near: BTreeSet<MemberId>,
    /// The member on the gateway's own node, with the path of its Unix socket, once it admits pooled logins there.
    pub local_socket: Option<(MemberId, PathBuf)>,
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
