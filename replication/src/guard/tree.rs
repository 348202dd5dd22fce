//! The process tree below a guard: starts the postmaster, reaps and kills processes, and knows when none is left.

use super::protocol::{ExitSeen, StopMode};
use crate::proc::{self, ProcessId};
use crate::sys;
use pgstead_types::Tick;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, pidfd_open};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The guard and the postmaster inherit the daemon's protection from the OOM killer. These variables make Postgres remove it from all other
/// processes, so that the kernel kills a memory-hungry query before other programs on the host.
const OOM_SCORE: [(&str, &str); 2] = [("PG_OOM_ADJUST_FILE", "/proc/self/oom_score_adj"), ("PG_OOM_ADJUST_VALUE", "0")];

/// The guard has no lease to enforce while it waits this long for a new postmaster to appear.
const HIDDEN_TIME_MAX: Duration = Duration::from_secs(3);
const HIDDEN_PAUSE: Timespec = Timespec { tv_sec: 0, tv_nsec: 1_000_000 };

pub struct Tree {
    data_dir: PathBuf,
    /// The environment variables of the image, for the postmaster.
    variables: BTreeMap<String, String>,
    postmaster: Option<(ProcessId, OwnedFd)>,
    pub last_exit: Option<ExitSeen>,
    /// True if `wait` reported that the guard has no child. The guard is a subreaper and adopts all orphans, so it then has no descendant.
    childless: bool,
    /// Postgres processes that an earlier guard has left in the data directory. They are not descendants of this guard, so it cannot reap
    /// them and watches them in `/proc`.
    strays: Vec<ProcessId>,
}

impl Tree {
    /// Makes the guard a subreaper, so that it adopts backends whose postmaster has died.
    pub fn new(data_dir: &Path, variables: BTreeMap<String, String>) -> io::Result<Self> {
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let data_dir = data_dir.to_path_buf();
        let mut tree =
            Self { data_dir, variables, postmaster: None, last_exit: None, childless: true, strays: Vec::new() };
        tree.look_for_strays()?;
        Ok(tree)
    }

    pub fn postmaster(&self) -> Option<ProcessId> {
        self.postmaster.as_ref().map(|(id, _)| *id)
    }
    /// A pidfd that becomes readable when the postmaster exits.
    pub fn postmaster_fd(&self) -> Option<BorrowedFd<'_>> {
        self.postmaster.as_ref().map(|(_, fd)| fd.as_fd())
    }
    pub fn is_empty(&self) -> bool {
        self.childless && self.strays.is_empty()
    }

    /// Spawns the postmaster. The caller must have checked that no Postgres process is left, and must kill what an error leaves.
    #[expect(
        clippy::disallowed_methods,
        reason = "the guard's one program is the postmaster; it has no command module"
    )]
    pub fn start(&mut self, program: &Path, args: &[String], log: File) -> io::Result<ProcessId> {
        let mut command = Command::new(program);
        command
            .args(args)
            .envs(&self.variables)
            .envs(OOM_SCORE)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        sys::quit_when_parent_dies(&mut command);
        let child = command.spawn()?;
        self.childless = false;
        let (id, fd) = wait_until_visible(Pid::from_child(&child))?;
        self.postmaster = Some((id, fd));
        Ok(id)
    }

    /// Signals a shutdown to the postmaster. Returns false if no postmaster runs.
    pub fn stop(&self, mode: StopMode) -> io::Result<bool> {
        let signal = match mode {
            StopMode::Fast => Signal::INT,
            StopMode::Immediate => Signal::QUIT,
        };
        self.postmaster().map_or(Ok(false), |id| id.signal(signal))
    }

    /// Reaps every child that has exited. Returns the postmaster's exit if it was among them.
    pub fn reap(&mut self) -> io::Result<Option<ExitSeen>> {
        let mut exit = None;
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) => {
                    let pid = pid.as_raw_nonzero().get();
                    if let Some((postmaster, _)) = self.postmaster.take_if(|(id, _)| id.pid == pid) {
                        let code = status.exit_status();
                        let seen = ExitSeen { postmaster, code, signal: status.terminating_signal() };
                        self.last_exit = Some(seen.clone());
                        exit = Some(seen);
                    }
                }
                Ok(None) => {
                    self.childless = false;
                    break;
                }
                Err(rustix::io::Errno::CHILD) => {
                    self.childless = true;
                    break;
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if !self.strays.is_empty() {
            self.look_for_strays()?;
        }
        Ok(exit)
    }

    /// Sends SIGKILL to every Postgres process. One pass can miss a process that is being forked, so the caller repeats this until
    /// [`Tree::is_empty`]. `is_spared` takes a pid.
    pub fn kill_all(&mut self, is_spared: &dyn Fn(i32) -> bool) -> io::Result<()> {
        // Kill the postmaster first, because it forks new backends.
        if let Some(id) = self.postmaster() {
            id.signal(Signal::KILL)?;
        }
        let me = ProcessId::of_self().pid;
        // In a container, a process can hide itself from `/proc`. The list of the guard's children still has it once its parent is dead,
        // and the pid of an unreaped child cannot be reused.
        let children = std::fs::read_to_string(format!("/proc/self/task/{me}/children")).unwrap_or_default();
        let children = children.split_whitespace().filter_map(|pid| pid.parse().ok()).filter(|pid| !is_spared(*pid));
        for child in children.filter_map(Pid::from_raw) {
            let _gone = rustix::process::kill_process(child, Signal::KILL);
        }
        for process in proc::descendants_of(me)?.iter().filter(|process| !is_spared(process.pid)) {
            process.id().signal(Signal::KILL)?;
        }
        self.look_for_strays()?;
        for stray in &self.strays {
            stray.signal(Signal::KILL)?;
        }
        Ok(())
    }

    /// Searches the data directory for processes of an earlier guard. This runs before each start, as the directory may have been replaced.
    ///
    /// A process that was found once is then tracked by its id, because an exiting process loses its working directory before it is gone.
    pub fn look_for_strays(&mut self) -> io::Result<()> {
        let mine: Vec<i32> = proc::descendants_of(ProcessId::of_self().pid)?.iter().map(|stat| stat.pid).collect();
        let here = proc::postgres_in(&self.data_dir)?;
        let mut strays = proc::alive_of(&self.strays)?;
        strays
            .extend(here.iter().map(proc::Stat::id).filter(|id| !mine.contains(&id.pid) && !self.strays.contains(id)));
        self.strays = strays;
        Ok(())
    }
}

/// A container's `/proc` hides a process that is not dumpable. The guard has changed its user, so its child becomes dumpable only late in
/// `execve`, after `spawn` may have returned.
fn wait_until_visible(child: Pid) -> io::Result<(ProcessId, OwnedFd)> {
    // The pid of an unreaped child cannot be reused, so the start time and the pidfd both belong to the postmaster just spawned.
    let (fd, begun) = (pidfd_open(child, PidfdFlags::empty())?, Tick::now());
    loop {
        let is_late = Tick::now().since(begun) > HIDDEN_TIME_MAX;
        if let Some(id) = ProcessId::of(child.as_raw_nonzero().get()) {
            return Ok((id, fd));
        }
        if is_late {
            return Err(io::Error::other("the postmaster is not in /proc; its user must be able to read the program"));
        }
        // The kernel has an event only for the child's exit.
        let _interrupted = poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&HIDDEN_PAUSE));
    }
}
