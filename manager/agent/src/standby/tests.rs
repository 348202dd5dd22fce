//! Tests of cascading replication: the actions of the leader, the relay and the cascaded standby.

use crate::action::Action;
use crate::decide::decide;
use crate::decide::tests::{A, B, C, FORK, alone, at, incarnation, leads, others, primary_seen, seen, standby, step};
use crate::lease::{may_refuse, refusals_needed};
use pgstead_types::lease::LeaseTimes;
use pgstead_types::record::{ClusterRecord, EpochReason, Leadership, SyncSet};
use pgstead_types::report::{LeaseSeen, MemberReport, PostgresSeen, PrimarySeen, StandbySeen, Unfinished, Upstream};
use pgstead_types::spec::Cascade;
use pgstead_types::{Epoch, MemberId, Step};

/// An asynchronous cluster in which C streams from relay B.
fn cascaded() -> ClusterRecord {
    let mut record = alone();
    record.spec.cascade = Cascade::Zone;
    record.upstreams = [(incarnation(C, 1), incarnation(B, 1))].into();
    record
}
fn streaming_from(member: MemberId, upstream: Upstream, relays_to: &[MemberId]) -> MemberReport {
    let mut report = seen(member, upstream.epoch.0, standby(Some((A, 2)), Some(at(3, 900))));
    if let PostgresSeen::Standby(standby) = &mut report.postgres {
        standby.upstream = Some(upstream);
        standby.relays_to = others(relays_to);
        standby.slots = others(relays_to);
    }
    report
}
const FROM_A: Upstream = Upstream { leader: A, epoch: Epoch(2), relay: None };
const FROM_B: Upstream = Upstream { leader: A, epoch: Epoch(2), relay: Some(B) };

#[test]
fn a_member_changes_its_upstream_by_cutting_the_old_one_first() {
    assert_eq!(step(&cascaded(), &streaming_from(C, FROM_A, &[])), Some(Step::CutUpstream));
    let mut report = seen(C, 2, standby(None, Some(at(3, 900))));
    assert_eq!(decide(&cascaded(), C, &report).action, Some(Action::Follow { of: FROM_B }));
    assert_eq!(step(&cascaded(), &streaming_from(C, FROM_B, &[])), None, "settled");
    // The record no longer names a relay, so C disconnects from B and follows the leader.
    assert_eq!(step(&alone(), &streaming_from(C, FROM_B, &[])), Some(Step::CutUpstream));
    assert_eq!(decide(&alone(), C, &report).action, Some(Action::Follow { of: FROM_A }));
    // A standby whose WAL has diverged from the leader's history does not stream from a relay either.
    report.postgres = standby(None, Some(at(2, FORK + 1)));
    assert_eq!(decide(&cascaded(), C, &report).action, None);
}

#[test]
fn a_relay_admits_its_recorded_standbys_while_it_streams_from_the_leader() {
    let relay = |admitted: &[MemberId]| Action::Relay { epoch: Epoch(2), admitted: others(admitted) };
    assert_eq!(decide(&cascaded(), B, &streaming_from(B, FROM_A, &[])).action, Some(relay(&[C])));
    assert_eq!(step(&cascaded(), &streaming_from(B, FROM_A, &[C])), None, "settled");
    assert_eq!(decide(&alone(), B, &streaming_from(B, FROM_A, &[C])).action, Some(relay(&[])));
    let lost = seen(B, 2, standby(None, Some(at(3, 900))));
    assert_eq!(step(&cascaded(), &lost), Some(Step::Follow), "what it has to pass on comes first");
}

#[test]
fn an_interrupted_disconnect_is_finished_even_if_the_order_is_withdrawn() {
    let with = |unfinished: Unfinished, mut report: MemberReport| {
        if let PostgresSeen::Standby(standby) = &mut report.postgres {
            standby.unfinished = Some(unfinished);
        }
        report
    };
    // C had begun to disconnect from leader A in order to follow relay B. Now the record sends it back to A.
    for receives in [true, false] {
        let mut report = with(Unfinished::Cut, streaming_from(C, FROM_A, &[]));
        if let PostgresSeen::Standby(standby) = &mut report.postgres {
            standby.receiver = standby.receiver.filter(|_| receives);
        }
        assert_eq!(decide(&alone(), C, &report).action, Some(Action::CutUpstream), "receives: {receives}");
    }
    let begun = with(Unfinished::Follow, streaming_from(C, FROM_B, &[]));
    assert_eq!(decide(&cascaded(), C, &begun).action, Some(Action::Follow { of: FROM_B }));
    assert_eq!(decide(&alone(), C, &begun).action, Some(Action::CutUpstream), "another order meanwhile");
}

#[test]
fn a_relay_finishes_an_interrupted_admission_and_recreates_missing_slots() {
    let relay = |admitted: &[MemberId]| Some(Action::Relay { epoch: Epoch(2), admitted: others(admitted) });
    let with = |relays_to: &[MemberId], change: fn(&mut StandbySeen)| {
        let mut report = streaming_from(B, FROM_A, relays_to);
        if let PostgresSeen::Standby(standby) = &mut report.postgres {
            change(standby);
        }
        report
    };
    // The relay has written its new configuration but not loaded it, so C cannot connect yet.
    let half = with(&[C], |standby| standby.unfinished = Some(Unfinished::Relay));
    assert_eq!(decide(&cascaded(), B, &half).action, relay(&[C]));
    // A standby keeps slots for all members in case it is promoted. A relay recreates a needed slot that exceeded its budget.
    let kept = with(&[], |standby| standby.slots = others(&[A, C]));
    assert_eq!(decide(&alone(), B, &kept).action, None);
    let lost = with(&[C], |standby| standby.slots.clear());
    assert_eq!(decide(&cascaded(), B, &lost).action, relay(&[C]));
}

#[test]
fn a_newer_epoch_disconnects_relays_and_cascaded_standbys() {
    let mut open = ClusterRecord { upstreams: cascaded().upstreams, ..alone() };
    open.epoch = Epoch(3);
    open.leadership = Leadership::Electing { reason: EpochReason::PostgresEnded, preferred: None };
    for report in [streaming_from(B, FROM_A, &[C]), streaming_from(C, FROM_B, &[])] {
        assert_eq!(step(&open, &report), Some(Step::SavePromise));
        let promised = MemberReport { promised: Epoch(3), ..report };
        assert_eq!(step(&open, &promised), Some(Step::CutUpstream));
    }
}

#[test]
fn a_leader_keeps_no_slot_for_a_cascaded_standby() {
    let mut primary = PrimarySeen {
        sync_set: Some(SyncSet::default()),
        admitted: others(&[B]),
        slots: others(&[B]),
        ..primary_seen()
    };
    let with = |primary: &PrimarySeen| {
        let mut report = seen(A, 2, PostgresSeen::Primary(primary.clone()));
        report.lease = Some(LeaseSeen { remaining_ms: 9000 });
        decide(&cascaded(), A, &report).action
    };
    assert_eq!(with(&primary), None, "settled");
    primary.slots = others(&[B, C]);
    match with(&primary) {
        Some(Action::UpdateSyncSet { admitted, .. }) => assert_eq!(admitted, others(&[B])),
        other => panic!("the slot stays: {other:?}"),
    }
}

#[test]
fn a_cascaded_standby_refuses_elections_for_the_leader_of_its_epoch() {
    let asked = refusals_needed(&cascaded(), &leads(&[B])).unwrap();
    assert_eq!((asked.ask.clone(), asked.enough), ([B, C].into(), 2));
    let asked = asked.request(&cascaded(), C, LeaseTimes::default());
    assert_eq!(may_refuse(Some(&cascaded()), &streaming_from(C, FROM_B, &[]), &asked), Ok(()));
    let older = Upstream { epoch: Epoch(1), ..FROM_B };
    let mut report = streaming_from(C, older, &[]);
    report.promised = Epoch(2);
    assert!(may_refuse(Some(&cascaded()), &report, &asked).is_err());
}
