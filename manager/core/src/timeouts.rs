//! The controller's timeouts: when a silent node counts as unreachable, and how long each step may take.

use pgstead_types::lease::{LeaseTimes, SILENCE_MS_DEFAULT};
use pgstead_types::timing::HOME_AFTER_MS_DEFAULT;
use std::time::Duration;

/// The controller's timeouts and limits. The defaults suit nodes within one region; see [`Policy::at_distance`].
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// A node that has not reported for this long counts as silent. It must be at least 1 s, because a busy host pauses for parts of that.
    /// It is close to `wal_receiver_timeout`, after which a standby becomes a witness.
    pub suspicion: Duration,
    /// How much longer a leader's host may be silent, until an operator has chosen a patience. With `None`, only `suspicion` applies, and
    /// pauses do not lengthen it. Within a decision it is the wait for that cluster's leader.
    pub patience: Option<Duration>,
    /// A standby counts as disconnected when its WAL receiver has received nothing for this long. On an idle leader the receiver pings
    /// after 0.8 s, and the report may be 0.5 s old. A value near 1.4 s would make a restart of the leader's daemon look like a dead host.
    /// A higher value costs nothing, because the receiver times out after 1.6 s anyway.
    pub witness_silence: Duration,
    /// A node counts as gone when its connection has been closed for this long. Until then, a report in transit may still arrive.
    pub disconnect_grace: Duration,
    /// How long a new controller waits for the first report of a leader's node before it asks the witnesses. Any other node that has not
    /// reported yet counts as silent after `suspicion`.
    pub first_report: Duration,
    /// An operation that needs a node's report ends without it after this much silence. A busy host is sometimes silent for longer than
    /// `suspicion`. No failover waits for this.
    pub report_patience: Duration,
    /// How long an election with enough promises waits for the other standbys, so that the new sync set is larger.
    pub promise_patience: Duration,
    /// How long an election waits for its preferred member, such as a switchover's target, before it chooses another.
    pub preferred_patience: Duration,
    /// How long an asynchronous cluster waits for other members if its only candidate is on an abandoned timeline.
    pub abandoned_wal_patience: Duration,
    /// How long a leader that its standbys cannot reach is kept before another member is elected.
    pub cut_patience: Duration,
    /// How long after the confirmation of an epoch a far standby may still be logging in. It is zero without distance.
    pub first_stream: Duration,
    /// How long the promotion of a chosen leader may take, from the last progress of its replay.
    pub promotion_deadline: Duration,
    /// How long a switchover's checkpoint may take. `drain_deadline` limits the clean stop that follows, while the target catches up.
    pub checkpoint_deadline: Duration,
    pub drain_deadline: Duration,
    /// How long a switchover waits for the new leader to admit clients before it is recorded as finished.
    pub open_patience: Duration,
    /// How long a planned change waits for a running gateway's first answer, and for its listeners to log in on the new leader.
    pub gateway_patience: Duration,
    /// How long gateways hold sessions for open transactions, or for a late gateway.
    pub parking_patience: Duration,
    /// How long sessions run freely after a hold that did not end in the leader's stop.
    pub parking_pause: Duration,
    /// How long the restart of one standby may take.
    pub restart_deadline: Duration,
    /// How long a member is waited for while its Postgres starts or recovers without a fault, beyond the other limits.
    pub recovery_patience: Duration,
    /// How long an election waits for a candidate to fetch missing WAL. The cluster has no leader meanwhile, and the amount is only a
    /// standby's lag.
    pub fetch_deadline: Duration,
    /// The delay before an incomplete WAL fetch is retried, if no other member can be elected.
    pub fetch_again: Duration,
    /// How long a leader is kept whose Postgres accepts connections but answers nothing. Standbys may still receive messages, because
    /// WAL senders keep running while backends hang.
    pub hung_patience: Duration,
    /// How long a leader is kept that refuses logins. A standby that shares the cause has tested its own logins by then.
    pub refusal_patience: Duration,
    /// How long a leader is kept whose disk is far slower than a standby's. A checkpoint or a backup slows a disk for less time.
    pub slow_patience: Duration,
    /// The least time between two switchovers for a slow disk, because the load that slows it may follow the leader.
    pub slow_pause: Duration,
    /// How long a leader is kept whose Postgres answers neither its node nor a standby. A probe that spans a pause of the host fails
    /// before the standbys have reconnected.
    pub mute_patience: Duration,
    /// The delay before a member is rebuilt again if the last rebuild did not help. It doubles each time.
    pub rebuild_pause: Duration,
    /// After this many lost leaders within `lost_window`, the replacement of a leader that still runs is delayed.
    pub lost_max: usize,
    pub lost_window: Duration,
    /// The minimum time between changes of leader that replace a running leader, once `lost_max` leaders were lost within `lost_window`.
    pub brake: Duration,
    /// How long nodes may run primaries without an answer from a controller.
    pub lease: LeaseTimes,
    /// A standby that has not streamed for this long leaves the sync set, if enough others stream.
    /// With less time than a restart takes, it would only leave and rejoin. An election waits as long for a host that may have more WAL
    /// than a restarted member.
    pub shrink_after: Duration,
    /// The silence of a node after which the successors of its members are copied. Most restarts of a host are shorter.
    pub early_copy_after: Duration,
    /// How long an update or a move waits for a departed member's volume to be removed. It exceeds `shrink_after`, which a new controller
    /// may need before it trusts the other copies. Other moves of the cluster wait meanwhile.
    pub removal_patience: Duration,
    /// With durability `available`, how long commits wait before they continue with fewer standbys. It exceeds `cut_patience`, so that a
    /// leader that its standbys cannot reach is replaced first.
    pub degrade_after: Duration,
    /// Commits that have hung for this long are reported as an error. It exceeds `cut_patience` and `degrade_after`, which may end the
    /// wait.
    pub commits_patience: Duration,
    /// How long the record must be unchanged before a standby is cascaded.
    pub cascade_after: Duration,
    /// How long a relay or a cascaded standby may be without a stream before the cascade is ended.
    /// On a busy host, changing the upstream takes a second or two.
    pub cascade_patience: Duration,
    /// How long a member whose stream failed is excluded from cascading. The time doubles with each further failure.
    pub cascade_pause: Duration,
    /// How long a standby in a better home region must have streamed before it takes over. The time doubles with each return.
    pub home_after: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            suspicion: Duration::from_millis(SILENCE_MS_DEFAULT),
            patience: None,
            witness_silence: Duration::from_millis(2500),
            disconnect_grace: Duration::from_millis(30),
            first_report: Duration::from_millis(400),
            report_patience: Duration::from_secs(10),
            promise_patience: Duration::from_millis(100),
            preferred_patience: Duration::from_secs(2),
            abandoned_wal_patience: Duration::from_secs(60),
            cut_patience: Duration::from_secs(5),
            first_stream: Duration::ZERO,
            promotion_deadline: Duration::from_secs(30),
            checkpoint_deadline: Duration::from_secs(120),
            drain_deadline: Duration::from_secs(10),
            open_patience: Duration::from_secs(10),
            gateway_patience: Duration::from_secs(1),
            parking_patience: Duration::from_millis(250),
            parking_pause: Duration::from_secs(1),
            restart_deadline: Duration::from_secs(120),
            recovery_patience: Duration::from_secs(6 * 3600),
            fetch_deadline: Duration::from_secs(60),
            fetch_again: Duration::from_secs(120),
            hung_patience: Duration::from_secs(10),
            refusal_patience: Duration::from_secs(4),
            slow_patience: Duration::from_secs(60),
            slow_pause: Duration::from_secs(3600),
            mute_patience: Duration::ZERO,
            rebuild_pause: Duration::from_secs(60),
            lost_max: 4,
            lost_window: Duration::from_secs(600),
            brake: Duration::from_secs(30),
            lease: LeaseTimes::default(),
            shrink_after: Duration::from_secs(30),
            early_copy_after: Duration::from_secs(60),
            removal_patience: Duration::from_secs(60),
            degrade_after: Duration::from_secs(8),
            commits_patience: Duration::from_secs(10),
            cascade_after: Duration::from_secs(10),
            cascade_patience: Duration::from_secs(5),
            cascade_pause: Duration::from_secs(60),
            home_after: Duration::from_millis(HOME_AFTER_MS_DEFAULT),
        }
    }
}

impl Policy {
    /// Extends the timeouts that replace a leader, because a pause of its host looks like each of those faults.
    pub fn outlasting(self, pause: Duration) -> Self {
        // Until a paused host is suspected, its pause looks like a cut between the leader and its standbys.
        let longer = pause.saturating_sub(self.cut_patience);
        Self {
            cut_patience: self.cut_patience + longer,
            // This wait can also end in a failover for a cut.
            degrade_after: self.degrade_after + longer,
            hung_patience: self.hung_patience.max(pause),
            refusal_patience: self.refusal_patience.max(pause),
            mute_patience: self.mute_patience.max(pause.saturating_sub(Duration::from_millis(SILENCE_MS_DEFAULT))),
            promotion_deadline: self.promotion_deadline.max(pause),
            ..self
        }
    }

    /// Extends a new controller's wait for the first reports, which it must read from all nodes at once: by 4 s for 1,000 nodes.
    pub fn at_size(self, nodes: usize) -> Self {
        let further_nodes = u32::try_from(nodes.saturating_sub(16)).unwrap_or(u32::MAX);
        Self { first_report: self.first_report + further_nodes * Duration::from_millis(4), ..self }
    }

    /// Extends each timeout that includes messages between nodes. `round_trip` is the longest measured round trip.
    /// Leases are not changed, because safety must not depend on a measurement.
    pub fn at_distance(self, round_trip: Duration) -> Self {
        Self {
            // A node learns of the new controller and reports to it, or learns of the new epoch and promises.
            first_report: self.first_report + 2 * round_trip,
            promise_patience: self.promise_patience + round_trip,
            preferred_patience: self.preferred_patience + 2 * round_trip,
            // A node learns of the step, its gateway probes sessions on the leader, and the node reports.
            gateway_patience: self.gateway_patience + 3 * round_trip,
            parking_patience: self.parking_patience + 3 * round_trip,
            witness_silence: self.witness_silence + round_trip,
            // A WAL receiver needs seven round trips to connect, and may try once before it is admitted.
            cut_patience: self.cut_patience + 14 * round_trip,
            first_stream: self.first_stream + 7 * round_trip,
            // A WAL receiver needs about twenty round trips to confirm a new timeline.
            degrade_after: self.degrade_after + 20 * round_trip,
            commits_patience: self.commits_patience + 20 * round_trip,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_keeps_the_order_of_the_waits_and_leaves_leases_alone() {
        let (near, far) = (Policy::default(), Policy::default().at_distance(Duration::from_millis(300)));
        assert!(near.cut_patience < far.cut_patience && far.cut_patience < far.degrade_after);
        assert!(far.degrade_after < far.commits_patience && far.commits_patience < far.shrink_after);
        assert_eq!((far.lease, far.suspicion), (near.lease, near.suspicion));
    }
}
