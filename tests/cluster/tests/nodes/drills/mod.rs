//! Tests `pgstead drill` through `ci/drill.sh`, as a CI pipeline runs it. This file has the helpers that those tests share.

mod demo;
mod distant_regions;
mod existing_cluster;
mod failed_expectations;
mod library;
mod random;
mod runner;
mod sick_hosts;

use crate::support::{Bed, LATER};
use anyhow::{Context, bail, ensure};
use pgstead_cluster_tests::{Lab, Said, Setup, below_folder, run, spawn_piped};
use serde_json::Value;
use std::path::Path;
use std::process::Child;

/// Loose time limits, so that a busy machine fails no test. `make drill` checks the drills' own limits. Lost rows and anomalies must still
/// be 0.
const ANY_SPEED: &str =
    "--expect=write_gap=2m --expect=recovery=5m --expect=restore=5m --expect=errors=100000 --expect=leader_changes=100";

/// Returns whether this machine can partition networks and fill disks. If it cannot, a test fails in CI and is skipped with a note
/// elsewhere.
fn has_root() -> anyhow::Result<bool> {
    let Some(why) = Lab::missing() else { return Ok(true) };
    ensure!(std::env::var_os("CI").is_none(), "in CI this test must run: {why}");
    eprintln!("NOT RUN: {why}");
    Ok(false)
}

fn measured(verdict: &Value, measure: &str) -> Option<u64> {
    let found = verdict["expectations"].as_array()?.iter().find(|one| one["measure"] == measure)?;
    found["measured"].as_object()?.values().next()?.as_u64()
}

/// Checks that commit latency never fell below `ms`. A busy machine only raises the latency, so the check is stable.
fn commits_take_at_least(verdict: &Value, ms: u64) -> bool {
    let points = verdict["timeline"]["points"].as_array().into_iter().flatten();
    let latencies = points.filter_map(|point| point["latency_ms_max"].as_u64()).filter(|latency| *latency > 0);
    latencies.min().is_some_and(|least| least >= ms)
}

impl Bed {
    /// Returns a testbed without nodes, as a working directory for drills that start their own nodes.
    async fn empty() -> anyhow::Result<Self> {
        Self::prepared(Setup::default()).await
    }

    fn drill_file(&self, text: &str) -> anyhow::Result<String> {
        let path = self.folder().join("mine.toml");
        std::fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// Builds the arguments for `env` that run `ci/drill.sh`. `line` is split at spaces, and `more` is passed unchanged.
    fn drill_words(&self, line: &str, more: &[&str]) -> Vec<String> {
        let (report, profile) = (self.folder().join("report"), self.profile());
        let paths = [
            ("PGSTEAD_BIN", self.binary()),
            ("PGSTEAD_REPORT", &report),
            ("PGSTEAD_PROFILE", &profile),
            ("TMPDIR", self.folder()),
        ];
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ci/drill.sh");
        // Run the drill script with umask 077, because it must work on hardened CI runners, which use that umask.
        let words = ["sh", "-c", "umask 077; exec \"$0\" \"$@\"", script]
            .into_iter()
            .chain(line.split(' '))
            .chain(more.iter().copied())
            .map(String::from);
        paths.iter().map(|(name, path)| format!("{name}={}", path.display())).chain(words).collect()
    }

    async fn drill(&self, line: &str, more: &[&str], status: i32) -> anyhow::Result<Said> {
        let words = self.drill_words(line, more);
        let said = run(Path::new("env"), &words.iter().map(String::as_str).collect::<Vec<_>>(), &[]).await?;
        let verdict = self.verdict().unwrap_or_default();
        ensure!(said.code == Some(status), "{line}: {said:?}\n{}\n{}", verdict["findings"], verdict["damage"]);
        Ok(said)
    }

    /// Starts a `freeze-host` drill in the background, and returns the drill's process once it has frozen a Postgres.
    async fn begin_freezing(&self, on: &str, line: &str, more: &[&str]) -> anyhow::Result<Child> {
        let line =
            format!("{} {line}", self.drill_file(&format!("[[fault]]\ndo = 'freeze-host'\non = '{on}'\nfor = '9m'"))?);
        let words = self.drill_words(&line, more);
        let mut runner = spawn_piped(Path::new("env"), &words.iter().map(String::as_str).collect::<Vec<_>>())?;
        let has_begun = async || {
            let has_ended = !matches!(runner.try_wait(), Ok(None));
            (has_ended || self.has_frozen()).then_some(has_ended).ok_or(String::new())
        };
        if self.wait_for("a node is frozen", LATER, has_begun).await? {
            bail!("the runner ended before its fault: {:?}", runner.wait_with_output()?);
        }
        Ok(runner)
    }

    fn has_frozen(&self) -> bool {
        below_folder(self.folder()).iter().any(|process| process.state == 'T' && process.program == "postgres")
    }

    /// Reads the verdict of the first drill from the report of the last run.
    fn verdict(&self) -> anyhow::Result<Value> {
        let report: Value = serde_json::from_slice(&std::fs::read(self.folder().join("report/drill.json"))?)?;
        report["drills"].get(0).cloned().context("the report has no drill")
    }

    fn has_nothing_left(&self) -> Result<(), String> {
        let names = std::fs::read_dir(self.folder()).into_iter().flatten().flatten().map(|entry| entry.file_name());
        let directories: Vec<_> = names.filter(|name| name.to_string_lossy().starts_with("pgstead-drill")).collect();
        let processes = below_folder(self.folder());
        if directories.is_empty() && processes.is_empty() {
            Ok(())
        } else {
            Err(format!("left: {directories:?} {processes:?}"))
        }
    }
}
