//! Runs many seeds of the simulation on all cores, counts the faults and steps in them, and reports those that never occurred.

use pgstead_sim::coverage::{Tally, required};
use pgstead_sim::following::run_standby_seed;
use pgstead_sim::home::run_home_seed;
use pgstead_sim::hooks::run_hooks_seed;
use pgstead_sim::lock_out::run_lock_out_seed;
use pgstead_sim::lost_hosts::run_lost_seed;
use pgstead_sim::max_connections::run_settings_seed;
use pgstead_sim::overrides::run_overrides_seed;
use pgstead_sim::pending_operations::run_pending_seed;
use pgstead_sim::regions::run_region_seed;
use pgstead_sim::run::{RunResult, run_moving_seed, run_seed};
use pgstead_sim::sessions::run_sessions_seed;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

struct Wanted {
    seeds: u64,
    start: u64,
    threads: u64,
    verbose: bool,
    /// Stop at the first seed that fails.
    until_failed: bool,
    /// Simulate clusters whose number of members changes.
    moving: bool,
    /// Simulate clusters that lose hosts for good.
    lost: bool,
    /// Simulate readers and warm standbys.
    extras: bool,
    /// Simulate an operator who locks a compromised node out.
    lock_out: bool,
    /// Simulate sleep and wake, with a surprise at each step.
    sleep: bool,
    /// Simulate an operator who starts operations while hosts are lost.
    pending: bool,
    /// Simulate the hook `pre-stop`, with faults while it runs.
    hooks: bool,
    /// Simulate changes of `max_connections`, a setting that must be at least as high on a standby as on its primary.
    sessions: bool,
    settings: bool,
    /// Simulate the loss of whole zones and regions.
    regions: bool,
    /// Simulate agents that decide on late excerpts of the record.
    workers: bool,
    /// Simulate home regions and lines that fail again and again.
    home: bool,
    /// Simulate an `ALTER SYSTEM` that empties the leader's `synchronous_standby_names`.
    overrides: bool,
    /// Simulate a cluster that is sealed, follows its successor, and is promoted.
    standby: bool,
    /// Simulate long starts and copies, with breaks of lines or crashes of the leader.
    slow: bool,
}

fn wanted() -> Result<Wanted, String> {
    let mut arguments = std::env::args().skip(1);
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let mut wanted = Wanted {
        seeds: 100,
        start: 1,
        threads: cores,
        verbose: false,
        until_failed: false,
        moving: false,
        lost: false,
        extras: false,
        lock_out: false,
        sleep: false,
        pending: false,
        hooks: false,
        sessions: false,
        settings: false,
        regions: false,
        workers: false,
        home: false,
        overrides: false,
        standby: false,
        slow: false,
    };
    while let Some(argument) = arguments.next() {
        let mut number = || {
            let text = arguments.next().unwrap_or_default();
            text.parse::<u64>().map_err(|_| format!("{argument} needs a number, not {text:?}"))
        };
        match argument.as_str() {
            "--seeds" => wanted.seeds = number()?,
            "--start" => wanted.start = number()?,
            "--threads" => wanted.threads = number()?.max(1),
            "--verbose" => wanted.verbose = true,
            "--moving" => wanted.moving = true,
            "--regions" => wanted.regions = true,
            "--workers" => wanted.workers = true,
            "--home" => wanted.home = true,
            "--overrides" => wanted.overrides = true,
            "--standby" => wanted.standby = true,
            "--slow" => wanted.slow = true,
            "--lost" => wanted.lost = true,
            "--extras" => wanted.extras = true,
            "--lock-out" => wanted.lock_out = true,
            "--sleep" => wanted.sleep = true,
            "--pending" => wanted.pending = true,
            "--hooks" => wanted.hooks = true,
            "--sessions" => wanted.sessions = true,
            "--settings" => wanted.settings = true,
            "--until-failed" => wanted.until_failed = true,
            other => {
                return Err(format!(
                    "unknown argument {other}; expected --seeds N, --start S, --threads T, --verbose, --until-failed, --moving, --lost, --extras, --lock-out, --sleep, --pending, --hooks, --sessions, --settings, --overrides, --standby, --regions, --home, --slow"
                ));
            }
        }
    }
    Ok(wanted)
}

fn main() -> ExitCode {
    let wanted = match wanted() {
        Ok(wanted) => wanted,
        Err(why) => {
            eprintln!("sim: {why}");
            return ExitCode::from(2);
        }
    };
    let run = match () {
        () if wanted.regions => run_region_seed,
        () if wanted.workers => pgstead_sim::workers::run_workers_seed,
        () if wanted.home => run_home_seed,
        () if wanted.overrides => run_overrides_seed,
        () if wanted.standby => run_standby_seed,
        () if wanted.slow => pgstead_sim::slow_members::run_slow_seed,
        () if wanted.lost => run_lost_seed,
        () if wanted.extras => pgstead_sim::extras::run_extras_seed,
        () if wanted.lock_out => run_lock_out_seed,
        () if wanted.sleep => pgstead_sim::sleep::run_sleep_seed,
        () if wanted.pending => run_pending_seed,
        () if wanted.hooks => run_hooks_seed,
        () if wanted.sessions => run_sessions_seed,
        () if wanted.settings => run_settings_seed,
        () if wanted.moving => run_moving_seed,
        () => run_seed,
    };
    let end = wanted.start.saturating_add(wanted.seeds);
    let (next, enough) = (AtomicU64::new(wanted.start), AtomicBool::new(false));
    let (mut tally, mut failed) = (Tally::default(), Vec::new());
    std::thread::scope(|scope| {
        let (courses, arriving) = mpsc::channel::<RunResult>();
        for _ in 0..wanted.threads.min(wanted.seeds.max(1)) {
            let (courses, next, enough) = (courses.clone(), &next, &enough);
            scope.spawn(move || {
                while !enough.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || courses.send(run(seed)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(courses);
        // Results are printed in the order of the seeds, whichever thread finishes first.
        let mut early: BTreeMap<u64, RunResult> = BTreeMap::new();
        let mut told = wanted.start;
        for course in arriving {
            early.insert(course.seed, course);
            while let Some(course) = early.remove(&told) {
                told += 1;
                if enough.load(Ordering::Relaxed) {
                    continue;
                }
                tell(&course, wanted.verbose);
                tally.add(&course);
                if course.failure.is_some() {
                    failed.push(course.seed);
                    enough.store(wanted.until_failed, Ordering::Relaxed);
                }
            }
        }
    });
    let shows_all = !(wanted.until_failed
        || wanted.moving
        || wanted.lost
        || wanted.extras
        || wanted.lock_out
        || wanted.sleep
        || wanted.pending
        || wanted.hooks
        || wanted.sessions
        || wanted.settings
        || wanted.regions
        || wanted.workers
        || wanted.home
        || wanted.standby
        || wanted.slow
        || wanted.overrides);
    let complaints = if shows_all { tally.complaints() } else { Vec::new() };
    summary(&tally);
    for complaint in &complaints {
        println!("sim: {complaint}");
    }
    if !failed.is_empty() {
        println!("failing seeds: {failed:?}");
    }
    println!("sim: {} seeds, {} failed", tally.seeds, failed.len());
    if failed.is_empty() && complaints.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn tell(course: &RunResult, verbose: bool) {
    if verbose {
        println!("--- seed {}, {} members", course.seed, course.members);
        course.transcript.iter().for_each(|line| println!("{line}"));
    }
    if let Some(why) = &course.failure {
        println!("seed {} ({} members): {why}", course.seed, course.members);
    }
}

fn summary(tally: &Tally) {
    let mut counts = tally.counts.clone();
    for what in required() {
        counts.entry(what).or_default();
    }
    for (what, count) in &counts {
        println!("{count:>8}  {what}");
    }
    println!("{:>8}  rows acknowledged", tally.rows);
    println!("{:>8}  epochs", tally.epochs);
    println!("{:>8}  seeds that changed a leader", tally.changed_leader);
}
