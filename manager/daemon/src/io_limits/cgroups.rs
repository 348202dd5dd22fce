//! Finds and creates the members' cgroups (cgroups(7), version 2), which share one parent cgroup. The kernel enables controllers for
//! children only if the parent has no processes, and then admits none to the parent. So the daemon never starts in that parent.
//!
//! The parent is the cgroup that the configuration names. Otherwise, for a systemd service that runs as root, it is a cgroup outside the
//! service. Otherwise it is the parent of the daemon's own cgroup, if that cgroup is named `daemon`.
//!
//! A member has `pgstead-<id>` with the children `sessions` and `replication`, and `guard-<id>` beside it.

use super::io_max::{self, IoMax};
use crate::error_chain::chain;
use pgstead_replication::cgroup;
use pgstead_types::{Bytes, MemberId};
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The cgroup controllers that write limits need. Without `memory`, the kernel cannot attribute the writeback of a page to a cgroup.
const CONTROLLERS: [&str; 2] = ["io", "memory"];
/// The cgroup controllers that are enabled if possible, although no I/O or memory limit needs them. With `cpu`, busy members get their
/// shares of CPU time, however many sessions each has.
const OPTIONAL_CONTROLLERS: [&str; 2] = ["cpu", "pids"];
const OWN_NAME: &str = "daemon";
const PREFIX: &str = "pgstead-";
const GUARD_PREFIX: &str = "guard-";
const SESSIONS: &str = "sessions";
const REPLICATION: &str = "replication";

#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error(
        "this host has no cgroup v2 (cgroup2 is not mounted); boot it with systemd.unified_cgroup_hierarchy=1, or \
         give the container its own cgroup hierarchy"
    )]
    NoCgroup2,
    #[error(
        "the daemon's cgroup {} does not belong to the packaged unit; start the daemon with that unit, or set a \
         cgroup for members in the node's configuration, such as cgroup = \"{}/pgstead\"", own.display(), mount.display()
    )]
    NotDivided { own: PathBuf, mount: PathBuf },
    #[error("cgroup = {:?} in the node's configuration is not below {}, where cgroups are mounted; choose a path below \
         it", asked, mount.display())]
    NotBelow { asked: PathBuf, mount: PathBuf },
    #[error(
        "the cgroup {} has no controller {controller}; enable it in cgroup.subtree_control of the parent cgroups, \
         or boot the host with cgroup v2 only", group.display()
    )]
    NoController { group: PathBuf, controller: &'static str },
    #[error("cannot {doing} {}", path.display())]
    Io {
        doing: &'static str,
        path: PathBuf,
        #[source]
        error: io::Error,
    },
    #[error("cannot enable the controllers io and memory below {}, which must have no process of its own", group.display())]
    Enable {
        group: PathBuf,
        #[source]
        error: io::Error,
    },
}

fn cannot(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> GroupError {
    move |error| GroupError::Io { doing, path: path.into(), error }
}

/// The parent of the members' cgroups on this node, or why there is none. It is found once per daemon. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Groups(Result<ParentGroup, Arc<GroupError>>);

impl Groups {
    /// Finds the parent cgroup. `configured` is the key `cgroup` of the node's configuration.
    pub fn find(configured: Option<&Path>) -> Self {
        let found = || {
            let mount = mount_point(&read(Path::new("/proc/self/mountinfo"))?).ok_or(GroupError::NoCgroup2)?;
            let text = read(Path::new("/proc/self/cgroup"))?;
            let own = own_group(&text).ok_or(GroupError::NoCgroup2)?;
            let own = mount.join(own.trim_start_matches('/'));
            // Only root may move a process out of its systemd service's cgroup.
            let service = service_of(&own).filter(|_| rustix::process::geteuid().is_root());
            if let Some(service) = service
                && let Err(error) = disable_controllers(service)
            {
                let (service, why) = (service.display(), chain(&error));
                tracing::warn!(%service, %why, "systemd 258 and 259 may not be able to start the daemon again");
            }
            top(&mount, &own, service, configured)
        };
        Self(found().map_err(Arc::new))
    }

    /// Returns a member's cgroup, which may not exist yet.
    pub fn of(&self, member: MemberId) -> Result<Group, Arc<GroupError>> {
        let top = self.0.clone()?;
        Ok(Group { path: top.path.join(format!("{PREFIX}{member}")), top })
    }

    pub fn exist(&self) -> bool {
        self.0.is_ok()
    }

    /// Protects this much memory of all members together, because no cgroup is better protected than its parent. Returns false if the
    /// parent has not been made yet.
    pub fn ensure_protected(&self, total: Bytes) -> Result<bool, GroupError> {
        match &self.0 {
            Ok(top) if top.is_ours => Group { path: top.path.clone(), top: top.clone() }.ensure_protected(total),
            _ => Ok(true),
        }
    }

    /// Removes the cgroups of all members that are not in `known`. A cgroup that still has processes stays.
    pub fn sweep(&self, known: &BTreeSet<MemberId>) {
        let Ok(entries) = self.0.as_ref().map(|top| fs::read_dir(&top.path)) else { return };
        for entry in entries.into_iter().flatten().flatten() {
            let name = entry.file_name();
            let id = name.to_str().and_then(|name| name.strip_prefix(PREFIX).or(name.strip_prefix(GUARD_PREFIX)));
            let member = id.and_then(|id| id.parse().ok());
            if member.is_some_and(|member| !known.contains(&member)) {
                // Ignore errors: a busy cgroup is tried again at the next change of the record.
                for path in [entry.path().join(SESSIONS), entry.path().join(REPLICATION), entry.path()] {
                    let _ = fs::remove_dir(path);
                }
            }
        }
    }
}

/// The parent cgroup of all members' cgroups.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ParentGroup {
    path: PathBuf,
    /// Whether pgstead creates the parent cgroup if it is missing, and enables the controllers in the cgroup above it.
    is_ours: bool,
}

/// Chooses the parent cgroup. `service` is the cgroup of the daemon's systemd service, if members may be moved out of it.
fn top(mount: &Path, own: &Path, service: Option<&Path>, configured: Option<&Path>) -> Result<ParentGroup, GroupError> {
    let is_in_service = |asked: &Path| service.is_some_and(|service| asked.starts_with(service));
    if let Some(asked) = configured.filter(|asked| !is_in_service(asked)) {
        let below = asked.starts_with(mount) && asked != mount;
        let found = below.then(|| ParentGroup { path: asked.into(), is_ours: true });
        return found.ok_or_else(|| GroupError::NotBelow { asked: asked.into(), mount: mount.into() });
    }
    if let Some(name) = service.and_then(Path::file_stem) {
        // Keep the members in a top-level cgroup outside the daemon's service. systemd leaves it alone: it disables a controller only if no
        // descendant needs it, and removes only empty cgroups.
        return Ok(ParentGroup { path: mount.join(format!("{}-members", name.to_string_lossy())), is_ours: true });
    }
    let named = own.file_name().is_some_and(|name| name == OWN_NAME);
    match own.parent().filter(|parent| named && *parent != mount && parent.starts_with(mount)) {
        Some(parent) => Ok(ParentGroup { path: parent.into(), is_ours: false }),
        None => Err(GroupError::NotDivided { own: own.into(), mount: mount.into() }),
    }
}

/// Returns the cgroup of the systemd service that the daemon runs in, if the service's name begins with `pgstead` or it sets
/// `DelegateSubgroup=daemon` like the packaged unit. systemd knows `DelegateSubgroup` from version 254 on.
fn service_of(own: &Path) -> Option<&Path> {
    let name = own.file_name()?.to_str()?;
    let service = if name == OWN_NAME { own.parent()? } else { own };
    let is_service = service.extension().is_some_and(|kind| kind == "service");
    (is_service && (name == OWN_NAME || name.starts_with("pgstead"))).then_some(service)
}

/// Disables the cgroup controllers for the children of the daemon's systemd service, where earlier builds kept members. systemd 258 and 259
/// start the daemon in the service's own cgroup, which the kernel refuses while its children have controllers. Members that are still there
/// keep running, and are moved later.
fn disable_controllers(service: &Path) -> Result<(), GroupError> {
    let path = service.join("cgroup.subtree_control");
    for controller in read(&path)?.split_whitespace() {
        write(&path, &format!("-{controller}")).map_err(cannot("take controllers by", &path))?;
    }
    Ok(())
}

/// The cgroup of one member, or one of the cgroups that belong to it.
#[derive(Clone, Debug)]
pub struct Group {
    path: PathBuf,
    top: ParentGroup,
}

impl Group {
    pub fn path(&self) -> &Path {
        &self.path
    }
    pub fn into_path(self) -> PathBuf {
        self.path
    }

    /// The child that holds the postmaster, and all that it starts except replication.
    pub fn sessions(&self) -> Self {
        Self { path: self.path.join(SESSIONS), top: self.top.clone() }
    }
    pub fn replication(&self) -> Self {
        Self { path: self.path.join(REPLICATION), top: self.top.clone() }
    }
    /// The guard's cgroup. It has no limits, so the guard ends a lease on time while the kernel throttles the member.
    pub fn of_guard(&self) -> Self {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy().replacen(PREFIX, GUARD_PREFIX, 1);
        Self { path: self.path.with_file_name(name), top: self.top.clone() }
    }
    /// The cgroup of the daemon and the gateway, if it is a sibling of the members'.
    pub fn of_daemon(&self) -> Option<Self> {
        (!self.top.is_ours).then(|| Self { path: self.top.path.join(OWN_NAME), top: self.top.clone() })
    }

    #[cfg(test)]
    pub fn at(path: &Path) -> Self {
        Self { path: path.into(), top: ParentGroup { path: path.into(), is_ours: false } }
    }
    /// Reads one of the kernel's interface files in the cgroup.
    pub fn read(&self, file: &str) -> Result<String, GroupError> {
        read(&self.path.join(file))
    }

    /// Creates the cgroup if it is missing, and enables the controllers that the limits need.
    pub fn ensure_made(&self) -> Result<(), GroupError> {
        let ParentGroup { path: top, is_ours } = &self.top;
        if let Some(above) = top.parent().filter(|_| *is_ours)
            && (!top.is_dir() || missing(top, "cgroup.controllers")?.is_some())
        {
            ensure_dir(top)?;
            enable(above)?;
        }
        if let Some(controller) = missing(top, "cgroup.controllers")? {
            return Err(GroupError::NoController { group: top.clone(), controller });
        }
        enable(top)?;
        for group in top.parent().filter(|_| *is_ours).into_iter().chain([top.as_path()]) {
            if let Err(error) = enable_optional(group) {
                tracing::debug!(error = %chain(&error), "members may not get equal shares of the CPU");
            }
        }
        [self, &self.sessions(), &self.replication(), &self.of_guard()]
            .iter()
            .try_for_each(|group| ensure_dir(&group.path))
    }

    /// Enables the controllers for the member's children. Earlier builds kept the processes in the member's cgroup itself, which the
    /// kernel does not allow then.
    pub fn ensure_divided(&self) -> Result<(), GroupError> {
        let sessions = self.sessions().path;
        for pid in cgroup::processes(&self.path).unwrap_or_default() {
            cgroup::enter(&sessions, pid).map_err(cannot("move a process into", &sessions))?;
        }
        enable(&self.path)?;
        enable_optional(&self.path)
    }

    /// Writes an interface file unless it has the value. Returns false if the file is missing, as it is without its controller.
    pub fn ensure_value(&self, file: &str, wanted: &str) -> Result<bool, GroupError> {
        let path = self.path.join(file);
        match fs::read_to_string(&path) {
            Ok(held) if held.trim() == wanted => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            _ => write(&path, wanted).map(|()| true).map_err(cannot("write", &path)),
        }
    }

    /// Sets `memory.low` in whole MiB. The kernel would round another value to pages, and it would never compare as equal.
    pub fn ensure_protected(&self, Bytes(bytes): Bytes) -> Result<bool, GroupError> {
        self.ensure_value("memory.low", &(bytes - bytes % (1 << 20)).to_string())
    }

    /// Sets the memory limit in `memory.high`, which throttles but never kills. If the kernel killed Postgres, the cluster would fail over.
    pub fn ensure_memory(&self, wanted: Option<Bytes>) -> Result<(), GroupError> {
        let path = self.path.join("memory.high");
        let wanted = wanted.map_or_else(|| "max".to_string(), |Bytes(most)| most.to_string());
        if read(&path)?.trim() != wanted {
            write(&path, &wanted).map_err(cannot("set the memory limit in", &path))?;
            tracing::info!(group = %self.path.display(), %wanted, "set the memory limit");
        }
        Ok(())
    }

    /// Sets `io.max` to the wanted limits, and removes the limits of all other devices.
    pub fn ensure_limits(&self, wanted: &IoMax) -> Result<(), GroupError> {
        let path = self.path.join("io.max");
        let lines = io_max::changes(&io_max::parse(&read(&path)?), wanted);
        for line in &lines {
            write(&path, line).map_err(cannot("set limits by", &path))?;
            tracing::debug!(group = %self.path.display(), %line, "set the I/O limits");
        }
        Ok(())
    }
}

/// Enables the required controllers for the cgroup's children.
fn enable(group: &Path) -> Result<(), GroupError> {
    if missing(group, "cgroup.subtree_control")?.is_none() {
        return Ok(());
    }
    let text = CONTROLLERS.map(|name| format!("+{name}")).join(" ");
    let written = write(&group.join("cgroup.subtree_control"), &text);
    written.map_err(|error| GroupError::Enable { group: group.into(), error })
}

/// Gives the cgroup's children the optional controllers that it has itself. The kernel refuses `cpu` while real-time processes run.
fn enable_optional(group: &Path) -> Result<(), GroupError> {
    let control = group.join("cgroup.subtree_control");
    let (available, enabled) = (read(&group.join("cgroup.controllers"))?, read(&control)?);
    let lists = |text: &str, name: &str| text.split_whitespace().any(|word| word == name);
    let missing = OPTIONAL_CONTROLLERS.into_iter().filter(|name| lists(&available, name) && !lists(&enabled, name));
    let text = missing.map(|name| format!("+{name}")).collect::<Vec<_>>().join(" ");
    if text.is_empty() { Ok(()) } else { write(&control, &text).map_err(cannot("enable controllers in", &control)) }
}

/// Returns the first required controller that the cgroup's file does not list.
fn missing(group: &Path, file: &str) -> Result<Option<&'static str>, GroupError> {
    let listed = read(&group.join(file))?;
    Ok(CONTROLLERS.into_iter().find(|name| !listed.split_whitespace().any(|word| word == *name)))
}

fn ensure_dir(path: &Path) -> Result<(), GroupError> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(cannot("create the cgroup", path)(error)),
        _ => Ok(()),
    }
}

fn read(path: &Path) -> Result<String, GroupError> {
    fs::read_to_string(path).map_err(cannot("read", path))
}

/// Writes to an existing interface file of a cgroup. A missing file is an error, and is never created.
fn write(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.write_all(text.as_bytes())
}

/// Finds the cgroup2 mount in proc_pid_mountinfo(5): `35 24 0:30 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw`.
fn mount_point(mountinfo: &str) -> Option<PathBuf> {
    mountinfo.lines().find_map(|line| {
        let (before, after) = line.split_once(" - ")?;
        let mount = before.split(' ').nth(4)?;
        after.starts_with("cgroup2 ").then(|| PathBuf::from(mount))
    })
}

/// Finds the process's cgroup in proc_pid_cgroup(5), where the line for version 2 begins with `0::`.
fn own_group(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix("0::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a fake cgroup of plain files. Unlike the kernel's files, they do not react to writes.
    fn group(path: &Path, controllers: &str, enabled: &str) {
        fs::create_dir_all(path).unwrap();
        fs::write(path.join("cgroup.controllers"), controllers).unwrap();
        fs::write(path.join("cgroup.subtree_control"), enabled).unwrap();
        fs::write(path.join("cgroup.procs"), "").unwrap();
    }

    #[test]
    fn the_hierarchy_is_found_among_mounts() {
        let text = "24 1 0:22 / /sys rw - sysfs sysfs rw\n35 24 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw\n";
        assert_eq!(mount_point(text), Some("/sys/fs/cgroup".into()));
        assert_eq!(mount_point("36 32 0:31 / /sys/fs/cgroup/io rw - cgroup cgroup rw,blkio\nnonsense\n"), None);
        assert_eq!(
            own_group("3:cpu:/x\n0::/system.slice/pgstead.service/daemon\n"),
            Some("/system.slice/pgstead.service/daemon")
        );
        assert_eq!(own_group("3:cpu:/x\n"), None);
    }

    #[test]
    fn no_member_has_its_group_where_systemd_starts_the_daemon() {
        let mount = Path::new("/sys/fs/cgroup");
        let service = mount.join("system.slice/pgstead.service");
        // The members' parent cgroup must be outside the daemon's systemd service, with or without `DelegateSubgroup`, and even if the
        // configuration names a cgroup inside the service.
        for own in [service.join("daemon"), service.clone()] {
            for configured in [None, Some(service.join("members"))] {
                let found = top(mount, &own, service_of(&own), configured.as_deref()).unwrap();
                assert_eq!(found, ParentGroup { path: mount.join("pgstead-members"), is_ours: true });
            }
        }
        let own = mount.join("system.slice/pg-two.service/daemon");
        let second = top(mount, &own, service_of(&own), None).unwrap();
        assert_eq!(second.path, mount.join("pg-two-members"), "each service has its own");
    }

    #[test]
    fn only_a_cgroup_that_is_meant_for_pgstead_gets_children() {
        let mount = Path::new("/sys/fs/cgroup");
        let own = |path: &str| top(mount, &mount.join(path), service_of(&mount.join(path)), None);
        assert_eq!(own("node/daemon").unwrap(), ParentGroup { path: mount.join("node"), is_ours: false });
        // A daemon that is not root cannot leave its service, so members' cgroups stay inside the service.
        let service = mount.join("system.slice/pgstead.service");
        let divided = top(mount, &service.join("daemon"), None, None).unwrap();
        assert_eq!(divided, ParentGroup { path: service, is_ours: false });
        for other in ["", "daemon", "user.slice/session-1.scope", "system.slice/cron.service", "pgstead"] {
            let error = own(other).unwrap_err().to_string();
            assert!(error.contains("cgroup = \"/sys/fs/cgroup/pgstead\""), "{error}");
        }
        let asked = |path: &str| top(mount, &mount.join("daemon"), None, Some(Path::new(path)));
        assert_eq!(asked("/sys/fs/cgroup/pgstead").unwrap().path, mount.join("pgstead"));
        assert!(asked("/sys/fs/cgroup").is_err() && asked("/srv/pgstead").is_err());
    }

    #[test]
    fn controllers_are_enabled_down_to_the_member_and_only_where_they_are_not() {
        let mount = tempfile::tempdir().unwrap();
        group(mount.path(), "cpu io memory", "");
        let path = mount.path().join("pgstead");
        let member = Group { path: path.join("pgstead-x"), top: ParentGroup { path: path.clone(), is_ours: true } };
        let error = member.ensure_made().unwrap_err();
        assert!(matches!(error, GroupError::Io { .. }), "no kernel has made its files: {error}");
        assert_eq!(fs::read_to_string(mount.path().join("cgroup.subtree_control")).unwrap(), "+io +memory");
        group(&path, "cpu", "");
        let error = member.ensure_made().unwrap_err();
        assert!(matches!(error, GroupError::NoController { controller: "io", .. }), "{error}");
        group(&path, "io memory", "memory io pids");
        member.ensure_made().unwrap();
        member.ensure_made().unwrap();
        assert!(member.path.is_dir());
        assert_eq!(fs::read_to_string(path.join("cgroup.subtree_control")).unwrap(), "memory io pids");
    }

    #[test]
    fn members_get_the_cpu_controller_where_the_host_has_it() {
        let mount = tempfile::tempdir().unwrap();
        let path = mount.path().join("pgstead");
        group(mount.path(), "cpuset cpu io memory pids", "io memory");
        group(&path, "cpu io memory", "io memory");
        let member = Group { path: path.join("pgstead-x"), top: ParentGroup { path: path.clone(), is_ours: true } };
        member.ensure_made().unwrap();
        let written = |group: &Path| fs::read_to_string(group.join("cgroup.subtree_control")).unwrap();
        assert_eq!(written(mount.path()), "+cpu +pids");
        assert!(written(&path).starts_with("+cpu") && !written(&path).contains("pids"), "{}", written(&path));
    }

    #[test]
    fn controllers_that_an_earlier_build_enabled_in_the_service_are_disabled() {
        let service = tempfile::tempdir().unwrap();
        for (found, left) in [("io", "-io"), ("", "")] {
            group(service.path(), "io memory", found);
            disable_controllers(service.path()).unwrap();
            assert_eq!(fs::read_to_string(service.path().join("cgroup.subtree_control")).unwrap(), left);
        }
        assert!(disable_controllers(&service.path().join("none")).is_err());
    }

    #[test]
    fn limits_are_written_once() {
        let dir = tempfile::tempdir().unwrap();
        let top = ParentGroup { path: dir.path().into(), is_ours: true };
        let member = Group { path: dir.path().into(), top };
        let limits: pgstead_types::io_limits::IoLimits = serde_json::from_str(r#"{"write_rate":"1MB"}"#).unwrap();
        let wanted = &[((253, 4), limits)].into();
        assert!(member.ensure_limits(wanted).is_err(), "there is no such file");
        fs::write(dir.path().join("io.max"), "").unwrap();
        member.ensure_limits(wanted).unwrap();
        let written = fs::read_to_string(dir.path().join("io.max")).unwrap();
        assert_eq!(written, "253:4 rbps=max wbps=1048576 riops=max wiops=max");
        member.ensure_limits(wanted).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("io.max")).unwrap(), written);
    }
}
