//! The CPU and memory that a cluster holds on the nodes of its members.

use super::cluster::{ClusterRecord, Lifecycle};
use crate::ids::MemberId;
use crate::resources::Reservation;

impl ClusterRecord {
    /// What each member reserves. A standby reserves as much as the leader, so every failover fits. A sleeping cluster keeps its
    /// reservation, so every wake fits. A deleted cluster has none.
    pub fn reservation(&self) -> Reservation {
        if self.lifecycle != Lifecycle::Active {
            return Reservation::NONE;
        }
        let of_spec = self.spec.reservation();
        let asked = Reservation {
            cpu: self.scaled.cpu.unwrap_or(of_spec.cpu),
            memory: self.scaled.memory.map_or(of_spec.memory, |size| size.0),
        };
        // Members keep the former memory size until they restart, and return to it if they do not start with the new one.
        let former = self.unproven.as_ref().and_then(|unproven| unproven.memory).map(|size| size.0);
        Reservation { memory: asked.memory.max(former.unwrap_or_default()), ..asked }
    }

    /// What one member reserves. It differs if the member has its own memory.
    pub fn reservation_of(&self, member: MemberId) -> Reservation {
        let shared = self.reservation();
        match self.own_memory(member).filter(|_| self.lifecycle == Lifecycle::Active) {
            Some((asked, former)) => {
                Reservation { memory: asked.max(former).map(|size| size.0).unwrap_or_default(), ..shared }
            }
            None => shared,
        }
    }
}
