//! Tests of elections, sync sets and switchovers with members that never lead, never acknowledge, or have a priority.

use crate::observed::testing::*;
use crate::situations::switchover_check::{check_switchover, closest_standby};
use pgstead_types::record::{ClusterChange, EpochReason, LogFetch};
use pgstead_types::spec::{HostRule, HostRules, set_host_rule};
use pgstead_types::{Epoch, FindingCode};

/// Gives each named member its rule, such as `b.leads=false`.
fn ruled(world: World, texts: &[&str]) -> World {
    let mut rules = HostRules::new();
    texts.iter().for_each(|text| set_host_rule(&mut rules, text).unwrap());
    let members = rules.iter().map(|(name, rule): (&String, &HostRule)| (member(name), rule.clone())).collect();
    world.recorded(|record| (record.spec.hosts, record.differing.members) = (rules, members))
}

fn three() -> World {
    world().leader("a").standby("b", lag(0)).standby("c", lag(0))
}

/// The leader is gone, and the standbys have promised with these lags.
fn lost(world: World, lags: &[(&str, u64)]) -> World {
    let world = world.electing(EpochReason::NodeLost, None).gone("a");
    lags.iter().fold(world, |world, (name, lag)| world.promised(name, 2, at(2, END - lag)))
}

fn assert_chosen(mut world: World, name: &str) {
    match world.decide().change {
        Some(ClusterChange::Choose { leader, .. }) => assert_eq!(leader, incarnation(name, 1)),
        other => panic!("expected the choice of {name}, found {other:?}"),
    }
}

fn fetch(from: &str, to: &str) -> LogFetch {
    LogFetch { epoch: Epoch(2), from: incarnation(from, 1), to: incarnation(to, 1), upto: at(2, END) }
}

#[test]
fn of_equal_candidates_the_rule_and_then_the_priority_decide() {
    for (rule, leader) in [
        ("b.leads=false", "c"),
        ("c.leads=false", "b"),
        ("b.priority=1", "b"),
        ("b.priority=-1", "c"),
        ("c.priority=-1", "b"),
    ] {
        assert_chosen(lost(ruled(three(), &[rule]), &[("b", 0), ("c", 0)]), leader);
    }
}

#[test]
fn a_priority_never_outweighs_wal() {
    assert_chosen(lost(ruled(three(), &["b.priority=100"]), &[("b", 200), ("c", 0)]), "c");
}

#[test]
fn commits_that_only_a_member_that_never_leads_has_are_fetched_first() {
    let mut world = lost(ruled(three(), &["b.leads=false"]), &[("b", 0), ("c", 200)]);
    assert_eq!(world.decide().change, Some(ClusterChange::FetchLog { fetch: fetch("b", "c") }));
    let mut world = world.recorded(|record| record.fetch = Some(fetch("b", "c")));
    assert_eq!(world.findings(), ["log_fetching"]);
    let mut world = world.report("c", |report| report.fetched = Some(Epoch(2)));
    let plan = world.decide();
    assert_eq!(plan.change, None, "a failed fetch elects neither");
    assert!(plan.findings.iter().any(|finding| finding.code == FindingCode::NoPossibleLeader), "{plan:?}");
    assert_chosen(world.promised("c", 2, at(2, END)), "c");
}

#[test]
fn wal_outside_the_sync_set_is_not_fetched() {
    let four = world().leader("a").standby("b", lag(0)).standby("c", lag(200)).standby("d", lag(300));
    let four = four.with_primary(|primary| primary.sync_set = Some(set(&["c", "d"], 1)));
    let four = four.recorded(|record| record.configs[0].sync_set = set(&["c", "d"], 1));
    let mut world = lost(ruled(four, &["b.acknowledges=false"]), &[("b", 0), ("c", 200), ("d", 300)]);
    let Some(ClusterChange::Choose { leader, sync_set, .. }) = world.decide().change else { panic!("no choice") };
    assert_eq!((leader, sync_set), (incarnation("c", 1), set(&["d"], 1)));
}

#[test]
fn no_epoch_opens_for_a_lost_leader_that_has_no_successor() {
    let mut world = ruled(three(), &["b.leads=false", "c.leads=false"]).gone("a").disconnected("b").disconnected("c");
    let plan = world.decide();
    assert_eq!(plan.change, None);
    let finding = plan.findings.iter().find(|finding| finding.code == FindingCode::NoPossibleLeader).unwrap();
    assert!(finding.message.contains("--host-rule b.leads=default"), "{finding:?}");
}

#[test]
fn a_member_that_never_acknowledges_leaves_the_sync_set_unless_it_is_needed() {
    let change = ruled(three(), &["c.acknowledges=false"]).decide().change;
    assert_eq!(change, Some(ClusterChange::SetSyncSet { epoch: Epoch(1), set: set(&["b"], 1) }));
    let plan = ruled(three(), &["b.acknowledges=false", "c.acknowledges=false"]).decide();
    assert_eq!(plan.change, None);
    assert!(plan.findings.iter().any(|finding| finding.code == FindingCode::HostRulesSuspended), "{plan:?}");
}

#[test]
fn a_switchover_takes_the_highest_priority_and_refuses_a_member_that_never_leads() {
    for rule in ["b.leads=false", "c.priority=1"] {
        let world = ruled(three(), &[rule]);
        assert_eq!(closest_standby(&world.record, &world.observed, &world.policy), Some(member("c")), "{rule}");
    }
    let world = ruled(three(), &["b.leads=false"]);
    let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
    assert!(check.findings.iter().any(|finding| finding.code == FindingCode::TargetNeverLeads), "{check:?}");
}

#[test]
fn a_leader_without_a_successor_restarts_in_place() {
    let mut world = ruled(three(), &["b.leads=false", "c.leads=false"]).restart(&["a"], None);
    assert_eq!(world.decide().change, Some(ClusterChange::RestartLeader { to: member("a") }));
}
