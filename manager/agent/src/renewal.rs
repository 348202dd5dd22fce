//! Decides when a node asks the controller for a lease.
//!
//! The request has no body, and it neither needs nor waits for a report. A controller that is behind with reports still answers it.

use crate::lease::renews_lease;
use pgstead_types::record::Record;
use pgstead_types::{MemberId, NodeId, Tick};
use std::time::Duration;

/// The controller's route for a request. Every daemon has it from the record format `SITES` on.
pub const PATH: &str = "/internal/lease";
/// The controller waits up to 2.5 s for its Raft quorum. An unanswered request does not delay the next one.
pub const ANSWER_TIME_MAX: Duration = Duration::from_millis(3200);

#[derive(Default)]
pub struct Renewal {
    /// The controller and the time of the last request, unless it has failed.
    asked: Option<(NodeId, Tick)>,
}

impl Renewal {
    /// How often the node calls [`Self::try_ask`] while its record and its controller stay the same.
    pub fn calc_check_every(record: &Record) -> Duration {
        record.base_lease().renew_after() / 4
    }

    /// Whether `node` sends a request now, which is then noted. A new controller is asked at once. `is_counted` tells whether a member's
    /// guard enforces a lease.
    pub fn try_ask(
        &mut self,
        record: &Record,
        (node, controller): (NodeId, NodeId),
        now: Tick,
        is_counted: impl Fn(MemberId) -> bool,
    ) -> bool {
        let is_recent = |(to, at)| to == controller && now.since(at) < record.base_lease().renew_after();
        let asks = !self.asked.is_some_and(is_recent)
            && record
                .clusters_on(node)
                .any(|(cluster, member)| renews_lease(cluster, member.id, is_counted(member.id)));
        if asks {
            self.asked = Some((controller, now));
        }
        asks
    }

    /// Makes the next request due, unless a later one is under way.
    pub fn on_not_granted(&mut self, sent: Tick) {
        self.asked.take_if(|(_, at)| *at == sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the node with this number asks that controller. Node 1 has the leader.
    fn asks(renewal: &mut Renewal, node: u128, controller: u128, at_ms: u64) -> bool {
        let (mut record, cluster) = (Record::default(), crate::decide::tests::record());
        record.clusters.insert(cluster.id, cluster);
        let nodes = (NodeId::from_u128(node), NodeId::from_u128(controller));
        renewal.try_ask(&record, nodes, Tick::from_millis(at_ms), |_| false)
    }

    #[test]
    fn only_a_leaders_node_asks_and_it_waits_for_no_answer() {
        let mut renewal = Renewal::default();
        assert!(!asks(&mut renewal, 2, 3, 0));
        assert_eq!([0, 1999, 2000, 2001].map(|at_ms| asks(&mut renewal, 1, 3, at_ms)), [true, false, true, false]);
        assert!(asks(&mut renewal, 1, 2, 2002), "a new controller is asked at once");
    }

    #[test]
    fn a_failed_request_is_repeated_unless_a_later_one_is_under_way() {
        let mut renewal = Renewal::default();
        assert!(asks(&mut renewal, 1, 3, 0) && asks(&mut renewal, 1, 3, 2000));
        renewal.on_not_granted(Tick::from_millis(0));
        assert!(!asks(&mut renewal, 1, 3, 3200));
        renewal.on_not_granted(Tick::from_millis(2000));
        assert!(asks(&mut renewal, 1, 3, 3300));
    }
}
