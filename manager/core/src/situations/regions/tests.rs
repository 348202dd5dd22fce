//! Tests of home regions: the choice in an election, the return of the leader, and the members that move or leave for `members_in`.

use super::*;
use crate::observed::testing::{END, OPERATION, World, at, lag, member, node, world};
use crate::situations::remove_members;
use crate::situations::switchover_check::closest_standby;
use pgstead_types::record::{ClusterChange, EpochReason, NodeRecord, NodeService};
use pgstead_types::spec::parse_members_in;
use pgstead_types::survival::Place;
use pgstead_types::{Severity, Trouble, WallTime};
use std::time::Duration;

struct Spread {
    world: World,
    nodes: Record,
    memory: RegionMemory,
}

/// Members `a`, `b` and so on in these regions. `a` leads.
fn spread(regions: &[&str], leader_regions: &[&str]) -> Spread {
    let names = &["a", "b", "c", "d"][..regions.len()];
    let mut world = names[1..].iter().fold(world().leader("a"), |world, name| world.standby(name, lag(0)));
    world.record.spec.leader_regions = leader_regions.iter().map(ToString::to_string).collect();
    let mut nodes = Record::default();
    for (name, region) in names.iter().zip(regions) {
        let held = NodeRecord {
            id: node(name),
            name: name.to_string(),
            host: String::new(),
            port: 1,
            region: region.to_string(),
            zone: name.to_string(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: WallTime(0),
            service: NodeService::Open,
        };
        world.observed.places.insert(held.id, Place { region: held.region.clone(), zone: held.zone.clone() });
        nodes.nodes.insert(held.id, held);
    }
    Spread { world, nodes, memory: RegionMemory::default() }
}

impl Spread {
    fn with(self, change: impl FnOnce(World) -> World) -> Self {
        Self { world: change(self.world), ..self }
    }
    fn members_in(mut self, counts: &str) -> Self {
        let spec = &mut self.world.record.spec;
        spec.members_in = parse_members_in(counts).unwrap();
        spec.members = spec.members_in.values().sum();
        self
    }
    /// Decides after this many seconds.
    fn after(&mut self, seconds: u64) -> RegionPlan {
        let held = std::mem::replace(&mut self.world, world());
        self.world = held.later(Duration::from_secs(seconds));
        let World { record, observed, policy, .. } = &self.world;
        decide_regions(&self.nodes, record, observed, policy, &mut self.memory)
    }
    /// The finding of a decision that starts nothing, an hour after the first decision.
    fn stays(&mut self) -> String {
        self.after(0);
        let plan = self.after(3600);
        assert_eq!(plan.step, None, "{plan:?}");
        plan.findings[0].message.clone()
    }
}

fn away() -> Spread {
    spread(&["ap", "us", "eu"], &["eu", "us"])
}
fn home(name: &str) -> Option<RegionStep> {
    Some(RegionStep::ReturnHome(member(name)))
}

#[test]
fn the_leader_returns_to_the_first_home_region_after_a_minute_of_streaming() {
    let mut all = away();
    assert!(all.after(0).findings[0].message.contains("returns to c in 60 s"));
    // A change of the record does not restart the wait.
    all.world.record.revision += 1;
    assert_eq!((all.after(59).step, all.after(1).step), (None, home("c")));
    assert_eq!(spread(&["eu", "us", "ap"], &["eu", "us"]).after(0), RegionPlan::default());
    assert_eq!(spread(&["ap", "us", "eu"], &[]).after(0), RegionPlan::default());
}

#[test]
fn a_leader_that_never_leads_hands_over_by_priority_unless_the_cluster_is_paused() {
    use pgstead_types::spec::HostRule;
    let mut all = spread(&["eu", "eu", "eu"], &[]);
    let (barred, first) =
        (HostRule { leads: Some(false), ..HostRule::default() }, HostRule { priority: Some(1), ..HostRule::default() });
    all.world.record.differing.members = [(member("a"), barred), (member("c"), first)].into();
    assert_eq!(all.after(0).step, Some(RegionStep::HandOver(member("c"))));
    all.world.record.planned.paused_with_deployment = true;
    assert!(all.stays().contains("the cluster is paused"));
}

#[test]
fn a_break_in_the_stream_or_a_new_controller_restarts_the_wait() {
    let mut all = spread(&["ap", "us", "eu"], &["eu"]);
    all.after(0);
    let mut all = all.with(|world| world.gone("c"));
    assert!(all.after(50).findings[0].message.contains("the node of c does not answer"));
    let mut all = all.with(|world| world.returned("c"));
    assert_eq!((all.after(1).step, all.after(59).step), (None, None));
    all.world.observed.elected = all.world.observed.now;
    assert_eq!((all.after(1).step, all.after(59).step, all.after(1).step), (None, None, home("c")));
}

#[test]
fn a_later_home_region_waits_for_a_better_one_but_not_for_ever() {
    let mut all = spread(&["ap", "us", "eu", "ap"], &["eu", "us"]);
    all.after(0);
    for round in 0..3 {
        // The daemon in eu restarts every 40 s, so its standby never streams for a minute.
        all = all.with(|world| world.report("c", |report| report.session += 1));
        assert_eq!(all.after(40).step, if round == 2 { home("b") } else { None });
    }
}

#[test]
fn each_return_doubles_the_wait_even_if_it_fails() {
    let mut all = away();
    for wait in [60, 120, 240] {
        all.after(0);
        assert_eq!((all.after(wait - 1).step, all.after(1).step), (None, home("c")));
        all.world.apply(ClusterChange::ReturnHome { at: WallTime(0), operation: OPERATION, to: member("c") }).unwrap();
        all.memory.note_begun(RegionStep::ReturnHome(member("c")), all.world.observed.now);
        all.world.apply(ClusterChange::EndSwitchover { failure: Some("too slow".into()) }).unwrap();
    }
}

#[test]
fn the_leader_stays_away_with_a_reason() {
    let mut suspended = away();
    suspended.world.record.planned.home.suspended = true;
    assert!(suspended.stays().contains("--leader-regions eu,us"));
    assert!(spread(&["ap", "us", "us"], &["eu"]).stays().contains("No member is there"));

    let mut drained = spread(&["ap", "us", "eu"], &["eu"]);
    drained.nodes.nodes.get_mut(&node("c")).unwrap().service = NodeService::Draining;
    assert!(drained.stays().contains("the node of c is draining"));

    let mut closed = away();
    closed.world.record.spec.maintenance_window = Some("daily 02:00-03:00".into());
    assert!(closed.stays().contains("maintenance window that begins at 1970-01-01T02:00"));
    closed.world.observed.wall = WallTime(2 * 3_600_000);
    assert_eq!(closed.after(0).step, home("c"));
}

#[test]
fn a_refused_return_is_a_warning_and_is_tried_again_later() {
    let mut all = away();
    all.after(0);
    let step = all.after(60).step.unwrap();
    all.memory.note_refused(step, "1 unlogged tables".into(), all.world.observed.now);
    let plan = all.after(9);
    assert_eq!((plan.step, plan.findings[0].severity), (None, Severity::Warning));
    assert!(plan.findings[0].message.ends_with("It cannot return: 1 unlogged tables"));
    assert_eq!(all.after(1).step, Some(step));
}

#[test]
fn an_election_prefers_home_only_among_equal_and_healthy_candidates() {
    let elected = |homes: &[&str], b_has: u64, preferred: Option<&str>, troubles: Vec<Trouble>| {
        let lost = spread(&["ap", "eu", "us"], homes).world.gone("a").electing(EpochReason::NodeLost, preferred);
        let lost = lost.promised("b", 2, at(2, b_has)).promised("c", 2, at(2, END));
        match lost.report("b", |report| report.troubles = troubles).decide().change {
            Some(ClusterChange::Choose { leader, .. }) => leader.member,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(elected(&["eu", "us"], END, None, vec![]), member("b"));
    assert_eq!(elected(&["us", "eu"], END, None, vec![]), member("c"));
    assert_eq!(elected(&["eu"], END - 1, None, vec![]), member("c"));
    assert_eq!(elected(&["eu"], END, Some("c"), vec![]), member("c"));
    assert_eq!(elected(&["eu"], END, None, vec![Trouble::Unwritable { why: "full".into() }]), member("c"));
}

#[test]
fn a_switchover_without_a_target_prefers_home() {
    let World { record, observed, policy, .. } = away().world;
    assert_eq!(closest_standby(&record, &observed, &policy), Some(member("c")));
}

#[test]
fn standbys_move_before_the_leader_hands_over_and_a_failed_move_is_not_repeated_at_once() {
    let mut all = spread(&["ap", "us", "eu"], &[]).members_in("eu=3");
    let step = RegionStep::Move(member("b"));
    assert_eq!(all.after(0).step, Some(step));
    all.memory.note_begun(step, all.world.observed.now);
    assert_eq!((all.after(9).step, all.after(1).step), (Some(RegionStep::HandOver(member("c"))), Some(step)));
    all.memory.note_begun(step, all.world.observed.now);
    assert!(!all.memory.may_try(step, all.world.observed.now + Duration::from_secs(19)));

    let crowded = spread(&["eu", "eu", "us"], &[]).members_in("eu=1,us=2").after(0);
    assert_eq!(crowded.step, Some(RegionStep::Move(member("b"))));
    assert!(crowded.findings[0].message.contains("are in eu=2,us=1, but members_in is eu=1,us=2"));
    assert_eq!(spread(&["eu", "eu", "us"], &[]).members_in("eu=2,us=1").after(0), RegionPlan::default());
}

#[test]
fn a_smaller_cluster_loses_the_members_of_the_right_regions() {
    let leaves = |all: &mut Spread| match all.world.decide().change {
        Some(ClusterChange::MarkLeaving { member, .. }) => Some(member),
        _ => None,
    };
    assert_eq!(leaves(&mut spread(&["eu", "us", "eu", "eu"], &[]).members_in("eu=3")), Some(member("b")));
    let mut only_the_leader = spread(&["us", "eu", "eu", "eu"], &[]).members_in("eu=3");
    assert_eq!(leaves(&mut only_the_leader), None);
    assert_eq!(only_the_leader.after(0).step, Some(RegionStep::HandOver(member("b"))));
}

#[test]
fn a_cluster_of_one_keeps_its_standby_in_the_wanted_region_while_that_is_down() {
    let stays = |counts| {
        let all = spread(&["us", "eu"], &[]).members_in(counts);
        let World { record, observed, policy, mut memory } = all.world.gone("b");
        let primary = observed.fresh(&record, member("a"), &policy).unwrap().as_primary().unwrap();
        let plan = remove_members::plan(&record, &observed, &policy, &mut memory, primary, member("a"));
        plan.change != Some(ClusterChange::MarkLeaving { member: member("b"), instead_of: None })
    };
    assert_eq!((stays("eu=1"), stays("us=1")), (true, false));
}

#[test]
fn an_update_ends_only_when_the_members_are_in_their_regions() {
    let ended = |counts| {
        let all = spread(&["eu", "eu", "us"], &[]).members_in(counts);
        all.world.recorded(|record| record.updating = Some(OPERATION)).decide().ended
    };
    assert_eq!((ended("eu=3"), ended("eu=2,us=1")), (None, Some((OPERATION, None))));
}
