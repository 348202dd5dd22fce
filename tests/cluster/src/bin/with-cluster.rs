//! `with-cluster PROGRAM ARGS...` runs a program against three nodes on loopback with the cluster `app`.
//! The program gets `pgstead` on its path and the operator's profile in its environment. The nodes are killed when the program exits.
//! A number of seconds in the file `$PGSTEAD_TEST_CLOCK` moves the clock by which the nodes sign certificates.

use anyhow::{Context, bail};
use pgstead_cluster_tests::{Setup, Testbed, run_showing};
use pgstead_types::spec::ClusterSpec;
use std::path::Path;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

const NODES: usize = 3;
const TEST_CLOCK: &str = "PGSTEAD_TEST_CLOCK";

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let result = match &runtime {
        Ok(runtime) => runtime.block_on(until_stopped()),
        Err(error) => Err(anyhow::anyhow!("no runtime: {error}")),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("with-cluster: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Catches SIGINT and SIGTERM, so that the testbed is dropped and kills its processes before this program exits.
async fn until_stopped() -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        ended = run() => ended,
        _ = interrupt.recv() => Ok(ExitCode::from(130)),
        _ = terminate.recv() => Ok(ExitCode::from(143)),
    }
}

async fn run() -> anyhow::Result<ExitCode> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let Some((program, args)) = words.split_first() else { bail!("expected a program and its arguments") };
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let clock_file = tempfile::NamedTempFile::new()?;
    let clock = clock_file.path().display().to_string();
    let env = vec![(TEST_CLOCK.to_string(), clock.clone())];
    let bed = Testbed::start_with(Setup { nodes: NODES, env, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let programs = bed.binary().parent().context("the binary is in a folder")?.display().to_string();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let profile = bed.profile().display().to_string();
    let env = [("PATH", path.as_str()), ("PGSTEAD_PROFILE", &profile), (TEST_CLOCK, &clock)];
    let code = run_showing(Path::new(program), &args, &env, |line| println!("{line}")).await?;
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}
