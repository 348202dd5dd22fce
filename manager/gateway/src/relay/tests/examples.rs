//! Single cases of safe points, held requests, ends and replays.

use super::bench::{Bench, messages};
use crate::protocol::wire::{Fatal, encode_message};
use crate::relay::Signal;
use crate::relay::halt::{Halt, Until, Violation, Waited};
use crate::relay::pump::error;
use crate::relay::tap::{Answer, Reply, Tap};
use std::task::Poll;

#[test]
fn an_endless_pipeline_parks_between_two_transactions() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("BE", Until::Signal), "BE");
    assert_eq!(bench.ask("SBESBES", Until::SafePoint), "S");
    assert_eq!(bench.answer("2Cz", Until::SafePoint), ("2CZ".into(), None));
    assert_eq!(bench.member.kinds(), "BES", "the transaction goes on");
    assert!(bench.relay.transaction_began().is_some());
    assert_eq!(bench.answer("2CZ", Until::SafePoint), ("2CZ".into(), Some(Halt::SafePoint)));
    assert_eq!(bench.relay.transaction_began(), None);
    assert_eq!(bench.answer("A", Until::Hold), ("A".into(), None));
    assert_eq!((bench.member.kinds().as_str(), bench.relay.held_bytes()), ("", &messages("BES")[..]));
}

#[test]
fn only_a_client_that_has_run_nothing_gets_a_sync_of_ours() {
    let mut bench = Bench::new();
    bench.ask("PDH", Until::Signal);
    assert_eq!(bench.answer("1tT", Until::SafePoint), ("1tT".into(), None));
    assert_eq!(bench.member.kinds(), "S");
    assert_eq!(bench.answer("Z", Until::SafePoint), (String::new(), Some(Halt::SafePoint)));
    bench.ask("PBEH", Until::Signal);
    assert_eq!(bench.answer("12C", Until::SafePoint), ("12C".into(), None));
    assert_eq!(bench.member.kinds(), "", "a Sync would commit");
}

#[test]
fn an_answer_to_no_request_ends_the_safe_points_but_not_the_session() {
    let mut bench = Bench::new();
    assert_eq!(bench.answer("1", Until::Signal), ("1".into(), None));
    assert_eq!(bench.ask("Q", Until::SafePoint), "Q");
    assert_eq!(bench.answer("CZ", Until::SafePoint), ("CZ".into(), None));
}

#[test]
fn a_session_that_needs_safe_points_sends_nothing_once_they_have_ended() {
    let mut bench = Bench::new();
    bench.relay.need_safe_points(true);
    assert_eq!(bench.ask("BESc", Until::Signal), "BESc");
    assert_eq!(bench.answer("2GE", Until::Signal), ("2GE".into(), None));
    bench.client.send(&messages("Q"));
    assert_eq!(bench.run(Until::NextRequest), Some(Halt::Protocol(Violation::OutOfStep)));
    assert_eq!(bench.member.kinds(), "");
}

#[test]
fn the_end_of_safe_points_ends_a_session_only_while_a_message_of_ours_is_unanswered() {
    let with_our_sync = || {
        let mut bench = Bench::new();
        bench.ask("PH", Until::Signal);
        bench.answer("1", Until::SafePoint);
        assert_eq!(bench.member.kinds(), "S");
        assert_eq!(bench.ask("BEScB", Until::Signal), "BEScB");
        bench
    };
    assert_eq!(with_our_sync().answer("Z2GE", Until::Signal), ("2GE".into(), None));
    assert_eq!(with_our_sync().answer("1", Until::Signal).1, Some(Halt::Protocol(Violation::OutOfStep)));
}

#[test]
fn a_pipeline_longer_than_the_ledger_waits_for_answers() {
    let mut bench = Bench::new();
    let sent = bench.ask(&"B".repeat(20_000), Until::Signal).len();
    assert!(sent < 20_000);
    bench.answer(&"2".repeat(sent), Until::Signal);
    assert_eq!(bench.member.kinds().len(), 20_000 - sent);
}

#[test]
fn a_refused_request_fails_as_in_postgres() {
    let mut bench = Bench::new();
    bench.client.send(&[messages("H"), encode_message(b'Q', &[&[b'x'; 100_000]]), messages("PBEQ")].concat());
    for expected in ["EZ", "E"] {
        assert_eq!(bench.wait(), Poll::Ready(Waited::Request));
        bench.relay.refuse_request(&error("53300", "the pool is full"));
        let _ = bench.wait();
        assert_eq!(bench.client.kinds(), expected);
    }
    assert_eq!(bench.ask("ESQ", Until::Signal), "Q");
    assert_eq!(bench.client.kinds(), "Z");
}

#[test]
fn terminate_is_not_forwarded_and_waits_for_the_answers() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("QX", Until::Signal), "Q");
    assert_eq!(bench.answer("CZ", Until::Signal), ("CZ".into(), Some(Halt::ClientLeft)));
    assert!(bench.relay.is_safe());
}

#[test]
fn the_last_requests_of_a_closed_client_are_sent() {
    let mut bench = Bench::new();
    bench.client.send(&messages("QQ"));
    bench.client.close();
    assert_eq!(bench.run(Until::Signal), Some(Halt::ClientLeft));
    assert_eq!(bench.member.kinds(), "QQ");
}

#[test]
fn nothing_passes_after_a_signal() {
    let mut bench = Bench::new();
    bench.ask("Q", Until::Signal);
    bench.signals.raise(Signal::Routes);
    assert!(bench.is_woken());
    assert_eq!(bench.answer("CZ", Until::Signal), (String::new(), Some(Halt::Signal)));
    assert!(bench.relay.is_between_messages() && bench.signals.take().has(Signal::Routes));
}

#[test]
fn a_cut_within_a_message_is_known_as_such() {
    let mut bench = Bench::new();
    bench.ask("Q", Until::Signal);
    bench.member.send(&[b'D', 0, 0, 0, 100, 1, 2, 3]);
    assert_eq!(bench.run(Until::Signal), None);
    assert!(bench.client.take(100).len() == 8 && !bench.relay.is_between_messages());
}

#[test]
fn the_last_words_of_a_member_are_held_back() {
    let crash = encode_message(b'N', &[b"VWARNING\0C57P02\0Rquickdie\0\0"]);
    for last_words in [Fatal::new("57P01", "shutdown").encode(), crash] {
        let mut bench = Bench::new();
        bench.ask("Q", Until::Signal);
        bench.member.send(&[messages("CZ"), last_words.clone()].concat());
        assert_eq!(bench.run(Until::Signal), Some(Halt::MemberLost { last_words: Some(last_words) }));
        assert!(bench.client.kinds() == "CZ" && bench.relay.is_safe());
    }
}

#[test]
fn a_length_that_cannot_be_is_refused() {
    let mut bench = Bench::new();
    bench.member.send(&[b'D', 0, 0, 0, 3, 0]);
    assert_eq!(bench.run(Until::Signal), Some(Halt::Protocol(Violation::NotAMessage { kind: b'D', length: 3 })));
    let mut bench = Bench::new();
    bench.client.send(&[b'Q', 255, 0, 0, 0]);
    assert!(matches!(bench.wait(), Poll::Ready(Waited::Protocol(_))));
}

struct Forwarder;

impl Tap for Forwarder {
    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        if answer.kind == b'E' { Reply::Replay } else { Reply::Pass }
    }
}

/// Sends a recorded request, and returns what the client hears of the answer.
fn record(bench: &mut Bench, request: &[u8], answer: &[u8]) -> (String, Option<Halt>) {
    bench.client.send(request);
    assert_eq!(bench.wait(), Poll::Ready(Waited::Request));
    bench.relay.record();
    bench.relay.admit();
    assert_eq!(bench.run_with(Until::Drained, &mut Forwarder), None);
    bench.member.send(answer);
    let halt = bench.run_with(Until::Drained, &mut Forwarder);
    (bench.client.kinds(), halt)
}

#[test]
fn a_request_is_taken_back_only_while_the_client_has_seen_nothing() {
    let mut bench = Bench::new();
    let taken_back = (String::new(), Some(Halt::Replay { is_backend_clean: true }));
    assert_eq!(record(&mut bench, &messages("PBESQ"), &messages("12DEZ")), taken_back);
    assert_eq!((bench.member.kinds().as_str(), bench.relay.held_bytes()), ("PBES", &messages("PBESQ")[..]));

    let large = |kind| encode_message(kind, &[&[b'x'; 70_000]]);
    assert_eq!(record(&mut Bench::new(), &large(b'Q'), &messages("EZ")).0, "EZ");
    assert_eq!(record(&mut Bench::new(), &messages("Q"), &[large(b'D'), messages("EZ")].concat()).0, "DEZ");
    assert_eq!(record(&mut Bench::new(), &messages("PHB"), &messages("1")).0, "1", "the client waits for its Flush");
}
