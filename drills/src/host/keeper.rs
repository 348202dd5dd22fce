//! A process that owns a part of a drill, and removes it when its input ends. As a child subreaper it stays the ancestor of
//! everything that it started, so nothing escapes.

use super::lifeline::Lifeline;
use super::long_lines::keep_lines;
use super::order::READY;
use super::processes::{Stopped, is_postgres};
use crate::command;
use crate::wait::until;
use anyhow::{Context, ensure};
use clap::Subcommand;
use pgstead_proc::{self as proc, ProcessId, Stat};
use rustix::process::{Signal, WaitOptions, getpid, set_child_subreaper};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::signal::unix::{SignalKind, signal};

/// A node's keeper says so when the node has its identity.
pub const JOINED: &str = "joined";
/// As in the systemd unit.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// For processes that were asked to end, before they are killed.
const QUIT_TIME: Duration = Duration::from_secs(3);
const KILL_TIME: Duration = Duration::from_secs(60);

#[derive(Subcommand, Clone, Debug)]
pub enum Kept {
    /// Makes a temporary directory, and says its path
    Directory { within: PathBuf },
    /// Reads a join token, or an empty line for the first node, and keeps the daemon running
    Node { directory: PathBuf, config: String, binary: String },
    /// Reads processes, one on each line, and lets them go on in the end
    Stopped,
    /// Reads a plan, and delays the packets between regions
    Lines,
    /// Runs a shell command, and ends with its exit status
    Command { text: String },
    /// Serves the console, and says a link to it at the start and for each line of the input
    Console { admin_profile: String },
}

/// Returns the exit status.
pub fn keep(kept: &Kept) -> anyhow::Result<u8> {
    set_child_subreaper(Some(getpid()))?;
    Lifeline::with(async |runner| match kept {
        Kept::Directory { within } => {
            let directory = tempfile::Builder::new().prefix("pgstead-drill-").tempdir_in(within)?;
            runner.say(&directory.path().display().to_string());
            runner.next().await;
            // The nodes' keepers share this lock until their processes are gone.
            File::open(directory.path())?.lock()?;
            fs::remove_dir_all(directory.keep())?;
            Ok(0)
        }
        Kept::Node { directory, config, binary } => {
            // As under systemd. A stricter one would keep Postgres' user out of the pool.
            rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
            let _in_use = share(directory)?;
            let ran = run_node(runner, config, binary).await;
            // Postgres removes its shared memory if it may end by itself, and nobody must start it again meanwhile.
            let others = Stopped::all(|| descendants(|pid| !is_postgres(pid)));
            end(is_postgres, Signal::QUIT, QUIT_TIME).await;
            end(|_| true, Signal::KILL, KILL_TIME).await;
            drop(others);
            remove_egress_filter(Path::new(config));
            ran.map(|()| 0)
        }
        Kept::Stopped => {
            let mut stopped = BTreeSet::<ProcessId>::new();
            while let Some(line) = runner.next().await {
                stopped.extend(serde_json::from_str::<ProcessId>(&line));
            }
            Ok(u8::from(stopped.iter().filter(|process| process.signal(Signal::CONT).is_err()).count() > 0))
        }
        Kept::Lines => keep_lines(runner).await.map(|()| 0),
        Kept::Command { text } => {
            let ran = run(runner, &mut command::of(&["sh", "-c", text])).await;
            end(|_| true, Signal::TERM, QUIT_TIME).await;
            end(|_| true, Signal::KILL, KILL_TIME).await;
            Ok(ran?.unwrap_or(1))
        }
        Kept::Console { admin_profile } => run_console(runner, admin_profile).await,
    })
}

/// The daemon leaves its nftables table, because members outlive it. Only a node with a cluster in containers has one.
fn remove_egress_filter(config: &Path) -> Option<()> {
    let identity: serde_json::Value =
        serde_json::from_slice(&fs::read(config.with_file_name("d/secrets/node.json")).ok()?).ok()?;
    let node: pgstead_types::NodeId = serde_json::from_value(identity["node"].clone()).ok()?;
    command::output(&["nft", "delete", "table", "inet", &format!("pgstead_{}", node.short())]).ok().map(drop)
}

fn share(directory: &Path) -> io::Result<File> {
    let file = File::open(directory)?;
    file.lock_shared().map(|()| file)
}

async fn run_node(runner: &mut Lifeline, config: &str, binary: &str) -> anyhow::Result<()> {
    runner.say(READY);
    let Some(token) = runner.next().await else { return Ok(()) };
    let pgstead = |words: &[&str]| command::of(&[&[binary], words, &["--config", config]].concat());
    let mut first = pgstead(if token.is_empty() { &["init"] } else { &["node", "join"] });
    let Some(status) = run(runner, first.env("PGSTEAD_JOIN_TOKEN", token)).await? else { return Ok(()) };
    ensure!(status == 0, "the node cannot be set up");
    runner.say(JOINED);
    while run(runner, &mut pgstead(&["node", "run"])).await?.is_some() {
        tokio::time::sleep(RESTART_AFTER).await;
    }
    Ok(())
}

async fn run_console(runner: &mut Lifeline, profile: &str) -> anyhow::Result<u8> {
    let words = [&command::own_binary()?, "console", "--no-browser", "--profile", profile];
    let mut console = tokio::process::Command::from(command::of(&words)).stdin(Stdio::piped()).spawn()?;
    let mut enters = console.stdin.take().expect("it is piped");
    loop {
        tokio::select! {
            status = console.wait() => return Ok(u8::from(!status?.success())),
            line = runner.next() => match line {
                Some(_) => enters.write_all(b"\n").await?,
                None => return Ok(console.kill().await.map(|()| 0)?),
            },
        }
    }
}

/// The exit status as a shell gives it; `None` if the runner went first. Orphans are reaped meanwhile.
async fn run(runner: &mut Lifeline, program: &mut Command) -> anyhow::Result<Option<u8>> {
    let mut ends = signal(SignalKind::child())?;
    let child = program.stdout(io::stderr()).spawn().context("cannot start the program")?.id();
    loop {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if pid.as_raw_nonzero().get().unsigned_abs() == child {
                let code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
                return Ok(Some(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)));
            }
        }
        tokio::select! {
            _ = ends.recv() => {}
            _ = runner.next() => return Ok(None),
        }
    }
}

fn descendants(chosen: fn(i32) -> bool) -> io::Result<Vec<Stat>> {
    let all = proc::descendants_of(getpid().as_raw_nonzero().get())?;
    Ok(all.into_iter().filter(|process| process.state != 'Z' && chosen(process.pid)).collect())
}

/// Signals each chosen descendant once, until none is left or the time is over.
async fn end(chosen: fn(i32) -> bool, how: Signal, patience: Duration) {
    let mut told = BTreeSet::new();
    let gone = until(patience, async || {
        let left = descendants(chosen).map_err(|error| error.to_string())?;
        for process in left.iter().map(Stat::id).filter(|process| told.insert(*process)) {
            let _ = process.signal(how).and_then(|_| process.signal(Signal::CONT));
        }
        // In a container, the first process may never reap what it inherits.
        while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
        if left.is_empty() { Ok(()) } else { Err(String::new()) }
    });
    let _ = gone.await;
}
