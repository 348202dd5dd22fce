//! What the runner and `pgstead drill inject` tell each other, a line at a time.
//!
//! The runner sends an [`Order`], and the node answers [`READY`] without having done anything. The first empty line starts the fault
//! ([`HELD`]), and further ones keep it. The end of the input takes it back; only then is the exit status 0.

use crate::drill::parts::Action;
use crate::drill::signals::Sent;
use pgstead_types::{MemberId, NodeId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const READY: &str = "ready";
pub const HELD: &str = "held";
pub const HEARTBEAT: Duration = Duration::from_secs(1);
/// The runner's machine or network is gone. Less would end faults whenever that machine is busy.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);
/// For a login on a node, and for one step there.
pub const ANSWER_TIME: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    /// Any other node refuses it.
    pub node: NodeId,
    pub action: Action,
    /// The cluster's member on that node.
    pub member: Option<MemberId>,
    /// Of a cut: the hosts on the other side, and the ports on which nodes and members talk.
    pub peers: Vec<String>,
    pub ports: Vec<u16>,
    pub delay_ms: u64,
    /// These two are left out if unset, so that a node with an older build reads the order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Sent>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole_host: bool,
}
