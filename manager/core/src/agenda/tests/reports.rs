//! The controller's copy of a report stays true although it receives only differences.

use super::fleet::{Fleet, HEARTBEAT, node, write};
use crate::agenda::Agenda;
use crate::observed::testing::OPERATION;
use crate::timeouts::Policy;
use pgstead_types::backups::ArchiveSeen;
use pgstead_types::report::update::NeedsWholeReport;
use pgstead_types::report::{LeaseSeen, MemberReport, PostgresSeen};
use pgstead_types::software::SoftwareSeen;
use pgstead_types::{Epoch, Lsn};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[test]
fn lost_repeated_and_overtaken_messages_never_show_a_member_as_it_never_was() {
    let (mut fleet, mut state) = (Fleet::of_nodes(3), 7_u64);
    let mut below = |end: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % end
    };
    let mut absent = fleet.nodes[0].0.members.split_off(8);
    let (mut under_way, mut made, mut applied, mut refused) = (Vec::new(), BTreeMap::new(), 0, 0);
    made.insert(0, fleet.held(0).clone());
    for round in 0..3000 {
        let report = &mut fleet.nodes[0].0;
        let place = below(report.members.len());
        match below(8) {
            0 => report.members[place].volume_present ^= true,
            1 => report.members[place].oldest_log = [None, Some(Lsn(0)), Some(Lsn(u64::MAX))][below(3)],
            2 => report.record_form ^= 1,
            3 => std::mem::swap(&mut report.members[place], &mut absent[below(2)]),
            _ => write(&mut report.members[place], 100),
        }
        if round % 200 == 199 {
            fleet.agenda = Agenda::new(fleet.now, Policy::default(), BTreeSet::new());
        }
        fleet.now = fleet.now + HEARTBEAT;
        under_way.push(fleet.encode(0));
        made.insert(fleet.nodes[0].0.sequence, fleet.nodes[0].0.clone());
        let update = under_way[under_way.len().saturating_sub(1 + below(5))].clone();
        let sequence = update.sequence();
        let Ok(is_new) = fleet.agenda.on_update(node(0), update, fleet.now) else {
            fleet.nodes[0].1.on_refused(sequence);
            refused += 1;
            continue;
        };
        if below(3) > 0 {
            fleet.nodes[0].1.on_accepted(sequence);
        }
        if is_new {
            let (mut held, mut sent) = (fleet.held(0).clone(), made[&sequence].clone());
            assert_eq!((held.record_form, held.members.len()), (sent.record_form, sent.members.len()));
            for (held, sent) in held.members.iter_mut().zip(&mut sent.members) {
                assert!(held.differs_only_in_gauges(sent), "{held:?} {sent:?}");
                assert!(
                    made.range(..=sequence).rev().take(4).any(|(_, report)| report.members.contains(held)),
                    "{held:?}"
                );
            }
            applied += 1;
        }
    }
    assert!(applied > 1000 && (14..150).contains(&refused), "{applied} {refused}");
}

#[test]
fn only_gauges_that_no_decision_waits_for_are_held_back() {
    let mut fleet = Fleet::of_nodes(3);
    fleet.change(3, |cluster| cluster.updating = Some(OPERATION));
    fleet.change(6, |cluster| cluster.configs[0].sync_set.needed = 0);
    let mut arrives = |place: usize, change: &dyn Fn(&mut MemberReport)| {
        change(&mut fleet.nodes[0].0.members[place]);
        fleet.report(0);
        fleet.held(0).members[place] == fleet.nodes[0].0.members[place]
    };
    assert_eq!([0, 1, 3, 6].map(|place| arrives(place, &|member| write(member, 1))), [false, false, true, true]);
    assert!(arrives(0, &|member| member.revision += 1), "any other change brings the positions along");
    let oldest = [1, 2].map(|lsn| arrives(0, &|member| member.oldest_log = Some(Lsn(lsn))));
    assert_eq!(oldest, [true, true], "a standby may need the removed WAL");
    let leases =
        [9000, 8000, 0, 9000].map(|remaining_ms| arrives(0, &|member| member.lease = Some(LeaseSeen { remaining_ms })));
    assert_eq!(leases, [true, false, true, true]);
    let silences = [700, 1200, 1500, 10].map(|silent_ms| {
        arrives(1, &|member| {
            let PostgresSeen::Standby(standby) = &mut member.postgres else { panic!("zone 1 leads this cluster") };
            standby.receiver.as_mut().unwrap().silent_ms = silent_ms;
        })
    });
    assert_eq!(silences, [false, true, true, true]);
}

#[test]
fn a_message_that_does_not_fit_changes_nothing() {
    let mut fleet = Fleet::of_nodes(3);
    let (before, stranger) = (fleet.held(0).clone(), fleet.held(1).members[0].clone());
    let head = |session: u64, base: u64| json!([session, 99, base, 1, null, null]);
    let fits = head(before.session, before.sequence);
    for message in [
        json!({"head": head(5, before.sequence)}),
        json!({"head": head(before.session, 98)}),
        json!({"head": head(before.session, 0)}),
        json!({"head": fits, "gauges": [[1, [5, 0, 0]], [30, [5, 0, 0]]]}),
        json!({"head": fits, "awaited": [[1, [5]]]}),
        json!({"head": fits, "roster": [stranger.member]}),
        json!({"head": fits, "members": [stranger]}),
    ] {
        let update = serde_json::from_value(message.clone()).unwrap();
        assert_eq!(fleet.agenda.on_update(node(0), update, fleet.now), Err(NeedsWholeReport), "{message}");
        assert_eq!(fleet.held(0), &before);
    }
}

#[test]
fn an_inventory_is_sent_until_it_is_accepted_and_again_to_a_new_controller() {
    let mut fleet = Fleet::of_nodes(3);
    let (report, encoder) = &mut fleet.nodes[0];
    report.software = Some(Arc::new(SoftwareSeen::default()));
    let sent = ["lost", "accepted", "accepted by the previous controller", "accepted", "accepted"].map(|fate| {
        report.sequence += 1;
        let older = encoder.encode_for_older_build(report.clone(), fleet.now);
        assert_eq!(older.members, report.members);
        report.software = None;
        if fate.ends_with("controller") {
            encoder.restart();
        }
        if fate != "lost" {
            encoder.on_accepted(report.sequence);
        }
        older.software.is_some()
    });
    assert_eq!(sent, [true, true, false, true, false]);
}

#[test]
fn the_wal_in_a_repository_never_looks_newer_than_it_is() {
    let mut fleet = Fleet::of_nodes(3);
    let (cluster, repository) = (fleet.held(0).members[0].cluster, "near".to_string());
    let seen =
        ArchiveSeen { cluster, epoch: Epoch(1), repository, wal_age_ms: 100, restorable: None, last_backup: None };
    fleet.nodes[0].0.backups.archives.push(seen);
    let ages = Vec::from_iter((0..11).map(|_| {
        fleet.report(0);
        fleet.now = fleet.now + HEARTBEAT;
        fleet.held(0).backups.archives[0].wal_age_ms
    }));
    assert_eq!([ages[0], ages[1], ages[9], ages[10]], [100, 600, 4600, 100]);
}
