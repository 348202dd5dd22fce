//! Limits the private memory of each Postgres process with `RLIMIT_DATA`, so that an oversized query fails with "out of memory".
//! The limit does not count shared memory. It changes while Postgres runs, and needs no SQL.

use crate::instance::connection::process_titles;
use crate::instance::handle::processes::takes_connections;
use crate::instance::{Instance, InstanceError};
use crate::proc;
use crate::slowness::is_in_guest;
use pgstead_types::Bytes;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::collections::BTreeMap;
use std::path::Path;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// The memory that a Postgres process needs beside its working memory, for catalog caches, libraries and buffers.
const OVERHEAD: u64 = 48 * MIB;
/// The settings for the memory that vacuum and logical decoding take, whatever else runs. A per-process memory limit below their values
/// would make every attempt fail.
const BACKGROUND_MEMORY: [&str; 3] = ["maintenance_work_mem", "autovacuum_work_mem", "logical_decoding_work_mem"];
/// Processes without a memory limit: a failed allocation in one of them stops recovery or the whole server. The postmaster starts them
/// before it accepts connections and never again, because `restart_after_crash` is off.
const CRITICAL: [&str; 4] = ["startup", "checkpointer", "background writer", "logger"];

impl Instance {
    /// Applies the limit that follows from the member's `memory`, or removes it. Returns false if Postgres is still starting.
    pub async fn ensure_session_memory(&self, memory: Option<Bytes>) -> Result<bool, InstanceError> {
        let Some(postmaster) = self.guard_status().await?.and_then(|status| status.postmaster) else { return Ok(true) };
        let Some(guard) = self.guard_if_any().await else { return Ok(true) };
        // The guard has inherited the memory limit that the administrator set for the service. A Postgres session never gets a higher
        // limit.
        let (Some(inherited), Some(present)) = (data_limit(guard.process().pid), data_limit(postmaster.pid)) else {
            return Ok(false);
        };
        // A guest has less than its member, because the monitor and the guest's own files take a part.
        let memory = memory.map(|memory| if is_in_guest() { memory.min(calc_guest_memory()) } else { memory });
        let wanted = memory.map_or(inherited, |memory| calc_limit(memory, &self.config().settings).min(inherited));
        if present == wanted {
            return Ok(true);
        }
        if !takes_connections(&self.config()).await {
            return Ok(false);
        }
        // Limit the postmaster after its children, because pgstead takes the postmaster's memory limit as proof that all processes have it.
        // Then limit the children again, for sessions that began meanwhile.
        self.limit_children(postmaster.pid, wanted).await?;
        self.set_data_limit(postmaster.pid, wanted).await?;
        self.limit_children(postmaster.pid, wanted).await?;
        Ok(true)
    }

    async fn limit_children(&self, postmaster: i32, limit: u64) -> Result<(), InstanceError> {
        for child in proc::children_of(postmaster).map_err(InstanceError::file("list", Path::new("/proc")))? {
            let title = process_titles::title_of(child.pid);
            if !is_critical(&title) && data_limit(child.pid).is_some_and(|present| present != limit) {
                match self.set_data_limit(child.pid, limit).await {
                    Err(_) if !child.id().is_alive() => {}
                    set => set?,
                }
            }
        }
        Ok(())
    }

    /// Sets the soft limit, as Postgres' user. Root would need `CAP_SYS_RESOURCE`, which containers lack, and would act on a pid that
    /// Postgres' user has reported.
    async fn set_data_limit(&self, pid: i32, limit: u64) -> Result<(), InstanceError> {
        // A microVM has no tools beside its image, and its init has every capability.
        if let Some(pid) = Pid::from_raw(pid).filter(|_| is_in_guest()) {
            let limits = Rlimit { current: Some(limit).filter(|limit| *limit != u64::MAX), maximum: None };
            let set = prlimit(Some(pid), Resource::Data, limits);
            return set
                .map(drop)
                .map_err(|error| InstanceError::file("limit a process in", Path::new("/proc"))(error.into()));
        }
        let limit = if limit == u64::MAX { "unlimited".to_string() } else { limit.to_string() };
        let args = [format!("--pid={pid}"), format!("--data={limit}:")];
        self.config().programs().host_tool("prlimit", args).output().await?;
        Ok(())
    }
}

/// The guest's memory without its root file system, as it was at the first call. The limit must not follow every line of the log.
fn calc_guest_memory() -> Bytes {
    static MEMORY: std::sync::OnceLock<Bytes> = std::sync::OnceLock::new();
    *MEMORY.get_or_init(|| {
        let of_files = pgstead_nofollow::statvfs("/").map_or(0, |root| (root.f_blocks - root.f_bfree) * root.f_frsize);
        let system = rustix::system::sysinfo();
        Bytes((system.totalram * u64::from(system.mem_unit)).saturating_sub(of_files))
    })
}

fn is_critical(title: &str) -> bool {
    !process_titles::is_client(title)
        && process_titles::activity(title)
            .is_some_and(|activity| CRITICAL.iter().any(|name| activity.trim_start().starts_with(name)))
}

/// The soft limit of a process in bytes, `u64::MAX` if it has none. `None` if the process is gone.
fn data_limit(pid: i32) -> Option<u64> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    let soft = limits.lines().find_map(|line| line.strip_prefix("Max data size"))?.split_whitespace().next()?;
    Some(soft.parse().unwrap_or(u64::MAX))
}

/// The limit for one process: three quarters of the memory beside the shared buffers. The last quarter is for the other sessions.
fn calc_limit(Bytes(memory): Bytes, settings: &BTreeMap<String, String>) -> u64 {
    let setting = |name: &str, unit: u64| {
        settings.iter().find(|(set, _)| set.eq_ignore_ascii_case(name)).and_then(|(_, value)| bytes_of(value, unit))
    };
    let buffers = setting("shared_buffers", 8 * KIB).unwrap_or(128 * MIB);
    let background = BACKGROUND_MEMORY.iter().filter_map(|name| setting(name, KIB)).fold(64 * MIB, u64::max);
    (memory.saturating_sub(buffers) / 4 * 3).max(background.saturating_add(OVERHEAD))
}

/// Parses a memory setting into bytes (Postgres manual, "Parameter Names and Values"). `unit` applies to a bare number.
pub(crate) fn bytes_of(value: &str, unit: u64) -> Option<u64> {
    let units = [("kB", KIB), ("MB", MIB), ("GB", 1 << 30), ("TB", 1 << 40), ("B", 1), ("", unit)];
    let (number, unit) = units.into_iter().find_map(|(name, unit)| Some((value.trim().strip_suffix(name)?, unit)))?;
    // A negative value, which tells Postgres to use another setting instead, is parsed as 0 bytes.
    Some((number.trim().parse::<f64>().ok()? * unit as f64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_mib(memory_mib: u64, settings: &[(&str, &str)]) -> u64 {
        let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        calc_limit(Bytes(memory_mib * MIB), &settings) / MIB
    }

    #[test]
    fn one_process_gets_most_of_the_memory_beside_the_buffers() {
        assert_eq!(limit_mib(8192, &[("shared_buffers", "2GB"), ("maintenance_work_mem", "512MB")]), 4608);
        assert_eq!(limit_mib(8192, &[("shared_buffers", "524288"), ("autovacuum_work_mem", "-1")]), 3072);
    }

    #[test]
    fn vacuum_always_fits() {
        assert_eq!(limit_mib(256, &[]), 112);
        assert_eq!(limit_mib(512, &[("maintenance_work_mem", "1.5 GB")]), 1584);
        assert_eq!(limit_mib(512, &[("autovacuum_work_mem", "1048576")]), 1072);
    }
}
