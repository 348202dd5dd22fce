//! The size must follow lasting changes of load, and no others.

use super::world::{DAY, GB, HOUR, MINUTE, Work, World};
use pgstead_types::NodeId;
use pgstead_types::autoscale::Resource::{Cpu, Memory, Readers};
use pgstead_types::autoscale::Verdict;
use serde_json::{Value, json};

/// Two standbys, each with a target of 1.4 cores, and up to five readers.
pub fn with_readers(mut table: Value) -> World {
    (table["readers"], table["mode"]) = ("0..5".into(), "act".into());
    World::with(json!({ "cpu": 2, "autoscale": table }))
}
pub fn reads(reads: u64) -> Work {
    Work { reads, ..Work::default() }
}
pub fn writes(writes: u64) -> Work {
    Work { writes, ..Work::default() }
}

/// One core at night and six from 09:00 to 17:00, with slopes of `ramp_s`.
fn office_hours(second: u64, ramp_s: u64) -> u64 {
    let inside = (second % DAY).saturating_sub(9 * HOUR).min((17 * HOUR).saturating_sub(second % DAY));
    1000 + 5000 * inside.min(ramp_s) / ramp_s
}

/// Runs one day, and returns its changes, its seconds of overload and its hours of readers.
fn day(world: &mut World, name: &str, trace: impl Fn(u64) -> Work) -> (usize, u64, u64) {
    (world.changes, world.overloaded_s, world.reader_s, world.noise_percent) = (Vec::new(), 0, 0, 10);
    world.run(DAY, trace);
    let result = (world.changes.len(), world.overloaded_s, world.reader_s / HOUR);
    println!("{name}: changes, overloaded seconds, reader hours = {result:?}; readers {:?}", world.amounts(Readers));
    result
}

#[test]
fn a_sudden_daily_peak_finds_its_readers_ready_from_the_second_day_on() {
    let mut world = with_readers(json!({}));
    let trace = |second| reads(office_hours(second, 1));
    let (_, overloaded_s, _) = day(&mut world, "sudden peak, day 1", trace);
    assert!((world.copy_s..world.copy_s + 3 * MINUTE).contains(&overloaded_s), "{overloaded_s}");
    for name in ["sudden peak, day 2", "sudden peak, day 3"] {
        let (changes, overloaded_s, reader_hours) = day(&mut world, name, trace);
        assert!(overloaded_s == 0 && changes <= 6 && reader_hours <= 30, "{:?}", world.changes);
        assert_eq!(world.app().extras.readers, 0);
    }
}

#[test]
fn the_trend_meets_a_slow_daily_peak_on_its_first_day() {
    let mut world = with_readers(json!({}));
    let (changes, overloaded_s, _) = day(&mut world, "slow peak", |second| reads(office_hours(second, HOUR)));
    assert!(overloaded_s == 0 && changes <= 8, "{:?}", world.changes);
}

#[test]
fn cpu_follows_a_daily_peak_of_writes_and_no_reader_is_added() {
    let mut world = with_readers(json!({ "cpu": "1..12" }));
    let (changes, overloaded_s, _) = day(&mut world, "writes", |second| writes(office_hours(second, HOUR)));
    assert!(overloaded_s == 0 && changes <= 25, "{:?}", world.changes);
    assert!(world.amounts(Readers).is_empty() && world.app().size().of(Cpu) <= 2100, "{:?}", world.changes);

    // Here the replay alone takes every standby far above its target.
    let mut fixed = with_readers(json!({}));
    fixed.run(HOUR, |_| Work { reads: 500, ..writes(8000) });
    assert_eq!(fixed.changes, []);
}

#[test]
fn readers_take_the_reads_before_cpu_grows_and_both_come_to_rest() {
    let mut world = with_readers(json!({ "cpu": "2..12" }));
    world.run(3 * HOUR, |_| reads(7000));
    assert_eq!((world.amounts(Readers), world.amounts(Cpu)), (vec![3], vec![]));
    world.run(3 * HOUR, |_| reads(19_600));
    assert_eq!((world.amounts(Readers), world.amounts(Cpu)), (vec![3, 5], vec![4000]));
}

#[test]
fn a_short_spike_changes_nothing_on_its_day_or_the_next() {
    let trace = |second| reads(if (HOUR..HOUR + 40).contains(&second) { 10_000 } else { 1000 });
    let mut world = with_readers(json!({}));
    world.run(DAY + 3 * HOUR, trace);
    assert_eq!(world.changes, []);
    let mut hasty = with_readers(json!({ "grow_after": "20s" }));
    hasty.run(3 * HOUR, trace);
    println!("spike with grow_after = 20s: readers {:?}", hasty.amounts(Readers));
    assert!(!hasty.changes.is_empty());
}

#[test]
fn a_square_wave_does_not_flap() {
    let amounts = |shrink_after: &str, half_period_s: u64| {
        let mut world = with_readers(json!({ "shrink_after": shrink_after }));
        world.run(6 * HOUR, |second| reads(if (second / half_period_s).is_multiple_of(2) { 7000 } else { 1000 }));
        println!(
            "square wave, halves of {half_period_s} s, shrink_after = {shrink_after}: {} changes, {} s overloaded",
            world.changes.len(),
            world.overloaded_s
        );
        world.amounts(Readers)
    };
    for half_period_s in [40, 2 * MINUTE, 10 * MINUTE, 25 * MINUTE] {
        let amounts = amounts("30m", half_period_s);
        assert!(!amounts.is_empty() && amounts.is_sorted(), "{half_period_s}: {amounts:?}");
    }
    assert!(amounts("5m", 25 * MINUTE).len() > 20);
}

#[test]
fn noise_around_a_threshold_does_not_flap() {
    for level in [2800, 3000, 3100, 4200] {
        let mut world = with_readers(json!({ "target": "140 sessions" }));
        world.noise_percent = 10;
        world.run(8 * HOUR, |_| reads(level));
        assert!(world.amounts(Readers).is_sorted(), "{level}: {:?}", world.changes);
    }
}

#[test]
fn a_gap_in_the_measurements_is_not_a_low_load() {
    let mut world = with_readers(json!({}));
    world.run(HOUR, |_| reads(7000));
    world.silent = Some(NodeId::from_u128(2));
    world.run(2 * HOUR, |_| reads(0));
    assert_eq!((world.verdict(), world.findings[0].code.as_str()), (Verdict::Unmeasured, "autoscale_unmeasured"));
    world.silent = None;
    world.run(29 * MINUTE, |_| reads(0));
    assert_eq!((world.amounts(Readers), world.findings.len()), (vec![3], 0));
    world.run(10 * MINUTE, |_| reads(0));
    assert_eq!(world.amounts(Readers), [3, 2, 1, 0]);
    assert!(world.changes.windows(2).all(|pair| pair[1].at_s - pair[0].at_s >= MINUTE), "{:?}", world.changes);
}

#[test]
fn memory_grows_under_pressure_and_tries_a_smaller_size_at_most_once_a_day() {
    let mut world =
        World::with(json!({ "cpu": 1, "memory": "8GB", "autoscale": { "memory": "8GB..32GB", "mode": "act" } }));
    let settings = world.app().spec.effective_settings();
    let needs = |working_set, pinned| move |_| Work { working_set, pinned, ..Work::default() };
    world.run(HOUR, needs(8 * GB, 7 * GB));
    assert_eq!(world.changes, [], "use alone is no reason");
    day(&mut world, "memory, day 1", needs(15 * GB, 2 * GB));
    assert_eq!(world.amounts(Memory), [10_240 << 20, 12_800 << 20, 16_000 << 20]);
    let (changes, overloaded_s, _) = day(&mut world, "memory, day 2", needs(15 * GB, 2 * GB));
    assert!(changes == 2 && overloaded_s <= 2 * MINUTE, "{:?}", world.changes);
    world.run(8 * HOUR, needs(0, 6 * GB));
    assert_eq!(world.app().size().of(Memory), 9 * GB, "the pinned memory keeps its margin");
    assert_eq!(world.app().spec.effective_settings(), settings);
}
