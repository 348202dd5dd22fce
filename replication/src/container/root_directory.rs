//! Builds a container's root directory in the caller's own mount namespace, and leaves the host's.
//!
//! A skeleton on tmpfs has the users and every mount point. With an image it is the top layer of an overlay, so no link in the image can
//! redirect a mount.

use super::description::{Confinement, below};
use rustix::fs::{Mode, OFlags};
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use std::ffi::{CStr, CString};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The root is assembled on a tmpfs that covers this directory, which every host has.
const WORKSHOP: &str = "/tmp";
const DEVICES: [&str; 5] = ["null", "zero", "full", "random", "urandom"];
/// Every container resolves names as its host does.
const RESOLVER: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];
/// What Postgres from the host's packages needs. `/etc` is listed by name, because other programs keep readable secrets there.
const OF_HOST: &str = "/usr /bin /sbin /lib /lib32 /lib64 /etc/alternatives /etc/crypto-policies /etc/gai.conf /etc/ld.so.cache \
    /etc/ldap /etc/locale.alias /etc/localtime /etc/openldap /etc/pki/ca-trust /etc/pki/tls/certs /etc/pki/tls/fips_local.cnf \
    /etc/pki/tls/openssl.cnf /etc/pki/tls/openssl.d /etc/services /etc/ssl/certs /etc/ssl/openssl.cnf";
const HARMLESS: MountFlags = MountFlags::NOSUID.union(MountFlags::NODEV);

#[derive(Debug, thiserror::Error)]
#[error("the container cannot {what}: {error}")]
pub struct EnterError {
    what: String,
    error: io::Error,
}

pub(super) fn cannot<E: Into<io::Error>>(what: &str) -> impl Fn(E) -> EnterError {
    move |error| EnterError { what: what.to_string(), error: error.into() }
}

/// A file or directory of the host that appears in the container. It is opened before the workshop covers it.
struct Bind {
    source: OwnedFd,
    target: PathBuf,
    /// `None` keeps the flags of the host's mount.
    flags: Option<MountFlags>,
}

impl Bind {
    fn read_only(source: &Path, target: &Path) -> io::Result<Self> {
        Ok(Self { source: open(source)?, target: target.to_path_buf(), flags: Some(HARMLESS | MountFlags::RDONLY) })
    }
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

fn path_of(opened: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", opened.as_raw_fd())
}

pub(super) fn build_and_enter(confinement: &Confinement) -> Result<(), EnterError> {
    mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
        .map_err(cannot("separate its mounts from the host's"))?;
    let images = confinement.container.image.iter().map(|image| &image.directory).chain(&confinement.old_image);
    let layers: io::Result<Vec<OwnedFd>> = images.map(|directory| open(directory)).collect();
    let layers = layers.map_err(cannot("open its image, which this node may still be fetching"))?;
    let (shared, links) = shared_with_host(confinement).map_err(cannot("open the host's files"))?;
    let own = own_directories(confinement)?;

    let umask = rustix::process::umask(Mode::from_raw_mode(0o022));
    let skeleton = Path::new(WORKSHOP).join("skeleton");
    tmpfs(Path::new(WORKSHOP), c"mode=0755")
        .and_then(|()| write_skeleton(&skeleton, confinement, &shared, &links))
        .map_err(cannot("prepare its root directory"))?;
    let root = Path::new(WORKSHOP).join("root");
    mount_root(&root, &skeleton, &layers)
        .map_err(cannot("mount its root directory; an image needs the kernel's overlay"))?;
    mount_private(&root).map_err(cannot("mount /proc, /tmp and /dev/shm, which needs Linux 5.8"))?;
    for bind in shared.iter().chain(&own) {
        attach(&root, &skeleton, bind).map_err(cannot(&format!("mount {}", bind.target.display())))?;
    }
    rustix::process::umask(umask);

    // The copy of the host's mounts would keep every other volume busy, so it is detached.
    rustix::process::chdir(&root)
        .and_then(|()| rustix::process::pivot_root(".", "."))
        .and_then(|()| mount::unmount(".", UnmountFlags::DETACH))
        .map_err(cannot("leave the host's root directory"))
}

/// A symbolic link of the host, and its content.
type Link = (PathBuf, PathBuf);

/// Files that the host does not have are left out.
fn shared_with_host(confinement: &Confinement) -> io::Result<(Vec<Bind>, Vec<Link>)> {
    let (mut binds, mut links) = (Vec::new(), Vec::new());
    let mut paths = Vec::from(RESOLVER.map(PathBuf::from));
    if confinement.container.image.is_none() {
        paths.extend(OF_HOST.split_whitespace().map(PathBuf::from));
        paths.extend_from_slice(&confinement.container.installations);
    }
    for path in paths {
        // With a merged /usr, /lib is a link, and the loader's own links lead through it.
        if let Some(content) = fs::read_link(&path).ok().filter(|_| path.parent() == Some(Path::new("/"))) {
            links.push((path, content));
            continue;
        }
        match Bind::read_only(&path, &path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => binds.push(opened?),
        }
    }
    for name in DEVICES.into_iter().chain(confinement.container.has_kvm.then_some("kvm")) {
        let path = Path::new("/dev").join(name);
        binds.push(Bind { source: open(&path)?, target: path, flags: None });
    }
    if let Some(old) = &confinement.old_image {
        binds.push(Bind::read_only(old, Path::new(Confinement::OLD_IMAGE))?);
    }
    Ok((binds, links))
}

fn own_directories(confinement: &Confinement) -> Result<Vec<Bind>, EnterError> {
    let bind = |path: &PathBuf| {
        let opened = pgstead_nofollow::open_dir(path).map_err(cannot(&format!("open {}", path.display())))?;
        Ok(Bind { source: opened.into(), target: path.clone(), flags: None })
    };
    confinement.writable.iter().map(bind).collect()
}

fn write_skeleton(skeleton: &Path, confinement: &Confinement, shared: &[Bind], links: &[Link]) -> io::Result<()> {
    for directory in ["etc", "proc", "tmp", "dev/shm"] {
        fs::create_dir_all(skeleton.join(directory))?;
    }
    // `initdb` and `peer` logins look both users up by name.
    let (name, uid, gid) = (Confinement::USER_NAME, confinement.user.uid, confinement.user.gid);
    fs::write(skeleton.join("etc/passwd"), format!("root:x:0:0::/:/bin/false\n{name}:x:{uid}:{gid}::/tmp:/bin/sh\n"))?;
    fs::write(skeleton.join("etc/group"), format!("root:x:0:\n{name}:x:{gid}:\n"))?;
    fs::write(skeleton.join("etc/nsswitch.conf"), "passwd: files\ngroup: files\nhosts: files dns\n")?;
    symlink("/proc/self/fd", skeleton.join("dev/fd"))?;
    for (number, name) in ["stdin", "stdout", "stderr"].into_iter().enumerate() {
        symlink(format!("/proc/self/fd/{number}"), skeleton.join("dev").join(name))?;
    }
    for bind in shared {
        create_mount_point(&below(skeleton, &bind.target), &bind.source)?;
    }
    confinement.writable.iter().try_for_each(|directory| fs::create_dir_all(below(skeleton, directory)))?;
    let mut absent =
        links.iter().map(|(path, content)| (below(skeleton, path), content)).filter(|(path, _)| !path.exists());
    absent.try_for_each(|(path, content)| symlink(content, path))
}

fn create_mount_point(path: &Path, source: &OwnedFd) -> io::Result<()> {
    if fs::metadata(path_of(source))?.is_dir() {
        return fs::create_dir_all(path);
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, "")
}

fn mount_root(root: &Path, skeleton: &Path, layers: &[OwnedFd]) -> io::Result<()> {
    fs::create_dir(root)?;
    let flags = HARMLESS | MountFlags::RDONLY;
    if layers.is_empty() {
        mount::mount_bind(skeleton, root)?;
        return Ok(mount::mount_remount(root, flags | MountFlags::BIND, "")?);
    }
    let layers: Vec<String> = layers.iter().map(path_of).collect();
    let options = CString::new(format!("lowerdir={}:{}", skeleton.display(), layers.join(":")))?;
    Ok(mount::mount("overlay", root, "overlay", flags, options.as_c_str())?)
}

/// Before Linux 5.8, `hidepid` would change the host's `/proc` too. Those kernels refuse the word `invisible`.
fn mount_private(root: &Path) -> io::Result<()> {
    mount::mount("proc", root.join("proc"), "proc", HARMLESS | MountFlags::NOEXEC, c"hidepid=invisible")?;
    tmpfs(&root.join("tmp"), c"mode=1777,size=1g")?;
    tmpfs(&root.join("dev/shm"), c"mode=1777")
}

fn tmpfs(target: &Path, options: &CStr) -> io::Result<()> {
    Ok(mount::mount("tmpfs", target, "tmpfs", HARMLESS, options)?)
}

/// The bind is not recursive, so a volume that is mounted below the source stays outside.
fn attach(root: &Path, skeleton: &Path, bind: &Bind) -> io::Result<()> {
    let target = below(root, &bind.target);
    // The private /tmp and /dev/shm cover the skeleton's mount points there.
    if !target.exists() && below(skeleton, &bind.target).exists() {
        create_mount_point(&target, &bind.source)?;
    }
    mount::mount_bind(path_of(&bind.source), &target)?;
    bind.flags.map_or(Ok(()), |flags| Ok(mount::mount_remount(&target, flags | MountFlags::BIND, "")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_has_the_hosts_configuration_of_openssl_and_none_of_its_keys() {
        let is_shared = |file: &str| OF_HOST.split_whitespace().any(|path| Path::new(file).starts_with(path));
        assert!(is_shared("/etc/ssl/openssl.cnf") && !is_shared("/etc/ssl/private"));
        // Red Hat's file includes the crypto policy and a directory.
        assert!(is_shared("/etc/pki/tls/openssl.cnf") && !is_shared("/etc/pki/tls/private"));
        assert!(is_shared("/etc/crypto-policies/back-ends/opensslcnf.config") && is_shared("/etc/pki/tls/openssl.d"));
    }
}
