//! Tests of the steps of a promise: save the epoch, stop Postgres or its WAL receiver, and only then report the position.

use super::*;

#[test]
fn a_newer_epoch_is_made_durable_before_anything_else() {
    for record in [electing(EpochReason::NodeLost), chosen(), record()] {
        assert_eq!(step(&record, &seen(B, 1, standby(Some((A, 1)), None))), Some(Step::SavePromise));
    }
}

#[test]
fn a_record_older_than_the_promise_is_no_order() {
    for postgres in [standby(None, Some(at(3, 900))), DOWN, PostgresSeen::Primary(primary_seen())] {
        let seen = seen(B, 3, postgres);
        assert_eq!((step(&record(), &seen), codes(&record(), &seen)), (None, vec!["stale_order".to_string()]));
    }
}

#[test]
fn a_member_that_refuses_elections_makes_no_promise() {
    let mut seen = streams_from_a();
    seen.refusing = Some(RefusalSeen { epoch: Epoch(2), remaining_ms: 700 });
    let open = electing(EpochReason::NodeLost);
    assert_eq!((step(&open, &seen), codes(&open, &seen)), (None, vec!["refusing_elections".to_string()]));
    assert_eq!(decide(&record(), B, &seen), Next::default());
    seen.refusing = None;
    assert_eq!(step(&open, &seen), Some(Step::SavePromise));
}

#[test]
fn a_promise_cuts_the_upstream_before_it_answers() {
    let open = electing(EpochReason::NodeLost);
    assert_eq!(step(&open, &seen(B, 3, standby(Some((A, 2)), Some(at(3, 900))))), Some(Step::CutUpstream));
    assert_eq!(step(&open, &seen(B, 3, standby(None, Some(at(3, 900))))), Some(Step::AnswerPromise));
}

#[test]
fn a_receiver_that_outlives_its_setting_is_still_cut() {
    let mut postgres = standby(Some((A, 2)), Some(at(3, 900)));
    if let PostgresSeen::Standby(standby) = &mut postgres {
        standby.upstream = None;
    }
    assert_eq!(step(&electing(EpochReason::NodeLost), &seen(B, 3, postgres)), Some(Step::CutUpstream));
}

#[test]
fn a_position_that_is_not_known_is_no_answer_yet() {
    assert_eq!(step(&electing(EpochReason::NodeLost), &seen(B, 3, standby(None, None))), None);
}

fn expecting(timeline: u32, position: Position) -> PostgresSeen {
    let mut postgres = standby(None, Some(position));
    if let PostgresSeen::Standby(standby) = &mut postgres {
        standby.expects = Some(Timeline(timeline));
    }
    postgres
}

#[test]
fn a_standby_heading_for_a_lost_timeline_restarts_before_it_promises_leads_or_follows() {
    let open = electing(EpochReason::NodeLost);
    assert_eq!(step(&open, &seen(B, 3, expecting(4, at(3, 900)))), Some(Step::StopCleanly));
    let own = record().config().unwrap().timeline;
    assert_eq!(own, Timeline(3));
    assert_eq!(step(&record(), &seen(B, 2, expecting(3, at(2, FORK)))), Some(Step::Follow), "it comes from the leader");
    assert_eq!(step(&record(), &seen(B, 2, expecting(4, at(3, 900)))), Some(Step::StopCleanly));
    let mut candidate = seen(B, 3, expecting(9, at(3, 900)));
    candidate.answer = Some(PromiseAnswer { epoch: Epoch(3), incarnation: incarnation(B, 1), position: at(3, 900) });
    assert_eq!(step(&chosen(), &candidate), Some(Step::StopCleanly));
}

#[test]
fn a_promise_is_answered_once() {
    let mut seen = seen(B, 3, standby(None, Some(at(3, 900))));
    seen.answer = Some(PromiseAnswer { epoch: Epoch(3), incarnation: incarnation(B, 1), position: at(3, 900) });
    assert_eq!(step(&electing(EpochReason::NodeLost), &seen), None);
    seen.answer = Some(PromiseAnswer { epoch: Epoch(2), incarnation: incarnation(B, 1), position: at(3, 900) });
    assert_eq!(step(&electing(EpochReason::NodeLost), &seen), Some(Step::AnswerPromise));
}

#[test]
fn an_old_leader_ends_before_it_promises() {
    let runs = seen(A, 3, PostgresSeen::Primary(primary_seen()));
    assert_eq!(step(&electing(EpochReason::NodeSilent), &runs), Some(Step::Fence));
    assert_eq!(step(&electing(EpochReason::Restart), &runs), Some(Step::StopCleanly));
    let hangs = |member| seen(member, 3, PostgresSeen::Unresponsive { why: "it hangs".into() });
    assert_eq!(step(&electing(EpochReason::NodeSilent), &hangs(A)), Some(Step::Fence));
    assert_eq!(step(&electing(EpochReason::NodeSilent), &hangs(B)), None);
    let mut for_long = hangs(B);
    for_long.troubles = [Trouble::Hung { why: "it hangs".into() }].into();
    assert_eq!(step(&electing(EpochReason::NodeSilent), &for_long), Some(Step::Fence), "its promise may be needed");
    assert_eq!(step(&electing(EpochReason::NodeSilent), &seen(A, 3, DOWN)), Some(Step::StartStandby));
}

#[test]
fn a_member_promises_only_with_its_recorded_incarnation() {
    let mut open = electing(EpochReason::NodeLost);
    open.members.get_mut(&B).unwrap().incarnation = 2;
    assert_eq!(step(&open, &seen(B, 3, standby(None, Some(at(3, 900))))), None);
}
