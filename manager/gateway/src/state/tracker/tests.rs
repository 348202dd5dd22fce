//! What the tracker learns from a client's messages.

use super::*;
use crate::protocol::messages::{bind, close_statement, function_call, parse, query};
use crate::relay::RequestId;
use crate::state::catalog::Language;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// The relay shows a tap at least this much of a message at once. It is smaller here, so that most texts come in pieces.
const HEAD_BYTES: usize = 40;

fn tracker() -> Tracker {
    Tracker::new(&Parameters::default())
}

fn send(tracker: &mut Tracker, message: &[u8]) {
    let body = &message[5..];
    let (head, rest) = body.split_at(body.len().min(HEAD_BYTES));
    let (id, kind, body_bytes) = (RequestId(1), message[0], body.len());
    let request = Request { id, kind, head, body_bytes, is_first: false, is_skipping: false };
    if tracker.check(&request) == Check::Gather {
        return tracker.on_message(&Request { head: body, ..request });
    }
    tracker.on_message(&request);
    rest.chunks(7).for_each(|piece| tracker.on_body(piece, 0));
}

/// Whether the message asks for a probe.
fn changes(tracker: &mut Tracker, message: &[u8]) -> bool {
    tracker.effects = tracker.effects.without(Effects::CHANGES);
    send(tracker, message);
    tracker.may_have_changed()
}

fn unnamed(tracker: &Tracker) -> Option<&[u8]> {
    tracker.unnamed.as_ref().unwrap().text()
}

#[test]
fn an_idle_tracker_is_small_and_a_plain_query_allocates_nothing() {
    assert!(size_of::<Tracker>() <= 448, "{} bytes", size_of::<Tracker>());
    let mut tracker = tracker();
    assert!(!changes(&mut tracker, &query("UPDATE accounts SET balance = balance + 1 WHERE name = 'someone'")));
    assert!(tracker.reading.is_none() && tracker.watched.is_empty() && tracker.names.capacity() == 0);
}

#[test]
fn each_bind_gives_its_own_name_and_scope() {
    let mut tracker = tracker();
    send(&mut tracker, &parse("s", "select set_config($2, $1, $3)", &[]));
    send(&mut tracker, &parse("plain", "select $1, $2, $3", &[]));
    assert!(changes(&mut tracker, &bind("s", &[&[b'v'; 300], b"app.a", b"f"])));
    assert!(!changes(&mut tracker, &bind("s", &[b"v", b"app.b", b"\x01"])));
    assert!(!changes(&mut tracker, &bind("plain", &[b"v", b"app.c", b"f"])));
    assert_eq!(Vec::from_iter(tracker.names.iter().map(|(name, _)| name)), [b"app.a", b"app.b"]);
    assert_eq!(tracker.obstacles(), []);
    send(&mut tracker, &query("execute s('v', 'app.d', false)"));
    assert_eq!(tracker.obstacles(), [Obstacle::ComputedSetting]);
}

#[test]
fn a_statement_has_its_effects_until_it_is_closed() {
    let mut tracker = tracker();
    send(&mut tracker, &parse("s", "select pg_advisory_lock(1)", &[]));
    // Postgres refuses this Parse, because the name exists.
    send(&mut tracker, &parse("s", "select 1", &[]));
    assert!(changes(&mut tracker, &bind("s", &[])));
    send(&mut tracker, &close_statement("s"));
    send(&mut tracker, &parse("s", "select 1", &[]));
    assert!(!changes(&mut tracker, &bind("s", &[])));
}

#[test]
fn too_many_statements_or_names_hide_nothing() {
    let mut tracker = tracker();
    for number in 0..300 {
        send(&mut tracker, &parse(format!("s{number}"), "select set_config($1, '', false)", &[]));
    }
    send(&mut tracker, &bind("s299", &[b"app.last"]));
    assert_eq!(Vec::from_iter(tracker.names.iter().map(|(name, _)| name)), [b"app.last"]);
    (0..300).for_each(|number| send(&mut tracker, &query(format!("set local app.n{number} = 1"))));
    assert_eq!(tracker.obstacles(), []);
    (0..300).for_each(|number| send(&mut tracker, &query(format!("set app.n{number} = 1"))));
    assert_eq!((tracker.names.len(), tracker.obstacles()), (NAMES_MAX, vec![Obstacle::ComputedSetting]));
}

#[test]
fn the_unnamed_statement_lives_as_long_as_in_postgres() {
    let (mut tracker, sql) = (tracker(), "select 'a text that is longer than the head of its message', $1");
    send(&mut tracker, &parse("", sql, &[23]));
    send(&mut tracker, &parse("named", "select 2", &[]));
    assert_eq!(unnamed(&tracker), Some(sql.as_bytes()));
    for ending in [query("select 1"), close_statement("")] {
        send(&mut tracker, &parse("", sql, &[]));
        send(&mut tracker, &ending);
        assert_eq!(unnamed(&tracker), None);
    }
    send(&mut tracker, &parse("", sql, &[]));
    tracker.on_outcome(Sent { id: RequestId(1), kind: b'P', is_hidden: false }, Outcome::Skipped);
    assert_eq!(unnamed(&tracker), None);
    send(&mut tracker, &parse("", " ".repeat(70_000), &[]));
    assert!(tracker.unnamed.as_ref().unwrap().is_missing());
    send(&mut tracker, &bind("", &[]));
    assert!(!tracker.unnamed.as_ref().unwrap().is_missing());
}

#[test]
fn a_change_of_style_casts_doubt_only_on_earlier_literals() {
    let mut tracker = tracker();
    send(&mut tracker, &parse("a", "select 'active'", &[]));
    tracker.on_parameter(b"DateStyle", b"ISO, DMY");
    send(&mut tracker, &parse("b", "select date '1/2/2020'", &[]));
    assert!(!tracker.doubts.literals);
    tracker.on_parameter(b"DateStyle", b"ISO, MDY");
    assert!(tracker.doubts.literals);
}

#[test]
fn a_reset_casts_doubt_only_after_a_change_of_role_or_path() {
    for (first, is_in_doubt) in [("set work_mem = '1MB'", false), ("set search_path = a", true)] {
        let mut tracker = tracker();
        send(&mut tracker, &query(first));
        send(&mut tracker, &parse("s", "table items", &[]));
        assert!(!tracker.doubts.context);
        send(&mut tracker, &query("reset all"));
        assert_eq!(tracker.doubts.context, is_in_doubt);
    }
}

#[test]
fn the_catalog_gives_names_their_effects() {
    let mut tracker = tracker();
    tracker.set_catalog(Arc::new(Catalog::of(Language::Sql, &[("take_lock", "select pg_advisory_lock(1)")], None)));
    assert!(changes(&mut tracker, &query("select public.Take_Lock()")));
    assert!(tracker.needs_leader(b"select take_lock()") && !tracker.needs_leader(b"set work_mem = '1MB'"));
}

#[test]
fn a_function_call_and_a_name_in_another_encoding_are_not_overlooked() {
    let mut seeded = tracker();
    send(&mut seeded, &function_call(SETSEED, &[b"0.5"]));
    assert_eq!(seeded.obstacles(), [Obstacle::RandomSeed]);
    let mut latin = tracker();
    latin.on_parameter(b"client_encoding", b"LATIN1");
    send(&mut latin, &query(b"set app.gr\xf6\xdfe = 1"));
    assert_eq!(latin.obstacles(), [Obstacle::ComputedSetting]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(18), ..ProptestConfig::default() })]

    #[test]
    fn malformed_messages_do_not_hide_a_later_one(
        messages in prop::collection::vec(
            (prop::sample::select(b"QPBCF".to_vec()), prop::collection::vec(prop::sample::select(b"\0\0\0\x01\xffs'S".to_vec()), 0..60)),
            0..8,
        ),
    ) {
        let mut tracker = tracker();
        send(&mut tracker, &parse("s", "select set_config($2, '', $1)", &[]));
        for (kind, body) in &messages {
            send(&mut tracker, &[&[*kind, 0, 0, 0, 0], body.as_slice()].concat());
        }
        prop_assert!(changes(&mut tracker, &query("set app.a = 1")));
        prop_assert!(tracker.names.iter().any(|(name, _)| name == b"app.a"));
    }
}
