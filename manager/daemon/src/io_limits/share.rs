//! Applies one member's share of the host to its cgroups. Caps go on the child `sessions`, and replication runs beside that child.

use super::cgroups::{Group, GroupError};
use super::device;
use super::io_max::IoMax;
use pgstead_agent::fair_shares::Grant;
use pgstead_replication::instance::is_replication_title;
use pgstead_replication::{cgroup, proc};
use pgstead_types::MemberId;
use pgstead_types::io_limits::{IoLimits, IoRate};
use pgstead_types::record::ClusterRecord;
use pgstead_types::resources::Cpus;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The kernel's default period for `cpu.max`.
const CPU_PERIOD_US: u64 = 100_000;
/// The kernel refuses a smaller quota.
const CPU_QUOTA_US_MIN: u64 = 1000;
/// The kernel's highest weight, because a guard must end a lease on time on a busy host.
const GUARD_WEIGHT: &str = "10000";
/// As much as all members together. Backups and copies run in the daemon's cgroup, and with more they would starve the members.
const DAEMON_WEIGHT: &str = "1000";
/// Ten times the weight of the member's sessions.
const REPLICATION_WEIGHT: &str = "1000";
/// Room for workers and for the threads of extensions. The limit is only meant to stop runaway forking.
const SPARE_PROCESSES: u64 = 8192;
/// The kernel refuses a higher `pids.max`.
const PROCESSES_MAX: u64 = 1 << 22;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    /// `None` before the node's first decision. The weight then stays as it is.
    grant: Option<Grant>,
    pub(super) cpu_limit: Option<Cpus>,
    rates: IoLimits,
    processes_max: u64,
}

/// Whether a cluster may be slowed now. Clients wait for a change of leader, so it runs at full speed.
pub(super) fn may_throttle(cluster: &ClusterRecord) -> bool {
    cluster.has_stable_roles() && cluster.switchover.is_none()
}

impl Share {
    pub fn new(
        cluster: &ClusterRecord,
        member: MemberId,
        grant: Option<Grant>,
        settings: &BTreeMap<String, String>,
    ) -> Self {
        let in_force = grant.filter(|_| may_throttle(cluster));
        // The grant may be older than the member's role.
        let leads = cluster.leadership.leader() == Some(member);
        let connections = settings.get("max_connections").and_then(|count| count.parse::<u32>().ok()).unwrap_or(0);
        Self {
            grant,
            cpu_limit: cluster.spec.cpu_limit.filter(|_| may_throttle(cluster)),
            rates: IoLimits {
                read_rate: in_force.and_then(|grant| grant.read_rate).map(IoRate),
                write_rate: in_force.and_then(|grant| grant.write_rate).filter(|_| leads).map(IoRate),
                ..IoLimits::default()
            },
            // Postgres admits as many logins in progress as sessions.
            processes_max: (2 * u64::from(connections) + SPARE_PROCESSES).min(PROCESSES_MAX),
        }
    }

    pub(super) fn has_caps(&self) -> bool {
        self.cpu_limit.is_some() || !self.rates.is_none()
    }

    /// A missing controller is an error only if the spec has `cpu_limit`.
    pub(super) fn ensure(&self, member: &Group, folders: &[PathBuf]) -> Result<(), GroupError> {
        member.ensure_divided()?;
        let (sessions, replication) = (member.sessions(), member.replication());
        // Replication leaves before the caps come.
        move_replication(&sessions, &replication);
        let disks =
            folders.iter().filter(|_| !self.rates.is_none()).filter_map(|folder| device::disk_below(folder).ok());
        sessions.ensure_limits(&disks.map(|disk| (disk, self.rates)).collect::<IoMax>())?;
        if let Some(grant) = self.grant {
            member.ensure_value("cpu.weight", &grant.cpu_weight.to_string())?;
            // A child is protected only up to its own value, and both together only up to the member's.
            for group in [member, &sessions, &replication] {
                group.ensure_protected(grant.protected_memory)?;
            }
        }
        replication.ensure_value("cpu.weight", REPLICATION_WEIGHT)?;
        member.of_guard().ensure_value("cpu.weight", GUARD_WEIGHT)?;
        if let Some(daemon) = member.of_daemon() {
            daemon.ensure_value("cpu.weight", DAEMON_WEIGHT)?;
        }
        // The limit never falls, because Postgres keeps a higher `max_connections` until its restart.
        let held = member.read("pids.max").ok().and_then(|text| text.trim().parse::<u64>().ok());
        member.ensure_value("pids.max", &self.processes_max.max(held.unwrap_or(0)).to_string())?;
        if !sessions.ensure_value("cpu.max", &cpu_max(self.cpu_limit))? && self.cpu_limit.is_some() {
            return Err(GroupError::NoController { group: member.path().into(), controller: "cpu" });
        }
        Ok(())
    }
}

fn cpu_max(limit: Option<Cpus>) -> String {
    let quota = |Cpus(thousandths)| (u64::from(thousandths) * CPU_PERIOD_US / 1000).max(CPU_QUOTA_US_MIN).to_string();
    format!("{} {CPU_PERIOD_US}", limit.map_or_else(|| "max".to_string(), quota))
}

/// Every process begins in `sessions`, where the postmaster forks it. The next check repeats a move that has failed.
fn move_replication(sessions: &Group, replication: &Group) {
    for pid in cgroup::processes(sessions.path()).unwrap_or_default() {
        if proc::command_line(pid).first().is_some_and(|title| is_replication_title(title))
            && let Err(error) = cgroup::enter(replication.path(), pid)
        {
            tracing::debug!(%error, pid, "a replication process stays among the sessions");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_a_cpu_limit_needs_the_cpu_controller() {
        let directory = tempfile::tempdir().unwrap();
        let member = Group::at(&directory.path().join("pgstead-x"));
        fs::create_dir_all(member.sessions().path()).unwrap();
        let put = |file: &str, text: &str| fs::write(member.path().join(file), text).unwrap();
        put("cgroup.controllers", "io memory");
        put("cgroup.subtree_control", "io memory");
        put("sessions/io.max", "");
        let plain = Share { grant: None, cpu_limit: None, rates: IoLimits::default(), processes_max: 9000 };
        plain.ensure(&member, &[]).unwrap();
        let capped = Share { cpu_limit: Some(Cpus(1500)), ..plain };
        assert!(matches!(capped.ensure(&member, &[]), Err(GroupError::NoController { controller: "cpu", .. })));
        put("sessions/cpu.max", "max 100000\n");
        capped.ensure(&member, &[]).unwrap();
        assert_eq!(member.read("sessions/cpu.max").unwrap(), "150000 100000");
    }
}
