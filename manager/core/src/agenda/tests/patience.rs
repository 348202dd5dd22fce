//! Silence gets the patience, proven death gets none, and a lease waits only for the changes that concern its node.

use super::fleet::{Fleet, HEARTBEAT, cluster, node};
use super::lose_streams_from_zone;
use crate::observed::Silence;
use pgstead_types::patience::{Choice, Wait};
use pgstead_types::record::{EpochReason, LeaderLoss, Leadership};
use pgstead_types::{FindingCode, WallTime};
use std::sync::Arc;
use std::time::Duration;

fn patient(wait_ms: u64) -> Fleet {
    let mut fleet = Fleet::of_nodes(3);
    Arc::make_mut(&mut fleet.record).patience.chosen = Some(Choice { wait: Wait(wait_ms), fixed: false });
    fleet.settle();
    fleet
}

/// Node 0 is silent from now on. Returns the milliseconds until its leaders are replaced. `each` runs at every heartbeat.
fn replaced_after_ms(mut fleet: Fleet, each: fn(&mut Fleet, u128)) -> u128 {
    let silent_since = fleet.now;
    loop {
        lose_streams_from_zone(&mut fleet);
        let passed_ms = fleet.now.since(silent_since).as_millis();
        each(&mut fleet, passed_ms);
        if !fleet.settle().proposals.is_empty() || passed_ms > 60_000 {
            return passed_ms;
        }
        fleet.now = fleet.now + HEARTBEAT;
    }
}

#[test]
fn silence_gets_the_patience_and_a_margin_unless_an_inquiry_confirms_it() {
    assert_eq!([0, 3000, 30_000].map(|ms| replaced_after_ms(patient(ms), |_, _| {})), [2000, 5000, 32_000]);
    let inquires = |fleet: &mut Fleet, _| {
        let silence = Silence { node: node(0), since: fleet.now + Duration::from_millis(1), witnesses: [].into() };
        fleet.agenda.on_silence(silence, fleet.now);
    };
    assert_eq!([0, 3000].map(|ms| replaced_after_ms(patient(ms), inquires)), [0, 3000]);
}

#[test]
fn a_controller_that_stalls_does_not_begin_the_patience_anew() {
    let stalls = |fleet: &mut Fleet, ms| {
        if ms % 10_000 == 5000 {
            fleet.agenda.on_stall(fleet.now);
        }
    };
    assert_eq!(replaced_after_ms(patient(30_000), stalls), 32_000);
}

#[test]
fn a_closed_connection_is_death_only_if_no_silence_came_before() {
    let at_once = |fleet: &mut Fleet, _| _ = fleet.agenda.on_closed(node(0), fleet.now);
    let late = |fleet: &mut Fleet, ms| _ = ms >= 2000 && fleet.agenda.on_closed(node(0), fleet.now);
    assert_eq!([replaced_after_ms(patient(30_000), at_once), replaced_after_ms(patient(30_000), late)], [500, 32_000]);
}

#[test]
fn only_the_silence_of_a_daemon_that_kept_running_is_a_pause() {
    let is_pause = |silent_ms: u64, running_ms: i64| {
        let mut fleet = patient(3000);
        fleet.now = fleet.now + Duration::from_millis(silent_ms);
        fleet.nodes[0].0.started_at = Some(WallTime(1_800_000_000_000 + fleet.now.as_millis() as i64 - running_ms));
        fleet.report(0);
        fleet.agenda.observed().pauses.contains_key(&node(0))
    };
    let found = [is_pause(2000, 900_000), is_pause(600, 900_000), is_pause(2000, 300), is_pause(600_000, 900_000)];
    assert_eq!(found, [true, false, false, false]);
}

#[test]
fn a_report_that_waited_in_the_network_ends_the_pause_of_a_young_daemon() {
    let mut fleet = patient(3000);
    fleet.nodes[0].0.started_at = Some(WallTime(1_800_000_000_000 + fleet.now.as_millis() as i64 - 1000));
    fleet.report(0);
    let (heard, delayed) = (fleet.now, fleet.encode(0));
    fleet.now = fleet.now + Duration::from_secs(5);
    assert_eq!(fleet.agenda.on_update(node(0), delayed, fleet.now), Ok(true));
    assert_eq!(fleet.agenda.observed().pauses.get(&node(0)), Some(&(heard, fleet.now)));
}

#[test]
fn a_lease_needs_the_revision_at_which_its_node_last_lost_a_leader() {
    let mut fleet = patient(30_000);
    let begin_epoch = |fleet: &mut Fleet, number, revision| {
        Arc::make_mut(&mut fleet.record).revision = revision;
        fleet.change(number, |cluster| {
            cluster.epoch = cluster.epoch.next();
            cluster.leadership = Leadership::Electing { reason: EpochReason::NodeSilent, preferred: None };
        });
        [0, 1, 2].map(|number| fleet.agenda.grant(&fleet.record, node(number), fleet.now).valid_from.unwrap())
    };
    assert_eq!(begin_epoch(&mut fleet, 0, 50), [50, 1, 1]);
    assert_eq!(begin_epoch(&mut fleet, 1, 60), [50, 60, 1]);
    assert_eq!(begin_epoch(&mut fleet, 0, 70), [70; 3], "any member may have led in the epoch between");
    assert_eq!(fleet.agenda.grant(&fleet.record, node(0), fleet.now).lease_ms, 34_000);
}

#[test]
fn a_series_of_losses_is_shown_with_its_cause_under_a_healthy_leader() {
    let message = |losses: usize, age_ms: i64| {
        let mut fleet = Fleet::of_nodes(3);
        let at = WallTime(fleet.now.as_millis() as i64 - age_ms);
        fleet.change(0, |cluster| {
            let (member, reason) = (cluster.leadership.leader().unwrap(), EpochReason::PostgresEnded);
            cluster.losses = vec![LeaderLoss { at, member, reason, signal: Some(9), was_alive: false }; losses];
        });
        fleet.settle();
        let mut findings = fleet.agenda.findings().get(&cluster(0)).into_iter().flatten();
        findings.find(|it| it.code == FindingCode::LeadersLostRepeatedly).map(|it| it.message.clone())
    };
    assert!(message(5, 1000).unwrap().contains("5 because a process of Postgres got signal 9"));
    assert_eq!([message(4, 1000), message(5, 600_000)], [None, None]);
}
