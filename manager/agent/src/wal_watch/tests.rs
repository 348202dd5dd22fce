//! Tests of a member's marks, and of the damage that they reveal.

use super::*;
use crate::decide::tests::{A, B, C, at, incarnation, leads, record, seen, standby, step, streams_from_a};
use pgstead_types::Step;
use pgstead_types::report::wal_marks::WalRange;

/// A restarted standby whose replay has ended at `replayed`.
fn recovered(member: pgstead_types::MemberId, replayed: u64, readable: u64) -> MemberReport {
    let mut report = seen(member, 2, standby(None, Some(at(3, replayed))));
    if let PostgresSeen::Standby(standby) = &mut report.postgres {
        (standby.replayed, standby.may_have_had_more) = (Lsn(replayed), true);
        standby.replay = Some(Replay::Ended { readable: Lsn(readable) });
    }
    report
}

/// The watch of a daemon that has restarted after it saw `before`.
fn restarted_after(mut before: MemberReport) -> WalWatch {
    let mut watch = WalWatch::default();
    watch.look(&record(), &mut before, Tick::default());
    assert_eq!(before.marks, None, "a steady member's report stays small");
    WalWatch::found(watch.marks())
}

fn look(watch: &mut WalWatch, mut report: MemberReport, second: u64) -> MemberReport {
    watch.look(&record(), &mut report, Tick::from_millis(second * 1000));
    report
}

#[test]
fn a_restart_with_all_wal_is_no_damage() {
    for before in [streams_from_a(), leads(&[B, C])] {
        let member = before.member;
        let report = look(&mut restarted_after(before), recovered(member, 900, 900), 0);
        assert_eq!((report.damaged_wal(), report.troubles.len()), (None, 0));
    }
}

#[test]
fn a_standby_that_forgets_wal_still_promises_it_and_gets_a_minute_to_stream_it_again() {
    let mut watch = restarted_after(streams_from_a());
    let report = look(&mut watch, recovered(B, 700, 700), 0);
    assert_eq!(report.damaged_wal(), Some(WalRange { from: Lsn(700), upto: at(3, 900) }));
    assert_eq!(watch.calc_promise(incarnation(B, 1), at(3, 700)), at(3, 900));
    assert_eq!(watch.calc_promise(incarnation(B, 2), at(3, 700)), at(3, 700), "new data has no past");
    assert_eq!(step(&record(), &report), Some(Step::Follow));
    assert!(look(&mut watch, recovered(B, 700, 700), 59).troubles.is_empty());
    assert_eq!(look(&mut watch, recovered(B, 700, 700), 60).troubles.len(), 1);
    assert_eq!(look(&mut watch, recovered(B, 900, 900), 61).damaged_wal(), None);
}

#[test]
fn a_standby_that_met_the_damage_while_it_ran_can_vouch_for_its_position_after_its_restart() {
    let is_doubted = |report: MemberReport| report.as_standby().is_some_and(|standby| standby.may_have_had_more);
    let mut watch = WalWatch::default();
    look(&mut watch, streams_from_a(), 0);
    assert!(is_doubted(look(&mut { watch }, recovered(B, 700, 700), 1)), "it has crashed, and may have had more");

    let mut stuck = recovered(B, 700, 700);
    if let PostgresSeen::Standby(standby) = &mut stuck.postgres {
        (standby.position, standby.may_have_had_more) = (Some(at(3, 950)), false);
    }
    assert!(!is_doubted(look(&mut watch, stuck, 1)));
    assert!(!is_doubted(look(&mut watch, recovered(B, 700, 700), 2)));
    assert_eq!(watch.calc_promise(incarnation(B, 1), at(3, 700)), at(3, 950));
}

#[test]
fn a_writer_that_forgets_wal_asks_for_a_rebuild_at_once() {
    let report = look(&mut restarted_after(leads(&[B, C])), recovered(A, 700, 700), 0);
    assert!(matches!(report.troubles[..], [Trouble::RecoveryStuck { .. }]), "{:?}", report.troubles);
}

#[test]
fn the_first_pages_of_an_unfinished_record_are_no_damage() {
    let received = || restarted_after(seen(B, 2, standby(Some((A, 2)), Some(at(3, 16_384)))));
    assert_eq!(look(&mut received(), recovered(B, 900, 16_384), 0).damaged_wal(), None);
    assert!(look(&mut received(), recovered(B, 900, 8192), 0).damaged_wal().is_some());
}

#[test]
fn only_a_standby_that_cannot_stream_has_its_readers_ended() {
    let mut behind = seen(B, 2, standby(Some((A, 2)), Some(at(3, 900))));
    assert!(!needs_replay(&record(), &behind));
    if let PostgresSeen::Standby(standby) = &mut behind.postgres {
        (standby.receiver, standby.replay) = (None, Some(Replay::Continues));
    }
    assert!(needs_replay(&record(), &behind));
    assert!(!needs_replay(&record(), &recovered(B, 900, 900)));
}
