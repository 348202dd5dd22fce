//! The room of a node: the CPU and memory that it offers and that no member has reserved.

use crate::observed::Observed;
use pgstead_types::NodeId;
use pgstead_types::Tick;
use pgstead_types::record::{MemberRecord, Record};
use pgstead_types::resources::{MemberUsage, NodeCapacity, NodeUsage, Reservation};

impl Observed {
    /// The last reported capacity, however old. `None` if the node has reported none to this controller.
    pub fn capacity_of(&self, node: NodeId) -> Option<NodeCapacity> {
        Some(self.nodes.get(&node)?.report.usage.as_ref()?.capacity)
    }

    /// `None` if the node's measurements are missing or stale.
    pub fn node_usage(&self, node: NodeId, now: Tick) -> Option<&NodeUsage> {
        self.nodes.get(&node)?.report.usage.as_deref().filter(|usage| usage.is_fresh(now))
    }

    /// `None` if the member's measurements are missing or stale.
    pub fn member_usage(&self, member: &MemberRecord, now: Tick) -> Option<&MemberUsage> {
        self.node_usage(member.node, now)?.members.get(&member.id)
    }
}

/// `None` if the node's capacity is unknown.
pub fn calc_room(record: &Record, observed: &Observed, node: NodeId) -> Option<Reservation> {
    Some(observed.capacity_of(node)?.reservable().minus(record.reserved_on(node)))
}
