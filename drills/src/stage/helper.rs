//! The runner's end of a keeper or of `drill inject`. Dropping it closes the pipe, and the process then cleans up by itself.

use crate::host::order::ANSWER_TIME;
use anyhow::{Context, anyhow, bail};
use std::process::{Command, ExitStatus, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

/// More than that is not one of our helpers.
const SAID_BYTES_MAX: u64 = 16 << 10;

pub struct Helper {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<Take<ChildStdout>>,
    pub pid: u32,
}

impl Helper {
    pub fn start(command: Command, errors: impl Into<Stdio>) -> anyhow::Result<Self> {
        let program = command.get_program().to_owned();
        let started =
            tokio::process::Command::from(command).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).spawn();
        let mut child = started.with_context(|| format!("cannot run {}", program.display()))?;
        let output = BufReader::new(child.stdout.take().expect("it is piped").take(SAID_BYTES_MAX));
        Ok(Self { input: child.stdin.take(), output, pid: child.id().expect("it was not waited for"), child })
    }

    /// A helper that has ended says why when it is next listened to.
    pub async fn tell(&mut self, line: &str) {
        if let Some(input) = &mut self.input {
            let _ = input.write_all(format!("{line}\n").as_bytes()).await;
        }
    }

    pub async fn hear(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        let read = timeout(ANSWER_TIME, self.output.read_line(&mut line)).await;
        if read.map_err(|_| anyhow!("no answer came within {ANSWER_TIME:?}"))?? == 0 {
            self.end().await?;
            bail!("it ended without an answer");
        }
        Ok(line.trim_end().to_string())
    }

    /// Other lines, such as a login's greeting, are passed over.
    pub async fn expect(&mut self, word: &str) -> anyhow::Result<()> {
        while self.hear().await? != word {}
        Ok(())
    }

    /// Waits until it ends by itself.
    pub async fn status(&mut self) -> std::io::Result<ExitStatus> {
        self.child.wait().await
    }

    pub fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Has it clean up, and waits for that.
    pub async fn end(&mut self) -> anyhow::Result<()> {
        self.input = None;
        let ended = async {
            let (status, mut said) = (self.child.wait().await?, Vec::new());
            if status.success() {
                return Ok(());
            }
            if let Some(errors) = self.child.stderr.take() {
                errors.take(SAID_BYTES_MAX).read_to_end(&mut said).await?;
            }
            bail!("{} ({status})", String::from_utf8_lossy(&said).trim())
        };
        timeout(ANSWER_TIME, ended).await.map_err(|_| anyhow!("it did not end within {ANSWER_TIME:?}"))?
    }
}
