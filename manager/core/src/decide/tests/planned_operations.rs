//! Tests of planned operations: switchovers, restarts, changes of settings, and the deletion of a cluster.

use super::*;
use pgstead_types::record::Unproven;
use pgstead_types::settings::{Settings, SettingsSeen};

#[test]
fn a_switchover_waits_for_the_checkpoint_and_then_drains() {
    let mut world = three().switchover("a", "c", false);
    assert_eq!(world.findings(), ["switchover_waits"]);
    let mut world = world.report("a", |report| report.checkpointed = Some(OPERATION));
    assert_eq!(world.decide().change, Some(ClusterChange::DrainLeader));
}

#[test]
fn a_switchover_elects_when_the_target_has_the_shutdown_checkpoint() {
    let clean = |lsn| Some(CleanStop { timeline: Timeline(2), checkpoint: Lsn(lsn) });
    let mut early = three().switchover("a", "c", true).down("a", clean(END));
    assert_eq!(early.findings(), ["switchover_drains"]);
    let mut ready = three().switchover("a", "c", true).down("a", clean(END - 10));
    assert_eq!(begins(&ready.decide()), Some(EpochReason::Switchover));
}

#[test]
fn a_switchover_is_over_when_its_epoch_is_and_clients_are_let_in() {
    let confirmed = |leader: &str, access: ClientAccess| {
        let world = b_promoted(END + 100).switchover("a", leader, true);
        let world = world.recorded(|record| {
            record.leadership = Leadership::Confirmed { leader: member("b") };
            record.configs.remove(0);
        });
        world.with_primary(|primary| primary.access = access)
    };
    let ended = |mut world: World| match world.decide().change {
        Some(ClusterChange::EndSwitchover { failure }) => Some(failure),
        None => None,
        other => panic!("{other:?}"),
    };
    assert_eq!(ended(confirmed("b", ClientAccess::Open)), Some(None));
    assert!(matches!(ended(confirmed("c", ClientAccess::Holding)), Some(Some(_))), "it went elsewhere: that is known");
    // The switchover stays open while the new leader holds clients, because the operator may connect as soon as it has ended.
    let mut opens = confirmed("b", ClientAccess::Holding);
    assert!(opens.findings().contains(&"switchover_opens".to_string()));
    assert_eq!(ended(opens.later(Policy::default().open_patience)), Some(None), "it leads, whatever keeps clients out");
}

#[test]
fn a_new_leader_that_is_lost_before_it_lets_clients_in_is_replaced_in_spite_of_its_switchover() {
    let world = b_promoted(END + 100).switchover("a", "b", true).recorded(|record| {
        record.leadership = Leadership::Confirmed { leader: member("b") };
        record.configs.remove(0);
    });
    let mut world = world.down("b", None);
    assert_eq!(begins(&world.decide()), Some(EpochReason::PostgresEnded));
}

#[test]
fn a_standby_that_is_about_to_answer_is_preferred_to_the_failed_leader() {
    let enough = || three().electing(EpochReason::PostgresEnded, None).promised("a", 2, at(2, END));
    let patience = Policy::default().promise_patience;
    let mut waits = enough();
    assert_eq!(waits.findings(), ["promises_arriving"]);
    let mut waits = waits.later(patience);
    assert_eq!(waits.decide().change, None, "b and c are here and have only to answer");
    let mut alone = waits.later(Policy::default().preferred_patience);
    assert!(
        matches!(alone.decide().change, Some(ClusterChange::Choose { leader, .. }) if leader.member == member("a"))
    );
}

#[test]
fn an_unconfirmed_leader_that_restarts_slowly_is_not_replaced_by_the_member_that_is_to_leave_its_set() {
    let electing = || {
        let world = world().leader("a").standby("b", lag(0)).chosen("b", set(&["a"], 1)).down("b", None);
        let world = world.electing(EpochReason::SyncSetChange, Some("b")).recorded(|record| record.epoch = Epoch(3));
        let mut world = world.promised("a", 3, at(2, END + 50));
        assert_eq!(world.findings(), ["promises_arriving"]);
        world.later(Duration::from_secs(40))
    };
    let chosen = |mut world: World| match world.decide().change {
        Some(ClusterChange::Choose { leader, .. }) => Some(leader.member),
        _ => None,
    };
    assert_eq!(chosen(electing()), None);
    assert_eq!(chosen(electing().promised("b", 3, at(3, END + 100))), Some(member("b")));
    assert_eq!(chosen(electing().later(Duration::from_secs(90))), Some(member("a")), "the wait has an end");
}

#[test]
fn a_switchover_that_left_its_leader_where_it_was_has_failed() {
    let world = three().switchover("a", "c", true).recorded(|record| {
        record.epoch = Epoch(2);
        record.configs[0].epoch = Epoch(2);
    });
    let plan = { world }.with_primary(|primary| primary.epoch = Some(Epoch(2))).decide();
    assert!(matches!(plan.change, Some(ClusterChange::EndSwitchover { failure: Some(_) })), "{plan:?}");
}

#[test]
fn a_restart_takes_standbys_one_at_a_time_and_the_leader_last() {
    let next = ClusterChange::RestartMember { member: Some(member("b")) };
    assert_eq!(three().restart(&["a", "b", "c"], None).decide().change, Some(next));
    let waits = three().restart(&["a", "b", "c"], Some("b")).recorded(|record| {
        record.members.get_mut(&member("b")).unwrap().restarts = 1;
    });
    assert_eq!({ waits }.findings(), ["restart_waits"]);
    let plan = three().restart(&["a"], None).decide();
    assert!(matches!(plan.change, Some(ClusterChange::RestartLeader { .. })), "{plan:?}");
    let ends = ClusterChange::EndRestart { failure: None };
    assert_eq!(three().restart(&[], None).decide().change, Some(ends));
}

#[test]
fn the_leader_does_not_stop_for_a_target_that_only_its_own_promise_could_elect() {
    // The sync set is still changing from empty to {b}, so only the leader's own promise could elect `b`.
    let changing = |world: World| {
        world.with_primary(|primary| primary.sync_set = Some(SyncSet::default())).recorded(|record| {
            let target = SetChange { set: set(&["b"], 1), revision: record.revision };
            record.configs[0].sync_set = SyncSet::default();
            record.configs[0].target = Some(target);
        })
    };
    let mut restarts = changing(two().restart(&["a"], None));
    assert!(restarts.findings().contains(&"restart_waits".to_string()));
    assert!(!matches!(restarts.decide().change, Some(ClusterChange::RestartLeader { .. })));
    let switched = changing(two().switchover("a", "b", false));
    let mut switched = switched.report("a", |report| report.checkpointed = Some(OPERATION));
    assert!(switched.findings().contains(&"switchover_waits".to_string()));
}

#[test]
fn a_single_member_restarts_by_an_epoch_of_its_own() {
    let mut world = world().leader("a").restart(&["a"], None);
    assert_eq!(begins(&world.decide()), Some(EpochReason::Restart));
    let mut world = world.recorded(|record| {
        record.restart.as_mut().unwrap().leader_restarted_in = Some(Epoch(1));
    });
    assert_eq!(world.decide().change, Some(ClusterChange::EndRestart { failure: None }));
}

/// A restart after `max_connections` has changed. `higher` says whether the leader reports a higher value than the spec's.
fn restarts_for_connections(higher: Option<bool>, remaining: &[&str]) -> World {
    let world = three().restart(remaining, None).recorded(|record| {
        record.unproven = Some(Unproven {
            before: Settings::new(),
            memory: None,
            tuning: None,
            revision: record.revision,
            environment: None,
        });
    });
    let revision = world.record.revision;
    let of = |is_so: bool| is_so.then(|| "max_connections".to_string()).into_iter().collect();
    let said = higher.map(|higher| SettingsSeen {
        loaded: true,
        waiting: of(true),
        higher: of(higher),
        ..SettingsSeen::default()
    });
    world.report("a", |report| (report.settings, report.revision) = (said, revision))
}

#[test]
fn settings_that_standbys_must_match_are_lowered_on_the_leader_first() {
    let mut lowered = restarts_for_connections(Some(true), &["a", "b", "c"]);
    let first = lowered.decide_and_apply().unwrap();
    assert_eq!(first, Some(ClusterChange::RestartLeader { to: member("a") }));
    // The leader stops as in a switchover: after a checkpoint, and with all WAL sent.
    assert!(lowered.findings().contains(&"switchover_waits".to_string()));
    let mut checkpointed = lowered.report("a", |report| report.checkpointed = Some(OPERATION));
    assert_eq!(checkpointed.decide_and_apply().unwrap(), Some(ClusterChange::DrainLeader));
    assert!(checkpointed.findings().contains(&"switchover_drains".to_string()));
    let stopped = Some(CleanStop { timeline: Timeline(2), checkpoint: Lsn(END) });
    let Some(ClusterChange::BeginEpoch { reason, preferred, .. }) = checkpointed.down("a", stopped).decide().change
    else {
        panic!("no epoch begins");
    };
    assert_eq!((reason, preferred), (EpochReason::Restart, Some(member("a"))));
    let next = restarts_for_connections(Some(true), &["b", "c"]).decide().change;
    assert_eq!(next, Some(ClusterChange::RestartMember { member: Some(member("b")) }));
    assert_eq!(restarts_for_connections(Some(false), &["a", "b", "c"]).decide().change, next);
    assert_eq!(restarts_for_connections(None, &["a", "b", "c"]).findings(), ["restart_waits"]);
}

#[test]
fn a_leader_does_not_restart_first_while_a_standby_does_not_stream() {
    let mut waits = restarts_for_connections(Some(true), &["a", "b", "c"])
        .with_primary(|primary| primary.senders.retain(|sender| sender.incarnation != Some(incarnation("c", 1))));
    let change = waits.decide().change;
    assert!(
        !matches!(change, Some(ClusterChange::RestartLeader { .. } | ClusterChange::BeginEpoch { .. })),
        "{change:?}"
    );
}

#[test]
fn a_leader_that_went_first_leaves_the_standbys_to_be_restarted() {
    let ends = |failure: Option<&str>| {
        let world = restarts_for_connections(Some(true), &["a", "b", "c"]).switchover("a", "a", true);
        let mut world = world.recorded(|record| record.switchover.as_mut().unwrap().for_restart = true);
        let failure = failure.map(str::to_string);
        world.apply(ClusterChange::EndSwitchover { failure }).unwrap();
        world.record.restart.map(|restart| restart.remaining)
    };
    assert_eq!(ends(None), Some([member("b"), member("c")].into()));
    assert_eq!(ends(Some("it stayed down")), None);
}

#[test]
fn a_leader_that_went_first_and_refuses_the_settings_ends_the_whole_restart() {
    let world = restarts_for_connections(Some(true), &["a", "b", "c"]).switchover("a", "a", true);
    let mut world = world.recorded(|record| record.switchover.as_mut().unwrap().for_restart = true);
    world.apply(ClusterChange::RevertSettings { member: member("a"), why: "no memory".into() }).unwrap();
    assert_eq!((world.record.restart, world.record.switchover), (None, None));
}

#[test]
fn a_creation_ends_when_every_standby_streams() {
    let created = three().recorded(|record| record.creating = Some(OPERATION)).decide();
    assert_eq!(created.ended, Some((OPERATION, None)));
}

#[test]
fn a_deleted_clusters_members_leave_as_their_volumes_go() {
    let deleting = || three().recorded(|record| record.lifecycle = Lifecycle::Deleting { operation: OPERATION });
    assert!(deleting().decide().change.is_none());
    let mut gone = deleting().down("b", None).report("b", |report| report.volume_present = false);
    assert_eq!(gone.decide().change, Some(ClusterChange::NoteRemoved { member: member("b") }));
    assert!(deleting().gone("b").findings().contains(&"removal_waits".to_string()));
}

#[test]
fn a_cluster_is_gone_only_once_its_nodes_know_of_the_deletion() {
    // A report from before the deletion shows no volume, but the node may still be about to create it.
    let deleting = |seen: u64| {
        let world = three().recorded(|record| record.lifecycle = Lifecycle::Deleting { operation: OPERATION });
        world.down("b", None).report("b", move |report| {
            report.volume_present = false;
            report.revision = seen;
        })
    };
    let revision = three().record.revision;
    assert_eq!(deleting(revision - 1).decide().change, None);
    let mut known = deleting(revision);
    assert_eq!(known.decide_and_apply().unwrap(), Some(ClusterChange::NoteRemoved { member: member("b") }));
    // Recording that one member of a deleted cluster is removed raises the revision. The next member's removal is recorded even if its
    // report predates that revision.
    let mut next = known.down("c", None).report("c", |report| report.volume_present = false);
    assert_eq!(next.decide().change, Some(ClusterChange::NoteRemoved { member: member("c") }));
}

#[test]
fn a_change_of_settings_waits_for_a_node_that_is_only_late() {
    let changed = || {
        let world = three().recorded(|record| {
            record.updating = Some(OPERATION);
            record.unproven =
                Some(Unproven { before: Settings::new(), memory: None, tuning: None, revision: 0, environment: None });
        });
        let loaded =
            SettingsSeen { loaded: true, waiting: ["shared_buffers".to_string()].into(), ..SettingsSeen::default() };
        ["a", "b"]
            .into_iter()
            .fold(world, |world, name| world.report(name, |report| report.settings = Some(loaded.clone())))
    };
    let (policy, ended) = (changed().policy, Some((OPERATION, None)));
    assert_eq!(changed().silent("c", policy.suspicion).decide().ended, None);
    assert_eq!(changed().silent("c", policy.report_patience).decide().ended, ended);
    assert_eq!(changed().gone("c").decide().ended, ended);

    let mut unreported = changed();
    unreported.observed.nodes.remove(&unreported.record.members[&member("c")].node);
    unreported.observed.elected = unreported.observed.now;
    assert_eq!(unreported.decide().ended, None);
    assert_eq!(unreported.later(policy.report_patience).decide().ended, ended);
}
