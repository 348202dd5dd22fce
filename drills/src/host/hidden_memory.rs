//! Makes one Postgres refuse every login, by hiding its files in `/dev/shm`. systemd's `RemoveIPC` removes them in the same way.
//! Open sessions go on, because they have mapped the files already.

use anyhow::{Context, ensure};
use pgstead_proc::{self as proc, ProcessId};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

const PREFIX: &str = "/dev/shm/PostgreSQL.";

pub struct HiddenMemory {
    postmaster: ProcessId,
    /// The postmaster's `/dev/shm`. It stays reachable after the postmaster's end.
    directory: File,
    names: BTreeSet<PathBuf>,
}

impl HiddenMemory {
    /// Only the files that this postmaster and its children have mapped are hit, and no other Postgres of the machine.
    pub fn of(postmaster: ProcessId) -> anyhow::Result<Self> {
        // A login needs the segments of the statistics, which the postmaster itself never maps.
        let pids = proc::child_pids(postmaster.pid).into_iter().chain([postmaster.pid]);
        let maps: String = pids.filter_map(|pid| fs::read_to_string(format!("/proc/{pid}/maps")).ok()).collect();
        let mapped = maps.lines().filter_map(|line| line.rsplit(' ').next()?.strip_prefix(PREFIX));
        let names: BTreeSet<PathBuf> = mapped.map(|number| format!("PostgreSQL.{number}").into()).collect();
        ensure!(!names.is_empty(), "Postgres has no file in /dev/shm; expected dynamic_shared_memory_type = posix");
        let directory = File::open(format!("/proc/{}/root/dev/shm", postmaster.pid))?;
        let hidden = Self { postmaster, directory, names };
        for name in &hidden.names {
            rustix::fs::renameat(&hidden.directory, name, &hidden.directory, name.with_added_extension("hidden"))
                .with_context(|| format!("cannot rename {} in /dev/shm", name.display()))?;
        }
        Ok(hidden)
    }
}

impl Drop for HiddenMemory {
    fn drop(&mut self) {
        for name in &self.names {
            let hidden = name.with_added_extension("hidden");
            // A Postgres that has ended could not remove its files.
            let _ = match self.postmaster.is_alive() {
                true => rustix::fs::renameat(&self.directory, hidden, &self.directory, name),
                false => rustix::fs::unlinkat(&self.directory, hidden, rustix::fs::AtFlags::empty()),
            };
        }
    }
}
