//! Collects the reports behind a step of a change of leader, for the step's event. Nothing is decided from the result.

use crate::observed::{Observed, serving_epoch};
use crate::timeouts::Policy;
use pgstead_types::record::event_data::{Evidence, Outage};
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, MemberRecord};
use pgstead_types::report::PostgresSeen;
use pgstead_types::{NodeId, Tick, WallTime};
use std::time::Duration;

/// Reports that arrive this soon after a stall of the controller may have waited in a socket, and be much older than they seem.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

/// `None` for a change whose event shows no reports.
pub fn evidence_for(
    change: &ClusterChange,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<Evidence> {
    match change {
        ClusterChange::BeginEpoch { reason, .. } => {
            let leader = cluster.held(cluster.configs.last()?.leader.member)?;
            // A leader that was never confirmed has taken no writes. The outage belongs to an earlier epoch.
            let outage =
                if cluster.is_confirmed() { outage(cluster, observed, leader, *reason) } else { Outage::default() };
            let stop = observed.last(cluster, leader.id).and_then(|report| report.stopped);
            let signal = stop.and_then(|stop| stop.signal).filter(|_| *reason == EpochReason::PostgresEnded);
            let last_report_at = last_report_at(observed, leader.node);
            Some(Evidence { last_report_at, outage, signal, ..Evidence::default() })
        }
        ClusterChange::Choose { .. } => {
            let promises = cluster.members.values().filter_map(|member| {
                let answer = observed.fresh(cluster, member.id, policy)?.answer?;
                let counts = answer.epoch == cluster.epoch && answer.incarnation == member.current();
                counts.then_some((member.id, answer.position))
            });
            Some(Evidence { promises: promises.collect(), ..Evidence::default() })
        }
        _ => None,
    }
}

fn outage(cluster: &ClusterRecord, observed: &Observed, leader: &MemberRecord, reason: EpochReason) -> Outage {
    let report = observed.last(cluster, leader.id);
    let reported_at = observed.nodes.get(&leader.node).map(|seen| seen.reported_at);
    let interruption = observed.interruptions.get(&leader.id).filter(|held| held.epoch == cluster.epoch);
    let last_served = match report.and_then(serving_epoch) == Some(cluster.epoch) {
        true => reported_at,
        false => interruption.map(|held| held.last_served),
    };
    let stop = report.and_then(|report| report.stopped);
    let exited_at = stop
        .zip(reported_at)
        .map(|(stop, at)| WallTime(wall_time(observed, at).0.saturating_sub_unsigned(stop.ago_ms)));
    // A leader that hangs, is cut off or holds its clients for a planned stop still looks healthy in its reports for a while.
    let hangs =
        stop.is_none() && report.is_some_and(|report| matches!(report.postgres, PostgresSeen::Unresponsive { .. }));
    let is_sudden =
        matches!(reason, EpochReason::NodeLost | EpochReason::NodeSilent | EpochReason::PostgresEnded) && !hangs;
    let was_watched = |at: &Tick| observed.since == observed.elected || *at >= observed.since + BACKLOG_TIME;
    Outage {
        last_served_at: last_served.filter(|at| is_sudden && was_watched(at)).map(|at| wall_time(observed, at)),
        stopped_at: interruption.map(|held| wall_time(observed, held.noticed)).into_iter().chain(exited_at).min(),
        lease_expired_at: exited_at.filter(|_| stop.is_some_and(|stop| stop.by_lease)),
    }
}

pub(crate) fn last_report_at(observed: &Observed, node: NodeId) -> Option<WallTime> {
    Some(wall_time(observed, observed.nodes.get(&node)?.reported_at))
}

pub(crate) fn wall_time(observed: &Observed, at: Tick) -> WallTime {
    let age_ms = i64::try_from(observed.now.since(at).as_millis()).unwrap_or(i64::MAX);
    WallTime(observed.wall.0.saturating_sub(age_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, node, world};
    use pgstead_types::report::{MemberReport, StopSeen};

    /// The last reports arrived at second 100.
    fn healthy() -> World {
        world().leader("a").standby("b", lag(0))
    }

    fn reports(mut world: World, second: u64, change: impl FnOnce(&mut MemberReport)) -> World {
        let mut report = world.observed.nodes[&node("a")].report.clone();
        report.sequence += 1;
        change(&mut report.members[0]);
        assert!(world.observed.receive_report(report, Tick::from_millis(second * 1000)));
        world
    }

    fn lease_expired(ago_ms: u64) -> impl FnOnce(&mut MemberReport) {
        move |report| {
            (report.postgres, report.stopped) =
                (PostgresSeen::Starting, Some(StopSeen { ago_ms, by_lease: true, signal: None }))
        }
    }

    fn streaming(is_streaming: bool) -> impl FnOnce(&mut MemberReport) {
        move |report| {
            let PostgresSeen::Primary(primary) = &mut report.postgres else { panic!("{report:?}") };
            primary.senders[0].streaming = is_streaming;
        }
    }

    /// The seconds of `last_served_at`, `stopped_at` and `lease_expired_at`, for an epoch that begins at second 200.
    fn told(mut world: World, reason: EpochReason) -> [Option<i64>; 3] {
        (world.observed.now, world.observed.wall) = (Tick::from_millis(200_000), WallTime(200_000));
        let epoch = world.record.epoch.next();
        let change = ClusterChange::BeginEpoch { epoch, reason, preferred: None, shutdown_checkpoint: None };
        let outage = evidence_for(&change, &world.record, &world.observed, &world.policy).unwrap().outage;
        [outage.last_served_at, outage.stopped_at, outage.lease_expired_at].map(|at| at.map(|at| at.0 / 1000))
    }

    #[test]
    fn an_outage_begins_when_commits_began_to_wait_and_names_the_lease() {
        let world = reports(reports(healthy(), 101, streaming(false)), 150, lease_expired(39_000));
        assert_eq!(told(world, EpochReason::PostgresEnded), [Some(100), Some(101), Some(111)]);
    }

    #[test]
    fn a_controller_that_never_saw_the_leader_serve_knows_only_the_stop() {
        let mut world = reports(healthy(), 150, lease_expired(39_000));
        world.observed.interruptions.clear();
        assert_eq!(told(world, EpochReason::PostgresEnded), [None, Some(111), Some(111)]);
        assert_eq!(told(healthy().down("a", None), EpochReason::PostgresEnded), [None; 3]);
    }

    #[test]
    fn a_silent_host_counts_from_its_last_report_only_if_the_leader_served_then() {
        let waited = || reports(healthy(), 101, streaming(false));
        assert_eq!(told(reports(waited(), 150, streaming(true)), EpochReason::NodeSilent), [Some(150), None, None]);
        assert_eq!(told(reports(waited(), 150, |_| {}), EpochReason::NodeSilent), [Some(100), Some(101), None]);
    }

    #[test]
    fn a_hang_and_a_stall_of_the_controller_leave_the_start_open() {
        for reason in [EpochReason::PostgresHung, EpochReason::PostgresEnded] {
            let hung =
                reports(healthy(), 103, |report| report.postgres = PostgresSeen::Unresponsive { why: String::new() });
            assert_eq!(told(hung, reason), [None, Some(103), None]);
        }
        let mut stalled = healthy();
        stalled.observed.since = Tick::from_millis(100_000);
        assert_eq!(told(stalled, EpochReason::NodeSilent), [None; 3]);
    }
}
