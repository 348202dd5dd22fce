//! Tests of freshness, with samples written by hand and from a model of a leader and a standby.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const STANDBY: MemberId = MemberId::from_u128(1);

fn at(ms: u64) -> Tick {
    Tick::from_millis(ms)
}

fn since(ms: u64) -> Need {
    Need::ANY.after_write(Some(at(ms)))
}

fn leader(timeline: u32, inserted: u64, flushed: u64, ended: u64) -> LeaderSample {
    let (timeline, flushes_within) = (Timeline(timeline), Duration::from_millis(600));
    LeaderSample { timeline, inserted: Lsn(inserted), flushed: Lsn(flushed), snapshot: (ended, 0), flushes_within }
}

fn standby(timeline: u32, replayed: u64) -> StandbySample {
    StandbySample { timeline: Some(Timeline(timeline)), replayed: Lsn(replayed) }
}

#[test]
fn a_standby_is_as_fresh_as_the_last_sample_that_it_has_replayed() {
    let mut known = Freshness::default();
    assert!(known.meets(STANDBY, Need::ANY) && !known.meets(STANDBY, since(0)));
    known.on_leader(leader(1, 100, 100, 1), at(10), at(15));
    known.on_leader(leader(1, 200, 200, 2), at(20), at(25));
    known.on_standby(STANDBY, standby(1, 150), at(30));
    assert!(known.meets(STANDBY, since(10)) && !known.meets(STANDBY, since(11)));
    assert!(known.meets(STANDBY, Need::ANY.having_replayed(Some(Lsn(150)))));
    assert!(!known.meets(STANDBY, Need::ANY.having_replayed(Some(Lsn(151)))));
    assert!(known.is_behind(STANDBY, None) && !known.is_far_behind(STANDBY));
    known.on_standby(STANDBY, standby(1, 150), at(520));
    assert!(known.is_far_behind(STANDBY));

    known.on_standby(STANDBY, standby(1, 200), at(600));
    known.on_leader(leader(1, 200, 200, 2), at(90_000), at(90_001));
    assert!(known.meets(STANDBY, since(90_000)), "an idle cluster is not stale");
    known.forget_standby(STANDBY);
    assert!(!known.meets(STANDBY, since(0)));
}

#[test]
fn an_unflushed_commit_counts_and_an_open_transaction_does_not() {
    let mut known = Freshness::default();
    known.on_standby(STANDBY, standby(1, 100), at(0));
    known.on_leader(leader(1, 150, 100, 1), at(10), at(11));
    assert!(!known.meets(STANDBY, since(10)), "the unflushed WAL may hold a commit");
    known.on_leader(leader(1, 150, 100, 1), at(611), at(612));
    assert!(known.meets(STANDBY, since(611)), "a commit would have been flushed by now");

    known.on_leader(leader(1, 200, 200, 2), at(700), at(701));
    known.on_standby(STANDBY, standby(1, 200), at(702));
    known.on_leader(leader(1, 250, 200, 2), at(710), at(711));
    assert!(known.meets(STANDBY, since(710)), "no transaction has ended since the last sample");
}

#[test]
fn wal_of_another_timeline_proves_nothing() {
    let mut known = Freshness::default();
    known.on_leader(leader(2, 100, 100, 1), at(10), at(11));
    for sample in [standby(1, 900), StandbySample { timeline: None, replayed: Lsn(900) }] {
        known.on_standby(STANDBY, sample, at(12));
        assert!(!known.meets(STANDBY, since(0)) && known.leader_meets(None, since(0)));
    }
}

#[test]
fn a_standby_on_a_later_timeline_shows_that_the_leader_was_replaced() {
    let (mut known, loyal) = (Freshness::default(), MemberId::from_u128(2));
    known.on_standby(STANDBY, standby(2, 900), at(0));
    known.on_standby(loyal, standby(1, 100), at(0));
    assert!(!known.leader_meets(Some(Timeline(1)), since(0)) && known.leader_meets(Some(Timeline(2)), since(0)));
    known.on_leader(leader(1, 100, 100, 1), at(10), at(11));
    assert!(!known.meets(STANDBY, since(0)) && !known.meets(loyal, since(0)) && !known.leader_meets(None, since(0)));
    assert!(known.leader_meets(None, Need::ANY), "a session without a limit is served as before");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(8501), cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_fresh_standby_has_every_earlier_commit(steps in prop::collection::vec((0..8_u8, 1..200_u64), 0..1500)) {
        let mut known = Freshness::default();
        let (mut now, mut inserted, mut flushed, mut replayed) = (0, 0, 0, 0);
        let mut commits: Vec<(u64, u64)> = Vec::new();
        for (step, amount) in steps {
            now += amount;
            // The WAL writer flushes asynchronous commits as late as it may.
            flushed = commits.iter().rev().find(|(when, _)| when + 600 <= now).map_or(flushed, |(_, lsn)| flushed.max(*lsn));
            match step {
                0 => inserted += amount,
                1 | 2 => {
                    inserted += amount;
                    commits.push((now, inserted));
                    flushed = if step == 1 { inserted } else { flushed };
                }
                3 => replayed = flushed.min(replayed + amount * 5),
                4 => known.on_standby(STANDBY, standby(1, replayed), at(now)),
                _ => known.on_leader(leader(1, inserted, flushed, commits.len() as u64), at(now), at(now)),
            }
            if let Some((when, _)) = commits.iter().find(|(_, lsn)| *lsn > replayed) {
                prop_assert!(!known.meets(STANDBY, since(*when)));
            }
            prop_assert!(known.marks.len() <= MARKS_MAX);
        }
    }
}
