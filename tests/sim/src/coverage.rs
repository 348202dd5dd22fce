//! Counts how often each fault, step, reason for an epoch, activity and chore occurred, and requires each of them in a long series of seeds.
//! The lists come from the enums, so a new variant that never occurs is noticed.

use crate::faults::FaultKind;
use crate::world::World;
use pgstead_core::chores::ChoreKind;
use pgstead_types::Step;
use pgstead_types::record::{Activity, EpochReason};
use std::collections::BTreeMap;

/// In a series of at least this many seeds, every fault, step and reason for an epoch must occur.
pub const SEEDS_THAT_SHOW_ALL: u64 = 200;

/// Defines a list of an enum's variants together with an exhaustive `match`, so that a missing variant fails to compile.
macro_rules! every {
    ($list:ident: $type:ident = $($name:ident),+ $(,)?) => {
        const $list: &[$type] = &[$($type::$name),+];
        const _: fn($type) = |one| match one {
            $($type::$name => {})+
        };
    };
}

every!(REASONS: EpochReason = Created, PostgresEnded, NodeLost, NodeSilent, CutFromStandbys, PostgresHung, StorageFailed,
    DataCorruption, SyncSetChange, PromotionFailed, Switchover, Restart, Forced, RecordBehind, Undeleted, LockedOut,
    FollowingEnded, Unsealed, Woken);

/// The reasons for an epoch that need not occur in the simulation, each with an explanation.
fn never_recorded(reason: EpochReason) -> Option<&'static str> {
    match reason {
        EpochReason::RecordBehind => Some("recoveries of the record are drawn in few seeds"),
        EpochReason::FollowingEnded | EpochReason::Unsealed => Some("only the runs of `--standby` seal a cluster"),
        EpochReason::Woken => Some("only the runs of `--sleep` let a cluster sleep"),
        EpochReason::LockedOut => Some("only the runs of `--lock-out` lock a node out"),
        _ => None,
    }
}

/// The steps that no simulated agent takes, each with an explanation.
fn never_simulated(step: Step) -> Option<&'static str> {
    match step {
        _ if step.is_of_upgrade() => Some("only the runs of `--combined` upgrade a cluster"),
        Step::EnableChecksums => Some("all simulated data has checksums"),
        Step::Reload => Some("certificates are not modelled, and settings are read at once"),
        _ => None,
    }
}

pub fn of_fault(kind: FaultKind) -> String {
    format!("fault: {}", kind.as_str())
}
pub fn of_step(step: Step) -> String {
    format!("step: {step}")
}
pub fn of_change(reason: EpochReason) -> String {
    // The coverage counter for new epochs is named after the epoch's reason, spelled as in the serialised record.
    let name = serde_json::to_value(reason).ok();
    format!("epoch: {}", name.as_ref().and_then(|name| name.as_str()).unwrap_or("?"))
}

/// The names of all counters that must be above zero after a long series of seeds.
pub fn required() -> Vec<String> {
    let faults = FaultKind::ALL.iter().map(|kind| of_fault(*kind));
    let steps = Step::ALL.iter().filter(|step| never_simulated(**step).is_none()).map(|step| of_step(*step));
    let changes = REASONS.iter().filter(|reason| never_recorded(**reason).is_none()).map(|reason| of_change(*reason));
    faults.chain(steps).chain(changes).collect()
}

pub fn of_chore(chore: ChoreKind) -> String {
    format!("chore: {chore:?}")
}
/// The counters of an activity's beginnings and ends.
pub fn of_activity(activity: Activity) -> [String; 2] {
    ["began", "ended"].map(|what| format!("activity {what}: {activity:?}"))
}

/// Counts the activities that the newest record has begun or ended, in any cluster.
pub(crate) fn count_activities(world: &mut World) {
    let bits = |cluster: &pgstead_types::record::ClusterRecord| cluster.activities().map(|one| 1 << one as u64).sum();
    let now: BTreeMap<_, u64> = world.record.clusters.values().map(|cluster| (cluster.id, bits(cluster))).collect();
    let before = std::mem::replace(&mut world.checks.activities, now.clone());
    for (place, (has, lacks)) in [(&now, &before), (&before, &now)].into_iter().enumerate() {
        for (id, bits) in has {
            let only = bits & !lacks.get(id).unwrap_or(&0);
            for activity in Activity::ALL.iter().filter(|one| only & (1 << **one as u64) != 0) {
                world.count(std::mem::take(&mut of_activity(*activity)[place]));
            }
        }
    }
}

/// The events that show an operation's success. An activity also ends if its operation fails.
const SUCCESSES: &[&str] = &[
    "upgrade_done",
    "place_taken",
    "cluster_promoted",
    "cluster_woken",
    "cluster_undeleted",
    "ca_retired",
    "drill_ended",
];

/// The counters that must be above zero after a long series of `--combined`.
pub fn required_of_combined() -> Vec<String> {
    let activities = Activity::ALL.iter().flat_map(|activity| of_activity(*activity));
    let chores = ChoreKind::ALL.iter().filter(|chore| chore.decider(0).is_some()).map(|chore| of_chore(*chore));
    let steps = Step::ALL.iter().filter(|step| step.is_of_upgrade()).map(|step| of_step(*step));
    let by_hand = ["volumes deleted for a rebuild", "reboots"].map(String::from);
    activities
        .chain(chores)
        .chain(steps)
        .chain(by_hand)
        .chain(SUCCESSES.iter().map(|kind| format!("event: {kind}")))
        .collect()
}

/// The totals of a series of simulation runs.
#[derive(Default)]
pub struct Tally {
    pub counts: BTreeMap<String, u64>,
    pub seeds: u64,
    /// The number of seeds in which the leader changed to another member.
    pub changed_leader: u64,
    pub rows: u64,
    pub epochs: u64,
}

impl Tally {
    pub fn add(&mut self, course: &crate::run::RunResult) {
        for (what, count) in &course.counts {
            *self.counts.entry(what.clone()).or_default() += count;
        }
        self.seeds += 1;
        self.changed_leader += u64::from(course.changed_leader);
        self.rows += course.acknowledged as u64;
        self.epochs += course.epochs;
    }

    /// The gaps in the coverage of a series of seeds: events that never occurred, or too few changes of leader.
    pub fn complaints(&self, required: &[String]) -> Vec<String> {
        let mut complaints = Vec::new();
        if self.seeds < SEEDS_THAT_SHOW_ALL {
            return complaints;
        }
        for what in required.iter().filter(|what| !self.counts.contains_key(*what)) {
            complaints.push(format!("never happened: {what}"));
        }
        if self.changed_leader * 2 < self.seeds {
            complaints.push(format!("only {} of {} seeds change a leader", self.changed_leader, self.seeds));
        }
        complaints
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_series_in_which_a_step_never_occurs_is_reported() {
        let mut tally = Tally { seeds: 300, changed_leader: 149, ..Tally::default() };
        tally.counts = required().into_iter().map(|what| (what, 1)).collect();
        tally.counts.remove("step: fence");
        let complaints = tally.complaints(&required());
        assert_eq!(complaints.len(), 2, "{complaints:?}");
        assert!(complaints[0].contains("step: fence") && complaints[1].contains("149 of 300"), "{complaints:?}");
    }

    #[test]
    fn a_short_run_need_not_show_all() {
        assert!(Tally { seeds: 20, ..Tally::default() }.complaints(&required()).is_empty());
    }
}
