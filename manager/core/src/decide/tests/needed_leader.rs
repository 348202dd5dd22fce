//! Tests of clusters that cannot take writes without their leader, and of nodes that a new controller has not heard yet.

use super::*;
use crate::observed::Presence;
use pgstead_types::report::PostgresSeen;
use pgstead_types::spec::Durability;
use pgstead_types::{Tick, Trouble};

fn begins_epoch(world: &mut World) -> Option<Option<pgstead_types::MemberId>> {
    match world.decide().change {
        Some(ClusterChange::BeginEpoch { preferred, .. }) => Some(preferred),
        _ => None,
    }
}

fn chosen(world: &mut World) -> Option<Incarnation> {
    match world.decide().change {
        Some(ClusterChange::Choose { leader, .. }) => Some(leader),
        _ => None,
    }
}

#[test]
fn the_only_standby_takes_over_only_if_it_may_commit_alone() {
    let lost = || two().gone("a").disconnected("b").later(Duration::from_secs(3600));
    assert_eq!(lost().findings(), ["leader_needed", "leader_lost"]);
    assert_eq!(begins_epoch(&mut lost().recorded(|record| record.spec.durability = Durability::Available)), Some(None));
    assert_eq!(begins_epoch(&mut three().gone("a").disconnected("b").disconnected("c")), Some(None));
}

#[test]
fn a_broken_line_to_the_only_standby_changes_no_leader() {
    let mut world = two().disconnected("b");
    world.decide();
    assert_eq!(world.later(Duration::from_secs(600)).findings(), ["leader_needed", "cut_from_standbys"]);
}

#[test]
fn a_crashed_leader_that_is_needed_leads_again_however_long_it_recovers() {
    assert_eq!(begins_epoch(&mut two().down("a", None)), Some(Some(member("a"))));
    assert_eq!(begins_epoch(&mut three().down("a", None)), Some(None));
    for reason in [EpochReason::PostgresEnded, EpochReason::SyncSetChange] {
        let recovering = || {
            let world = two().electing(reason, Some("a")).promised("b", 2, at(2, END));
            let mut world = world.report("a", |report| report.postgres = PostgresSeen::Starting);
            assert_eq!(chosen(&mut world), None);
            world.later(Duration::from_secs(1800))
        };
        let mut between_steps = recovering().down("a", None);
        assert_eq!((chosen(&mut recovering()), chosen(&mut between_steps)), (None, None));
        assert_eq!(chosen(&mut between_steps.later(Duration::from_secs(121))), Some(incarnation("b", 1)));
        assert_eq!(chosen(&mut recovering().promised("a", 2, at(2, END + 50))), Some(incarnation("a", 1)));
        let stuck = Trouble::RecoveryStuck { why: String::new() };
        assert_eq!(chosen(&mut recovering().report("a", |it| it.troubles.push(stuck))), Some(incarnation("b", 1)));
    }
}

#[test]
fn a_needed_leader_is_preferred_after_any_number_of_leases_but_not_of_crashes() {
    for by_lease in [true, false] {
        let stopped = Some(pgstead_types::report::StopSeen { ago_ms: 0, by_lease, signal: None });
        let mut world = two().down("a", None).report("a", |report| report.stopped = stopped);
        world.memory.lost = vec![(pgstead_types::Epoch(0), member("a"), world.observed.now); 2];
        assert_eq!(begins_epoch(&mut world), Some(by_lease.then_some(member("a"))));
    }
}

#[test]
fn a_diverged_member_stands_in_only_after_a_minute_and_the_finding_says_so() {
    let lost = |position| three().promised("c", 1, position).gone("a").disconnected("b");
    assert_eq!(begins_epoch(&mut lost(at(1, FORK))), Some(None));
    let diverged = || lost(at(1, FORK + 50));
    let text = diverged().decide().findings.remove(0).message;
    assert!(text.contains("a has been out of reach for 60 s") && !text.contains("either way"), "{text}");
    assert_eq!(begins_epoch(&mut diverged().later(Duration::from_secs(60))), Some(None));
}

#[test]
fn the_election_of_a_needed_leader_outlasts_another_break() {
    let world = two().electing(EpochReason::PostgresEnded, Some("a")).promised("b", 2, at(2, END));
    let mut world = world.down("a", None);
    assert_eq!(chosen(&mut world), None);
    let mut world = world.gone("a").later(Duration::from_secs(7 * 3600));
    assert_eq!(world.findings(), ["leader_needed"]);
    let mut world = world.returned("a").later(Duration::ZERO);
    assert_eq!(chosen(&mut world), None, "the wait for its promise begins again");
    assert_eq!(chosen(&mut world.promised("a", 2, at(2, END + 50))), Some(incarnation("a", 1)));
}

#[test]
fn a_standby_that_lost_its_data_after_its_promise_does_not_replace_a_needed_leader() {
    let world = two().electing(EpochReason::PostgresEnded, Some("a")).promised("b", 2, at(2, END));
    assert_eq!(chosen(&mut world.lost_data("b").gone("a")), None);
}

#[test]
fn a_needed_leader_is_kept_before_its_confirmation() {
    let elected = || two().chosen("a", set(&["b"], 1)).promised("a", 2, at(2, END)).promised("b", 2, at(2, END));
    let mut world = elected().gone("a");
    assert_eq!(world.findings(), ["leader_needed"]);
    let mut world = world.returned("a").later(Duration::from_secs(600));
    assert_eq!(begins_epoch(&mut world), None, "the break does not count against the promotion");
    assert_eq!(begins_epoch(&mut world.promised("a", 2, at(3, END + 100))), Some(Some(member("a"))));
    assert_eq!(elected().noted("a").gone("a").findings(), ["leader_needed", "leader_lost"]);
}

#[test]
fn the_second_epoch_that_ends_unconfirmed_is_an_error() {
    let ended = |epochs: u64| {
        let mut world = two().chosen("b", set(&["a"], 1)).electing(EpochReason::SyncSetChange, Some("b"));
        let unconfirmed = world.record.configs[1].clone();
        world.record.configs.resize(1 + epochs as usize, unconfirmed);
        world.record.epoch = pgstead_types::Epoch(2 + epochs);
        world.decide().findings.into_iter().find(|finding| finding.code == "epochs_unconfirmed")
    };
    assert_eq!(ended(1), None);
    let found = ended(2).unwrap();
    assert_eq!(found.severity, pgstead_types::Severity::Error);
    assert!(found.message.contains("2 epochs") && found.message.contains("--durability available"), "{found}");
}

#[test]
fn a_restart_waits_for_a_standby_that_recovers() {
    let mut world = three().restart(&["a"], Some("b")).report("b", |report| {
        (report.postgres, report.restarts) = (PostgresSeen::Starting, u32::MAX);
    });
    world.decide();
    assert_eq!(world.later(Duration::from_secs(1800)).decide().change, None);
}

#[test]
fn a_node_that_has_not_reported_to_a_new_controller_is_silent_and_not_gone() {
    let World { mut observed, policy, .. } = three();
    observed.nodes.remove(&node("b"));
    observed.since = Tick::from_millis(1000);
    let mut presence = |ms| {
        observed.now = Tick::from_millis(ms);
        observed.presence(node("b"), &policy)
    };
    assert_eq!(presence(1500), Presence::Doubtful { until: Tick::from_millis(2600) });
    assert_eq!(presence(2600), Presence::Silent { since: Tick::from_millis(1000) });
}
