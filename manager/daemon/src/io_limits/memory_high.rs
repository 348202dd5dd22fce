//! Sets `memory.high` of a member's cgroup. If the kernel cannot reclaim enough, lifts the limit and terminates the largest session.
//! Above `memory.high` the kernel throttles every process of the cgroup, even a process that is trying to exit.

use super::cgroups::{Group, GroupError};
use pgstead_replication::instance::is_client_title;
use pgstead_replication::{cgroup, proc};
use pgstead_types::Bytes;
use rustix::process::Signal;

/// A member's memory limit counts as exhausted once unreclaimable memory fills this share of it. The kernel stalls the member a little
/// below 100%, because some page cache, such as the code of Postgres, is never reclaimed either.
const EXHAUSTED_PERCENT: u64 = 95;
/// The least memory for which a session is terminated. If no session uses this much, the member's memory limit stays lifted, and a finding
/// asks for more memory.
const SESSION_BYTES_MIN: u64 = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pressure {
    Fits,
    /// The member needs more unreclaimable memory than its limit. The limit is lifted until the member fits again.
    Exhausted,
}

/// Sets or lifts `memory.high` according to the current use. It keeps no state, so a restarted daemon also restores a lifted limit.
pub fn ensure(group: &Group, limit: Option<Bytes>) -> Result<Pressure, GroupError> {
    let is_exhausted = match limit {
        Some(limit) => is_exhausted(&group.read("memory.current")?, &group.read("memory.stat")?, limit),
        None => false,
    };
    group.ensure_memory(limit.filter(|_| !is_exhausted))?;
    if !is_exhausted {
        return Ok(Pressure::Fits);
    }
    let processes = cgroup::processes(group.sessions().path()).unwrap_or_default();
    let sessions = processes.into_iter().filter_map(client_session);
    if let Some((bytes, session)) =
        sessions.filter(|(bytes, _)| *bytes >= SESSION_BYTES_MIN).max_by_key(|found| found.0)
    {
        // SIGTERM ends one session. SIGKILL would make Postgres end all of them.
        let sent = session.signal(Signal::TERM);
        tracing::warn!(group = %group.path().display(), pid = session.pid, bytes, ?sent, "out of memory: terminating the largest session");
    }
    Ok(Pressure::Exhausted)
}

/// Returns whether unreclaimable memory fills the limit. In `memory.stat`, `file` includes `shmem`, which holds the shared buffers and can
/// be reclaimed only with swap (the kernel's "Control Group v2").
fn is_exhausted(current: &str, stat: &str, Bytes(limit): Bytes) -> bool {
    let field = |name: &str| {
        let value = stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|value| value.parse::<u64>().ok()).unwrap_or(0)
    };
    let current: u64 = current.trim().parse().unwrap_or(0);
    let reclaimable = field("file").saturating_sub(field("shmem")) + field("slab_reclaimable");
    current > limit && current.saturating_sub(reclaimable) >= limit / 100 * EXHAUSTED_PERCENT
}

/// The private memory of a client's backend or of its parallel worker. `None` for any other process.
fn client_session(pid: i32) -> Option<(u64, proc::ProcessId)> {
    let process = proc::ProcessId::of(pid)?;
    proc::command_line(pid).first().filter(|title| is_client_title(title))?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?;
    Some((kibibytes.parse::<u64>().ok()? << 10, process))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{Incarnation, MemberId};
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::{CommandExt, ExitStatusExt};
    use std::process::{Child, Stdio};

    const MIB: u64 = 1 << 20;

    /// Starts a process with a Postgres process title and the given private memory. It exits when its input closes.
    #[expect(clippy::disallowed_methods, reason = "the test needs processes with titles")]
    fn process(doing: &str, mebibytes: u64) -> Child {
        let incarnation = Incarnation { member: MemberId::from_u128(7), number: 1 };
        let script = format!("$| = 1; vec($held, {} - 1, 8) = 1; print qq(ready\\n); <STDIN>", mebibytes * MIB);
        let mut command = std::process::Command::new("perl");
        command.arg0(format!("postgres: {incarnation}: {doing}")).args(["-e", &script]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        child
    }

    #[test]
    fn the_limit_is_lifted_until_the_largest_session_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let group = Group::at(directory.path());
        let put = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        let check = |current_mib: u64, cache_mib: u64| {
            // Empty the fake file first. Unlike the kernel's file, it would keep the tail of a longer earlier value.
            put("memory.high", "");
            put("memory.current", &format!("{}\n", current_mib * MIB));
            put("memory.stat", &format!("file_mapped 1\nfile {}\nshmem {}\n", (128 + cache_mib) * MIB, 128 * MIB));
            (ensure(&group, Some(Bytes(256 * MIB))).unwrap(), group.read("memory.high").unwrap())
        };
        let mut processes = [
            process("app app 127.0.0.1(50000) SELECT", 40),
            process("app app 127.0.0.1(50001) SELECT", 20),
            process("walsender pgstead_replication 127.0.0.1(50002) streaming 0/3000000", 60),
            process("checkpointer", 60),
        ];
        std::fs::create_dir(group.sessions().path()).unwrap();
        put(
            "sessions/cgroup.procs",
            &processes.iter().map(|process| format!("{}\n", process.id())).collect::<String>(),
        );
        let limited = (Pressure::Fits, (256 * MIB).to_string());
        assert_eq!(check(300, 100), limited, "the kernel can reclaim the page cache");
        assert_eq!(check(270, 2), (Pressure::Exhausted, "max".to_string()));
        assert_eq!(check(230, 2), limited);
        let signals: Vec<_> = processes.iter_mut().map(|process| process.wait().unwrap().signal()).collect();
        assert_eq!(signals, [Some(Signal::TERM.as_raw()), None, None, None]);
    }
}
