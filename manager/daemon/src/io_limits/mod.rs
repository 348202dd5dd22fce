//! Enforces the I/O and memory limits of a cluster's spec, with one cgroup per member. The limits are checked repeatedly, so they are
//! restored after a reboot, a restart or a manual change.
//!
//! `cgroups` finds and creates the cgroups, `io_max` reads and writes their I/O limits, and `device` finds the disk.
//! `memory` is the task for the memory limit, and `memory_high` sets that limit in the cgroup.

mod cgroups;
mod device;
mod io_max;
mod memory;
mod memory_high;

pub use cgroups::{Group, Groups};
pub use memory::{MemoryKeeper, MemoryStatus};

use crate::error_chain::chain;
use cgroups::GroupError;
use io_max::IoMax;
use pgstead_replication::cgroup;
use pgstead_replication::proc::ProcessId;
use pgstead_types::io_limits::IoLimits;
use pgstead_types::{Finding, MemberId, Tick};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// How often unchanged I/O limits are checked, in case another program has changed the cgroup.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The longest that applying the limits may delay a start of Postgres. It only touches a few small kernel files.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a member's I/O limits could not be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error(transparent)]
    NoGroup(#[from] Arc<GroupError>),
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Device(#[from] device::DeviceError),
    #[error("cannot put Postgres into its cgroup {}", group.display())]
    Enter {
        group: PathBuf,
        #[source]
        error: io::Error,
    },
}

/// The I/O limits that one member should have now, with the directories and the process that they apply to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub limits: IoLimits,
    /// The directories of the member's volume and of its separate WAL volume. The list is empty until the volume exists.
    pub folders: Vec<PathBuf>,
    pub guard: Option<ProcessId>,
}

/// Applies one member's I/O limits, and remembers the last attempt and its error.
pub struct Limiter {
    member: MemberId,
    groups: Groups,
    last: Option<(Wanted, Tick)>,
    /// An attempt to apply the I/O limits that is blocked in the kernel. The member's task does not wait for it, and starts no second one.
    running: Option<JoinHandle<Result<(), ApplyError>>>,
    failed: Option<String>,
}

impl Limiter {
    pub fn new(member: MemberId, groups: Groups) -> Self {
        Self { member, groups, last: None, running: None, failed: None }
    }

    /// Applies the limits if they have changed or a check is due. A failure becomes a finding and does not block the member.
    pub async fn look(&mut self, wanted: Wanted) {
        let now = Tick::now();
        let fresh = |(last, at): &(Wanted, Tick)| *last == wanted && now.since(*at) < CHECK_INTERVAL;
        if self.running.is_none() && self.last.as_ref().is_some_and(fresh) {
            return;
        }
        let mut running = match self.running.take() {
            Some(running) => running,
            None => {
                let (groups, member, wanted) = (self.groups.clone(), self.member, wanted.clone());
                tokio::task::spawn_blocking(move || apply(&groups, member, &wanted))
            }
        };
        // If applying the I/O limits has already timed out and is still blocked in the kernel, only poll it, so that it does not delay the
        // member's task again.
        let patience = if self.failed.as_deref() == Some(STUCK) { Duration::ZERO } else { APPLY_TIMEOUT };
        let failed = match tokio::time::timeout(patience, &mut running).await {
            Err(_) => {
                self.running = Some(running);
                Some(STUCK.to_string())
            }
            Ok(Ok(Ok(()))) => None,
            Ok(Ok(Err(error))) => Some(chain(&error)),
            Ok(Err(stopped)) => Some(stopped.to_string()),
        };
        if let Some(why) = failed.as_ref().filter(|why| self.failed.as_ref() != Some(*why)) {
            let limits = wanted.limits;
            tracing::warn!(member = %self.member, %limits, %why, "I/O limits are not in force");
        }
        self.failed = failed;
        self.last = Some((wanted, now));
    }

    pub fn finding(&self, limits: IoLimits, name: &str) -> Option<Finding> {
        let why = self.failed.as_ref().filter(|_| !limits.is_none())?;
        Some(Finding::warning(
            "io_limits_not_applied",
            format!("the limits of {name} ({limits}) are not applied, and its Postgres runs on as before: {why}"),
        ))
    }
}

const STUCK: &str = "the kernel does not answer requests about its cgroup or its volume";

fn apply(groups: &Groups, member: MemberId, wanted: &Wanted) -> Result<(), ApplyError> {
    let group = match groups.of(member) {
        // Having no cgroups is not an error if the spec asks for no limits.
        Err(_) if wanted.limits.is_none() => return Ok(()),
        found => found?,
    };
    group.ensure_made()?;
    let limited = |dir: &PathBuf| Ok::<_, ApplyError>((device::disk_below(dir)?, wanted.limits));
    match &wanted.folders[..] {
        _ if wanted.limits.is_none() => group.ensure_limits(&IoMax::new())?,
        // The member's volume is not available, so its disks are unknown. Keep the cgroup's current I/O limits until it is back.
        [] => {}
        folders => group.ensure_limits(&folders.iter().map(limited).collect::<Result<IoMax, _>>()?)?,
    }
    // Move the processes only after the limits are set, so that they never write in the cgroup without limits.
    if let Some(guard) = wanted.guard {
        let entered = cgroup::move_guard_into(group.path(), guard);
        entered.map_err(|error| ApplyError::Enter { group: group.path().to_path_buf(), error })?;
    }
    Ok(())
}
