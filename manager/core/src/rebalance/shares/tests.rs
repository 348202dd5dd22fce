//! Plans for invented loads, and traces of several days.

use super::*;
use pgstead_types::MemberId;

fn node(number: usize) -> NodeId {
    NodeId::from_u128(number as u128)
}

/// Three nodes of 100 CPUs. Each cluster is the node of its leader and its load, and has a standby on both other nodes.
fn fleet(clusters: &[(NodeId, u64)]) -> (Hosts, Vec<(NodeId, Vec<Choice>)>) {
    let load = |at| clusters.iter().filter(|(leads, _)| *leads == at).map(|(_, cpu)| cpu).sum();
    let hosts: Hosts =
        (0..3).map(node).map(|at| (at, Host { load: [load(at), 0, 0, 0], capacity: [100, 0, 0, 0] })).collect();
    let mut all = Vec::new();
    for from in rank_busy(&hosts) {
        let mut choices = Vec::new();
        for (number, (_, cpu)) in (0..).zip(clusters).filter(|(_, (leads, _))| *leads == from) {
            let (cluster, action) = (ClusterId::from_u128(number), Relief::SwitchOver(MemberId::from_u128(number)));
            choices.extend(hosts.keys().filter(|to| **to != from).map(|to| Choice {
                cluster,
                action,
                to: *to,
                load: [*cpu, 0, 0, 0],
            }));
        }
        all.push((from, choices));
    }
    (hosts, all)
}

fn plan(clusters: &[(NodeId, u64)]) -> Vec<RebalanceStep> {
    let (mut hosts, choices) = fleet(clusters);
    choose_steps(&mut hosts, &choices)
}

fn take(clusters: &mut [(NodeId, u64)], step: &RebalanceStep) {
    clusters[step.cluster.as_uuid().as_u128() as usize].0 = step.to.node;
}

/// Three leaders begin on one node. Returns the minutes of a week in which a step is taken. `None` is a missing measurement.
fn replay(load: impl Fn(u64, usize) -> Option<u64>) -> Vec<u64> {
    let (mut clusters, mut busy, mut taken) = ([(node(0), 0); 3], BusyNodes::default(), Vec::new());
    for minute in (0..7 * 1440).filter(|minute| load(*minute, 0).is_some()) {
        clusters.iter_mut().enumerate().for_each(|(number, cluster)| cluster.1 = load(minute, number).unwrap());
        let (mut hosts, mut choices) = fleet(&clusters);
        busy.note(&hosts, Tick::from_millis(minute * 60_000));
        choices.retain(|(node, _)| busy.is_due(*node));
        if let Some(step) = choose_steps(&mut hosts, &choices).first() {
            take(&mut clusters, step);
            taken.push(minute);
        }
    }
    taken
}

#[test]
fn a_second_run_plans_nothing_and_no_target_becomes_busy() {
    let (mut seed, mut planned) = (1u64, 0);
    let mut below = |most: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % most
    };
    for _ in 0..2000 {
        let mut clusters: Vec<_> = (0..8).map(|_| (node(below(3) as usize), below(50))).collect();
        for step in plan(&clusters) {
            assert!(step.to.after_percent <= BUSY_PERCENT, "{step:?}");
            take(&mut clusters, &step);
            planned += 1;
        }
        assert_eq!(plan(&clusters), [], "{clusters:?}");
    }
    assert!(planned > 1000, "{planned}");
}

#[test]
fn small_steps_count_only_if_they_gain_ten_points_together() {
    assert_eq!(plan(&[(node(0), 85), (node(0), 6)]), []);
    assert_eq!(plan(&[(node(0), 85), (node(0), 6), (node(0), 6)]).len(), 2);
}

#[test]
fn a_switchover_comes_before_a_move_that_would_gain_more() {
    let (mut hosts, mut choices) = fleet(&[(node(0), 35), (node(0), 35), (node(0), 15)]);
    choices[0].1[..4].iter_mut().for_each(|choice| choice.action = Relief::Move(MemberId::from_u128(9)));
    let actions: Vec<_> = choose_steps(&mut hosts, &choices).iter().map(|step| step.action).collect();
    assert_eq!(actions, [Relief::SwitchOver(MemberId::from_u128(2))]);
}

fn reserve(hosts: &mut Hosts, percents: [u64; 3]) {
    for (host, percent) in hosts.values_mut().zip(percents) {
        (host.load[MEMORY], host.capacity[MEMORY]) = (percent, 100);
    }
}

#[test]
fn reserved_memory_stands_in_the_way_of_a_move_but_not_of_a_switchover() {
    let (mut hosts, mut choices) = fleet(&[(node(0), 45), (node(0), 45)]);
    reserve(&mut hosts, [95; 3]);
    let steps = choose_steps(&mut hosts.clone(), &choices);
    assert_eq!(Vec::from_iter(steps.iter().map(|step| (step.from.after_percent, step.to.after_percent))), [(45, 45)]);
    choices[0].1.iter_mut().for_each(|choice| choice.action = Relief::Move(MemberId::from_u128(9)));
    assert_eq!(choose_steps(&mut hosts, &choices), []);
}

#[test]
fn reserved_memory_alone_is_relieved_only_on_request() {
    let ((mut hosts, _), mut busy) = (fleet(&[]), BusyNodes::default());
    reserve(&mut hosts, [141, 0, 0]);
    (0..60).for_each(|minute| busy.note(&hosts, Tick::from_millis(minute * 60_000)));
    assert!(!busy.is_due(node(0)));
    let (cluster, action) = (ClusterId::from_u128(1), Relief::Move(MemberId::from_u128(1)));
    let choice = Choice { cluster, action, to: node(1), load: [0, 47, 0, 0] };
    assert_eq!(choose_steps(&mut hosts, &[(node(0), vec![choice])]).len(), 1);
}

#[test]
fn a_daily_peak_or_a_slow_square_wave_takes_one_step() {
    assert_eq!(replay(|minute, _| Some(if (600..720).contains(&(minute % 1440)) { 30 } else { 5 })), [630]);
    assert_eq!(replay(|minute, _| Some(if minute % 120 < 60 { 30 } else { 0 })), [30]);
}

#[test]
fn clusters_that_peak_in_turn_come_to_rest() {
    let taken = replay(|minute, cluster| Some(if (minute / 60 % 3) as usize == cluster { 70 } else { 15 }));
    assert!(!taken.is_empty() && taken.iter().all(|minute| *minute < 180), "{taken:?}");
}

#[test]
fn spikes_and_gaps_take_no_step() {
    assert!(replay(|minute, _| Some(if minute % 30 < 25 { 33 } else { 5 })).is_empty());
    assert!(replay(|minute, _| (minute % 30 < 20).then_some(30)).is_empty());
}
