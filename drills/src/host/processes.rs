//! The processes of one node. They are found by the node's own files, so another node or Postgres on this machine is never hit.

use crate::drill::signals::Process;
use crate::load::DATABASE;
use anyhow::Context;
use pgstead_proc::{self as proc, ProcessId, Stat};
use pgstead_types::{MemberId, NodeId};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The node on this host.
pub struct LocalNode {
    pub id: NodeId,
    /// The file that its daemon holds locked.
    pub lock: PathBuf,
    /// The directory with a run directory for each member.
    pub run: PathBuf,
    /// The gateway's state directory.
    pub gateway: PathBuf,
}

fn file_id(path: impl AsRef<Path>) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|file| (file.dev(), file.ino()))
}

/// The monitor of a microVM stands for its Postgres.
pub fn is_postgres(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm"))
        .is_ok_and(|name| name.trim() == "postgres" || name.starts_with("qemu-system"))
}

impl LocalNode {
    pub(super) fn daemons(&self) -> io::Result<Vec<Stat>> {
        let lock = file_id(&self.lock)?;
        let is_daemon = |process: &Stat| {
            let open = || fs::read_dir(format!("/proc/{}/fd", process.pid)).into_iter().flatten().flatten();
            proc::command_line(process.pid).windows(2).any(|words| words == ["node", "run"])
                && open().any(|file| file_id(file.path()).is_ok_and(|id| id == lock))
        };
        Ok(proc::all()?.into_iter().filter(is_daemon).collect())
    }

    /// Guards or gateways that were started on something in `directory`.
    fn started_on(&self, subcommand: &str, directory: &Path) -> io::Result<Vec<Stat>> {
        let lock = file_id(&self.lock)?;
        let is_ours = |process: &Stat| {
            let words = proc::command_line(process.pid);
            // A node in a container on this host may use the same paths.
            let its_lock = || file_id(format!("/proc/{}/root{}", process.pid, self.lock.display()));
            // A guard in its member's container sees no lock, but it sees its run directory.
            let is_foreign = |path: &String| {
                let its = file_id(format!("/proc/{}/root{path}", process.pid));
                its.is_ok_and(|its| file_id(path).ok() != Some(its))
            };
            let paths = || words.iter().filter(|word| Path::new(word).starts_with(directory));
            words.get(1).is_some_and(|word| word == subcommand)
                && paths().next().is_some()
                && its_lock().map_or_else(|_| !paths().any(is_foreign), |id| id == lock)
        };
        Ok(proc::all()?.into_iter().filter(is_ours).collect())
    }

    pub(super) fn everything(&self) -> io::Result<Vec<Stat>> {
        let mut all =
            [self.daemons()?, self.started_on("guard", &self.run)?, self.started_on("gateway", &self.gateway)?]
                .concat();
        for parent in all.clone() {
            all.extend(proc::descendants_of(parent.pid)?);
        }
        Ok(all)
    }

    pub(super) fn guard(&self, member: Option<MemberId>) -> anyhow::Result<Stat> {
        let run = self.run.join(member.context("the cluster has no member on this node")?.short());
        self.started_on("guard", &run)?.pop().context("the member has no guard")
    }

    /// The oldest process of a kind. Postgres' own are known by their titles.
    pub(super) fn process(&self, kind: Process, member: Option<MemberId>) -> anyhow::Result<ProcessId> {
        let titled = |words: &str| -> anyhow::Result<Vec<Stat>> {
            let has_title = |child: &Stat| format!("{} ", proc::command_line(child.pid).join(" ")).contains(words);
            Ok(proc::children_of(self.postmaster(member)?.pid)?.into_iter().filter(has_title).collect())
        };
        let found = match kind {
            Process::Postmaster => return self.postmaster(member),
            Process::Guard => vec![self.guard(member)?],
            Process::Daemon => self.daemons()?,
            Process::Gateway => self.started_on("gateway", &self.gateway)?,
            Process::Backend => titled(&format!(" {DATABASE} "))?,
            Process::Checkpointer => titled(": checkpointer ")?,
            Process::BackgroundWriter => titled(": background writer ")?,
            Process::WalWriter => titled(": walwriter ")?,
            Process::WalSender => titled(": walsender ")?,
            Process::AutovacuumLauncher => titled(": autovacuum launcher ")?,
            Process::Startup => titled(": startup ")?,
            Process::WalReceiver => titled(": walreceiver ")?,
        };
        let oldest = found.iter().min_by_key(|process| process.start_time);
        Ok(oldest.with_context(|| format!("no {kind} runs"))?.id())
    }

    pub(super) fn postmaster(&self, member: Option<MemberId>) -> anyhow::Result<ProcessId> {
        let postmaster = proc::children_of(self.guard(member)?.pid)?.into_iter().find(|child| is_postgres(child.pid));
        Ok(postmaster.context("the member's Postgres does not run")?.id())
    }
}

/// A process that has got a signal. It goes on when this is dropped, if the signal has stopped it.
pub(super) struct Signalled(pub ProcessId);

impl Drop for Signalled {
    fn drop(&mut self) {
        let _ = self.0.signal(Signal::CONT);
    }
}

/// Stopped processes. They go on when this is dropped.
#[derive(Default)]
pub struct Stopped(BTreeSet<ProcessId>);

impl Stopped {
    /// Looks again until nobody is new: a process may fork before it is stopped.
    pub fn all(mut find: impl FnMut() -> io::Result<Vec<Stat>>) -> io::Result<Self> {
        let mut stopped = Self::default();
        loop {
            let known = stopped.0.len();
            for process in find()? {
                if stopped.0.insert(process.id()) {
                    process.id().signal(Signal::STOP)?;
                }
            }
            if stopped.0.len() == known {
                return Ok(stopped);
            }
        }
    }

    pub fn kill(self) -> io::Result<()> {
        self.0.iter().try_for_each(|process| process.signal(Signal::KILL).map(drop))
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for process in &self.0 {
            let _ = process.signal(Signal::CONT);
        }
    }
}
