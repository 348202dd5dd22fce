//! Starts a scheduled switchover when its time has come and nothing blocks it, and abandons it after its latest start.
//! The time of day comes with the observations. It decides when to check, never whether the switchover is safe.

use super::switchover_check::{Overrule, check_switchover};
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, Request, ScheduledSwitchover};
use pgstead_types::{Finding, FindingCode, MemberId};
use std::time::Duration;

/// The schedule is checked at least this often, because the system clock may be adjusted.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the scheduled switchover if it is due. It is called in a confirmed epoch, when no other change is due.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    scheduled: &ScheduledSwitchover,
) -> Plan {
    if observed.wall < scheduled.not_before {
        let left = u64::try_from(scheduled.not_before.0.saturating_sub(observed.wall.0)).unwrap_or_default();
        let until = observed.now + Duration::from_millis(left).min(RECHECK_INTERVAL);
        let text = format!("a switchover is scheduled for {}", scheduled.not_before);
        return Plan::wait(Finding::info(FindingCode::SwitchoverScheduled, text).on_cluster(cluster.id)).until(until);
    }
    if observed.wall >= scheduled.not_after {
        return Plan::default(); // The latest start has passed; `missed` records that.
    }
    match target(cluster, observed, policy, scheduled) {
        Ok(to) => Plan::change(ClusterChange::BeginScheduledSwitchover { operation: scheduled.operation, to }),
        Err(why) => {
            let text =
                format!("the scheduled switchover waits until {} for what blocks it: {why}", scheduled.not_after);
            let finding = Finding::warning(FindingCode::ScheduledSwitchoverBlocked, text).on_cluster(cluster.id);
            Plan::wait(finding).until(observed.now + RECHECK_INTERVAL)
        }
    }
}

/// Records a scheduled switchover as missed after its latest start, so that it never runs late. Any other change is recorded first.
pub(crate) fn missed(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<ClusterChange> {
    let scheduled = cluster.planned.scheduled.as_ref().filter(|scheduled| observed.wall >= scheduled.not_after)?;
    let why = match target(cluster, observed, policy, scheduled) {
        Ok(_) => format!("no controller checked it before {}", scheduled.not_after),
        Err(why) => format!("until {} this blocked it: {why}", scheduled.not_after),
    };
    Some(ClusterChange::MissSwitchover { operation: scheduled.operation, why })
}

/// The member that would take over now, or the reasons against the switchover.
fn target(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    scheduled: &ScheduledSwitchover,
) -> Result<MemberId, String> {
    if let Some(activity) = cluster.obstacle_to(Request::Unasked) {
        return Err(activity.in_words().to_string());
    }
    let check = check_switchover(cluster, observed, policy, scheduled.to);
    let reasons = || Vec::from_iter(check.findings.iter().map(|finding| finding.message.as_str())).join("; ");
    check.to.filter(|_| check.is_clear(Overrule::Nothing)).ok_or_else(reasons)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, member, world};
    use pgstead_types::{OperationId, WallTime};

    const OPERATION: OperationId = OperationId::from_u128(9);

    fn scheduled(world: World, now: i64) -> World {
        let mut world = world.recorded(|record| {
            record.planned.scheduled = Some(ScheduledSwitchover {
                operation: OPERATION,
                to: Some(member("b")),
                not_before: WallTime(5_000),
                not_after: WallTime(9_000),
            });
        });
        world.observed.wall = WallTime(now);
        world
    }
    fn healthy() -> World {
        world().leader("a").standby("b", lag(0)).standby("c", lag(0))
    }

    #[test]
    fn a_scheduled_switchover_begins_on_time_and_not_before() {
        let early = scheduled(healthy(), 4_000).decide();
        assert_eq!(early.change, None);
        assert_eq!(early.wake_at, Some(healthy().observed.now + Duration::from_secs(1)));
        let due = scheduled(healthy(), 5_000).decide();
        let begins = ClusterChange::BeginScheduledSwitchover { operation: OPERATION, to: member("b") };
        assert_eq!(due.change, Some(begins));
    }

    #[test]
    fn a_blocked_scheduled_switchover_waits_with_a_finding() {
        let mut world = scheduled(healthy().gone("b"), 6_000);
        assert!(world.findings().contains(&"scheduled_switchover_blocked".to_string()));
        assert_eq!(world.decide().change, None);
    }

    #[test]
    fn a_scheduled_switchover_never_runs_late() {
        for world in [healthy(), healthy().gone("b"), healthy().gone("a").gone("b").gone("c")] {
            let missed = scheduled(world, 9_000).decide().change;
            assert!(matches!(missed, Some(ClusterChange::MissSwitchover { .. })), "{missed:?}");
        }
    }

    #[test]
    fn a_lost_leader_comes_first() {
        let lost = scheduled(healthy().gone("a").disconnected("b").disconnected("c"), 9_000).decide().change;
        assert!(matches!(lost, Some(ClusterChange::BeginEpoch { .. })), "{lost:?}");
    }
}
