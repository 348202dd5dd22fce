//! `make vm`: boots virtual machines, runs the volume suite and the scripts with Postgres on LVM, and prints their output.
//! Arguments select tests and scripts by substrings of their names. `all` selects everything.
//! With `--arm64` before them, the scripts run on that processor, and `PGSTEAD_BIN` must name a build for it.

use anyhow::{Context, ensure};
use pgstead_vm::machine::{self, Boot, Clock, Hardware};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

const COMMON: &str = "common.sh";
const THREE_HOSTS: &str = "three-hosts.sh";
const UNIT: &str = "pgstead.service";
/// The tests that run by default, split over two virtual machines. Each test keeps only one processor busy.
const SUITE: [&str; 2] = ["ext4:: xfs:: wal::", "lvm::"];
/// The one test script that `make vm` runs by default, in addition to the volume tests. `tests/machine.rs` covers a single node.
const FIRST: &str = "three-nodes-on-lvm.sh";
/// The test scripts that run in a virtual machine, each with the number of disks that it needs and the size of each disk in GiB.
const SCRIPTS: [(&str, usize, u64); 14] = [
    ("postgres-on-lvm.sh", 2, 8),
    ("three-nodes-on-lvm.sh", 3, 3),
    (POWER_CUTS, 3, 4),
    ("pool-repair.sh", 3, 6),
    ("io-limits.sh", 2, 8),
    (CPU_SHARES, 1, 8),
    ("disk-shares.sh", 2, 8),
    ("encrypted-pool.sh", 2, 6),
    ("wal-volume.sh", 2, 6),
    ("backups.sh", 2, 6),
    ("containers.sh", 1, 8),
    (MESH, 1, 1),
    (DEMO, 1, 4),
    (UPGRADE, 2, 8),
];
const POWER_CUTS: &str = "power-cuts.sh";
const MESH: &str = "mesh.sh";
const DEMO: &str = "demo.sh";
const CPU_SHARES: &str = "cpu-shares.sh";
/// These scripts run the release build. Three debug daemons fill two emulated processors, so that leases end without any fault.
/// One debug daemon takes a tenth of them, which would distort the shares of clusters.
const WITH_RELEASE_BUILD: [&str; 5] = [FIRST, MESH, POWER_CUTS, DEMO, CPU_SHARES];
const UPGRADE: &str = "major-upgrade.sh";
/// The files that only that script needs, each with its directory in the repository.
const FOR_UPGRADE: [(&str, &str); 4] = [
    ("15.18", "target/postgres"),
    ("17.10", "target/postgres"),
    ("awkward_objects.sql", "tests/cluster/src/fixtures"),
    ("contents.sql", "tests/cluster/src/fixtures"),
];

/// One virtual machine and the command that it runs.
struct Job {
    run: String,
    programs: Vec<(&'static str, PathBuf)>,
    processors: u8,
    clock: Clock,
    disks: usize,
    gib: u64,
}

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1).peekable();
    let hardware = arguments.next_if_eq("--arm64").map_or(Hardware::X86_64, |_| Hardware::ARM64);
    let parts: Vec<String> = arguments.collect();
    let jobs = jobs(&parts, &std::env::current_exe().context("cannot find this program")?);
    let processors = Processors::of_this_host();
    let failed: Vec<String> = std::thread::scope(|scope| {
        let mut begun = Vec::new();
        for job in &jobs {
            let taken = processors.take(job.processors);
            begun.push(scope.spawn(move || {
                let ended = boot(hardware, job);
                drop(taken);
                ended.err().map(|error| format!("{}: {error:#}", job.run))
            }));
        }
        begun.into_iter().filter_map(|machine| machine.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
    });
    ensure!(failed.is_empty(), "not everything succeeded in the machine:\n{}", failed.join("\n"));
    Ok(())
}

fn jobs(parts: &[String], own: &Path) -> Vec<Job> {
    let all = parts == ["all"];
    let mut jobs = Vec::new();
    let of_scripts = |part: &String| SCRIPTS.iter().any(|(script, ..)| script.contains(part.as_str()));
    if parts.is_empty() || !parts.iter().all(of_scripts) {
        let suites = match (parts.is_empty(), all) {
            (true, _) => SUITE.map(str::to_string).to_vec(),
            (false, true) => vec![String::new()],
            (false, false) => vec![parts.join(" ")],
        };
        jobs.extend(suites.into_iter().map(|bodies| Job {
            run: format!("PGSTEAD_TEST_OWNER=105:105 exec /payload/vm-guest {bodies}"),
            programs: vec![("vm-guest", own.with_file_name("vm-guest"))],
            processors: 1,
            clock: Clock::Host,
            disks: 2,
            gib: 8,
        }));
    }
    let wanted = |name: &str| match parts.is_empty() {
        true => name == FIRST,
        false => all || parts.iter().any(|part| name.contains(part.as_str())),
    };
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let for_upgrade = FOR_UPGRADE.map(|(name, directory)| (name, scripts.join("../../..").join(directory).join(name)));
    jobs.extend(SCRIPTS.into_iter().filter(|(script, ..)| wanted(script)).map(|(script, disks, gib)| {
        // The demo's clients give up after 10 s. By the host's clock, an emulated switchover takes about that long.
        let (processors, clock) = if script == DEMO { (1, Clock::Instructions) } else { (2, Clock::Host) };
        Job {
            run: format!("exec /payload/{script}"),
            programs: [
                ("pgstead", pgstead_for(script, own)),
                (COMMON, scripts.join(COMMON)),
                (THREE_HOSTS, scripts.join(THREE_HOSTS)),
                (UNIT, scripts.join("../../../packaging/systemd").join(UNIT)),
                (script, scripts.join(script)),
            ]
            .into_iter()
            .chain(for_upgrade.iter().filter(|_| script == UPGRADE).cloned())
            .collect(),
            processors,
            clock,
            disks,
            gib,
        }
    }));
    jobs
}

/// The binary that a script tests: `PGSTEAD_BIN`, or else a build beside this program.
fn pgstead_for(script: &str, own: &Path) -> PathBuf {
    let built = if WITH_RELEASE_BUILD.contains(&script) { "../release/pgstead" } else { "pgstead" };
    std::env::var_os("PGSTEAD_BIN").map_or_else(|| own.with_file_name(built), PathBuf::from)
}

fn boot(hardware: Hardware, job: &Job) -> anyhow::Result<()> {
    let programs: Vec<(&str, &Path)> = job.programs.iter().map(|(name, path)| (*name, path.as_path())).collect();
    let boot = Boot {
        hardware,
        programs: &programs,
        run: &job.run,
        processors: job.processors,
        clock: job.clock,
        disks: job.disks,
        disk_bytes: job.gib << 30,
        limit: Duration::from_secs(1800),
    };
    let verdict = machine::run(&boot, |line| println!("{line}"))?;
    ensure!(verdict.succeeded, "it failed");
    Ok(())
}

/// A semaphore for the host's processors. It limits how many virtual machines run at the same time.
struct Processors {
    free: Mutex<u8>,
    all: u8,
    freed: Condvar,
}

struct Taken<'a> {
    count: u8,
    of: &'a Processors,
}

impl Processors {
    fn of_this_host() -> Self {
        let all = std::thread::available_parallelism().map_or(1, |count| u8::try_from(count.get()).unwrap_or(u8::MAX));
        Self { free: Mutex::new(all), all, freed: Condvar::new() }
    }
    /// Waits until `wanted` processors are free, or all processors if the host has fewer.
    fn take(&self, wanted: u8) -> Taken<'_> {
        let count = wanted.min(self.all);
        let free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let mut free = self.freed.wait_while(free, |free| *free < count).unwrap_or_else(PoisonError::into_inner);
        *free -= count;
        Taken { count, of: self }
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        *self.of.free.lock().unwrap_or_else(PoisonError::into_inner) += self.count;
        self.of.freed.notify_all();
    }
}
