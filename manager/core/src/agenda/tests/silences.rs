//! An inquiry ends the wait for a silent host only if every reachable standby agrees, and nothing has happened since.

use super::fleet::{Fleet, cluster, node};
use super::lose_streams_from_zone;
use crate::agenda::Agenda;
use crate::observed::Silence;
use crate::timeouts::Policy;
use std::collections::BTreeSet;
use std::time::Duration;

/// Node 0 leads ten clusters. The standbys on these nodes have asked it in vain.
fn found_silent(witnesses_on: &[usize]) -> (Fleet, Silence) {
    let mut fleet = Fleet::of_nodes(3);
    let mut witnesses = BTreeSet::new();
    for (cluster, member) in witnesses_on.iter().flat_map(|number| fleet.record.clusters_on(node(*number))) {
        witnesses.insert((member.id, cluster.epoch));
    }
    let since = fleet.now + Duration::from_millis(170);
    fleet.now = since + Duration::from_millis(200);
    (fleet, Silence { node: node(0), since, witnesses })
}

fn failovers(witnesses_on: &[usize], before: fn(&mut Fleet), after: fn(&mut Fleet)) -> usize {
    let (mut fleet, silence) = found_silent(witnesses_on);
    before(&mut fleet);
    fleet.agenda.on_silence(silence, fleet.now);
    after(&mut fleet);
    fleet.settle().proposals.len()
}

#[test]
fn one_standby_that_has_not_agreed_keeps_the_fixed_wait() {
    assert_eq!([&[1, 2][..], &[1], &[]].map(|nodes| failovers(nodes, |_| {}, |_| {})), [10, 0, 0]);
}

#[test]
fn a_report_or_a_stall_of_the_controller_voids_an_inquiry() {
    assert_eq!(failovers(&[1, 2], |fleet| _ = fleet.report(0), |_| {}), 0);
    assert_eq!(failovers(&[1, 2], |_| {}, |fleet| _ = fleet.report(0)), 0);
    assert_eq!(failovers(&[1, 2], |_| {}, |fleet| fleet.agenda.on_stall(fleet.now)), 0);
}

#[test]
fn a_leader_that_commits_alone_keeps_the_fixed_wait() {
    let (mut fleet, silence) = found_silent(&[1, 2]);
    fleet.change(0, |cluster| cluster.configs[0].asynchronous = true);
    fleet.change(3, |cluster| cluster.configs[0].sync_set.needed = 0);
    fleet.agenda.on_silence(silence, fleet.now);
    let proposed = Vec::from_iter(fleet.settle().proposals.into_iter().map(|(id, _)| id));
    assert!(proposed.len() == 8 && !proposed.contains(&cluster(0)) && !proposed.contains(&cluster(3)), "{proposed:?}");
}

#[test]
fn a_new_controller_does_not_wait_again_for_its_silent_predecessor() {
    let failovers = |silent_ms: u64| {
        let mut fleet = Fleet::of_nodes(3);
        let heard = fleet.now;
        fleet.now = heard + Duration::from_millis(silent_ms);
        fleet.agenda = Agenda::new(fleet.now, Policy::default(), BTreeSet::new());
        fleet.agenda.on_predecessor(node(0), heard);
        fleet.nodes.iter_mut().for_each(|(_, encoder)| encoder.restart());
        lose_streams_from_zone(&mut fleet);
        fleet.settle().proposals.len()
    };
    assert_eq!([100, 1600, 60_000].map(failovers), [0, 10, 0]);
}
