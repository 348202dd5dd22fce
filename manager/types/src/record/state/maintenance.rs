//! The hosts that are expected to go down. It needs the format version [`crate::record::OPERATOR`].

use crate::ids::NodeId;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Maintenance {
    /// One host of the deployment is in maintenance at a time.
    pub lock: Option<MaintenanceLock>,
    /// The hosts that have announced their shutdown, each with the session of its daemon at that time. They need no lock.
    pub shutdowns: BTreeMap<NodeId, u64>,
}

/// It never expires: a script that went on after a host has failed to return would take the next copy down.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MaintenanceLock {
    pub node: NodeId,
    pub since: WallTime,
    /// The operator is done, and the lock ends when the host's members are healthy.
    pub returning: bool,
    /// The maintenance has cordoned the node, and so its end uncordons it.
    pub cordoned: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceStep {
    Begin,
    Return,
    /// The controller has seen the returned host healthy.
    End,
    /// An operator gives the lock up, whatever the state of the host.
    Cancel,
    ShutDown {
        session: u64,
    },
    /// The host's daemon has started again, or the shutdown was long ago.
    Started,
}

impl Maintenance {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }
    pub fn lock_of(&self, node: NodeId) -> Option<MaintenanceLock> {
        self.lock.filter(|lock| lock.node == node)
    }
    /// Whether the host may go down at any moment.
    pub fn is_away(&self, node: NodeId) -> bool {
        self.lock_of(node).is_some_and(|lock| !lock.returning) || self.shutdowns.contains_key(&node)
    }
}
