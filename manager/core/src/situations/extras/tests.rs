//! Readers and warm standbys in the steady state and in elections.

use crate::observed::testing::{END, World, at, lag, member, node, set, world};
use pgstead_types::record::{ClusterChange, Duty, EpochReason, ExtraStep, NodeService};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// `a` leads the standbys `full`, and `w` is warm.
fn with_warm(full: &[&str]) -> World {
    let all = full.iter().fold(world().leader("a"), |all, name| all.standby(name, lag(0))).standby("w", lag(0));
    let all = all.recorded(|record| {
        (record.spec.members, record.spec.warm) = (full.len() as u8 + 1, 1);
        record.configs[0].sync_set = set(full, 1);
        record.extras.duties.insert(member("w"), Duty::Warm);
    });
    all.with_primary(|primary| primary.sync_set = Some(set(full, 1)))
}

fn assigned(name: &str, duty: Duty) -> ClusterChange {
    ClusterChange::Extra { step: ExtraStep::Assign { member: member(name), duty } }
}

fn lose(world: World, name: &str) -> World {
    let is_other = |id| id != member(name);
    world
        .with_primary(|primary| primary.senders.retain(|one| one.incarnation.is_none_or(|it| is_other(it.member))))
        .gone(name)
}

#[test]
fn a_warm_standby_neither_counts_nor_serves_until_it_becomes_a_reader() {
    let mut world = with_warm(&["b", "c"]);
    assert_eq!((world.decide().change, world.findings()), (None, vec![]));
    assert!(!world.record.readable_standbys().contains(&member("w")));

    world.record.extras.readers = 1;
    assert_eq!(world.decide_and_apply(), Ok(Some(assigned("w", Duty::Reader))));
    assert!(world.record.readable_standbys().contains(&member("w")) && world.record.lacks_extras());
    assert_eq!(world.decide().change, None, "a reader does not join the sync set either");

    world.record.extras.readers = 0;
    assert_eq!(world.decide_and_apply(), Ok(Some(assigned("w", Duty::Warm))));
    assert_eq!(world.decide().change, None);
}

#[test]
fn the_record_keeps_extra_standbys_and_the_sync_set_apart() {
    let mut world = with_warm(&["b", "c"]);
    let epoch = world.record.epoch;
    assert!(world.apply(ClusterChange::SetSyncSet { epoch, set: set(&["b", "c", "w"], 1) }).is_err());
    assert!(world.apply(assigned("a", Duty::Warm)).is_err());
    world.record.spec.members = 2;
    world.apply(ClusterChange::MarkLeaving { member: member("b"), instead_of: None }).unwrap();
    assert!(world.apply(assigned("b", Duty::Warm)).is_err(), "it still counts");
}

#[test]
fn an_election_neither_waits_for_an_extra_standby_nor_chooses_it() {
    let open = || {
        let open = with_warm(&["b", "c"]).gone("a").electing(EpochReason::NodeLost, None);
        let epoch = open.record.epoch.0;
        (open.promised("b", epoch, at(2, 6000)).promised("c", epoch, at(2, 5000)), epoch)
    };
    for mut world in [open().0, open().0.promised("w", open().1, at(2, 7000))] {
        let Some(ClusterChange::Choose { leader, sync_set, .. }) = world.decide().change else { panic!("no choice") };
        assert_eq!((leader.member, sync_set), (member("b"), set(&["c"], 1)));
    }
}

#[test]
fn an_extra_standby_that_is_ahead_is_elected_instead_of_an_unfit_member() {
    let open = with_warm(&["b"]).gone("a").electing(EpochReason::NodeLost, None);
    let open = open.promised("b", 2, at(2, 6000)).promised("w", 2, at(2, 7000));
    let answers = open.observed.nodes.values().filter_map(|seen| seen.report.members[0].answer);
    let (promises, unfit) = (answers.map(|answer| (answer.incarnation, answer)).collect(), [member("b")].into());
    let chosen =
        crate::assessments::candidate_ranking::rank(&open.record, &promises, None, &unfit, &Default::default());
    assert_eq!(chosen.ok().map(|answer| answer.incarnation.member), Some(member("w")));
}

#[test]
fn an_extra_standby_fills_in_only_when_commits_would_wait() {
    let fills_in = |mut world: World| world.decide().change == Some(assigned("w", Duty::Full));
    assert!(!fills_in(lose(with_warm(&["b"]), "b")), "it may return");
    assert!(fills_in(lose(with_warm(&["b"]), "b").later(MINUTE)));
    assert!(!fills_in(lose(with_warm(&["b", "c"]), "b").later(MINUTE)));
    assert!(!fills_in(
        lose(with_warm(&["b"]), "b").later(MINUTE).recorded(|record| record.spec.replace_after.0 = None)
    ));
}

/// `w` has filled in for `b`, whose node is away. `b` has left the sync set.
fn filled_in(service: NodeService, away: Duration) -> World {
    let mut world = lose(with_warm(&["b"]), "b").later(away);
    world.apply(assigned("w", Duty::Full)).unwrap();
    world.apply(ClusterChange::MarkLeaving { member: member("b"), instead_of: None }).unwrap();
    world.record.configs[0].sync_set = set(&["w"], 1);
    world.observed.out_of_service.insert(node("b"), service);
    let mut world = world.with_primary(|primary| primary.sync_set = Some(set(&["w"], 1)));
    world.decide();
    world.later(MINUTE)
}

#[test]
fn an_absent_member_stays_warm_until_replace_after_and_while_its_node_is_cordoned() {
    let (stays, leaves) = (assigned("b", Duty::Warm), ClusterChange::RemoveMember { member: member("b"), lost: true });
    for (service, away, change) in [
        (NodeService::Open, MINUTE, &stays),
        (NodeService::Open, 20 * MINUTE, &leaves),
        (NodeService::Cordoned, 20 * MINUTE, &stays),
        (NodeService::Draining, MINUTE, &leaves),
    ] {
        let mut world = filled_in(service, away);
        assert_eq!(world.decide_and_apply().unwrap().as_ref(), Some(change), "{service:?} for {away:?}");
    }
}

#[test]
fn the_drain_of_a_lost_node_needs_no_successor_for_a_warm_standby() {
    let mut world = lose(with_warm(&["b"]), "w").later(MINUTE);
    assert_eq!(world.decide().change, None);
    world.observed.out_of_service.insert(node("w"), NodeService::Draining);
    assert_eq!(world.decide().change, Some(ClusterChange::MarkLeaving { member: member("w"), instead_of: None }));
}

#[test]
fn an_extra_standby_that_has_diverged_is_rebuilt_to_fill_in_long_before_the_leader_is_replaced() {
    let promoted = with_warm(&["b"]).gone("a").chosen("b", set(&["a"], 1)).promotes("b").noted("b");
    let mut world = promoted.promised("w", 2, at(2, END + 50));
    assert_eq!(world.decide().change, None, "the old leader may return");
    let mut world = world.later(MINUTE);
    assert_eq!(world.decide_and_apply(), Ok(Some(assigned("w", Duty::Full))));
    world.decide();
    let patience = world.policy.cut_patience;
    let mut world = world.later(patience);
    let change = world.decide_and_apply().unwrap();
    assert!(matches!(change, Some(ClusterChange::BeginEpoch { reason: EpochReason::SyncSetChange, .. })), "{change:?}");
    let change = world.promised("w", 3, at(2, END + 50)).promised("b", 3, at(3, END + 100)).decide().change;
    let Some(ClusterChange::Choose { leader, rebuild, .. }) = change else { panic!("no choice: {change:?}") };
    assert_eq!((leader.member, rebuild), (member("b"), vec![member("w")]));
}

#[test]
fn an_early_copy_stays_until_the_silent_member_reports() {
    let early = || {
        with_warm(&["b", "c"]).recorded(|record| {
            record.spec.warm = 0;
            record.extras.early_copies.insert(member("w"), member("b"));
        })
    };
    assert_eq!(lose(early(), "b").decide().change, None);
    let mut switched_off = lose(early(), "b").recorded(|record| record.spec.early_copies = false);
    assert_eq!(
        switched_off.decide().change,
        Some(ClusterChange::MarkLeaving { member: member("w"), instead_of: None })
    );
    let mut back = early();
    back.memory.healthy.clear();
    assert_eq!(back.decide_and_apply(), Ok(Some(ClusterChange::MarkLeaving { member: member("w"), instead_of: None })));
    assert_eq!(back.decide().change, None, "the full members have not been healthy for long");
    assert_eq!(
        back.later(MINUTE).decide().change,
        Some(ClusterChange::RemoveMember { member: member("w"), lost: false })
    );
}

#[test]
fn a_restart_does_not_wait_for_an_early_copy() {
    let mut world = with_warm(&["b", "c"]).recorded(|record| {
        record.spec.warm = 0;
        record.extras.early_copies.insert(member("w"), member("b"));
    });
    world.apply(ClusterChange::RequestRestart { operation: crate::observed::testing::OPERATION }).unwrap();
    assert_eq!(world.record.restart.unwrap().remaining, ["a", "b", "c"].map(member).into());
}
