//! Tests the drill runner: invalid drill files, the user's `--command`, reports, and cleanup after the runner is killed.

use super::{ANY_SPEED, has_root, measured};
use crate::support::{Bed, SOON};
use anyhow::{Context, Error, ensure};
use pgstead_cluster_tests::{all_processes, run};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[tokio::test]
async fn a_bad_drill_is_refused_before_any_other_runs() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let file = bed.drill_file("[[fault]]\ndo = 'kill-host'\non = ['leader', 'standby']")?;
    let said = bed.drill("host-lost", &[&file], 2).await?;
    ensure!(
        said.stderr.contains("mine.toml: line 2: the cluster cannot survive") && !said.stderr.contains("starting"),
        "{said:?}"
    );
    let said = bed.drill("host-lost --postgres-bin /nonexistent", &[], 1).await?;
    ensure!(said.stdout.starts_with("ABORTED") && said.stdout.contains("/nonexistent/postgres"), "{said:?}");
    bed.has_nothing_left().map_err(Error::msg)
}

/// The clock of a microVM is not exactly its host's. Postgres keeps the real clock here, because it does not inherit the environment.
#[tokio::test]
async fn a_restore_is_judged_by_the_clock_of_postgres() -> anyhow::Result<()> {
    for offset in ["+3s", "-3s"] {
        let bed = Bed::empty().await?;
        let words = bed.drill_words(&format!("restore-to-moment --short {ANY_SPEED}"), &[]);
        let shifted = ["--exclude-monotonic", "-f", offset, "env"].into_iter().chain(words.iter().map(String::as_str));
        let said = run(Path::new("faketime"), &shifted.collect::<Vec<_>>(), &[]).await?;
        ensure!(said.stdout.starts_with("PASSED"), "{offset}: {said:?}\n{}", bed.verdict()?["damage"]);
    }
    Ok(())
}

#[tokio::test]
async fn a_command_gets_the_connection_strings_and_must_outlast_the_faults() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let one = |warm_up| {
        bed.drill_file(&format!(
            "hosts = ['a']\ncluster.members = 1\nload.warm_up = '{warm_up}'\n[[fault]]\ndo = 'kill-postmaster'"
        ))
    };
    let setup = "env -i PATH=\"$PATH\" psql -Xc 'create table mine (n int)' \"$DATABASE_URL\"";
    let command = "until psql -Xc 'insert into mine select 1 from pg_sleep(0.2)'; do :; done";
    let said =
        bed.drill(&one("1s")?, &["--setup", setup, "--command", command, "--repeat", "--output=json"], 0).await?;
    let printed: serde_json::Value = serde_json::from_str(&said.stdout)?;
    ensure!(
        measured(&printed["drills"][0], "command_failures") == Some(0) && said.stderr.contains("INSERT 0 1"),
        "{said:?}"
    );
    let said = bed.drill(&one("10m")?, &["--command", "true"], 1).await?;
    ensure!(said.stdout.contains("ended before the last fault"), "{said:?}");
    Ok(())
}

#[tokio::test]
async fn a_killed_runner_leaves_no_node_no_file_and_no_command() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let marker = bed.folder().join("mine.toml").display().to_string();
    let command = format!("setsid tail -f {marker} | (read -r line; psql -Xc 'select pg_sleep(600)'; cat)");
    let mut runner = bed.begin_freezing("leader", "--command", &[&command]).await?;
    let command =
        all_processes().into_iter().find(|process| process.program == "tail" && process.words.contains(&marker));
    runner.kill()?;
    runner.wait()?;
    let command = command.context("the command did not run")?;
    let gone = async || if command.is_alive() { Err("the command runs".to_string()) } else { bed.has_nothing_left() };
    bed.wait_for("nothing is left", SOON, gone).await?;
    ensure!(bed.verdict()?["outcome"] == "aborted", "{}", bed.verdict()?);
    Ok(())
}

#[tokio::test]
async fn reports_belong_to_the_caller_of_sudo_and_have_no_logs_of_an_earlier_run() -> anyhow::Result<()> {
    if !has_root()? {
        return Ok(());
    }
    let bed = Bed::empty().await?;
    let report = bed.folder().join("report");
    std::fs::create_dir_all(report.join("logs-host-lost/earlier"))?;
    let words = bed.drill_words("host-lost --postgres-bin /nonexistent", &[]);
    let words: Vec<&str> =
        ["SUDO_UID=4242", "SUDO_GID=4242"].into_iter().chain(words.iter().map(String::as_str)).collect();
    let said = run(Path::new("env"), &words, &[]).await?;
    for name in ["junit.xml", "logs-host-lost", "logs-host-lost/n1-daemon.log"] {
        ensure!(report.join(name).metadata()?.uid() == 4242, "{name}: {said:?}");
    }
    ensure!(report.metadata()?.uid() == 0 && !report.join("logs-host-lost/earlier").exists());
    Ok(())
}

#[tokio::test]
async fn completions_and_manual_pages_know_the_drills() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    for shell in ["bash", "zsh", "fish"] {
        ensure!(bed.pgstead(&["completions", shell]).await?.output()?.contains("skip-unsupported"), "{shell}");
    }
    bed.pgstead(&["manual", &bed.folder().display().to_string()]).await?.output()?;
    ensure!(std::fs::read_to_string(bed.folder().join("pgstead-drill-run.1"))?.contains("DATABASE_URL"));
    ensure!(!bed.folder().join("pgstead-drill-inject.1").exists(), "an internal command has a page");
    Ok(())
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "waits two minutes for the command to leave the silent host"]
    async fn a_repeated_command_that_hangs_on_a_silent_host_aborts_the_drill() -> anyhow::Result<()> {
        let bed = Bed::empty().await?;
        let file = bed.drill_file("load.warm_up = '10s'\n[[fault]]\ndo = 'freeze-host'\non = 'standby'")?;
        let command =
            "for host in $(echo $PGHOST | tr , ' '); do PGCONNECT_TIMEOUT=0 psql -h $host -Xqc '' || exit; done";
        let said = bed.drill(&file, &["--command", command, "--repeat"], 1).await?;
        ensure!(said.stdout.starts_with("ABORTED") && said.stdout.contains("hung on a silent host"), "{said:?}");
        ensure!(bed.verdict()?["timeline"]["command_runs"][0]["succeeded"] == true, "{}", bed.verdict()?);
        bed.has_nothing_left().map_err(Error::msg)
    }
}
