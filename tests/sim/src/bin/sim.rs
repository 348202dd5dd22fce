//! Runs many seeds of the simulation on all cores, counts the faults, steps and operations in them, and reports those that never occurred.

use pgstead_sim::coverage::{Tally, of_activity, required, required_of_combined};
use pgstead_sim::run::{RunResult, run_moving_seed, run_seed};
use pgstead_sim::scenario;
use pgstead_types::record::Activity;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

type Run = fn(u64) -> RunResult;

/// The kinds of run besides the default one. The README describes them.
const KINDS: &[(&str, Run)] = &[
    ("--combined", pgstead_sim::combined::run_combined_seed),
    ("--moving", run_moving_seed),
    ("--lost", pgstead_sim::lost_hosts::run_lost_seed),
    ("--extras", pgstead_sim::extras::run_extras_seed),
    ("--lock-out", pgstead_sim::lock_out::run_lock_out_seed),
    ("--sleep", pgstead_sim::sleep::run_sleep_seed),
    ("--pending", pgstead_sim::pending_operations::run_pending_seed),
    ("--hooks", pgstead_sim::hooks::run_hooks_seed),
    ("--sessions", pgstead_sim::sessions::run_sessions_seed),
    ("--settings", pgstead_sim::max_connections::run_settings_seed),
    ("--overrides", pgstead_sim::overrides::run_overrides_seed),
    ("--standby", pgstead_sim::following::run_standby_seed),
    ("--regions", pgstead_sim::regions::run_region_seed),
    ("--workers", pgstead_sim::workers::run_workers_seed),
    ("--home", pgstead_sim::home::run_home_seed),
    ("--slow", pgstead_sim::slow_members::run_slow_seed),
    ("--sick", pgstead_sim::sick_hosts::run_sick_seed),
    ("--inquiries", pgstead_sim::inquiries::run_inquiries_seed),
    ("--patience", pgstead_sim::patience::run_patience_seed),
];

/// A long series says how far it is after this many seeds.
const PROGRESS_EVERY: u64 = 5000;

struct Wanted {
    seeds: u64,
    start: u64,
    threads: u64,
    verbose: bool,
    /// Stop at the first seed that fails.
    until_failed: bool,
    kind: (&'static str, Run),
    /// The file of a scenario to play instead of seeds.
    scenario: Option<String>,
}

fn wanted() -> Result<Wanted, String> {
    let mut arguments = std::env::args().skip(1);
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let mut wanted = Wanted {
        seeds: 100,
        start: 1,
        threads,
        verbose: false,
        until_failed: false,
        kind: ("", run_seed),
        scenario: None,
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
            "--until-failed" => wanted.until_failed = true,
            "--scenario" => wanted.scenario = Some(arguments.next().ok_or("--scenario needs a file")?),
            other => {
                wanted.kind = *KINDS.iter().find(|(name, _)| *name == other).ok_or_else(|| {
                    let kinds = Vec::from_iter(KINDS.iter().map(|(name, _)| *name)).join(", ");
                    format!(
                        "unknown argument {other}; expected --seeds N, --start S, --threads T, --verbose, --until-failed, --scenario FILE, {kinds}"
                    )
                })?;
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
    if let Some(path) = &wanted.scenario {
        return play_scenario(path);
    }
    let (kind, run) = wanted.kind;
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
                if tally.seeds.is_multiple_of(PROGRESS_EVERY) {
                    eprintln!("sim: up to seed {}, {} failed", course.seed, failed.len());
                }
            }
        }
    });
    let required = match kind {
        _ if wanted.until_failed => None,
        "" => Some(required()),
        "--combined" => Some(required_of_combined()),
        _ => None,
    };
    let complaints = required.as_ref().map(|required| tally.complaints(required)).unwrap_or_default();
    summary(&tally, required.unwrap_or_default());
    for complaint in &complaints {
        println!("sim: {complaint}");
    }
    if !failed.is_empty() {
        println!("failing seeds: {failed:?}");
    }
    println!("sim: {} seeds, {} failed", tally.seeds, failed.len());
    if failed.is_empty() && complaints.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the scenario with its new transcript, and its unmet expectations as errors.
fn play_scenario(path: &str) -> ExitCode {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
    let failures = match text.and_then(|text| scenario::parse(&text)) {
        Ok(script) => {
            let played = scenario::play(&script);
            print!("{}\n\ntranscript:\n{}", script.head, played.transcript);
            played.failures
        }
        Err(why) => vec![why],
    };
    failures.iter().for_each(|why| eprintln!("sim: {path}: {why}"));
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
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

fn summary(tally: &Tally, required: Vec<String>) {
    let mut counts = tally.counts.clone();
    for what in required {
        counts.entry(what).or_default();
    }
    let activities =
        Activity::ALL.iter().map(|one| (one, of_activity(*one).map(|what| counts.remove(&what).unwrap_or(0))));
    let activities = Vec::from_iter(activities);
    for (what, count) in &counts {
        println!("{count:>8}  {what}");
    }
    println!("   began     ended");
    for (activity, [began, ended]) in activities {
        println!("{began:>8}  {ended:>8}  {activity:?}");
    }
    println!("{:>8}  rows acknowledged", tally.rows);
    println!("{:>8}  epochs", tally.epochs);
    println!("{:>8}  seeds that changed a leader", tally.changed_leader);
}
