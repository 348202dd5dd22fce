//! Tests of failovers in asynchronous clusters: what the election waits for, and the possible loss that it records.

use crate::observed::testing::*;
use crate::plan::Plan;
use pgstead_types::record::ClusterChange;
use pgstead_types::record::{EpochReason, PossibleLoss};
use pgstead_types::report::{ClientAccess, PostgresSeen, RefusalSeen, StandbySeen};
use pgstead_types::spec::Durability;
use pgstead_types::{Epoch, Incarnation, Tick};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn three() -> World {
    world().leader("a").standby("b", lag(0)).standby("c", lag(200)).asynchronous()
}
/// Epoch 2 is open, B and C have promised, and A was granted a lease three seconds ago.
fn silent_leader() -> World {
    three()
        .granted("a", 3 * SECOND)
        .silent("a", 3 * SECOND)
        .electing(EpochReason::NodeSilent, None)
        .promised("b", 2, at(2, END))
        .promised("c", 2, at(2, END - 200))
}
fn chosen(plan: &Plan) -> Option<(Incarnation, Option<PossibleLoss>)> {
    match &plan.change {
        Some(ClusterChange::Choose { leader, possible_loss, sync_set, .. }) => {
            assert!(sync_set.members.is_empty() && sync_set.needed == 0);
            Some((*leader, *possible_loss))
        }
        _ => None,
    }
}

#[test]
fn a_silent_leader_is_replaced_when_its_lease_is_over_and_not_before() {
    let mut world = silent_leader();
    let plan = world.decide();
    assert_eq!((plan.settled(), plan.findings[0].code.as_str()), (true, "lease_runs"));
    // The old leader's lease lasts 10 s plus a margin of 2 s and began 3 s ago, so the election waits for another 9 s.
    let over = Tick::from_millis(100_000 + 9_000);
    assert_eq!(plan.wake_at, Some(over));
    // A lease granted after the controller saw the new epoch is not valid for the old leader, and does not delay the election.
    let mut world = world.granted("a", Duration::ZERO);
    world.observed.now = Tick::from_millis(over.as_millis() - 1);
    for seen in world.observed.nodes.values_mut() {
        seen.reported_at = world.observed.now;
    }
    let mut world = world.silent("a", 9 * SECOND);
    assert!(world.decide().settled());
    world.observed.now = over;
    assert_eq!(chosen(&world.decide()), Some((incarnation("b", 1), Some(PossibleLoss { bytes: None }))));
}

#[test]
fn a_new_controller_waits_a_whole_lease_for_its_predecessors_grants() {
    let mut world = silent_leader();
    world.observed.leases.clear();
    world.observed.elected = Tick::from_millis(99_000);
    assert_eq!(world.decide().wake_at, Some(Tick::from_millis(99_000 + 12_000)));
}

/// An election after leader A, on timeline 2, has gone silent and its lease has expired.
fn without_a() -> World {
    three().granted("a", 13 * SECOND).silent("a", 13 * SECOND).electing(EpochReason::NodeSilent, None)
}

#[test]
fn a_member_on_an_abandoned_timeline_is_chosen_last_and_only_after_a_wait() {
    // Standby B has the longest WAL, but on a timeline that leader A abandoned at its promotion, so B is not elected at once.
    let mut world = without_a().silent("c", 13 * SECOND).promised("b", 2, at(1, END + 5000));
    let plan = world.decide();
    assert_eq!((chosen(&plan), plan.findings[0].code.as_str()), (None, "promise_missing"));
    assert!(
        plan.findings[0].message.contains("Bring back a or c, which may have it; in 60 s b leads"),
        "{}",
        plan.findings[0].message
    );
    let patience = world.policy.abandoned_wal_patience;
    assert_eq!(plan.wake_at, Some(world.observed.now + patience));
    let mut waited = world.later(patience).silent("a", 13 * SECOND).silent("c", 13 * SECOND);
    assert_eq!(chosen(&waited.decide()), Some((incarnation("b", 1), Some(PossibleLoss { bytes: None }))));
    // Standby C has less WAL than B, but is on the timeline of old leader A, and is therefore elected.
    let mut world = without_a().promised("b", 2, at(1, END + 5000)).promised("c", 2, at(2, END - 200));
    assert_eq!(chosen(&world.decide()).map(|(incarnation, _)| incarnation), Some(incarnation("c", 1)));
}

#[test]
fn the_election_does_not_wait_once_every_member_has_promised() {
    let mut world = without_a()
        .silent("a", Duration::ZERO)
        .promised("a", 2, at(1, END + 1))
        .promised("b", 2, at(1, END + 5000))
        .promised("c", 2, at(1, END + 7));
    assert!(chosen(&world.decide()).is_some(), "nobody else could come back");
}

#[test]
fn the_loss_is_measured_from_the_last_report() {
    let mut world = three().granted("a", SECOND);
    world.decide();
    let mut world = world.with_primary(|primary| primary.flushed.0 += 300).granted("a", SECOND);
    world.decide();
    let mut world = world
        .electing(EpochReason::NodeSilent, None)
        .promised("b", 2, at(2, END))
        .promised("c", 2, at(2, END - 200))
        .silent("a", 3 * SECOND);
    world.decide();
    let mut world = world.later(13 * SECOND).silent("a", 13 * SECOND);
    assert_eq!(chosen(&world.decide()), Some((incarnation("b", 1), Some(PossibleLoss { bytes: Some(300) }))));
}

#[test]
fn the_guards_report_ends_the_wait_for_the_lease() {
    let gone = |report: &mut pgstead_types::report::MemberReport| {
        report.promised = Epoch(2);
        report.postgres = PostgresSeen::Down { clean: None };
    };
    // The old leader's node reported that Postgres is down and then went silent, so it cannot promise.
    let mut world = silent_leader().report("a", gone);
    assert_eq!(chosen(&world.decide()).map(|(leader, _)| leader), Some(incarnation("b", 1)));
    // A report of a stopped Postgres from an older epoch proves nothing: it may predate the primary.
    let mut world = silent_leader().report("a", |report| report.postgres = PostgresSeen::Down { clean: None });
    assert_eq!(world.findings(), ["lease_runs"]);
    // An unresponsive Postgres, or one that refuses connections, is not proven to have stopped.
    for postgres in [PostgresSeen::Unresponsive { why: String::new() }, PostgresSeen::Starting] {
        let mut world = silent_leader().report("a", |report| {
            report.promised = Epoch(2);
            report.postgres = postgres;
        });
        assert_eq!(world.findings(), ["lease_runs"]);
    }
}

#[test]
fn a_leader_that_was_down_stays_fenced_while_it_starts_again() {
    let down = |report: &mut pgstead_types::report::MemberReport| {
        report.promised = Epoch(2);
        report.postgres = PostgresSeen::Down { clean: None };
    };
    let mut world = three().granted("a", SECOND).electing(EpochReason::PostgresEnded, None).report("a", down);
    assert_eq!(world.findings(), ["promises_arriving"]);
    let world = world.report("a", |report| report.postgres = PostgresSeen::Starting);
    let mut world = world.promised("b", 2, at(2, END)).promised("c", 2, at(2, END - 200)).later(SECOND);
    assert_eq!(world.findings(), ["promises_arriving"], "its own promise is worth a moment");
    let mut world = world.later(2 * SECOND);
    assert_eq!(chosen(&world.decide()).map(|(leader, _)| leader), Some(incarnation("b", 1)));
}

#[test]
fn a_leader_that_is_back_is_awaited_and_loses_nothing() {
    let down = |report: &mut pgstead_types::report::MemberReport| {
        report.promised = Epoch(2);
        report.postgres = PostgresSeen::Down { clean: None };
    };
    let world = three().electing(EpochReason::PostgresEnded, None).promised("b", 2, at(2, END - 50));
    let mut world = world.promised("c", 2, at(2, END - 200)).report("a", down);
    let plan = world.decide();
    assert_eq!((plan.settled(), plan.findings[0].code.as_str()), (true, "promises_arriving"));
    // The old leader has restarted as a standby and reports more WAL than any other member.
    let mut world = world.promised("a", 2, at(2, END + 70));
    assert_eq!(chosen(&world.decide()), Some((incarnation("a", 1), None)));
    // If a standby has as much WAL as the old leader, the standby is chosen and nothing is lost.
    let mut world = world.promised("a", 2, at(2, END - 50));
    assert_eq!(chosen(&world.decide()), Some((incarnation("b", 1), None)));
}

#[test]
fn an_unreachable_leader_is_not_awaited_after_its_lease() {
    let mut world = silent_leader().later(13 * SECOND).silent("a", 16 * SECOND);
    world.observed.elected = Tick::from_millis(0);
    world.decide();
    let mut world = world.later(13 * SECOND).silent("a", 30 * SECOND);
    assert!(chosen(&world.decide()).is_some());
}

#[test]
fn the_epoch_is_opened_without_the_leader() {
    let mut world = three().silent("a", 3 * SECOND).disconnected("b").disconnected("c");
    assert!(matches!(world.decide().change, Some(ClusterChange::BeginEpoch { reason: EpochReason::NodeSilent, .. })));
    // No epoch is opened while all reachable members refuse elections.
    let refuse = |report: &mut pgstead_types::report::MemberReport| {
        report.refusing = Some(RefusalSeen { epoch: Epoch(1), remaining_ms: 900 });
    };
    let mut world = world.report("b", refuse).report("c", refuse);
    let plan = world.decide();
    assert!(plan.settled());
    assert!(plan.findings.iter().any(|finding| finding.code == "refusing_elections"), "{:?}", plan.findings);
}

#[test]
fn standbys_of_an_asynchronous_leader_never_count() {
    assert_eq!(three().decide(), Plan::default());
}

#[test]
fn an_expired_lease_does_not_excuse_a_synchronous_set_that_shrank_to_empty() {
    let mut world = silent_leader();
    world.record.configs[0].asynchronous = false;
    let mut world = world.later(60 * SECOND).silent("a", 60 * SECOND);
    assert_eq!(world.findings(), ["promise_missing"]);
}

#[test]
fn the_other_rule_begins_with_a_planned_epoch_of_the_same_leader() {
    let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    world.record.spec.sync_replicas = None;
    world.record.spec.durability = Durability::Asynchronous;
    let change = world.decide().change;
    assert!(
        matches!(&change, Some(ClusterChange::BeginEpoch { reason: EpochReason::SyncSetChange, preferred, .. })
            if *preferred == Some(member("a"))),
        "{change:?}"
    );
    // Changing from asynchronous to strict takes a planned epoch too.
    let mut world = three();
    world.record.spec.durability = Durability::Strict;
    assert!(matches!(
        world.decide().change,
        Some(ClusterChange::BeginEpoch { reason: EpochReason::SyncSetChange, .. })
    ));
}

#[test]
fn a_possible_loss_stays_visible_as_a_finding() {
    let mut world = three();
    world.record.history[0].possible_loss = Some(PossibleLoss { bytes: Some(300) });
    assert_eq!(world.findings(), ["may_have_lost"]);
}

#[test]
fn an_unconfirmed_leader_has_acknowledged_nothing_to_wait_for() {
    let mut world = three().granted("a", 60 * SECOND).granted("b", SECOND).chosen("b", set(&[], 0));
    world.record.configs[1].asynchronous = true;
    world.record.epoch = Epoch(3);
    world.record.leadership =
        pgstead_types::record::Leadership::Electing { reason: EpochReason::PromotionFailed, preferred: None };
    let mut world = world.silent("a", 60 * SECOND).silent("b", 3 * SECOND).report("c", |report| {
        let position = at(2, END - 200);
        report.promised = Epoch(3);
        report.answer =
            Some(pgstead_types::report::PromiseAnswer { epoch: Epoch(3), incarnation: incarnation("c", 1), position });
        report.postgres = PostgresSeen::Standby(StandbySeen {
            upstream: None,
            receiver: None,
            replayed: position.lsn,
            position: Some(position),
            access: ClientAccess::Holding,
            expects: None,
            replay: None,
            may_have_had_more: false,
            relays_to: Default::default(),
            slots: Default::default(),
            unfinished: None,
        });
    });
    assert_eq!(chosen(&world.decide()).map(|(leader, _)| leader), Some(incarnation("c", 1)));
}

#[test]
fn a_cluster_becomes_synchronous_only_when_enough_standbys_have_caught_up() {
    let asked = || {
        three().recorded(|record| {
            record.spec.durability = Durability::Strict;
            record.spec.sync_replicas = Some(2);
        })
    };
    let mut all = asked();
    assert!(matches!(all.decide().change, Some(ClusterChange::BeginEpoch { .. })));
    let mut one_away = asked().with_primary(|primary| drop(primary.senders.pop()));
    assert_eq!((one_away.decide().change, one_away.findings().last().unwrap().as_str()), (None, "short_of_copies"));
    let mut behind = asked().with_primary(|primary| primary.flushed.0 += 10 << 20);
    assert_eq!(behind.decide().change, None);
}

/// An undelete is not a failure, so the controller gives up no commits in order to finish sooner.
#[test]
fn an_undelete_waits_for_the_last_asynchronous_leader() {
    let undeleted = || three().electing(EpochReason::Undeleted, Some("a")).gone("a");
    let others = |world: World| world.promised("b", 2, at(2, END - 50)).promised("c", 2, at(2, END - 200));
    let mut world = others(undeleted()).later(600 * SECOND);
    assert_eq!((chosen(&world.decide()), world.findings()), (None, vec!["promise_missing".to_string()]));
    let mut world = world.returned("a").promised("a", 2, at(2, END));
    world.decide();
    assert_eq!(chosen(&world.later(10 * SECOND).decide()), Some((incarnation("a", 1), None)));
    // The operator may force a failover without the old leader. A leader that has lost its data is not waited for.
    let check = |world: &World| {
        let found = crate::check_forced(&world.record, &world.observed, &world.policy, member("b"));
        found.refused.into_iter().map(|finding| finding.code.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(check(&others(undeleted())), Vec::<String>::new());
    let mut lost = others(undeleted().returned("a").lost_data("a"));
    lost.decide();
    let mut lost = lost.later(10 * SECOND);
    assert_eq!(chosen(&lost.decide()).map(|(leader, _)| leader), Some(incarnation("b", 1)));
}
