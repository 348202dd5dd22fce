//! Makes the disk of some processes slow, hang or fail, with strace. That works on any storage, spares other users of the disk, and ends
//! with strace.

use crate::command;
use crate::wait::until;
use anyhow::{Context, anyhow, ensure};
use pgstead_proc::ProcessId;
use std::collections::BTreeSet;
use std::process::{Child, Stdio};
use std::time::Duration;

const ATTACH_TIME: Duration = Duration::from_secs(20);
/// Longer than any fault is held.
const HANG_TIME: Duration = Duration::from_hours(2);

const FLUSHES: &str = "fsync,fdatasync";
/// Postgres uses these system calls for relation files and WAL. It uses others for sockets and the server log, which keep working.
const WRITES: &str = "pwrite64,pwritev";
const READS: &str = "pread64,preadv";

#[derive(Clone, Copy)]
pub enum Effect {
    SlowFlushes(Duration),
    SlowReads(Duration),
    Hang,
    /// Writes and flushes fail with EIO.
    Fail,
}

impl Effect {
    /// The system calls, and what strace does to them.
    fn words(self) -> (String, String) {
        let delayed = |delay: Duration| format!("delay_enter={}", delay.as_micros());
        match self {
            Self::SlowFlushes(delay) => (FLUSHES.into(), delayed(delay)),
            Self::SlowReads(delay) => (READS.into(), delayed(delay)),
            Self::Hang => ([FLUSHES, WRITES, READS].join(","), format!("delay_enter={}s", HANG_TIME.as_secs())),
            Self::Fail => ([FLUSHES, WRITES].join(","), "error=EIO".into()),
        }
    }
}

pub struct Tracer {
    strace: Child,
    first: ProcessId,
}

impl Tracer {
    pub fn check() -> anyhow::Result<()> {
        command::output(&["strace", "-V"]).map(drop).context("this fault needs strace; install it")
    }

    /// Traces `first`, the `others`, and every process that they start. The fault is in force as long as `first` is traced.
    pub async fn begin(first: ProcessId, mut others: BTreeSet<i32>, effect: Effect) -> anyhow::Result<Self> {
        let (calls, done) = effect.words();
        let (trace, inject) = (format!("--trace={calls}"), format!("--inject={calls}:{done}"));
        let mut strace = command::of(&["setpriv", "--pdeathsig=KILL", "strace", "-f", &trace, &inject]);
        others.remove(&first.pid);
        strace.args(std::iter::once(first.pid).chain(others).map(|pid| format!("--attach={pid}")));
        let strace = strace.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run strace")?;
        let tracer = Self { strace, first };
        let attached = until(ATTACH_TIME, async || tracer.is_in_force().map_err(|error| error.to_string()));
        attached.await.map_err(|_| anyhow!("strace cannot attach to Postgres; it needs root with CAP_SYS_PTRACE"))?;
        Ok(tracer)
    }

    /// A Postgres that was fenced for its disk needs no more faults.
    pub fn is_in_force(&self) -> anyhow::Result<()> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.first.pid)).unwrap_or_default();
        let is_traced = status.contains(&format!("TracerPid:\t{}\n", self.strace.id()));
        ensure!(is_traced || !self.first.is_alive(), "strace has let go of Postgres");
        Ok(())
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // The kernel lets the traced processes go on.
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}
