//! The control groups of members (cgroups(7), version 2). They lie below one group, which has no process of its own: the kernel
//! gives controllers to a group's children only then, and takes no process into such a group any more. So it is never a group that
//! the daemon is started in. It is the one that the configuration names; or, for a service of systemd that runs as root, one outside of the
//! service; or else the parent of the daemon's own group where that is called `daemon`.

use super::io_max::{self, IoMax};
use crate::error_chain::chain;
use pgstead_types::{Bytes, MemberId};
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Limits of writes need both: without the one for memory the kernel does not know whose a page is that it writes back.
const CONTROLLERS: [&str; 2] = ["io", "memory"];
/// With `cpu`, busy members get equal shares, however many sessions each has. Limits work without these two.
const OPTIONAL_CONTROLLERS: [&str; 2] = ["cpu", "pids"];
const OWN_NAME: &str = "daemon";
const PREFIX: &str = "pgstead-";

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

/// Where members' groups are on this node, which is the same for as long as the daemon lives. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Groups(Result<Top, Arc<GroupError>>);

impl Groups {
    /// `configured`: `cgroup` of the node's configuration.
    pub fn find(configured: Option<&Path>) -> Self {
        let found = || {
            let mount = mount_point(&read(Path::new("/proc/self/mountinfo"))?).ok_or(GroupError::NoCgroup2)?;
            let text = read(Path::new("/proc/self/cgroup"))?;
            let own = own_group(&text).ok_or(GroupError::NoCgroup2)?;
            let own = mount.join(own.trim_start_matches('/'));
            // Only root may take a process out of the group that was given to its service.
            let service = service_of(&own).filter(|_| rustix::process::geteuid().is_root());
            if let Some(service) = service
                && let Err(error) = take_controllers(service)
            {
                let (service, why) = (service.display(), chain(&error));
                tracing::warn!(%service, %why, "systemd 258 and 259 may not be able to start the daemon again");
            }
            top(&mount, &own, service, configured)
        };
        Self(found().map_err(Arc::new))
    }

    /// The member's, which may not be there yet.
    pub fn of(&self, member: MemberId) -> Result<Group, Arc<GroupError>> {
        let top = self.0.clone()?;
        Ok(Group { path: top.path.join(format!("{PREFIX}{member}")), top })
    }

    /// Removes the groups of members that nobody knows; one with processes in it stays.
    pub fn sweep(&self, known: &BTreeSet<MemberId>) {
        let Ok(entries) = self.0.as_ref().map(|top| fs::read_dir(&top.path)) else { return };
        for entry in entries.into_iter().flatten().flatten() {
            let name = entry.file_name();
            let member = name.to_str().and_then(|name| name.strip_prefix(PREFIX)).and_then(|id| id.parse().ok());
            if member.is_some_and(|member| !known.contains(&member)) {
                // What is busy is tried again at the next change of the record.
                let _ = fs::remove_dir(entry.path());
            }
        }
    }
}

/// The group above members'.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Top {
    path: PathBuf,
    /// It is made where it is not there, and given controllers by the group above.
    is_ours: bool,
}

/// `service`: the group of the daemon's service, where members can be outside of it.
fn top(mount: &Path, own: &Path, service: Option<&Path>, configured: Option<&Path>) -> Result<Top, GroupError> {
    let is_in_service = |asked: &Path| service.is_some_and(|service| asked.starts_with(service));
    if let Some(asked) = configured.filter(|asked| !is_in_service(asked)) {
        let below = asked.starts_with(mount) && asked != mount;
        let found = below.then(|| Top { path: asked.into(), is_ours: true });
        return found.ok_or_else(|| GroupError::NotBelow { asked: asked.into(), mount: mount.into() });
    }
    if let Some(name) = service.and_then(Path::file_stem) {
        // systemd takes controllers from a group above only while nothing below needs them, and removes only groups that are empty.
        return Ok(Top { path: mount.join(format!("{}-members", name.to_string_lossy())), is_ours: true });
    }
    let named = own.file_name().is_some_and(|name| name == OWN_NAME);
    match own.parent().filter(|parent| named && *parent != mount && parent.starts_with(mount)) {
        Some(parent) => Ok(Top { path: parent.into(), is_ours: false }),
        None => Err(GroupError::NotDivided { own: own.into(), mount: mount.into() }),
    }
}

/// The group of the daemon's service in systemd: of the packaged one, or of one with the same `DelegateSubgroup`, which systemd knows
/// from 254 on.
fn service_of(own: &Path) -> Option<&Path> {
    let name = own.file_name()?.to_str()?;
    let service = if name == OWN_NAME { own.parent()? } else { own };
    let is_service = service.extension().is_some_and(|kind| kind == "service");
    (is_service && (name == OWN_NAME || name.starts_with("pgstead"))).then_some(service)
}

/// From the groups in the daemon's service, where earlier builds had members. systemd 258 and 259 start a service in its own group, and
/// the kernel refuses that for as long as groups in it have controllers. Members that are still there run on, and are moved from there.
fn take_controllers(service: &Path) -> Result<(), GroupError> {
    let path = service.join("cgroup.subtree_control");
    for controller in read(&path)?.split_whitespace() {
        write(&path, &format!("-{controller}")).map_err(cannot("take controllers by", &path))?;
    }
    Ok(())
}

/// One member's.
#[derive(Clone, Debug)]
pub struct Group {
    path: PathBuf,
    top: Top,
}

impl Group {
    pub fn path(&self) -> &Path {
        &self.path
    }
    pub fn into_path(self) -> PathBuf {
        self.path
    }

    #[cfg(test)]
    pub fn at(path: &Path) -> Self {
        Self { path: path.into(), top: Top { path: path.into(), is_ours: false } }
    }
    /// One of the kernel's files in the cgroup.
    pub fn read(&self, file: &str) -> Result<String, GroupError> {
        read(&self.path.join(file))
    }

    /// There, with the controllers that limits need.
    pub fn ensure_made(&self) -> Result<(), GroupError> {
        let Top { path: top, is_ours } = &self.top;
        if let Some(above) = top.parent().filter(|_| *is_ours)
            && (!top.is_dir() || missing(top, "cgroup.controllers")?.is_some())
        {
            ensure_folder(top)?;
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
        ensure_folder(&self.path)
    }

    /// By `memory.high`, which ends no process: a Postgres that the kernel kills takes its cluster to another leader.
    pub fn ensure_memory(&self, wanted: Option<Bytes>) -> Result<(), GroupError> {
        let path = self.path.join("memory.high");
        let wanted = wanted.map_or_else(|| "max".to_string(), |Bytes(most)| most.to_string());
        if read(&path)?.trim() != wanted {
            write(&path, &wanted).map_err(cannot("set the memory limit in", &path))?;
            tracing::info!(group = %self.path.display(), %wanted, "set the memory limit");
        }
        Ok(())
    }

    /// Has one device the limits that are wanted, and no other any.
    pub fn ensure_limits(&self, wanted: &IoMax) -> Result<(), GroupError> {
        let path = self.path.join("io.max");
        let lines = io_max::changes(&io_max::parse(&read(&path)?), wanted);
        for line in &lines {
            write(&path, line).map_err(cannot("set limits by", &path))?;
            tracing::info!(group = %self.path.display(), %line, "set the I/O limits");
        }
        Ok(())
    }
}

/// Gives the controllers to the group's children.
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

/// The first of the controllers that the file does not list.
fn missing(group: &Path, file: &str) -> Result<Option<&'static str>, GroupError> {
    let listed = read(&group.join(file))?;
    Ok(CONTROLLERS.into_iter().find(|name| !listed.split_whitespace().any(|word| word == *name)))
}

fn ensure_folder(path: &Path) -> Result<(), GroupError> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(cannot("create the cgroup", path)(error)),
        _ => Ok(()),
    }
}

fn read(path: &Path) -> Result<String, GroupError> {
    fs::read_to_string(path).map_err(cannot("read", path))
}

/// Of the kernel's files, which are there or not: none is made here.
fn write(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.write_all(text.as_bytes())
}

/// From proc_pid_mountinfo(5): `35 24 0:30 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw`.
fn mount_point(mountinfo: &str) -> Option<PathBuf> {
    mountinfo.lines().find_map(|line| {
        let (before, after) = line.split_once(" - ")?;
        let place = before.split(' ').nth(4)?;
        after.starts_with("cgroup2 ").then(|| PathBuf::from(place))
    })
}

/// From proc_pid_cgroup(5): the line of version 2 begins with `0::`.
fn own_group(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix("0::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group as the kernel makes it, but for what happens at a write.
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
        // With and without `DelegateSubgroup`; and where somebody has named a group in the service itself.
        for own in [service.join("daemon"), service.clone()] {
            for configured in [None, Some(service.join("members"))] {
                let found = top(mount, &own, service_of(&own), configured.as_deref()).unwrap();
                assert_eq!(found, Top { path: mount.join("pgstead-members"), is_ours: true });
            }
        }
        let own = mount.join("system.slice/pg-two.service/daemon");
        let second = top(mount, &own, service_of(&own), None).unwrap();
        assert_eq!(second.path, mount.join("pg-two-members"), "each service has its own");
    }

    #[test]
    fn only_a_group_that_was_made_for_it_is_divided() {
        let mount = Path::new("/sys/fs/cgroup");
        let own = |path: &str| top(mount, &mount.join(path), service_of(&mount.join(path)), None);
        assert_eq!(own("node/daemon").unwrap(), Top { path: mount.join("node"), is_ours: false });
        // Of a user who cannot leave the service.
        let service = mount.join("system.slice/pgstead.service");
        let divided = top(mount, &service.join("daemon"), None, None).unwrap();
        assert_eq!(divided, Top { path: service, is_ours: false });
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
        let member = Group { path: path.join("pgstead-x"), top: Top { path: path.clone(), is_ours: true } };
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
        let member = Group { path: path.join("pgstead-x"), top: Top { path: path.clone(), is_ours: true } };
        member.ensure_made().unwrap();
        let written = |group: &Path| fs::read_to_string(group.join("cgroup.subtree_control")).unwrap();
        assert_eq!(written(mount.path()), "+cpu +pids");
        assert!(written(&path).starts_with("+cpu") && !written(&path).contains("pids"), "{}", written(&path));
    }

    #[test]
    fn what_an_earlier_build_has_divided_is_made_whole() {
        let service = tempfile::tempdir().unwrap();
        for (found, left) in [("io", "-io"), ("", "")] {
            group(service.path(), "io memory", found);
            take_controllers(service.path()).unwrap();
            assert_eq!(fs::read_to_string(service.path().join("cgroup.subtree_control")).unwrap(), left);
        }
        assert!(take_controllers(&service.path().join("none")).is_err());
    }

    #[test]
    fn limits_are_written_once() {
        let folder = tempfile::tempdir().unwrap();
        let top = Top { path: folder.path().into(), is_ours: true };
        let member = Group { path: folder.path().into(), top };
        let limits: pgstead_types::io_limits::IoLimits = serde_json::from_str(r#"{"write_rate":"1MB"}"#).unwrap();
        let wanted = &[((253, 4), limits)].into();
        assert!(member.ensure_limits(wanted).is_err(), "there is no such file");
        fs::write(folder.path().join("io.max"), "").unwrap();
        member.ensure_limits(wanted).unwrap();
        let written = fs::read_to_string(folder.path().join("io.max")).unwrap();
        assert_eq!(written, "253:4 rbps=max wbps=1048576 riops=max wiops=max");
        member.ensure_limits(wanted).unwrap();
        assert_eq!(fs::read_to_string(folder.path().join("io.max")).unwrap(), written);
    }
}
