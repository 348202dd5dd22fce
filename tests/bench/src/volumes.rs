//! `make bench-volumes`: measures the costs and savings of LVM volumes in a virtual machine. Prints medians and ratios, and writes all
//! values as JSON to `target/bench/volumes.json`.

use anyhow::{Context, bail, ensure};
use pgstead_vm::benchmark_results::Measured;
use pgstead_vm::machine::{self, Boot};
use std::fs;
use std::path::Path;
use std::time::Duration;

const SCRIPT: &str = "bench-volumes.sh";
const COUNTS: &str = "device-writes.sh";
const LIMIT: Duration = Duration::from_secs(3600 * 2);

pub fn main() -> anyhow::Result<()> {
    let number = |name: &str, default: u32| match std::env::var(name) {
        Ok(text) => {
            text.parse().ok().filter(|number| *number > 0).with_context(|| format!("{name} must be a number above 0"))
        }
        Err(_) => Ok(default),
    };
    let (rounds, megabytes) = (number("ROUNDS", 5)?, number("MEGABYTES", 2048)?);
    ensure!(megabytes <= 4096, "MEGABYTES is {megabytes}; the machine's disks have room for 4096 at most");
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../vm/scripts");
    let product = pgstead_cluster_tests::pgstead_binary()?;
    let (script, counts, common) = (scripts.join(SCRIPT), scripts.join(COUNTS), scripts.join("common.sh"));
    let parts = std::env::var("PARTS").unwrap_or_default();
    ensure!(parts.chars().all(|c| c.is_ascii_lowercase() || c == ' '), "PARTS is {parts:?}; expected words");
    let run = format!("ROUNDS={rounds} MEGABYTES={megabytes} PARTS='{parts}' exec /payload/{SCRIPT}");
    let programs = [("pgstead", product.as_path()), ("common.sh", &common), (COUNTS, &counts), (SCRIPT, &script)];
    let boot = Boot {
        hardware: machine::Hardware::X86_64,
        programs: &programs,
        run: &run,
        processors: 2,
        clock: machine::Clock::Host,
        disks: 2,
        disk_bytes: 24 << 30,
        limit: LIMIT,
    };
    let mut measured = Measured { rounds, release: !cfg!(debug_assertions), values: Default::default() };
    let mut wrong = None;
    let verdict = machine::run(&boot, |line| {
        println!("{line}");
        if let Err(error) = measured.record_line(line) {
            wrong = Some(error);
        }
    })?;
    if let Some(error) = wrong {
        return Err(error);
    }
    if !verdict.succeeded {
        bail!("it failed in the machine; what it said is above");
    }
    print!("{measured}");
    let path = Path::new("target/bench/volumes.json");
    fs::create_dir_all("target/bench").context("cannot make target/bench")?;
    fs::write(path, serde_json::to_vec_pretty(&measured)?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    println!("All values: {}", path.display());
    Ok(())
}
