//! Counts the agenda's decisions and proposals.

mod fleet;
mod patience;
mod reports;
mod silences;

use super::*;
use fleet::{Fleet, HEARTBEAT, cluster, node, write};
use pgstead_types::report::PostgresSeen;

/// The standbys of the leaders in zone 0 lose their streams, and report that.
fn lose_streams_from_zone(fleet: &mut Fleet) {
    for number in (0..fleet.nodes.len()).filter(|number| number % 3 != 0) {
        for member in fleet.nodes[number].0.members.iter_mut().step_by(3) {
            let PostgresSeen::Standby(standby) = &mut member.postgres else { panic!("zone 0 leads this cluster") };
            standby.receiver = None;
        }
        fleet.report(number);
    }
}

#[test]
fn writing_clusters_cost_few_bytes_and_a_fixed_rate_of_decisions() {
    let (mut fleet, mut bytes, mut decisions) = (Fleet::of_nodes(120), 0, 0);
    for _ in 0..20 {
        fleet.now = fleet.now + HEARTBEAT;
        for number in 0..120 {
            fleet.nodes[number].0.members.iter_mut().for_each(|member| write(member, 1 << 30));
            bytes += fleet.report(number);
        }
        let turn = fleet.settle();
        assert!(turn.proposals.is_empty());
        decisions += turn.decisions;
    }
    println!("{} bytes a second for each node; {} decisions a second", bytes / 1200, decisions / 10);
    assert!(bytes / 1200 < 350, "{bytes}");
    assert!((1200..=10_000).contains(&decisions), "{decisions}");
    assert_eq!(fleet.held(7), &fleet.nodes[7].0, "the positions have arrived");
}

#[test]
fn a_heartbeat_causes_no_decision_and_a_change_causes_one() {
    let mut fleet = Fleet::of_nodes(30);
    assert!(fleet.report(4) < 80);
    assert_eq!(fleet.settle().decisions, 0);
    fleet.change(17, |cluster| cluster.revision += 1);
    assert_eq!(fleet.settle().decisions, 1);
    fleet.nodes[0].0.members[17].revision += 1;
    assert!(fleet.report(0) < 1500);
    assert_eq!(fleet.settle().decisions, 1);
}

#[test]
fn the_leaders_of_a_lost_zone_are_replaced_first_with_limited_proposals() {
    let mut fleet = Fleet::of_nodes(90);
    (0..90).step_by(3).for_each(|number| assert!(fleet.agenda.on_closed(node(number), fleet.now)));
    lose_streams_from_zone(&mut fleet);
    fleet.now = fleet.now + Policy::default().disconnect_grace;
    for (proposals, decisions) in [(PROPOSALS_MAX, PROPOSALS_MAX), (PROPOSALS_MAX, PROPOSALS_MAX), (44, 44 + 600)] {
        let turn = fleet.settle();
        assert_eq!((turn.proposals.len(), turn.decisions), (proposals, decisions));
        for (id, command) in turn.proposals {
            assert!(matches!(command, Command::ChangeCluster { change: ClusterChange::BeginEpoch { .. }, .. }));
            // Taking the cluster out of the record leaves only the others to count.
            Arc::make_mut(&mut fleet.record).clusters.remove(&id);
            fleet.agenda.on_proposal_ended(id, ProposalEnd::Recorded, fleet.now);
        }
    }
    fleet.settle();
    assert_eq!(fleet.agenda.memories.len(), 600);
}

#[test]
fn silence_is_noticed_at_its_time_and_counts_again_after_a_stall() {
    for stalled_after in [Duration::ZERO, HEARTBEAT] {
        let mut fleet = Fleet::of_nodes(3);
        let silent_at = fleet.now + stalled_after + Policy::default().suspicion;
        fleet.agenda.on_stall(fleet.now + stalled_after);
        fleet.now = Tick::from_millis(silent_at.as_millis() - 1);
        lose_streams_from_zone(&mut fleet);
        assert!(fleet.settle().proposals.is_empty());
        assert_eq!(fleet.agenda.next_turn(), Some(silent_at));
        fleet.now = silent_at;
        assert_eq!(fleet.settle().proposals.len(), 10);
    }
}

#[test]
fn a_stall_that_ends_a_silence_causes_decisions() {
    let mut fleet = Fleet::of_nodes(3);
    fleet.now = fleet.now + Policy::default().suspicion;
    (1..3).for_each(|number| _ = fleet.report(number));
    fleet.settle();
    assert!(fleet.agenda.next_turn() > Some(fleet.now));
    fleet.agenda.on_stall(fleet.now);
    assert_eq!(fleet.agenda.next_turn(), Some(fleet.now));
}

#[test]
fn a_refused_change_is_proposed_ever_more_seldom_but_another_one_at_once() {
    let (mut fleet, mut proposed) = (Fleet::of_nodes(3), 0);
    fleet.nodes[0].0.members[0].postgres = PostgresSeen::Down { clean: None };
    fleet.report(0);
    for _ in 0..200 {
        for (id, _) in fleet.settle().proposals {
            fleet.agenda.on_proposal_ended(id, ProposalEnd::Refused, fleet.now);
            proposed += 1;
        }
        fleet.now = fleet.now + Duration::from_millis(5);
    }
    assert_eq!(proposed, 7);
    fleet.change(0, |cluster| cluster.revision += 1);
    assert_eq!(fleet.settle().proposals[0].0, cluster(0));
}

#[test]
fn a_quiet_cluster_is_reviewed_while_more_clusters_change_than_the_turns_can_take() {
    let mut fleet = Fleet::of_nodes(9);
    let quiet = cluster(89);
    // Each decision makes the cluster's memory anew.
    fleet.agenda.memories.remove(&quiet);
    for _ in 0..30 {
        fleet.now = fleet.now + Duration::from_millis(100);
        (0..9).for_each(|number| _ = fleet.report(number));
        (0..89).for_each(|number| fleet.change(number, |cluster| cluster.revision += 1));
        let turn = fleet.agenda.turn(&fleet.record, Policy::default(), fleet.now, WallTime(0));
        assert_eq!(turn.decisions, DECISIONS_PER_TURN_MAX);
    }
    assert!(fleet.agenda.memories.contains_key(&quiet), "it has starved");
}
