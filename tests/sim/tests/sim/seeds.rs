//! The simulation seeds that every `cargo test` runs: fixed ranges, and each seed that has ever shown a bug.

use pgstead_sim::following::run_standby_seed;
use pgstead_sim::home::run_home_seed;
use pgstead_sim::lock_out::run_lock_out_seed;
use pgstead_sim::lost_hosts::run_lost_seed;
use pgstead_sim::max_connections::run_settings_seed;
use pgstead_sim::overrides::run_overrides_seed;
use pgstead_sim::pending_operations::run_pending_seed;
use pgstead_sim::regions::run_region_seed;
use pgstead_sim::run::{RunResult, run_moving_seed, run_seed};
use pgstead_sim::sessions::run_sessions_seed;

fn hold(kind: &str, run: fn(u64) -> RunResult, seeds: impl Iterator<Item = u64>) {
    let failed: Vec<String> =
        seeds.map(run).filter_map(|course| course.failure.map(|why| format!("seed {}: {why}", course.seed))).collect();
    let look = format!("cargo run -p pgstead-sim --bin sim -- {kind} --seeds 1 --verbose --start <seed>");
    assert!(failed.is_empty(), "{failed:#?}\nlook with: {look}");
}

/// Runs the default simulation for each of `seeds`. The seeds are split over several tests, so that they run in parallel.
fn run(seeds: impl Iterator<Item = u64>) {
    hold("", run_seed, seeds);
}

#[test]
fn seeds_1_to_75_hold() {
    run(1..=75);
}

#[test]
fn seeds_76_to_150_hold() {
    run(76..=150);
}

#[test]
fn seeds_151_to_225_hold() {
    run(151..=225);
}

#[test]
fn seeds_226_to_300_hold() {
    run(226..=300);
}

#[test]
fn seeds_that_once_failed_hold() {
    let kept = include_str!("../../seeds.txt");
    run(kept.lines().filter_map(|line| line.split('#').next().and_then(|seed| seed.trim().parse().ok())));
}

#[test]
fn the_same_seed_gives_the_same_transcript() {
    for seed in [3, 9] {
        let (first, second) = (run_seed(seed), run_seed(seed));
        assert_eq!(first.transcript, second.transcript, "seed {seed}");
        assert!(first.transcript.len() > 30, "seed {seed} has a course worth comparing");
    }
}

/// Every order meets the others and the chores, under all faults.
#[test]
fn every_kind_of_operation_begins_and_ends_in_one_world() {
    let mut tally = pgstead_sim::coverage::Tally::default();
    // The later seeds have each found a fault.
    for run in (1..=200).chain([2320, 2513, 4196, 9000, 89278]).map(pgstead_sim::combined::run_combined_seed) {
        assert_eq!(run.failure, None, "seed {} of --combined", run.seed);
        tally.add(&run);
    }
    assert_eq!(tally.complaints(&pgstead_sim::coverage::required_of_combined()), Vec::<String>::new());
}

#[test]
fn workers_decide_safely_on_late_excerpts() {
    let mut tally = pgstead_sim::coverage::Tally::default();
    for run in (1..=40).map(pgstead_sim::workers::run_workers_seed) {
        assert_eq!(run.failure, None, "seed {} of --workers", run.seed);
        tally.add(&run);
    }
    for what in ["excerpts that skipped a revision", "older excerpts refused"] {
        assert!(tally.counts.contains_key(what), "never happened: {what}");
    }
}

#[test]
fn false_alarms_about_silent_hosts_lose_no_row() {
    let mut tally = pgstead_sim::coverage::Tally::default();
    for run in (1..=40).map(pgstead_sim::inquiries::run_inquiries_seed) {
        assert_eq!(run.failure, None, "seed {} of --inquiries", run.seed);
        tally.add(&run);
    }
    assert!(tally.counts.contains_key("healthy leaders deposed by a false alarm"));
}

#[test]
fn changes_of_the_patience_show_no_two_primaries() {
    hold("--patience", pgstead_sim::patience::run_patience_seed, 1..=30);
}

/// Some or all standbys are lost for good, one after another.
#[test]
fn clusters_replace_members_that_are_lost_for_good() {
    hold("--lost", run_lost_seed, 1..=40);
}

#[test]
fn readers_and_warm_standbys_lose_no_row_and_replace_members_without_a_late_copy() {
    // In seed 47, the host of a cascaded standby is lost.
    hold("--extras", pgstead_sim::extras::run_extras_seed, (1..=30).chain([47]));
}

/// A leader's or a standby's node is locked out while it runs, often in the middle of a failover.
#[test]
fn a_lock_out_loses_no_row_and_its_member_is_replaced() {
    // In seed 111, the only standby of an unconfirmed epoch is locked out, and the other member has diverged.
    hold("--lock-out", run_lock_out_seed, (1..=30).chain([111]));
}

#[test]
fn no_pending_operation_keeps_lost_members_from_being_replaced() {
    // Each seed starts one operation while hosts are lost. Every operation is tried with both standbys lost, a third of them with a new
    // member lost too, and a third with only one standby lost.
    hold("--pending", run_pending_seed, (0..15).chain((17..45).step_by(3)));
}

#[test]
fn clusters_write_on_without_a_zone_or_a_region() {
    hold("--regions", run_region_seed, 1..=30);
}

/// The home region and its lines fail again and again, and members move between regions meanwhile.
#[test]
fn leaders_return_home_and_members_reach_their_regions() {
    let mut tally = pgstead_sim::coverage::Tally::default();
    for run in (1..=12).map(run_home_seed) {
        assert_eq!(run.failure, None, "seed {} of --home", run.seed);
        tally.add(&run);
    }
    for what in ["event: leader_returns_home", "returns interrupted", "lines cut", "event: member_moving"] {
        assert!(tally.counts.contains_key(what), "never happened: {what}");
    }
}

/// `max_connections`, which standbys must match, is raised and lowered throughout the run.
#[test]
fn clusters_whose_settings_change_hold() {
    hold("--settings", run_settings_seed, 1..=40);
}

/// `ALTER SYSTEM` empties the leader's sync set, and the leader often dies soon after.
#[test]
fn overridden_sync_sets_are_repaired_and_lose_no_row_once_recorded() {
    hold("--overrides", run_overrides_seed, 1..=40);
}

#[test]
fn sealed_and_following_clusters_lose_no_row() {
    hold("--standby", run_standby_seed, (1..=40).chain([129, 153, 224]));
}

#[test]
fn a_surprise_at_any_step_of_a_sleep_loses_no_row() {
    hold("--sleep", pgstead_sim::sleep::run_sleep_seed, 0..2 * pgstead_sim::sleep::CASES);
}

/// Lines break again and again, or the leader keeps crashing, while starts and copies take long.
#[test]
fn no_outage_waits_for_a_copy_and_slow_members_take_no_turns() {
    hold("--slow", pgstead_sim::slow_members::run_slow_seed, 1..=25);
}

/// Disks damage or forget WAL, replay is held up, and leaders refuse logins or flush slowly.
#[test]
fn sick_hosts_lose_no_row_while_one_copy_is_intact() {
    hold("--sick", pgstead_sim::sick_hosts::run_sick_seed, 1..=60);
}

/// The mutant `start_not_awaited` has the same effect, but needs a second build.
#[test]
fn a_controller_that_waits_for_no_start_breaks_both_invariants_of_slow_members() {
    let mut unbroken = vec!["outage_ignores_copy_time", "slow_members_take_no_turns"];
    for seed in 1..=60 {
        let run =
            pgstead_sim::slow_members::run_slow_seed_with(seed, |policy| policy.recovery_patience = Default::default());
        unbroken.retain(|invariant| !run.failure.as_ref().is_some_and(|why| why.starts_with(invariant)));
        if unbroken.is_empty() {
            return;
        }
    }
    panic!("no seed has broken {unbroken:?}");
}

/// The number of members changes throughout the run.
#[test]
fn clusters_whose_members_change_hold() {
    let kept = [
        102, // The node of a departed member saw an older record.
        40060, 70355, // Only the operator replaces the corrupt leader of an asynchronous cluster.
    ];
    hold("--moving", run_moving_seed, (1..=40).chain(kept));
}

/// Gateways park sessions, lag, hang and die, while processes are killed in every phase of a planned change.
#[test]
fn planned_changes_end_and_the_record_claims_no_commit_that_a_leader_lacks() {
    let mut tally = pgstead_sim::coverage::Tally::default();
    for run in (1..=32).map(run_sessions_seed) {
        assert_eq!(run.failure, None, "seed {} of --sessions", run.seed);
        tally.add(&run);
    }
    let phases = tally.counts.keys().filter(|what| what.starts_with("killed in the phase"));
    assert_eq!(phases.count(), 5, "{:?}", tally.counts);
    for what in ["sessions moved", "sessions moved past a missed leader", "sessions ended", "gateways killed"] {
        assert!(tally.counts.contains_key(what), "never happened: {what}");
    }
}

/// Nodes and daemons are killed while the hook `pre-stop` runs, or hangs.
#[test]
fn planned_stops_wait_for_hooks_and_failovers_do_not() {
    let mut tally = pgstead_sim::coverage::Tally::default();
    for run in (1..=6).map(pgstead_sim::hooks::run_hooks_seed) {
        assert_eq!(run.failure, None, "seed {} of --hooks", run.seed);
        tally.add(&run);
    }
    for what in ["hooks started", "failovers during a hook", "event: member_removed"] {
        assert!(tally.counts.contains_key(what), "never happened: {what}");
    }
}

/// Checks that an invariant fails if an emptied sync set is recorded as harmless. The mutant `override_only_undone` has the same effect,
/// but needs a second build.
#[test]
fn an_override_that_is_recorded_as_harmless_breaks_the_invariant() {
    use pgstead_sim::faults::Fault;
    use pgstead_sim::world::{World, member_id};
    use pgstead_types::record::ClusterChange;
    use pgstead_types::settings::{Overrides, OverridesSeen};
    use std::time::Duration;

    let mut world = World::new(1, 3, None, 3);
    world.add_client(None, u64::MAX);
    pgstead_sim::run::settle(&mut world, Duration::from_secs(60)).unwrap();
    let leader = world.leader().unwrap();
    for standby in (0..3).filter(|n| *n != leader) {
        world.inflict(Fault::CutPostgres(leader, standby));
    }
    // The client's commit now waits for the disconnected standbys, until `ALTER SYSTEM` empties the sync set.
    world.run_for(Duration::from_millis(500)).unwrap();
    assert_eq!(world.override_sync_set(), Some(leader));
    let end = world.now + Duration::from_secs(5);
    assert!(world.run_until(end, |world| world.machines[leader].disk.notes.overrides == 1).unwrap());
    let seen = OverridesSeen { number: 1, found: Overrides::default() };
    assert!(world.request(ClusterChange::NoteOverrides { member: member_id(leader), seen }));
    let broken = world.run_for(Duration::from_secs(5)).unwrap_err();
    assert!(broken.contains("claims RPO 0") || broken.contains("can miss what"), "{broken}");
}
