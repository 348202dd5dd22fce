//! Notices over simulated time: their delays, flapping, a new controller, and the bounds.

use super::*;
use crate::observed::testing::{member, node, world};
use pgstead_types::record::{CONSOLE, Command, NodeRecord};
use proptest::prelude::*;

/// A controller that looks once a second at three nodes and one healthy cluster.
struct Run {
    record: Record,
    observed: Observed,
    memory: NoticeMemory,
    reachable: BTreeSet<NodeId>,
}

impl Run {
    fn new() -> Self {
        let world = world().leader("a").standby("b", 0).standby("c", 0);
        let host = |name: &str| NodeRecord {
            id: node(name),
            name: name.into(),
            host: name.into(),
            port: 7480,
            region: "local".into(),
            zone: name.into(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: WallTime(0),
            service: Default::default(),
        };
        let nodes: pgstead_types::SharedMap<NodeId, NodeRecord> =
            ["a", "b", "c"].map(|name| (node(name), host(name))).into();
        let (reachable, clusters) = (nodes.keys().copied().collect(), [(world.record.id, world.record)].into());
        let record = Record { nodes, clusters, form: CONSOLE, ..Record::default() };
        Self { record, observed: world.observed, memory: NoticeMemory::default(), reachable }
    }

    /// Looks for this many seconds, and returns the kinds of the new events.
    fn pass(&mut self, seconds: u32, findings: &[Finding]) -> Vec<String> {
        let mut kinds = Vec::new();
        for _ in 0..seconds {
            self.observed.now = self.observed.now + Duration::from_secs(1);
            self.observed.wall = self.observed.wall.plus(Duration::from_secs(1));
            let seen =
                Sighting { record: &self.record, observed: &self.observed, findings, reachable: &self.reachable };
            let notices = self.memory.decide(&seen, &NoticeTimes::default());
            let (first, count) = (self.record.next_event, notices.len());
            self.record.apply(&Command::Notices { at: self.observed.wall, notices }).unwrap();
            let new = self.record.events.iter().rev().take_while(|event| event.sequence >= first);
            let new: Vec<String> = new.map(|event| event.kind.to_string()).collect();
            assert!(new.len() == count && count <= BATCH_MAX, "every notice makes one event: {count}, {new:?}");
            kinds.extend(new);
        }
        kinds
    }
}

fn full(severity: Severity) -> [Finding; 1] {
    [Finding::new(severity, "volume_full".into(), "the volume is full").on_member(member("b"))]
}

#[test]
fn a_finding_is_raised_after_ten_seconds_and_cleared_after_sixty() {
    let mut run = Run::new();
    assert!(run.pass(100, &full(Severity::Info)).is_empty());
    let since = run.observed.wall.plus(Duration::from_secs(1));
    assert!(run.pass(10, &full(Severity::Warning)).is_empty());
    assert_eq!(run.pass(1, &full(Severity::Warning)), ["finding_raised"]);
    assert_eq!(run.record.notices.since(&full(Severity::Warning)[0]), Some(since));
    assert_eq!(run.pass(100, &full(Severity::Error)), ["finding_raised"]);
    assert!(run.pass(100, &full(Severity::Warning)).is_empty());
    assert!(run.pass(60, &[]).is_empty());
    assert_eq!(run.pass(1, &[]), ["finding_cleared"]);
}

#[test]
fn a_new_controller_repeats_nothing_and_clears_nothing_that_it_cannot_observe() {
    let mut run = Run::new();
    run.reachable.remove(&node("b"));
    assert_eq!(run.pass(20, &full(Severity::Error)).len(), 2);
    run.memory = NoticeMemory::default();
    assert!(run.pass(30, &full(Severity::Error)).is_empty());
    assert!(run.pass(600, &[]).is_empty());
    run.reachable.insert(node("b"));
    assert_eq!(run.pass(10, &[]), ["node_reachable"]);
    assert_eq!(run.pass(60, &[]), ["finding_cleared"]);
}

#[test]
fn the_finding_of_a_member_that_was_replaced_is_cleared_while_its_node_is_away() {
    let mut run = Run::new();
    run.reachable.remove(&node("b"));
    run.pass(20, &full(Severity::Error));
    for cluster in run.record.clusters.values_mut() {
        cluster.members.remove(&member("b"));
    }
    assert_eq!(run.pass(70, &[]), ["finding_cleared"]);
}

#[test]
fn a_batch_waits_for_a_changing_cluster_but_not_for_ever() {
    let mut run = Run::new();
    let mut seconds = 0;
    while run.pass(1, &full(Severity::Error)).is_empty() && seconds < 100 {
        run.record.clusters.values_mut().for_each(|cluster| cluster.revision += 1);
        seconds += 1;
    }
    assert_eq!(seconds, 13);
}

#[test]
fn a_pause_of_the_controller_restarts_the_timers() {
    let mut run = Run::new();
    run.pass(5, &full(Severity::Error));
    run.observed.now = run.observed.now + Duration::from_secs(100);
    assert!(run.pass(10, &full(Severity::Error)).is_empty());
}

#[test]
fn more_findings_than_the_record_holds_are_raised_in_batches_with_errors_first() {
    let mut run = Run::new();
    let mut findings: Vec<_> =
        (0..OPEN_FINDINGS_MAX).map(|n| Finding::warning(format!("code_{n}").as_str().into(), "")).collect();
    findings.extend(full(Severity::Error));
    assert_eq!(run.pass(35, &findings).len(), OPEN_FINDINGS_MAX);
    assert!(run.record.notices.since(&full(Severity::Error)[0]).is_some());
}

/// The events of one hour in which these phases repeat. Each has a length in seconds, and a level: fine, warning or error.
fn events_of_an_hour(phases: &[(u32, u8)], flaps_node: bool) -> usize {
    let mut run = Run::new();
    let levels = phases.iter().cycle().flat_map(|&(seconds, level)| (0..seconds).map(move |_| level));
    let second = |level: u8| match level {
        0 => {
            run.reachable.insert(node("c"));
            run.pass(1, &[]).len()
        }
        _ if flaps_node => {
            run.reachable.remove(&node("c"));
            run.pass(1, &[]).len()
        }
        level => run.pass(1, &full(if level == 1 { Severity::Warning } else { Severity::Error })).len(),
    };
    levels.take(3600).map(second).sum()
}

#[test]
fn the_worst_flapping_makes_under_120_events_an_hour() {
    let worst: [&[(u32, u8)]; 3] = [&[(11, 2), (61, 0)], &[(11, 1), (31, 2), (61, 0)], &[(11, 2), (6, 0)]];
    assert!(events_of_an_hour(worst[0], false) >= 98);
    for phases in worst {
        for flaps_node in [false, true] {
            assert!((1..120).contains(&events_of_an_hour(phases, flaps_node)), "{phases:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_flapping_makes_under_120_events_an_hour(
        phases in proptest::collection::vec((1..75_u32, 0..3_u8), 2..6),
        flaps_node in any::<bool>(),
    ) {
        prop_assert!(events_of_an_hour(&phases, flaps_node) < 120);
    }
}
