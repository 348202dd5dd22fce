//! Tests of elections: which promises are enough, which member is chosen, and which members are rebuilt.

use super::*;

/// The plan's new leader, its sync set, and the number of members to rebuild.
fn choice(plan: &Plan) -> (Incarnation, BTreeSet<Incarnation>, usize) {
    match &plan.change {
        Some(ClusterChange::Choose { leader, sync_set, rebuild, .. }) => {
            (*leader, sync_set.members.clone(), rebuild.len())
        }
        other => panic!("expected a choice, found {other:?}"),
    }
}

#[test]
fn holds_when_one_promise_is_missing() {
    let mut world = three().electing(EpochReason::NodeLost, None).gone("a").gone("c").promised("b", 2, at(2, END));
    assert_eq!(world.findings(), ["promise_missing"]);
}

#[test]
fn promotes_the_member_with_most_wal() {
    let mut world = three().electing(EpochReason::NodeLost, None).gone("a").promised("b", 2, at(2, END - 10)).promised(
        "c",
        2,
        at(2, END),
    );
    let (leader, set, rebuilt) = choice(&world.decide());
    assert_eq!((leader, set, rebuilt), (incarnation("c", 1), [incarnation("b", 1)].into(), 0));
}

#[test]
fn a_newer_timeline_outranks_a_higher_lsn() {
    let mut world = three()
        .electing(EpochReason::NodeLost, None)
        .gone("a")
        .promised("b", 2, at(1, END + 500))
        .promised("c", 2, at(2, END));
    assert_eq!(choice(&world.decide()).0, incarnation("c", 1));
}

#[test]
fn an_answer_of_another_epoch_or_incarnation_is_no_promise() {
    let older = three().electing(EpochReason::NodeLost, None).gone("a").promised("b", 1, at(2, END));
    assert!(older.promised("c", 2, at(2, END)).decide().change.is_none());
    let mut world = three().electing(EpochReason::NodeLost, None).gone("a").promised("b", 2, at(2, END));
    world = world.promised("c", 2, at(2, END)).recorded(|record| {
        record.members.get_mut(&member("c")).unwrap().incarnation = 2;
    });
    assert!(world.decide().change.is_none());
}

#[test]
fn the_old_leader_alone_is_enough_and_waits_for_the_others_in_its_set() {
    let mut world =
        three().electing(EpochReason::PostgresEnded, None).gone("b").gone("c").promised("a", 2, at(2, END + 50));
    let (leader, set, rebuilt) = choice(&world.decide());
    assert_eq!((leader, set, rebuilt), (incarnation("a", 1), [incarnation("b", 1), incarnation("c", 1)].into(), 0));
}

#[test]
fn the_old_leader_is_passed_over_where_the_others_are_enough() {
    let mut world = three()
        .electing(EpochReason::PostgresEnded, None)
        .promised("a", 2, at(2, END + 50))
        .promised("b", 2, at(2, END))
        .promised("c", 2, at(2, END));
    let (leader, set, _) = choice(&world.decide());
    assert_ne!(leader, incarnation("a", 1));
    assert!(!set.contains(&incarnation("a", 1)), "its log may reach beyond the chosen one's");
}

#[test]
fn in_a_cluster_of_two_the_unreachable_member_keeps_its_incarnation() {
    let mut world = two().electing(EpochReason::NodeLost, None).gone("a").promised("b", 2, at(2, END));
    assert_eq!(choice(&world.decide()), (incarnation("b", 1), [incarnation("a", 1)].into(), 0));
}

#[test]
fn a_diverged_candidate_is_rebuilt_if_the_new_set_needs_it() {
    let mut world = two().electing(EpochReason::PostgresEnded, Some("b")).promised("a", 2, at(1, FORK + 50)).promised(
        "b",
        2,
        at(2, END),
    );
    assert_eq!(choice(&world.decide()), (incarnation("b", 1), [incarnation("a", 2)].into(), 1));
}

#[test]
fn a_member_whose_data_is_gone_is_rebuilt_if_the_new_set_needs_it() {
    let mut world = two().electing(EpochReason::SyncSetChange, Some("a")).lost_data("b").promised("a", 2, at(2, END));
    assert_eq!(choice(&world.decide()), (incarnation("a", 1), [incarnation("b", 2)].into(), 1));
}

#[test]
fn the_preferred_member_is_chosen_only_if_it_has_as_much_wal() {
    let electing = |c| {
        three()
            .electing(EpochReason::Switchover, Some("c"))
            .promised("a", 2, at(2, END))
            .promised("b", 2, at(2, END))
            .promised("c", 2, c)
            .decide()
    };
    assert_eq!(choice(&electing(at(2, END))).0, incarnation("c", 1));
    assert_eq!(choice(&electing(at(2, END - 1))).0, incarnation("b", 1));
}

#[test]
fn a_standby_that_is_about_to_answer_is_waited_for_and_not_for_long() {
    let mut world = world()
        .leader("a")
        .standby("b", lag(0))
        .standby("c", lag(0))
        .electing(EpochReason::Switchover, None)
        .promised("a", 2, at(2, END));
    let plan = world.decide();
    assert!(plan.change.is_none() && plan.wake_at.is_some());
    assert!(world.later(Duration::from_millis(200)).decide().change.is_some());
}

/// A switchover from `a` to `c`, in which only the old leader has promised.
fn only_the_old_leader_has_promised() -> World {
    three().switchover("a", "c", true).electing(EpochReason::Switchover, Some("c")).promised("a", 2, at(2, END))
}

#[test]
fn a_switchover_waits_for_a_slow_or_silent_target_before_its_old_leader_leads_again() {
    let mut slow = only_the_old_leader_has_promised().gone("b");
    slow.decide();
    let mut slow = slow.later(Duration::from_secs(9));
    assert_eq!(slow.decide().change, None);
    assert_eq!(choice(&slow.promised("c", 2, at(2, END)).decide()).0, incarnation("c", 1));
    let plan = only_the_old_leader_has_promised().gone("b").silent("c", Duration::from_secs(2)).decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(pgstead_types::Tick::from_millis(108_000))));
}

#[test]
fn a_switchover_whose_target_is_behind_waits_for_the_standby_that_can_outvote_the_old_leader() {
    let mut world = only_the_old_leader_has_promised().promised("c", 2, at(2, END - 10));
    world.decide();
    let mut world = world.later(Duration::from_secs(1));
    assert_eq!(world.decide().change, None);
    assert_eq!(choice(&world.promised("b", 2, at(2, END - 10)).decide()).0, incarnation("c", 1));
}

#[test]
fn a_switchover_that_misses_its_target_says_why() {
    let fails_with = |mut world: World, why: &str| {
        assert_eq!(choice(&world.decide()).0, incarnation("a", 1));
        world.record.leadership = Leadership::Confirmed { leader: member("a") };
        let failure = Some(format!("a leads instead of c, {why}"));
        assert_eq!(world.decide().change, Some(ClusterChange::EndSwitchover { failure }));
    };
    let electing = || only_the_old_leader_has_promised().gone("b");
    fails_with(electing().silent("c", Duration::from_secs(10)), "whose node did not answer during the election");
    fails_with(electing().promised("c", 2, at(2, END - 10)), "which had not received all the WAL in time");
    let mut slow = electing();
    slow.decide();
    let why = "which did not promise in time; the log of its node says what it was doing";
    fails_with(slow.later(Duration::from_secs(10)), why);
}

#[test]
fn a_diverged_member_is_copied_once_an_epoch_has_waited_for_its_only_standbys_replay() {
    const FAR: u64 = END + (64 << 20);
    let with_backlog = |world: World, epoch, bytes: u64| {
        let world = world.promised("a", epoch, at(2, FAR + 50)).promised("c", epoch, at(2, FAR));
        world.on_standby("c", |standby| standby.replayed = pgstead_types::Lsn(FAR - bytes))
    };
    let promoted = |bytes| {
        let world = with_backlog(three(), 2, bytes).chosen("b", set(&["c"], 1)).promotes("b").noted("b");
        world.recorded(|record| {
            let promotion = record.history.last_mut().unwrap();
            (promotion.fork_lsn.0, promotion.end_of_recovery.0) = (FAR, FAR + 100);
        })
    };
    let begins_another = |bytes| {
        let mut world = promoted(bytes);
        assert_eq!(begins(&world.decide()), None);
        begins(&world.later(Duration::from_secs(6)).decide())
    };
    assert_eq!([begins_another(32 << 20), begins_another(0)], [Some(EpochReason::SyncSetChange), None]);

    let elected = |reason, bytes| {
        let world = with_backlog(promoted(bytes), 3, bytes).promised("b", 3, at(3, FAR + 100));
        choice(&world.electing(reason, Some("b")).recorded(|record| record.epoch = pgstead_types::Epoch(3)).decide())
    };
    let (b, c) = (incarnation("b", 1), incarnation("c", 1));
    assert_eq!(elected(EpochReason::SyncSetChange, 32 << 20), (b, [incarnation("a", 2), c].into(), 1));
    assert_eq!(elected(EpochReason::SyncSetChange, 0), (b, [c].into(), 0));
    assert_eq!(elected(EpochReason::PostgresEnded, 32 << 20), (b, [c].into(), 0));
}
