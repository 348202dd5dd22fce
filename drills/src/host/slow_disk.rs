//! Delays every flush of one Postgres, with strace. That works on any storage, spares other users of the disk, and ends with strace.

use crate::command;
use crate::wait::until;
use anyhow::{Context, anyhow, ensure};
use pgstead_proc::{self as proc, ProcessId};
use std::process::{Child, Stdio};
use std::time::Duration;

const ATTACH_TIME: Duration = Duration::from_secs(20);

pub struct SlowDisk {
    strace: Child,
    postmaster: ProcessId,
}

impl SlowDisk {
    pub fn check() -> anyhow::Result<()> {
        command::output(&["strace", "-V"]).map(drop).context("a slow disk needs strace; install it")
    }

    pub async fn begin(postmaster: ProcessId, delay: Duration) -> anyhow::Result<Self> {
        let children = proc::children_of(postmaster.pid)?.into_iter().map(|child| child.pid);
        let inject = format!("--inject=fsync,fdatasync:delay_enter={}", delay.as_micros());
        let mut strace =
            command::of(&["setpriv", "--pdeathsig=KILL", "strace", "-f", "--trace=fsync,fdatasync", &inject]);
        strace.args(std::iter::once(postmaster.pid).chain(children).map(|pid| format!("--attach={pid}")));
        let strace = strace.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run strace")?;
        let slow = Self { strace, postmaster };
        let attached = until(ATTACH_TIME, async || slow.is_in_force().map_err(|error| error.to_string()));
        attached.await.map_err(|_| anyhow!("strace cannot attach to Postgres; it needs root with CAP_SYS_PTRACE"))?;
        Ok(slow)
    }

    /// A Postgres that was fenced for being slow needs no more delays.
    pub fn is_in_force(&self) -> anyhow::Result<()> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.postmaster.pid)).unwrap_or_default();
        let is_traced = status.contains(&format!("TracerPid:\t{}\n", self.strace.id()));
        ensure!(is_traced || !self.postmaster.is_alive(), "strace has let go of Postgres");
        Ok(())
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The kernel lets the traced processes go on.
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}
