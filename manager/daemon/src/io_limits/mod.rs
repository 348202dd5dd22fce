//! Enforces the limits of a cluster's spec and its share of the host, with cgroups. The limits are checked repeatedly, so they are
//! restored after a reboot, a restart or a manual change.
//!
//! `cgroups` finds and creates the cgroups, `io_max` reads and writes their I/O limits, and `device` finds the disk.
//! `memory` is the task for the memory limit, and `memory_high` sets that limit in the cgroup.
//! `divider` is the task that divides the host, `traffic` measures the gateway for it, and `share` applies one member's result.

mod cgroups;
mod device;
mod divider;
mod io_max;
mod memory;
mod memory_high;
mod share;
mod traffic;

pub use cgroups::{Group, Groups};
pub use divider::Divider;
pub use memory::{MemoryKeeper, MemoryStatus};
pub use share::Share;

use crate::error_chain::chain;
use crate::tasks;
use cgroups::GroupError;
use io_max::IoMax;
use pgstead_replication::cgroup;
use pgstead_replication::proc::ProcessId;
use pgstead_types::io_limits::IoLimits;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Finding, FindingCode, MemberId, Tick};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinHandle;

/// How often unchanged limits are checked, in case another program has changed the cgroup.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same after a failure, or while the sessions have a cap. A new WAL sender or receiver is under that cap until the next check.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_secs(2);
/// The longest that applying the limits may delay a start of Postgres. It only touches a few small kernel files.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a member's I/O limits could not be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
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

/// The limits that one member should have now, with the directories and the process that they apply to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub limits: IoLimits,
    pub share: Share,
    /// The directories of the member's volume and of its separate WAL volume. The list is empty until the volume exists.
    pub folders: Vec<PathBuf>,
    pub guard: Option<ProcessId>,
}

/// Why the spec's I/O limits are not in force, and why the member's share is not.
#[derive(Clone, PartialEq, Eq, Default)]
struct Failures {
    io: Option<String>,
    share: Option<String>,
}

impl Failures {
    fn both(why: String) -> Self {
        Self { io: Some(why.clone()), share: Some(why) }
    }
}

/// Applies one member's limits, and remembers the last attempt and its error.
pub struct Limiter {
    member: MemberId,
    groups: Groups,
    last: Option<(Wanted, Tick)>,
    /// An attempt to apply the I/O limits that is blocked in the kernel. The member's task does not wait for it, and starts no second one.
    running: Option<JoinHandle<Failures>>,
    failed: Failures,
}

impl Limiter {
    pub fn new(member: MemberId, groups: Groups) -> Self {
        Self { member, groups, last: None, running: None, failed: Failures::default() }
    }

    /// Applies the limits if they have changed or a check is due. A failure becomes a finding and does not block the member.
    pub async fn look(&mut self, wanted: Wanted) {
        let now = Tick::now();
        let is_urgent = wanted.share.has_caps() || self.failed != Failures::default();
        let interval = if is_urgent { CHECK_INTERVAL_SHORT } else { CHECK_INTERVAL };
        let fresh = |(last, at): &(Wanted, Tick)| *last == wanted && now.since(*at) < interval;
        if self.running.is_none() && self.last.as_ref().is_some_and(fresh) {
            return;
        }
        // An attempt that is still running has older limits, so another must follow it.
        let is_late = self.running.is_some();
        let failed = match self.groups.of(self.member) {
            Ok(group) => self.attempt(group, wanted.clone()).await,
            // Having no cgroups is not an error if the spec asks for no limits.
            Err(_) if wanted.limits.is_none() && wanted.share.cpu_limit.is_none() => Failures::default(),
            Err(error) => Failures::both(chain(&error)),
        };
        if let Some(why) = failed.io.as_ref().or(failed.share.as_ref()).filter(|_| failed != self.failed) {
            tracing::warn!(member = %self.member, %why, "the member's limits are not in force");
        }
        self.failed = failed;
        self.last = (!is_late).then_some((wanted, now));
    }

    async fn attempt(&mut self, group: Group, wanted: Wanted) -> Failures {
        // An attempt that has timed out before is only polled, so that it does not delay the member's task again.
        let (mut running, patience) = match self.running.take() {
            Some(running) => (running, Duration::ZERO),
            None => (tasks::spawn_blocking(move || apply(&group, &wanted)), APPLY_TIMEOUT),
        };
        match tokio::time::timeout(patience, &mut running).await {
            Ok(ended) => ended.unwrap_or_else(|stopped| Failures::both(stopped.to_string())),
            Err(_) => {
                self.running = Some(running);
                Failures::both("the kernel does not answer requests about its cgroup or its volume".to_string())
            }
        }
    }

    /// Makes the next look check everything. A guard enters the member's cgroup to start Postgres, and must leave it again.
    pub fn on_postgres_start(&mut self) {
        self.last = None;
    }

    pub fn findings(&self, spec: &ClusterSpec, name: &str) -> Vec<Finding> {
        let limits = spec.io_limits;
        let of_io = self.failed.io.as_ref().filter(|_| !limits.is_none()).map(|why| {
            Finding::warning(
                FindingCode::IoLimitsNotApplied,
                format!("the limits of {name} ({limits}) are not applied, and its Postgres runs on as before: {why}"),
            )
        });
        let of_cpu = self.failed.share.as_ref().zip(spec.cpu_limit).map(|(why, limit)| {
            Finding::warning(
                FindingCode::CpuLimitNotApplied,
                format!("{name} runs without its cpu_limit ({limit}): {why}"),
            )
        });
        of_io.into_iter().chain(of_cpu).collect()
    }
}

fn apply(group: &Group, wanted: &Wanted) -> Failures {
    if let Err(error) = group.ensure_made() {
        return Failures::both(chain(&error));
    }
    let io = ensure_io_limits(group, wanted).err().map(|error| chain(&error));
    // Move the processes only after the limits are set, so that they never write in the cgroup without limits.
    if let Some(guard) = wanted.guard
        && let Err(error) = cgroup::separate(guard, group.of_guard().path(), group.sessions().path())
    {
        return Failures::both(chain(&ApplyError::Enter { group: group.path().to_path_buf(), error }));
    }
    Failures { io, share: wanted.share.ensure(group, &wanted.folders).err().map(|error| chain(&error)) }
}

fn ensure_io_limits(group: &Group, wanted: &Wanted) -> Result<(), ApplyError> {
    let limited = |dir: &PathBuf| Ok::<_, ApplyError>((device::disk_below(dir)?, wanted.limits));
    match &wanted.folders[..] {
        _ if wanted.limits.is_none() => group.ensure_limits(&IoMax::new())?,
        // The member's volume is not available, so its disks are unknown. Keep the cgroup's current I/O limits until it is back.
        [] => {}
        folders => group.ensure_limits(&folders.iter().map(limited).collect::<Result<IoMax, _>>()?)?,
    }
    Ok(())
}
