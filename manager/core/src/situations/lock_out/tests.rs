//! The controller's decisions after the record has locked a node out, and the forecast before that.

use super::*;
use crate::assessments::evacuation::{Evacuation, may_leave};
use crate::observed::testing::{END, World, at, incarnation, lag, member, node, set, world};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterChange, Command, EpochReason, NodeRecord, Record};
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::trust::change::TrustChange;
use std::time::Duration;

fn three() -> World {
    world().leader("a").standby("b", lag(0)).standby("c", lag(0))
}

/// Applies the real entry, and lets the controller see it.
fn lock_out(mut world: World, name: &str) -> World {
    let host = |id| NodeRecord {
        id,
        name: id.to_string(),
        host: "h".into(),
        port: 1,
        region: "r".into(),
        zone: "z".into(),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: vec![15],
        pools: vec![],
        joined_at: WallTime(0),
        service: Default::default(),
    };
    let nodes = world.record.members.values().map(|held| (held.node, host(held.node))).collect();
    let mut record = Record { nodes, clusters: [(world.record.id, world.record.clone())].into(), ..Record::default() };
    let change = TrustChange::LockOut { node: node(name), denied: BTreeSet::new() };
    record.apply(&Command::Trust { at: WallTime(0), change }).unwrap();
    world.observed.forget_locked_out(&record);
    world.record = record.clusters[&world.record.id].clone();
    world
}

fn forecast(world: &World, name: &str) -> Option<Outlook> {
    forecast_lock_out(&world.record, &world.observed, &world.policy, node(name), &BTreeSet::new())
}

#[test]
fn the_promise_of_a_locked_out_member_counts_as_never_given() {
    // Only b has acknowledged the last commit, and both standbys have promised.
    let open = || {
        let open = world().leader("a").standby("b", lag(0)).standby("c", lag(300)).gone("a");
        open.electing(EpochReason::NodeLost, None).promised("b", 2, at(2, END)).promised("c", 2, at(2, END - 300))
    };
    let choice = open().decide().change.expect("two promises elect");
    let report = open().observed.nodes[&node("b")].report.clone();
    let mut locked = lock_out(open(), "b").later(Duration::from_secs(600));
    assert!(!locked.observed.receive_report(report, locked.observed.now));
    assert_eq!(locked.record.configs[0].sync_set, set(&["b", "c"], 1), "the set keeps its size");
    assert_eq!((locked.decide().change, locked.findings()), (None, vec!["promise_missing".to_string()]));
    assert!(matches!(choice, ClusterChange::Choose { leader, .. } if leader == incarnation("b", 1)));
}

#[test]
fn a_locked_out_leader_is_replaced_although_its_standbys_hear_it() {
    let locked = lock_out(three(), "a");
    let change = locked.promised("b", 2, at(2, END)).promised("c", 2, at(2, END - 1)).decide().change;
    assert!(
        matches!(change, Some(ClusterChange::Choose { leader, .. }) if leader == incarnation("b", 1)),
        "{change:?}"
    );
}

#[test]
fn the_lease_of_a_locked_out_leader_is_waited_out_whatever_it_has_reported() {
    let stopped = three().asynchronous().granted("a", Duration::from_secs(1)).promised("a", 2, at(2, END));
    let mut locked = lock_out(stopped, "a").promised("b", 2, at(2, END)).promised("c", 2, at(2, END));
    assert_eq!((locked.decide().change, locked.findings()), (None, vec!["lease_runs".to_string()]));
    let change = locked.later(Duration::from_secs(15)).decide().change;
    assert!(matches!(change, Some(ClusterChange::Choose { possible_loss: Some(_), .. })), "{change:?}");
}

#[test]
fn a_locked_out_standby_leaves_the_set_at_once_but_postgres_first() {
    let mut locked = lock_out(three(), "b");
    let change = locked.decide_and_apply().unwrap();
    assert_eq!(change, Some(ClusterChange::SetSyncSet { epoch: locked.record.epoch, set: set(&["c"], 1) }));
    assert_eq!(
        locked.record.configs[0].sync_set,
        set(&["b", "c"], 1),
        "elections need both until the change is settled"
    );
    // Its own acknowledgements do not let another standby go.
    let mut alone = lock_out(three().with_primary(|primary| primary.senders.truncate(1)), "b");
    assert_eq!(alone.decide().change, None);
}

#[test]
fn a_locked_out_standby_is_replaced_at_once_even_if_lost_members_never_are() {
    let locked = lock_out(three().recorded(|record| record.spec.replace_after = ReplaceAfter(None)), "b");
    let why = Evacuation::Lost { silent: Duration::MAX };
    assert!(may_leave(&locked.record, &locked.record.members[&member("b")], why, &locked.observed, &locked.policy));
}

#[test]
fn a_diverged_standby_is_rebuilt_to_confirm_an_epoch_whose_only_standby_is_locked_out() {
    let promoted = three().chosen("b", set(&["c"], 1)).promotes("b").noted("b").promised("a", 2, at(2, END + 50));
    let mut locked = lock_out(promoted, "c");
    locked.decide();
    let patience = locked.policy.cut_patience;
    let mut locked = locked.later(patience);
    let change = locked.decide_and_apply().unwrap();
    assert!(matches!(change, Some(ClusterChange::BeginEpoch { reason: EpochReason::SyncSetChange, .. })), "{change:?}");
    let change = locked.promised("a", 3, at(2, END + 50)).promised("b", 3, at(3, END + 100)).decide().change;
    let Some(ClusterChange::Choose { leader, rebuild, .. }) = change else { panic!("no choice: {change:?}") };
    assert_eq!((leader, rebuild), (incarnation("b", 1), vec![member("a")]));
}

#[test]
fn a_diverged_standby_is_rebuilt_likewise_once_the_only_standby_is_lost_for_replace_after() {
    let promoted = three().chosen("b", set(&["c"], 1)).promotes("b").noted("b").promised("a", 2, at(2, END + 50));
    let mut lost = promoted.with_primary(|primary| primary.senders.clear()).gone("c");
    lost.decide();
    let after = lost.record.spec.replace_after.0.unwrap();
    let mut lost = lost.later(after / 2);
    assert_eq!(lost.decide().change, None, "the standby may still return");
    let change = lost.later(after).decide().change;
    assert!(matches!(change, Some(ClusterChange::BeginEpoch { reason: EpochReason::SyncSetChange, .. })), "{change:?}");
}

#[test]
fn the_forecast_says_whether_the_other_members_can_serve() {
    let pair = || world().leader("a").standby("b", lag(0));
    let available = pair().recorded(|record| record.spec.durability = Durability::Available);
    assert_eq!(forecast(&three(), "x"), None);
    assert_eq!(forecast(&three(), "b"), Some(Outlook::Continues));
    assert_eq!(forecast(&three(), "a"), Some(Outlook::FailsOver));
    assert_eq!(forecast(&three().gone("b"), "a"), Some(Outlook::Stops { force: Some(member("c")) }));
    assert_eq!(forecast(&three().gone("a"), "b"), Some(Outlook::Stops { force: Some(member("c")) }));
    assert_eq!(forecast(&pair(), "a"), Some(Outlook::Stops { force: Some(member("b")) }), "b could not confirm");
    assert_eq!(forecast(&pair().gone("b"), "a"), Some(Outlook::Stops { force: None }));
    assert_eq!(forecast(&pair(), "b"), Some(Outlook::WaitsForStandby));
    assert_eq!(forecast(&available, "a"), Some(Outlook::Degrades));
    assert_eq!(forecast(&world().leader("a"), "a"), Some(Outlook::OnlyMember));
}

#[test]
fn without_reports_the_forecast_goes_by_the_nodes_that_answer() {
    let World { record, policy, .. } = three();
    let with = |names: &[&str]| {
        let answering = names.iter().map(|name| node(name)).collect();
        forecast_lock_out(&record, &Observed::default(), &policy, node("a"), &answering)
    };
    assert_eq!(with(&["b", "c"]), Some(Outlook::FailsOver));
    assert_eq!(with(&["c"]), Some(Outlook::Stops { force: Some(member("c")) }));
}

#[test]
fn a_new_password_waits_for_every_member_that_could_pass_it_on() {
    let behind = |world: World| {
        let all = members_behind_lock_out(&world.record, &world.observed, &world.policy, 5);
        all.iter().map(|held| held.name.clone()).collect::<Vec<_>>()
    };
    let told = || lock_out(three(), "b").report("a", |report| report.trust_serial = 5);
    assert_eq!(behind(lock_out(three(), "b")), ["a", "c"]);
    assert_eq!(behind(told().gone("c")), ["c"], "its daemon is dead, but it streams");
    assert!(behind(told().gone("c").with_primary(|primary| primary.senders.clear())).is_empty());
    assert!(behind(told().down("c", None)).is_empty());
    assert!(behind(told().report("c", |report| report.trust_serial = 6)).is_empty());
}

#[test]
fn a_hidden_sender_keeps_its_place_so_that_the_next_gauges_fit() {
    let world = lock_out(three(), "b");
    let senders = &world.observed.last(&world.record, member("a")).unwrap().as_primary().unwrap().senders;
    let seen = Vec::from_iter(senders.iter().map(|sender| (sender.incarnation, sender.streaming)));
    assert_eq!(seen, [(None, false), (Some(incarnation("c", 1)), true)]);
}
