//! Cancel requests, and the successes that they put in doubt.

use super::bench::{Bench, messages};
use crate::checks::commit_watch::{Delivery, Withheld};
use crate::protocol::wire::encode_message;
use crate::relay::halt::{Halt, Until, Violation, Waited};
use std::task::Poll;
use tokio::sync::oneshot::error::TryRecvError;

fn end_cancel(bench: &mut Bench, delivery: Delivery) {
    bench.cancels.get_mut().remove(0).send(delivery).unwrap();
    assert!(bench.is_woken());
}

#[test]
fn a_commit_under_a_cancel_never_arrives() {
    let mut bench = Bench::new();
    bench.ask("Q", Until::Signal);
    let _asked = bench.signals.ask_cancel();
    for _ in 0..2 {
        assert_eq!(bench.answer("CZ", Until::Signal), (String::new(), Some(Halt::Withheld(Withheld::CancelInFlight))));
    }
    assert!(bench.relay.is_between_messages());
}

#[test]
fn an_earlier_statement_of_a_cancelled_batch_waits_for_the_next_message() {
    let mut bench = Bench::new();
    bench.ask("Q", Until::Signal);
    let _asked = bench.signals.ask_cancel();
    assert_eq!(bench.answer("C", Until::Signal), (String::new(), None));
    assert_eq!(bench.answer("TC", Until::Signal), ("CT".into(), None));
    bench.member.send(&encode_message(b'E', &[b"VERROR\0\0"]));
    assert_eq!(bench.answer("Z", Until::Signal), ("EZ".into(), None), "an error replaces the success before it");
}

#[test]
fn the_next_request_waits_for_the_end_of_a_cancel_and_the_sync_of_its_error_does_not() {
    let mut bench = Bench::new();
    bench.ask("P", Until::Signal);
    let mut first = bench.signals.ask_cancel();
    assert_eq!(bench.answer("E", Until::Signal).0, "E");
    assert_eq!(bench.ask("S", Until::Signal), "S");
    assert_eq!(bench.answer("Z", Until::SafePoint), ("Z".into(), None), "the backend may still be hit");
    let mut second = bench.signals.ask_cancel();
    assert_eq!(bench.ask("Q", Until::Signal), "");
    assert_eq!(first.try_recv(), Err(TryRecvError::Empty));
    end_cancel(&mut bench, Delivery::Delivered);
    assert_eq!(bench.ask("", Until::Signal), "Q");
    assert_eq!([first.try_recv(), second.try_recv()], [Err(TryRecvError::Closed), Err(TryRecvError::Closed)]);
    assert_eq!(bench.answer("CZ", Until::SafePoint), ("CZ".into(), Some(Halt::SafePoint)));
}

#[test]
fn a_backend_with_a_lost_cancel_is_never_safe() {
    let mut bench = Bench::new();
    bench.ask("Q", Until::Signal);
    let _asked = bench.signals.ask_cancel();
    bench.answer("EZ", Until::Signal);
    end_cancel(&mut bench, Delivery::Unknown);
    assert_eq!(bench.run(Until::Signal), None);
    assert!(!bench.relay.is_safe());
    bench.client.send(&messages("Q"));
    assert_eq!(bench.run(Until::SafePoint), Some(Halt::Protocol(Violation::LostCancel)), "the request must not hang");
    assert_eq!(bench.member.kinds(), "");
}

#[test]
fn a_cancel_fails_a_held_request_and_reaches_no_backend() {
    let mut bench = Bench::new();
    bench.client.send(&messages("Q"));
    let _asked = bench.signals.ask_cancel();
    assert_eq!(bench.wait(), Poll::Ready(Waited::Cancelled));
    assert_eq!(bench.ask("PBES", Until::Hold), "");
    let _asked = bench.signals.ask_cancel();
    assert_eq!(bench.ask("", Until::Hold), "");
    let heard = bench.client.take(usize::MAX);
    assert_eq!(heard.windows(6).filter(|piece| piece == b"C57014").count(), 2);
    assert!(bench.cancels.get_mut().is_empty());
    assert_eq!(bench.ask("Q", Until::Signal), "Q");
}

#[test]
fn a_request_that_arrives_together_with_its_cancel_is_not_held() {
    let mut bench = Bench::new();
    {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert_eq!(bench.relay.poll_wait(&mut context, &mut bench.client, None), Poll::Pending);
        bench.client.send(&messages("Q"));
        let _asked = bench.signals.ask_cancel();
        assert_eq!(bench.relay.poll_wait(&mut context, &mut bench.client, None), Poll::Ready(Waited::Cancelled));
    }
    assert_eq!(bench.run(Until::Hold), None);
    assert_eq!(bench.client.kinds(), "EZ");
    bench.client.send(&messages("Q"));
    let _asked = bench.signals.ask_cancel();
    assert_eq!(bench.run(Until::Hold), None);
    assert_eq!((bench.client.kinds(), bench.member.kinds()), ("EZ".into(), String::new()));
}

#[test]
fn a_cancel_that_finds_the_session_idle_spares_the_next_request() {
    let mut bench = Bench::new();
    bench.run(Until::Signal);
    let _asked = bench.signals.ask_cancel();
    assert_eq!(bench.ask("Q", Until::Signal), "Q");
    assert_eq!(bench.answer("CZ", Until::Signal), ("CZ".into(), None));
}

/// Passes the member's bytes in pieces of `step`, up to a halt.
fn hear_cancelled_wait(padding: usize, step: usize) -> (Vec<u8>, bool) {
    let warning = encode_message(b'N', &[b"SWARNING\0M", &vec![b'x'; padding], b"\0RSyncRepWaitForLSN\0\0"]);
    let mut bench = Bench::new();
    bench.ask("Q", Until::Signal);
    let halt = [messages("D"), warning, messages("CZ")].concat().chunks(step).find_map(|piece| {
        bench.member.send(piece);
        bench.run(Until::Signal)
    });
    assert_eq!(halt, Some(Halt::Withheld(Withheld::WaitCancelled)));
    let _ = bench.wait();
    (bench.client.take(usize::MAX), bench.relay.is_between_messages())
}

#[test]
fn nothing_of_a_cancelled_wait_passes_at_any_cut() {
    for step in 1..80 {
        assert_eq!(hear_cancelled_wait(10, step), (messages("D"), true));
    }
}

#[test]
fn a_huge_warning_is_recognised_as_it_streams() {
    let (heard, is_between_messages) = hear_cancelled_wait(1_100_000, 10_000);
    assert!(!is_between_messages && !heard.windows(6).any(|piece| piece == b"INSERT"));
}
