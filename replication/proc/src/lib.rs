//! Reads processes from `/proc`. A process is identified by its pid together with its start time, because the kernel reuses pids.

mod kvm;
mod shared_memory;

pub use kvm::check_kvm;
pub use shared_memory::hold_shared_memory;

use rustix::process::{Pid, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// Identifies one process. The kernel reuses pids, but not a pair of pid and start time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: i32,
    /// Field 22 of `/proc/<pid>/stat`: the clock ticks from boot to the start of the process.
    pub start_time: u64,
}

impl ProcessId {
    /// The process that has this pid now; `None` when there is none.
    pub fn of(pid: i32) -> Option<Self> {
        Stat::read(pid).map(|stat| Self { pid, start_time: stat.start_time })
    }
    pub fn of_self() -> Self {
        let pid = rustix::process::getpid().as_raw_nonzero().get();
        Self { pid, start_time: Stat::read(pid).map_or(0, |stat| stat.start_time) }
    }
    /// True if the process still exists and is not a zombie.
    pub fn is_alive(self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.start_time == self.start_time && stat.state != 'Z')
    }
    /// Opens a pidfd, which becomes readable when the process exits. Returns `None` if the process is gone.
    pub fn open(self) -> io::Result<Option<OwnedFd>> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(None) };
        match pidfd_open(pid, rustix::process::PidfdFlags::empty()) {
            // Another process may have got the pid before `pidfd_open`, so check the start time after opening.
            Ok(fd) if Self::of(self.pid) == Some(self) => Ok(Some(fd)),
            Ok(_) | Err(rustix::io::Errno::SRCH) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
    /// Sends a signal, never to another process that has reused the pid. Returns false if the process is gone.
    pub fn signal(self, signal: Signal) -> io::Result<bool> {
        let Some(fd) = self.open()? else { return Ok(false) };
        match pidfd_send_signal(&fd, signal) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// The fields of `/proc/<pid>/stat` that pgstead uses.
#[derive(Clone, Copy, Debug)]
pub struct Stat {
    pub pid: i32,
    pub parent: i32,
    pub state: char,
    pub start_time: u64,
}

impl Stat {
    pub fn read(pid: i32) -> Option<Self> {
        Self::of(pid, &fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }
    fn of(pid: i32, text: &str) -> Option<Self> {
        // The command name is in parentheses, and may itself contain spaces and parentheses.
        let (_, rest) = text.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        Some(Self {
            pid,
            state: fields.first()?.chars().next()?,
            parent: fields.get(1)?.parse().ok()?,
            start_time: fields.get(19)?.parse().ok()?,
        })
    }
    pub fn id(&self) -> ProcessId {
        ProcessId { pid: self.pid, start_time: self.start_time }
    }
}

/// Lists every process of the host. Failing to read one, for lack of file descriptors or memory, is an error: the process may still run.
pub fn all() -> io::Result<Vec<Stat>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc")? {
        pids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    stats_of(pids)
}

fn stats_of(pids: impl IntoIterator<Item = i32>) -> io::Result<Vec<Stat>> {
    let mut found = Vec::new();
    for pid in pids {
        match fs::read_to_string(format!("/proc/{pid}/stat")) {
            Ok(text) => found.extend(Stat::of(pid, &text)),
            // Skip a process that has exited since `/proc` was listed, or that belongs to another user and is hidden.
            Err(error) if is_gone(&error) || error.kind() == io::ErrorKind::PermissionDenied => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error())
}

/// Returns the subset of `processes` that still exist and are not zombies.
pub fn alive_of(processes: &[ProcessId]) -> io::Result<Vec<ProcessId>> {
    if processes.is_empty() {
        return Ok(Vec::new());
    }
    let alive = all()?.into_iter().filter(|stat| stat.state != 'Z').map(|stat| stat.id());
    Ok(alive.filter(|id| processes.contains(id)).collect())
}

pub fn children_of(parent: i32) -> io::Result<Vec<Stat>> {
    Ok(all()?.into_iter().filter(|stat| stat.parent == parent).collect())
}

/// Like [`children_of`], for a parent with one thread, such as a postmaster. It usually reads only the children. The kernel's list skips
/// a child only if one that it has already given is reaped meanwhile, so a list is complete if a second one repeats all of it.
pub fn children_of_single_thread(parent: i32) -> io::Result<Vec<Stat>> {
    let (first, second) = (child_pids(parent), BTreeSet::from_iter(child_pids(parent)));
    if first.is_empty() || !first.iter().all(|pid| second.contains(pid)) {
        return children_of(parent);
    }
    Ok(stats_of(second)?.into_iter().filter(|stat| stat.parent == parent).collect())
}

/// The children of a process's main thread. The list may miss one while another exits, so it proves nothing. Only a kernel without
/// `CONFIG_PROC_CHILDREN` makes this read all of `/proc`.
pub fn child_pids(pid: i32) -> Vec<i32> {
    match fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")) {
        Ok(text) => text.split_ascii_whitespace().filter_map(|child| child.parse().ok()).collect(),
        Err(_) => children_of(pid).into_iter().flatten().map(|child| child.pid).collect(),
    }
}

/// Lists all descendants of `ancestor` in one pass over `/proc`. A pass can miss a process that is being forked, so an empty result does
/// not prove that none exists.
pub fn descendants_of(ancestor: i32) -> io::Result<Vec<Stat>> {
    let mut by_parent: BTreeMap<i32, Vec<Stat>> = BTreeMap::new();
    for stat in all()? {
        by_parent.entry(stat.parent).or_default().push(stat);
    }
    let mut found: Vec<Stat> = Vec::new();
    let mut seen = BTreeSet::from([ancestor]);
    let mut next = vec![ancestor];
    while let Some(parent) = next.pop() {
        for stat in by_parent.remove(&parent).unwrap_or_default() {
            if seen.insert(stat.pid) {
                next.push(stat.pid);
                found.push(stat);
            }
        }
    }
    Ok(found)
}

/// The real uid of a process. `None` if it is gone.
pub fn user_of(pid: i32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().next()?.parse().ok())
}

/// The arguments of a process. For a Postgres process, the first one holds the whole process title.
pub fn command_line(pid: i32) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    bytes.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).trim().to_string()).collect()
}

/// Lists the Postgres processes whose working directory is `data_dir`: a postmaster and its children. This also finds processes that an
/// earlier guard has left behind. Directories are compared by device and inode, because a container's paths may differ from the host's.
pub fn postgres_in(data_dir: &Path) -> io::Result<Vec<Stat>> {
    let identify = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let Some(data_dir) = identify(data_dir) else { return Ok(Vec::new()) };
    // The name is checked first, because a look at another program's directory could hang on a dead network mount.
    let works_there = |stat: &Stat| {
        stat.state != 'Z'
            && fs::read_to_string(format!("/proc/{}/comm", stat.pid)).is_ok_and(|comm| comm.starts_with("postgres"))
            && identify(Path::new(&format!("/proc/{}/cwd", stat.pid))) == Some(data_dir)
    };
    Ok(all()?.into_iter().filter(works_there).collect())
}

/// Lists the Postgres programs that have `data_dir` among their arguments, such as a `pg_basebackup` that a killed daemon left running.
pub fn programs_on(data_dir: &Path) -> io::Result<Vec<Stat>> {
    const PROGRAMS: &[&str] =
        &["initdb", "pg_basebackup", "pg_checksums", "pg_ctl", "pg_resetwal", "pg_rewind", "pg_upgrade", "postgres"];
    let data_dir = data_dir.to_string_lossy();
    let works_on = |stat: &Stat| {
        let comm = fs::read_to_string(format!("/proc/{}/comm", stat.pid)).unwrap_or_default();
        stat.state != 'Z'
            && PROGRAMS.contains(&comm.trim())
            && command_line(stat.pid).iter().any(|word| *word == data_dir)
    };
    Ok(all()?.into_iter().filter(works_on).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_itself_alive_and_not_under_another_start_time() {
        let me = ProcessId::of_self();
        assert!(me.is_alive() && me.open().unwrap().is_some());
        let other = ProcessId { start_time: me.start_time + 1, ..me };
        assert!(!other.is_alive());
        assert!(other.open().unwrap().is_none(), "a pid that changed hands is not the process");
    }

    #[test]
    fn its_parent_has_it_among_the_descendants() {
        let me = ProcessId::of_self();
        let parent = Stat::read(me.pid).unwrap().parent;
        assert!(descendants_of(parent).unwrap().iter().any(|stat| stat.pid == me.pid));
        assert!(children_of(parent).unwrap().iter().any(|stat| stat.pid == me.pid));
    }
}
