//! Counts the sessions of a postmaster in `/proc`, and measures its processes there if a cgroup cannot.

use super::counters::{CLOCK_TICK_US, Counters, read, value, word};
use pgstead_replication::instance::is_client_title;
use pgstead_replication::proc::{self, ProcessId};
use pgstead_types::Bytes;
use std::collections::BTreeMap;

/// The guard's oldest child.
pub fn find_postmaster(guard: ProcessId) -> Option<ProcessId> {
    let children = guard.is_alive().then(|| proc::child_pids(guard.pid))?;
    children.into_iter().filter_map(ProcessId::of).min_by_key(|child| child.start_time)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Session,
    ParallelWorker,
    /// Postgres' own processes, and pgstead's sessions.
    Background,
}

/// `None` while the process still has the postmaster's title.
fn kind_of(title: &str) -> Option<Kind> {
    let (_, activity) = title.strip_prefix("postgres: ")?.split_once(": ")?;
    if activity.starts_with("parallel worker ") {
        return Some(Kind::ParallelWorker);
    }
    // The daemon's probe logs in as the superuser, on the Unix socket.
    let is_own =
        activity.starts_with("pgstead_") || (activity.starts_with("postgres ") && activity.contains(" [local]"));
    Some(if is_client_title(title) && !is_own { Kind::Session } else { Kind::Background })
}

/// The CPU time of a process and of its reaped children: `utime`, `stime`, `cutime` and `cstime` of proc_pid_stat(5).
fn read_cpu_us(pid: i32) -> Option<u64> {
    let stat = read(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ")?;
    (11..15).map(|place| Some(word(fields, place)? * CLOCK_TICK_US)).sum()
}

/// The last reading of one process. Its CPU time and its bytes include those of the children that it has reaped.
#[derive(Default)]
struct Process {
    kind: Option<Kind>,
    /// The part of its CPU time that is in the tree's `background_us`.
    background_us: u64,
    /// The nanoseconds on a CPU, and those spent waiting for one.
    scheduled: Option<(u64, u64)>,
    cpu_us: Option<u64>,
    read_bytes: Option<u64>,
    written_bytes: Option<u64>,
    private_kib: Option<u64>,
    shared_kib: Option<u64>,
}

impl Process {
    /// Returns the nanoseconds that the process has waited for a CPU since the last call.
    fn refresh(&mut self, pid: i32) -> u64 {
        let file = |name| read(format!("/proc/{pid}/{name}")).unwrap_or_default();
        let schedstat = file("schedstat");
        let scheduled = word(&schedstat, 0).zip(word(&schedstat, 1)).filter(|times| *times != (0, 0));
        let before = std::mem::replace(&mut self.scheduled, scheduled);
        // Most processes have not run at all, so one small file is enough.
        if scheduled.is_some() && scheduled == before {
            return 0;
        }
        let (io, status) = (file("io"), file("status"));
        self.cpu_us = read_cpu_us(pid);
        (self.read_bytes, self.written_bytes) = (value(&io, "read_bytes:"), value(&io, "write_bytes:"));
        (self.private_kib, self.shared_kib) = (value(&status, "RssAnon:"), value(&status, "RssShmem:"));
        scheduled.unwrap_or_default().1.saturating_sub(before.unwrap_or_default().1)
    }
}

/// A postmaster and its children.
pub struct ProcessTree {
    pub postmaster: ProcessId,
    own: Process,
    children: BTreeMap<i32, Process>,
    waited_ns: u64,
    background_us: u64,
    last: Counters,
}

impl ProcessTree {
    pub fn new(postmaster: ProcessId) -> Self {
        Self {
            postmaster,
            own: Process::default(),
            children: BTreeMap::new(),
            waited_ns: 0,
            background_us: 0,
            last: Counters::default(),
        }
    }

    /// Lists the children again, and returns the number of sessions among them.
    pub fn list(&mut self) -> u32 {
        let (mut known, mut sessions) = (std::mem::take(&mut self.children), 0);
        for pid in proc::child_pids(self.postmaster.pid) {
            let mut child = known.remove(&pid).unwrap_or_default();
            child.kind = child.kind.or_else(|| kind_of(&read(format!("/proc/{pid}/cmdline"))?));
            sessions += u32::from(child.kind == Some(Kind::Session));
            self.children.insert(pid, child);
        }
        sessions
    }

    /// The total CPU time of the background processes. The clients' time is the rest, which includes sessions too short to be listed.
    pub fn observe_background_us(&mut self) -> u64 {
        for (pid, child) in self.children.iter_mut().filter(|(_, child)| child.kind == Some(Kind::Background)) {
            let growth = read_cpu_us(*pid).unwrap_or(0).saturating_sub(child.background_us);
            child.background_us += growth;
            self.background_us += growth;
        }
        self.background_us
    }

    /// Returns the counters of the listed processes, and an estimate of their memory.
    pub fn observe(&mut self) -> (Counters, Option<Bytes>) {
        // The postmaster comes first. A child that it reaps meanwhile is then missing once, and never counts twice.
        self.waited_ns += self.own.refresh(self.postmaster.pid);
        self.waited_ns += self.children.iter_mut().map(|(pid, child)| child.refresh(*pid)).sum::<u64>();
        let sum = |of: fn(&Process) -> Option<u64>, least: Option<u64>| {
            Some(of(&self.own)? + self.children.values().filter_map(of).sum::<u64>()).max(least)
        };
        let counters = Counters {
            cpu_us: sum(|process| process.cpu_us, self.last.cpu_us),
            read_bytes: sum(|process| process.read_bytes, self.last.read_bytes),
            written_bytes: sum(|process| process.written_bytes, self.last.written_bytes),
            cpu_wait_us: self.own.scheduled.map(|_| self.waited_ns / 1000),
            ..Counters::default()
        };
        // All processes map the same shared buffers.
        let shared = self.children.values().chain([&self.own]).filter_map(|process| process.shared_kib).max();
        let private = sum(|process| process.private_kib, None);
        self.last = counters;
        (counters, private.zip(shared).map(|(private, shared)| Bytes((private + shared) * 1024)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{Incarnation, MemberId};

    #[test]
    fn only_the_backends_of_clients_are_sessions() {
        let incarnation = Incarnation { member: MemberId::from_u128(7), number: 1 };
        let of = |activity| kind_of(&format!("postgres: {incarnation}: {activity}"));
        assert_eq!([of("app app 10.0.0.7(41022) idle"), of("app app [local] SELECT")], [Some(Kind::Session); 2]);
        assert_eq!(of("parallel worker for PID 7"), Some(Kind::ParallelWorker));
        for other in [
            "checkpointer ",
            "startup recovering 01",
            "pgstead_gateway postgres [local] idle",
            "postgres postgres [local] idle",
        ] {
            assert_eq!(of(other), Some(Kind::Background), "{other}");
        }
        assert_eq!(kind_of("/usr/lib/postgresql/15/bin/postgres"), None);
    }

    #[test]
    fn a_process_that_is_gone_has_no_figures() {
        let mut gone = ProcessTree::new(ProcessId { pid: i32::MAX, start_time: 0 });
        assert_eq!(gone.observe(), (Counters::default(), None));
        let (counters, memory) = ProcessTree::new(ProcessId::of_self()).observe();
        assert!(counters.cpu_us.is_some() && memory > Some(Bytes(0)));
    }
}
