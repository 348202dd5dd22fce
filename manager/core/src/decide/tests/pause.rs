//! Tests of a paused cluster: its leader stays or comes back in place, and the operator's requests go on.

use super::*;
use crate::assessments::evacuation::{Evacuation, may_leave};
use crate::assessments::pause::expired_pauses;
use crate::situations::forced_failover::check_forced;
use pgstead_types::record::{Command, Pause, PauseChange, Record, ScheduledSwitchover};
use pgstead_types::{MemberId, Trouble, WallTime};

const HOUR: Duration = Duration::from_secs(3600);

fn paused(world: World) -> World {
    world.recorded(|record| record.planned.paused_with_deployment = true)
}

fn chosen(mut world: World) -> Option<MemberId> {
    // The first decision starts the waits for further promises.
    world.decide();
    match world.later(HOUR).decide().change {
        Some(ClusterChange::Choose { leader, .. }) => Some(leader.member),
        _ => None,
    }
}

fn standbys_promised(reason: EpochReason, preferred: Option<&str>) -> World {
    three().electing(reason, preferred).promised("b", 2, at(2, END)).promised("c", 2, at(2, END))
}

#[test]
fn a_lost_leader_is_waited_for_unless_it_is_locked_out() {
    let lost = || paused(three().gone("a").disconnected("b").disconnected("c")).later(HOUR);
    assert_eq!(
        (lost().decide().change, lost().findings()),
        (None, vec!["failover_paused".into(), "leader_lost".into()])
    );
    let World { record, observed, policy, .. } = lost();
    let refused = check_forced(&record, &observed, &policy, member("b")).refused;
    assert!(refused[0].message.contains("`pgstead cluster resume app`"), "{refused:?}");

    let mut locked_out = lost();
    locked_out.observed.locked_out.insert(node("a"));
    assert!(begins(&locked_out.decide()).is_some());
}

#[test]
fn a_leader_that_is_cut_off_or_unhealthy_stays() {
    let cut = || three().disconnected("b").disconnected("c");
    let unhealthy = || three().report("a", |report| report.troubles = vec![Trouble::Unwritable { why: "full".into() }]);
    for make in [&cut as &dyn Fn() -> World, &unhealthy] {
        let epoch_begins = |mut world: World| begins(&world.decide()).or(begins(&world.later(HOUR).decide())).is_some();
        assert!(epoch_begins(make()) && !epoch_begins(paused(make())));
    }
}

#[test]
fn a_crashed_leader_comes_back_in_place_or_not_at_all() {
    let opened = paused(three().down("a", None)).decide().change;
    assert!(matches!(opened, Some(ClusterChange::BeginEpoch { preferred, .. }) if preferred == Some(member("a"))));
    let electing = || standbys_promised(EpochReason::PostgresEnded, Some("a"));
    assert!(chosen(electing().gone("a")).is_some());
    assert_eq!(chosen(paused(electing().gone("a"))), None);
    let back = || electing().promised("a", 2, at(2, END));
    assert_eq!(chosen(paused(back())), Some(member("a")));
    let avoided = || back().recorded(|record| _ = record.planned.by_hand.away.insert(member("a")));
    assert_ne!(chosen(avoided()), Some(member("a")));
    assert_eq!(chosen(paused(avoided())), Some(member("a")));
}

#[test]
fn an_election_from_before_the_pause_and_a_switchover_run_to_their_end() {
    assert!(chosen(paused(standbys_promised(EpochReason::NodeSilent, None).gone("a"))).is_some());
    assert_eq!(chosen(paused(standbys_promised(EpochReason::Switchover, Some("c")))), Some(member("c")));
    let mut draining = paused(three().switchover("a", "b", true).down("a", None));
    assert_eq!(begins(&draining.decide()), Some(EpochReason::Switchover));
}

#[test]
fn a_lost_standby_is_replaced_only_by_a_drain() {
    let without_c = three().with_primary(|primary| {
        primary.senders.retain(|sender| sender.incarnation != Some(incarnation("c", 1)));
    });
    let leaves = |world: &World, why| {
        may_leave(&world.record, &world.record.members[&member("c")], why, &world.observed, &world.policy)
    };
    let (world, lost) = (without_c.gone("c").later(HOUR), Evacuation::Lost { silent: HOUR });
    assert!(leaves(&world, lost));
    let world = paused(world);
    assert!(!leaves(&world, lost) && leaves(&world, Evacuation::Drained));
}

#[test]
fn a_standby_is_rebuilt_only_if_commits_wait_for_it() {
    let outside = || {
        let world = three().lost_data("c").recorded(|record| record.configs[0].sync_set = set(&["b"], 1));
        world.with_primary(|primary| primary.sync_set = Some(set(&["b"], 1)))
    };
    assert!(matches!(outside().decide().change, Some(ClusterChange::Rebuild { .. })));
    let mut world = paused(outside());
    assert!(world.decide().change.is_none() && world.findings().contains(&"rebuild_paused".to_string()));
    let needed = two().lost_data("b").with_primary(|primary| primary.senders.clear());
    assert_eq!(begins(&paused(needed).decide()), Some(EpochReason::SyncSetChange));
}

#[test]
fn work_that_has_waited_for_its_time_waits_for_the_end_of_the_pause() {
    let scheduled =
        ScheduledSwitchover { operation: OPERATION, to: None, not_before: WallTime(0), not_after: WallTime(9) };
    let due = || three().recorded(|record| record.planned.scheduled = Some(scheduled.clone()));
    assert!(matches!(due().decide().change, Some(ClusterChange::BeginScheduledSwitchover { .. })));
    let mut world = paused(due());
    assert_eq!((world.decide().change, world.findings()), (None, vec!["scheduled_switchover_blocked".to_string()]));
    world.observed.wall = WallTime(9);
    assert!(matches!(world.decide().change, Some(ClusterChange::MissSwitchover { why, .. }) if why.contains("paused")));

    let mut restart = paused(three().recorded(|record| {
        (record.planned.restart, record.spec.maintenance_window) = (Some(OPERATION), Some("daily 02:00-03:00".into()));
    }));
    assert!(restart.decide().findings.iter().any(|finding| finding.message.contains("after the pause")));
}

#[test]
fn a_new_controller_ends_an_expired_pause_only_after_the_hosts_could_return() {
    let World { mut observed, policy, .. } = three();
    let until = |until| Record { pause: Some(Pause::begun(None, WallTime(0), until, None)), ..Record::default() };
    observed.wall = WallTime(10);
    let expire = Command::Pause { at: WallTime(10), cluster: None, change: PauseChange::Expire };
    assert_eq!(expired_pauses(&until(Some(WallTime(10))), &observed, &policy), [expire]);
    assert!([Some(WallTime(11)), None].iter().all(|end| expired_pauses(&until(*end), &observed, &policy).is_empty()));
    observed.elected = observed.now;
    assert!(expired_pauses(&until(Some(WallTime(10))), &observed, &policy).is_empty());
}
