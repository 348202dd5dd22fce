//! Tests of the controller's plan when a leader is lost, promoted or confirmed, and when standbys join or leave.

use super::*;
use crate::observed::testing::*;
use pgstead_types::record::{ClusterChange, EpochReason, SetChange, SyncSet};
use pgstead_types::report::{CleanStop, ClientAccess, PostgresSeen, SenderSeen, StandbySeen, Upstream};
use pgstead_types::spec::Durability;
use pgstead_types::{Epoch, Incarnation, Lsn, Timeline};
use std::collections::BTreeSet;
use std::time::Duration;

mod election;
mod far_standbys;
mod image_changes;
mod needed_leader;
mod pause;
mod planned_operations;
mod pre_stop;
mod sessions;
mod zone_survival;

fn three() -> World {
    world().leader("a").standby("b", lag(0)).standby("c", lag(0))
}
fn two() -> World {
    world().leader("a").standby("b", lag(0))
}
fn begins(plan: &Plan) -> Option<EpochReason> {
    match plan.change {
        Some(ClusterChange::BeginEpoch { reason, .. }) => Some(reason),
        _ => None,
    }
}

#[test]
fn a_settled_world_needs_nothing_however_often_it_is_asked() {
    let mut world = three();
    let first = world.decide();
    assert_eq!(first, Plan::default());
    assert_eq!(world.decide(), first);
}

#[test]
fn the_same_question_has_the_same_answer() {
    let mut world = three().down("a", None);
    assert_eq!(world.decide(), world.decide());
}

#[test]
fn the_guards_report_that_postgres_exited_needs_no_witness() {
    assert_eq!(begins(&three().down("a", None).decide()), Some(EpochReason::PostgresEnded));
}

#[test]
fn a_closed_connection_needs_a_disconnected_standby_as_witness() {
    assert_eq!(three().gone("a").findings(), ["daemon_unreachable"]);
    assert_eq!(begins(&three().gone("a").disconnected("b").disconnected("c").decide()), Some(EpochReason::NodeLost));
}

#[test]
fn silence_needs_its_time_and_a_witness() {
    let silent = |ms| three().disconnected("b").disconnected("c").silent("a", Duration::from_millis(ms)).decide();
    assert_eq!(begins(&silent(1500)), None);
    assert_eq!(begins(&silent(1700)), Some(EpochReason::NodeSilent));
    assert_eq!(begins(&three().silent("a", Duration::from_secs(9)).decide()), None);
}

#[test]
fn a_new_controller_concludes_nothing_before_nodes_have_reported() {
    let mut world = three();
    world.observed.nodes.clear();
    world.observed.since = world.observed.now;
    let plan = world.decide();
    assert!(plan.change.is_none() && plan.wake_at.is_some());
}

#[test]
fn without_a_witness_the_leader_does_not_count_as_lost() {
    assert_eq!(three().gone("a").gone("b").gone("c").findings(), ["no_witness"]);
}

#[test]
fn a_leader_that_its_standbys_cannot_reach_is_replaced_after_a_while() {
    let mut world = lasting(three().disconnected("b").disconnected("c"));
    assert_eq!(world.findings()[0], "cut_from_standbys");
    let mut world = world.later(Duration::from_secs(3));
    assert_eq!(begins(&world.decide()), Some(EpochReason::CutFromStandbys));
}

#[test]
fn an_unresponsive_leader_that_no_standby_hears_is_kept_for_the_mute_patience() {
    let hangs = pgstead_types::report::PostgresSeen::Unresponsive { why: "no answer".into() };
    let mut world = three().disconnected("b").disconnected("c").report("a", |report| report.postgres = hangs);
    world.policy.mute_patience = Duration::from_secs(28);
    assert_eq!(begins(&world.decide()), None);
    assert_eq!(begins(&world.later(Duration::from_secs(29)).decide()), Some(EpochReason::PostgresEnded));
}

/// The controller has seen this state for 2 s, in which every node has reported again.
fn lasting(mut world: World) -> World {
    world.decide();
    world.later(Duration::from_secs(2))
}

#[test]
fn reports_that_may_predate_the_standbys_connections_are_no_error() {
    let mut world = three().disconnected("b").disconnected("c");
    assert_eq!(world.findings(), ["leader_doubtful"]);
    assert_eq!(world.decide().wake_at, Some(world.observed.now + world.policy.suspicion));
}

#[test]
fn an_isolated_leader_stays_if_no_other_member_can_be_elected() {
    // The recorded sync set is empty, and a change to standbys b and c is pending. Only the leader's own promise can elect a successor.
    let mut world = three().disconnected("b").disconnected("c").recorded(|record| {
        record.configs[0].sync_set = SyncSet::default();
        record.configs[0].target = Some(SetChange { set: set(&["b", "c"], 1), revision: record.revision });
    });
    world.decide();
    assert_eq!(begins(&world.later(Duration::from_secs(6)).decide()), None);
}

#[test]
fn a_receiver_that_is_still_connecting_counts_as_disconnected() {
    let connecting = |world: World, name: &str| {
        world.on_standby(name, |standby| {
            standby.receiver = Some(pgstead_types::report::ReceiverSeen { streaming: false, silent_ms: 0 });
        })
    };
    let mut world = lasting(connecting(connecting(three(), "b"), "c"));
    assert_eq!(world.findings()[0], "cut_from_standbys");
}

#[test]
fn disconnected_standbys_are_counted_in_the_set_that_postgres_has_loaded() {
    // Standby `d` is in the recorded sync set, but not in the one that Postgres has loaded. Both standbys of the loaded set are
    // disconnected, so the leader counts as isolated.
    let world = three().standby("d", lag(0)).disconnected("b").disconnected("c");
    let mut world = lasting(world.with_primary(|primary| primary.sync_set = Some(set(&["b", "c"], 1))));
    assert_eq!(world.findings()[0], "cut_from_standbys");
    let mut world = world.with_primary(|primary| primary.sync_set = Some(set(&["b", "c", "d"], 1)));
    assert!(!world.findings().contains(&"cut_from_standbys".to_string()));
}

#[test]
fn one_connected_standby_keeps_the_leader() {
    let mut world = three().disconnected("b").later(Duration::from_secs(6));
    assert_eq!(begins(&world.decide()), None);
}

#[test]
fn no_epoch_is_opened_if_its_election_cannot_succeed() {
    assert_eq!(begins(&three().gone("a").disconnected("b").gone("c").decide()), None);
    assert!(three().gone("a").disconnected("b").gone("c").findings().contains(&"promise_missing".to_string()));
}

fn b_chosen() -> World {
    three().gone("a").promised("b", 2, at(2, END)).promised("c", 2, at(2, END)).chosen("b", set(&["c"], 1))
}

#[test]
fn a_promotion_is_recorded_when_it_is_seen() {
    let plan = b_chosen().promotes("b").decide();
    let Some(ClusterChange::NotePromotion { epoch, timeline, parent, fork_lsn, .. }) = plan.change else {
        panic!("{plan:?}")
    };
    assert_eq!((epoch, timeline, parent, fork_lsn), (Epoch(2), Timeline(3), Timeline(2), Lsn(END)));
}

#[test]
fn a_primary_of_another_timeline_is_not_the_promotion() {
    let world = b_chosen().promotes("b").with_primary(|primary| primary.timeline = Timeline(4));
    assert!(!matches!({ world }.decide().change, Some(ClusterChange::NotePromotion { .. })));
}

#[test]
fn a_chosen_leader_that_is_gone_is_not_replaced_without_enough_promises() {
    let mut world = b_chosen().gone("b");
    assert_eq!(begins(&world.decide()), None);
    assert!(world.findings().contains(&"promise_missing".to_string()));
}

#[test]
fn a_spent_timeline_calls_for_another_epoch() {
    assert_eq!(begins(&b_chosen().promised("b", 2, at(3, END + 100)).decide()), Some(EpochReason::PromotionFailed));
}

#[test]
fn a_first_leader_may_have_spent_its_timeline_too() {
    let mut world = world().leader("a").chosen("a", set(&[], 0)).promised("a", 2, at(3, END)).recorded(|record| {
        record.history.clear();
        record.system_identifier = None;
    });
    assert_eq!(begins(&world.decide()), Some(EpochReason::PromotionFailed));
}

fn b_promoted(flushed: u64) -> World {
    b_chosen().promotes("b").noted("b").with_primary(|primary| {
        primary.senders.push(SenderSeen {
            name: incarnation("c", 1).to_string(),
            incarnation: Some(incarnation("c", 1)),
            streaming: true,
            flushed: Some(Lsn(flushed)),
            replayed: None,
        });
    })
}

#[test]
fn confirms_when_the_end_of_recovery_is_on_k_disks() {
    assert!(b_promoted(END + 99).decide().change.is_none());
    assert_eq!(b_promoted(END + 100).decide().change, Some(ClusterChange::Confirm { epoch: Epoch(2) }));
}

#[test]
fn two_senders_of_one_name_are_one_acknowledgement() {
    let mut world = b_promoted(END + 100).recorded(|record| record.configs[1].sync_set = set(&["a", "c"], 2));
    world = world.with_primary(|primary| primary.senders.push(primary.senders[0].clone()));
    assert!(world.decide().change.is_none());
}

#[test]
fn a_set_that_can_never_confirm_is_replaced() {
    let diverged = b_promoted(0).promised("c", 2, at(2, END + 50));
    assert_eq!(begins(&{ diverged }.decide()), Some(EpochReason::SyncSetChange));
}

#[test]
fn an_unreachable_set_is_replaced_by_reachable_standbys() {
    // The old leader a is back as a standby. c, the only member of the new sync set, was lost before the confirmation.
    let standby = StandbySeen {
        upstream: None,
        receiver: None,
        replayed: Lsn(END),
        position: Some(at(2, END)),
        expects: None,
        replay: None,
        may_have_had_more: false,
        relays_to: Default::default(),
        slots: Default::default(),
        unfinished: None,
        access: ClientAccess::Open,
    };
    let mut world = three()
        .report("a", |report| report.postgres = PostgresSeen::Standby(standby))
        .promised("b", 2, at(2, END))
        .promised("c", 2, at(2, END))
        .chosen("b", set(&["c"], 1))
        .promotes("b")
        .noted("b")
        .gone("c");
    assert_eq!(begins(&world.decide()), None);
    assert!(world.findings().contains(&"sync_set_away".to_string()));
    assert_eq!(begins(&world.later(Duration::from_secs(6)).decide()), Some(EpochReason::SyncSetChange));
}

#[test]
fn an_unreachable_set_is_awaited_while_no_standby_could_replace_it() {
    let mut world = b_promoted(0).gone("c");
    assert_eq!(begins(&world.decide()), None);
    assert_eq!(begins(&world.later(Duration::from_secs(60)).decide()), None);
}

/// b was promoted. Standby c was told to stream from b, but cannot reach it.
fn b_cut_off() -> World {
    let expected = Upstream::of(member("b"), Epoch(2));
    let disconnected = move |standby: &mut StandbySeen| standby.upstream = Some(expected);
    b_chosen().promotes("b").noted("b").on_standby("c", disconnected)
}

#[test]
fn a_leader_that_its_standbys_cannot_reach_is_replaced_before_it_is_confirmed_too() {
    let seconds = Duration::from_secs;
    // Once old leader `a` has returned, an election can succeed without the isolated leader `b`, so `b` is replaced.
    let back = || b_cut_off().returned("a").promised("a", 2, at(2, END));
    let mut world = back();
    assert_eq!((begins(&world.decide()), world.findings()), (None, vec!["awaiting_confirmation".to_string()]));
    assert_eq!(begins(&world.later(seconds(6)).decide()), Some(EpochReason::CutFromStandbys));
    // While old leader `a` is gone, an election could only choose the isolated leader `b` again, so the controller opens none.
    let mut world = b_cut_off();
    world.decide();
    assert_eq!(begins(&world.later(seconds(6)).decide()), None);
    // Replication between two members is cut in both directions. Both have been tried as leader, so another change would not help.
    let mut pair = two().gone("a").promised("b", 2, at(2, END)).chosen("b", set(&["a"], 1)).promotes("b").noted("b");
    pair = pair.returned("a").promised("a", 2, at(2, END));
    pair = pair.on_standby("a", |standby| standby.upstream = Some(Upstream::of(member("b"), Epoch(2))));
    pair.decide();
    assert_eq!(begins(&pair.later(seconds(6)).decide()), None);
}

#[test]
fn an_unconfirmed_set_degrades_only_if_no_other_member_could_lead() {
    let seconds = Duration::from_secs;
    let available = |world: World| world.recorded(|record| record.spec.durability = Durability::Available);
    let alone = Some(ClusterChange::SetSyncSet { epoch: Epoch(2), set: set(&[], 0) });
    let mut world = available(b_cut_off());
    world.decide();
    let mut world = world.later(seconds(6));
    assert_eq!(world.decide().change, None);
    let mut world = world.later(seconds(3));
    assert_eq!(world.decide().change, alone);
    assert_eq!({ world }.report("b", |report| report.lease = None).decide().change, None);
    // The wait before degrading starts again if the controller loses sight of the leader.
    let mut world = available(b_cut_off());
    world.decide();
    let mut world = world.later(seconds(6)).gone("b");
    world.decide();
    let mut world = world.returned("b").later(seconds(3));
    assert_eq!(world.decide().change, None);
    assert_eq!(world.later(seconds(9)).decide().change, alone);
}

#[test]
fn an_epoch_that_cannot_be_confirmed_is_replaced_by_an_asynchronous_one() {
    let asked = |record: &mut ClusterRecord| {
        record.spec.durability = Durability::Asynchronous;
        record.spec.sync_replicas = None;
    };
    let mut world = b_promoted(0).gone("c").recorded(asked);
    assert_eq!(begins(&world.decide()), Some(EpochReason::SyncSetChange));
}

#[test]
fn broken_and_unreachable_members_of_a_set_are_counted_together() {
    // One standby of the new sync set is unreachable and the other has diverged. Either would be enough, but neither can confirm.
    let diverged = StandbySeen {
        upstream: None,
        receiver: None,
        replayed: Lsn(END),
        position: Some(at(2, END + 50)),
        expects: None,
        replay: None,
        may_have_had_more: false,
        relays_to: Default::default(),
        slots: Default::default(),
        unfinished: None,
        access: ClientAccess::Open,
    };
    let world = three().report("a", |report| report.postgres = PostgresSeen::Standby(diverged));
    let world = world.promised("b", 2, at(2, END)).promised("c", 2, at(2, END)).gone("c");
    let mut world = world.chosen("b", set(&["a", "c"], 1)).promotes("b").noted("b");
    assert_eq!(begins(&world.decide()), None, "the one that is away may be back in a moment");
    assert!(world.findings().contains(&"sync_set_away".to_string()));
    let mut world = world.later(Duration::from_secs(6));
    world.decide_and_apply().expect("the record takes it");
    assert_eq!(world.record.epoch, Epoch(3));
    // The leader's own promise elects it again. The new sync set names the next incarnation of the diverged standby.
    let mut world = world.promised("b", 3, at(3, END + 100)).promised("a", 3, at(2, END + 50)).gone("c");
    world.decide_and_apply().expect("the record takes it");
    assert_eq!(
        world.record.configs.last().unwrap().sync_set.members,
        [incarnation("a", 2), incarnation("c", 1)].into()
    );
}

#[test]
fn a_member_that_has_caught_up_counts_from_then_on() {
    let mut world = three().recorded(|record| record.configs[0].sync_set = set(&["b"], 1));
    let added = ClusterChange::SetSyncSet { epoch: Epoch(1), set: set(&["b", "c"], 1) };
    assert_eq!(world.decide().change, Some(added));
    let far = three().recorded(|record| record.configs[0].sync_set = set(&["b"], 1));
    let mut far = far.with_primary(|primary| primary.flushed = Lsn(END + (2 << 20)));
    assert_eq!(far.findings(), ["catching_up"]);
}

#[test]
fn a_diverged_member_outside_the_set_is_rebuilt() {
    let world = three().recorded(|record| record.configs[0].sync_set = set(&["b"], 1));
    let plan = { world }.promised("c", 1, at(1, FORK + 50)).decide();
    assert!(matches!(plan.change, Some(ClusterChange::Rebuild { incarnation: 2, .. })), "{plan:?}");
}

#[test]
fn a_member_leaves_the_set_before_it_is_rebuilt() {
    // A standby that has lost its data leaves the sync set within the current epoch if another standby streams. Otherwise the controller
    // opens a new epoch.
    let leaves = ClusterChange::SetSyncSet { epoch: Epoch(1), set: set(&["b"], 1) };
    assert_eq!(three().lost_data("c").decide().change, Some(leaves));
    assert_eq!(begins(&two().lost_data("b").decide()), Some(EpochReason::SyncSetChange));
}

#[test]
fn an_unreachable_standby_causes_only_a_finding() {
    let away = three().gone("c").with_primary(|primary| primary.senders.truncate(1));
    assert_eq!({ away }.findings(), ["not_streaming"]);
}

#[test]
fn two_senders_of_one_name_are_a_finding() {
    let doubled = three().with_primary(|primary| primary.senders.push(primary.senders[0].clone()));
    assert_eq!({ doubled }.findings(), ["doubled_sender"]);
}

#[test]
fn a_report_with_an_old_sequence_number_or_session_is_dropped() {
    let mut world = three();
    let node = *world.observed.nodes.keys().next().unwrap();
    let mut report = world.observed.nodes[&node].report.clone();
    let now = world.observed.now;
    assert!(!world.observed.receive_report(report.clone(), now), "the same one again");
    (report.session, report.sequence) = (2, 1);
    assert!(world.observed.receive_report(report.clone(), now), "a restarted daemon");
    (report.session, report.sequence) = (1, 99);
    assert!(!world.observed.receive_report(report.clone(), now), "from before its restart");
    assert!(!world.observed.closed(node, 1, now) && world.observed.closed(node, 2, now));
    assert!(!world.observed.closed(node, 2, now), "only once");
    assert!(matches!(world.observed.nodes[&node].report.members[0].postgres, PostgresSeen::Primary(_)));
}
