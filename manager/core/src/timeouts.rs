//! The controller's times: when a silent node counts as unreachable, and how long each step may take.

use pgstead_types::lease::{LeaseTimes, SILENCE_MS_DEFAULT};
use std::time::Duration;

/// Times by which the controller judges. The defaults are for nodes within one region; see [`Policy::at_distance`].
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Silence of a node for so long makes it suspect. Never below 1 s: a busy host is silent for parts of that. About as
    /// long as a receiver waits before it ends, which is what a witness goes by.
    pub suspicion: Duration,
    /// A WAL receiver that has heard nothing for so long says that its sender is silent. On an idle leader it asks for a
    /// sign of life after 0.8 s, and the report of that may be half a second old: anything near 1.4 s would make a
    /// restart of the leader's daemon look like its death. A receiver ends by itself after 1.6 s, so more costs nothing.
    pub witness_silence: Duration,
    /// A closed connection must stay closed for so long: a report on its way may still arrive.
    pub disconnect_grace: Duration,
    /// How long a new controller waits for a node's first report before it treats the node as disconnected.
    pub first_report: Duration,
    /// An operation that needs a node's word ends without it after this much silence. A busy host is silent for longer than
    /// `suspicion` now and then. No failover waits for this.
    pub report_patience: Duration,
    /// Once enough have promised, others of the set get so long to promise as well, so that the new set is larger.
    pub promise_patience: Duration,
    /// A switchover's target gets so long to promise before another may be chosen.
    pub preferred_patience: Duration,
    /// Where only a log that was abandoned could lead an asynchronous cluster, the others get so long to come back.
    pub astray_patience: Duration,
    /// A leader that none of its standbys can reach is left for so long before another is elected.
    pub cut_patience: Duration,
    /// A chosen leader gets so long to be promoted.
    pub promotion_deadline: Duration,
    /// Parts of a switchover: the checkpoint, and then the clean stop with the target catching up.
    pub checkpoint_deadline: Duration,
    pub drain_deadline: Duration,
    /// A new leader that was asked for gets so long to let clients in before the switchover is called over.
    pub open_patience: Duration,
    /// One standby's restart.
    pub restart_deadline: Duration,
    /// One that fetches log from another promiser is waited for so long. Nobody leads meanwhile; what is fetched is what a
    /// standby lagged by.
    pub fetch_deadline: Duration,
    /// One that did not get it is told again after this, where nobody else can be elected.
    pub fetch_again: Duration,
    /// A leader whose Postgres accepts connections and answers nothing is left for so long, though its standbys hear its
    /// senders: those go on beside backends that hang.
    pub hung_patience: Duration,
    /// A member that was made anew and is no better is made anew again after this, then after twice as long, and so on.
    pub rebuild_pause: Duration,
    /// So many leaders lost within `lost_window` slow the next change down, where the leader still runs.
    pub lost_max: usize,
    pub lost_window: Duration,
    /// By how much, at most.
    pub brake: Duration,
    /// How long nodes may run primaries without hearing from a controller.
    pub lease: LeaseTimes,
    /// A standby that has not streamed for so long leaves the sync set while enough others stream. Shorter than a
    /// restart would only make it leave and come back.
    pub shrink_after: Duration,
    /// An update or a move waits so long for the volume of a departed member to be removed. Longer than `shrink_after`, which a
    /// new controller may need to trust the other copies. Other moves of the cluster wait meanwhile.
    pub removal_patience: Duration,
    /// Where commits may go on with fewer standbys, they wait for so long before. Longer than `cut_patience`, so that a
    /// leader that its standbys cannot reach is replaced first.
    pub degrade_after: Duration,
    /// Commits that have waited for so long are an error that people are told of. Longer than any of the above, which may end it.
    pub commits_patience: Duration,
    /// A standby is fed by another one when nothing has changed for so long.
    pub cascade_after: Duration,
    /// A standby that feeds others, or is fed, may be without a stream for so long before that is taken back. On a host that is
    /// loaded, letting go of one upstream and following another takes a second or two.
    pub cascade_patience: Duration,
    /// After that whichever of them had no stream is not tried again for so long, the next time for twice as long, and so on.
    pub cascade_pause: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            suspicion: Duration::from_millis(SILENCE_MS_DEFAULT),
            witness_silence: Duration::from_millis(2500),
            disconnect_grace: Duration::from_millis(30),
            first_report: Duration::from_millis(400),
            report_patience: Duration::from_secs(10),
            promise_patience: Duration::from_millis(100),
            preferred_patience: Duration::from_secs(2),
            astray_patience: Duration::from_secs(60),
            cut_patience: Duration::from_secs(5),
            promotion_deadline: Duration::from_secs(30),
            checkpoint_deadline: Duration::from_secs(120),
            drain_deadline: Duration::from_secs(10),
            open_patience: Duration::from_secs(10),
            restart_deadline: Duration::from_secs(120),
            fetch_deadline: Duration::from_secs(60),
            fetch_again: Duration::from_secs(120),
            hung_patience: Duration::from_secs(10),
            rebuild_pause: Duration::from_secs(60),
            lost_max: 4,
            lost_window: Duration::from_secs(600),
            brake: Duration::from_secs(30),
            lease: LeaseTimes::default(),
            shrink_after: Duration::from_secs(30),
            removal_patience: Duration::from_secs(60),
            degrade_after: Duration::from_secs(8),
            commits_patience: Duration::from_secs(10),
            cascade_after: Duration::from_secs(10),
            cascade_patience: Duration::from_secs(5),
            cascade_pause: Duration::from_secs(60),
        }
    }
}

impl Policy {
    /// The same with more time for each wait that includes messages between nodes. `round_trip` is the longest one that was measured.
    /// Leases stay as they are: no safety rests on a measurement.
    pub fn at_distance(self, round_trip: Duration) -> Self {
        Self {
            // A node hears of the new controller and reports to it, or hears of the new epoch and promises.
            first_report: self.first_report + 2 * round_trip,
            promise_patience: self.promise_patience + round_trip,
            preferred_patience: self.preferred_patience + 2 * round_trip,
            witness_silence: self.witness_silence + round_trip,
            // A WAL receiver needs seven round trips to connect, and may try once before it is admitted.
            cut_patience: self.cut_patience + 14 * round_trip,
            // It needs about twenty to confirm a new timeline.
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
