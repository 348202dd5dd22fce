//! Runs one hook in a process group of its own. The group is killed when the hook exits, when its time is up, when the task is dropped,
//! and when the daemon dies.

use super::files::{HookFile, observe};
use crate::host::command::{HookProcesses, spawn_hook};
use crate::tasks;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::ChildStderr;

/// This much of the end of a failed hook's standard error goes to the daemon's log.
const STDERR_BYTES_MAX: usize = 2000;
/// The pause after each read, so that a hook that prints without end cannot keep the daemon busy.
const READ_PAUSE: Duration = Duration::from_millis(5);
/// A process that has left the group may hold the pipe open.
const LAST_READ_TIME_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// Completes the sentence "the hook ...".
    pub(super) why: String,
    /// It may hold anything, so it goes to the daemon's log only.
    pub(super) stderr: String,
}

pub(super) async fn run(
    path: PathBuf,
    environment: Vec<(String, String)>,
    input: String,
    limit: Duration,
) -> Result<(), Failure> {
    let mut stderr = Vec::new();
    let ended = tokio::time::timeout(limit, run_to_end(path, environment, input, &mut stderr)).await;
    let ended = ended.unwrap_or_else(|_| Err(format!("was killed after {} s", limit.as_secs())));
    ended.map_err(|why| Failure { why, stderr: String::from_utf8_lossy(&stderr).trim().to_string() })
}

async fn run_to_end(
    path: PathBuf,
    environment: Vec<(String, String)>,
    input: String,
    tail: &mut Vec<u8>,
) -> Result<(), String> {
    // The file may be on a file system that hangs.
    let started = tasks::spawn_blocking(move || match observe(&path) {
        HookFile::Usable { .. } => {
            spawn_hook(&path, &environment).map_err(|error| format!("cannot be started: {error}"))
        }
        HookFile::Refused { why } => Err(format!("was refused: {why}")),
        HookFile::Absent => Err("was removed before it could run".to_string()),
    });
    let mut processes: HookProcesses = started.await.map_err(|error| format!("cannot be started: {error}"))??;
    if let Some(mut stdin) = processes.hook.stdin.take() {
        // The input fits into the pipe, and the hook need not read it.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let mut stderr = processes.hook.stderr.take();
    let status = tokio::select! {
        status = processes.hook.wait() => status,
        () = keep_tail(&mut stderr, tail) => processes.hook.wait().await,
    };
    drop(processes);
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let _late = tokio::time::timeout(LAST_READ_TIME_MAX, keep_tail(&mut stderr, tail)).await;
            Err(format!("ended with {status}"))
        }
        Err(error) => Err(format!("cannot be waited for: {error}")),
    }
}

async fn keep_tail(stderr: &mut Option<ChildStderr>, tail: &mut Vec<u8>) {
    let (Some(stderr), mut buffer) = (stderr, vec![0; 16 << 10]) else { return };
    while let Ok(count @ 1..) = stderr.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(STDERR_BYTES_MAX));
        tokio::time::sleep(READ_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    async fn run_script(script: &str, limit: Duration) -> Result<(), Failure> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hook");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        for path in [directory.path(), &path] {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)).unwrap();
        }
        run(path, vec![("ROLE".into(), "leader".into())], "{}\n".into(), limit).await
    }

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_hook_gets_its_input_and_none_of_the_daemons_environment() {
        assert_eq!(run_script(r#"[ "$(cat) $ROLE $HOME$CARGO_PKG_NAME" = "{} leader " ]"#, LONG).await, Ok(()));
    }

    #[tokio::test]
    async fn a_hook_does_not_inherit_the_daemons_protection_from_the_oom_killer() {
        // An unprivileged process can only raise its value.
        assert!(["-900", "100"].iter().any(|score| std::fs::write("/proc/self/oom_score_adj", score).is_ok()));
        assert_eq!(run_script(r#"[ "$(cat /proc/self/oom_score_adj)" = 0 ]"#, LONG).await, Ok(()));
    }

    #[tokio::test]
    async fn a_failure_has_the_status_and_a_bounded_part_of_the_output() {
        let failure = run_script("yes | head -c 200000 >&2; exit 3", LONG).await.unwrap_err();
        assert_eq!(failure.why, "ended with exit status: 3");
        assert!(failure.stderr.starts_with('y') && failure.stderr.len() <= STDERR_BYTES_MAX);
    }

    #[tokio::test]
    async fn neither_a_hanging_hook_nor_its_background_process_holds_up_the_run() {
        assert_eq!(run_script("sleep 600 &", LONG).await, Ok(()));
        let failure = run_script("trap '' TERM; sleep 600", Duration::from_millis(50)).await.unwrap_err();
        assert!(failure.why.starts_with("was killed after"), "{failure:?}");
    }
}
