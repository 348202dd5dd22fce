//! The one place where this crate starts other programs.

use anyhow::{Context, ensure};
use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// A program and its arguments, in a process group of its own: a signal to the runner's group must not end those that clean up.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub fn of(words: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new(words.first().map(AsRef::as_ref).unwrap_or_default());
    command.args(words.iter().skip(1)).stdin(Stdio::null()).process_group(0);
    command
}

/// Runs a quick program to its end, for its output.
pub fn output(words: &[&str]) -> anyhow::Result<String> {
    let line = words.join(" ");
    let said = of(words).output().with_context(|| format!("cannot run `{line}`"))?;
    ensure!(
        said.status.success(),
        "`{line}` failed ({}): {}",
        said.status,
        String::from_utf8_lossy(&said.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&said.stdout).into_owned())
}

pub fn own_binary() -> anyhow::Result<String> {
    Ok(std::env::current_exe().context("cannot find this program's path")?.display().to_string())
}
