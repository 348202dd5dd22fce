//! Moves processes into a cgroup (version 2). The daemon creates the cgroup and sets its limits.

use crate::proc::{self, ProcessId};
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

/// The most passes for moving a process tree into a cgroup. A pass can miss processes that are being forked. The next pass finds them, and
/// each pass finds far fewer than the one before.
const PASSES_MAX: usize = 10;

/// Moves a process into the cgroup. Its future children inherit the cgroup. Returns false if the process is gone.
pub fn enter(group: &Path, pid: i32) -> io::Result<bool> {
    let entered = OpenOptions::new().write(true).open(group.join("cgroup.procs"));
    match entered.and_then(|mut file| file.write_all(pid.to_string().as_bytes())) {
        Ok(()) => Ok(true),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Moves a guard's descendants into `group`, and the guard into `own_group`. The guard moves last, so a guard that is alone in its cgroup
/// shows that the move is complete.
pub fn separate(guard: ProcessId, own_group: &Path, group: &Path) -> io::Result<()> {
    for _ in 0..PASSES_MAX {
        if processes(own_group)?.into_iter().eq([guard.pid]) || !guard.is_alive() {
            return Ok(());
        }
        let inside = processes(group)?;
        let there = proc::descendants_of(guard.pid)?;
        let mut outside = there.iter().filter(|stat| stat.state != 'Z' && !inside.contains(&stat.pid)).peekable();
        if outside.peek().is_none() {
            return enter(own_group, guard.pid).map(drop);
        }
        for stat in outside {
            enter(group, stat.pid)?;
        }
    }
    Err(io::Error::other(format!("some of its processes are still outside the cgroup after {PASSES_MAX} passes")))
}

/// The pids in the cgroup. The kernel does not list zombies.
pub fn processes(group: &Path) -> io::Result<BTreeSet<i32>> {
    let text = std::fs::read_to_string(group.join("cgroup.procs"))?;
    Ok(text.lines().filter_map(|line| line.trim().parse().ok()).collect())
}
