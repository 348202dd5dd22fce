//! The one place where this crate runs an outside program: the command that prints an access key.
#![expect(clippy::disallowed_methods, reason = "the command module of this crate")]

use rustix::process::{Pid, Signal, kill_process_group};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// Less than the daemon waits for a repository to open.
const TIME_MAX: Duration = Duration::from_secs(20);
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// Returns the standard output of a shell command. An error repeats neither the command nor its output: both may hold secrets.
pub async fn output_of(line: &str) -> Result<String, String> {
    let mut command = tokio::process::Command::new("/bin/sh");
    command.args(["-c", line]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child =
        command.process_group(0).kill_on_drop(true).spawn().map_err(|error| format!("cannot be started: {error}"))?;
    let (stdout, mut output) = (child.stdout.take().expect("it is piped"), String::new());
    let run = async {
        stdout.take(OUTPUT_BYTES_MAX).read_to_string(&mut output).await?;
        child.wait().await
    };
    let ended = tokio::time::timeout(TIME_MAX, run).await;
    // The id is known only until the shell is reaped, so it cannot be another process's.
    if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        let _ = kill_process_group(group, Signal::KILL);
    }
    match ended {
        Ok(Ok(status)) if status.success() => Ok(output),
        Ok(Ok(status)) => Err(format!("ended with {status}")),
        Ok(Err(error)) => Err(format!("printed no text: {error}")),
        Err(_) => Err(format!("did not end within {} s", TIME_MAX.as_secs())),
    }
}
