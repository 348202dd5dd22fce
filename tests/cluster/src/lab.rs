//! A lab is a private network and mount namespace for test nodes. Each node has its own user and address, packets between nodes can be
//! dropped, and disks can be small. The kernel removes the namespaces with their last process, however the test ends, and they are
//! invisible outside.
//!
//! A routing rule per user gives each node's connections that node's source address. A partition therefore filters by address only, and
//! also drops packets that the kernel sends for a dead process.

use crate::command;
use crate::place::address;
use anyhow::{Context, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;

/// Each test node runs as its own user. Their uids start here: far above the uids of distributions, and below those of user namespaces.
const FIRST_UID: u32 = 61_000;
/// The name of the nftables table in the lab's network namespace.
const TABLE: &str = "pgstead_lab";
/// The programs that are needed to run test nodes in private namespaces, each with its Debian package.
const PROGRAMS: [(&str, &str); 7] = [
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("mount", "mount"),
    ("mkfs.xfs", "xfsprogs"),
];

/// The kind and size of the private disk that holds a node's storage pool.
#[derive(Clone, Copy, Debug)]
pub enum Disk {
    Memory {
        mib: u64,
    },
    /// XFS on a loop device, with reflinks, so that copied files share blocks.
    Xfs {
        mib: u64,
    },
}

/// One direction of traffic: packets from the first node to the second node.
pub type Direction = (usize, usize);

/// The network and mount namespaces in which a test runs its nodes.
pub struct Lab {
    /// A process that keeps the test's network and mount namespaces alive until the first node runs in them.
    holder: Child,
    // The lab's `/etc/passwd` is a bind mount of this file. Removing the file would remove the mount.
    _users: tempfile::NamedTempFile,
}

impl Lab {
    /// Returns the reason why this machine cannot create private network and mount namespaces for a test, or `None` if it can.
    pub fn missing() -> Option<String> {
        if !rustix::process::geteuid().is_root() {
            return Some("networks of one's own take root".to_string());
        }
        let is_there = |name: &str| {
            ["/usr/sbin", "/sbin", "/usr/bin", "/bin"].iter().any(|dir| Path::new(dir).join(name).exists())
        };
        let (name, package) = PROGRAMS.iter().find(|(name, _)| !is_there(name))?;
        Some(format!("{name} is missing (Debian's {package}); run scripts/setup.sh test"))
    }

    /// Creates a lab for `nodes` nodes and moves this thread into its network namespace. Threads and processes that this thread starts
    /// later inherit that namespace. Only the nodes see the lab's mounts.
    pub fn enter(nodes: usize) -> anyhow::Result<Arc<Self>> {
        let mut users = tempfile::NamedTempFile::new()?;
        users.write_all(&fs::read("/etc/passwd")?)?;
        for node in 1..=nodes {
            writeln!(users, "pgstead-n{node}:x:{0}:{0}::/nonexistent:/usr/sbin/nologin", uid(node))?;
        }
        users.flush()?;
        users.as_file().set_permissions(Permissions::from_mode(0o644))?;
        let script = script(nodes, users.path());
        let mut holder = command::spawn_piped(
            Path::new("unshare"),
            &["--net", "--mount", "--propagation", "private", "sh", "-ec", &script],
        )?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take().context("its output is piped")?).read_line(&mut line)?;
        if line.trim() != "ready" {
            drop(holder.stdin.take());
            let said = holder.wait_with_output()?;
            bail!("the lab cannot be made: {}", String::from_utf8_lossy(&said.stderr).trim());
        }
        let network = File::open(format!("/proc/{}/ns/net", holder.id()))?;
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
            .context("this thread cannot move into the lab's network")?;
        Ok(Arc::new(Self { holder, _users: users }))
    }

    /// Returns the command prefix that runs a program as the node's user and in the lab's mount namespace.
    pub fn launcher(&self, node: usize) -> Vec<String> {
        let mounts = format!("--mount=/proc/{}/ns/mnt", self.holder.id());
        let (user, group) = (format!("--reuid={}", uid(node)), format!("--regid={}", uid(node)));
        ["nsenter", &mounts, "setpriv", &user, &group, "--clear-groups"].map(str::to_string).to_vec()
    }

    /// Makes the node's user the owner of `path`.
    pub fn give(&self, node: usize, path: &Path) -> anyhow::Result<()> {
        std::os::unix::fs::chown(path, Some(uid(node)), Some(uid(node))).with_context(|| path.display().to_string())
    }

    /// Mounts a private disk for a node on an existing directory. The mount disappears with the lab.
    pub fn mount_disk(&self, node: usize, path: &Path, disk: Disk) -> anyhow::Result<()> {
        let mounts = format!("--mount=/proc/{}/ns/mnt", self.holder.id());
        let at = path.display().to_string();
        let mount = |what: &[&str]| {
            let args = [&[mounts.as_str(), "mount"], what, &[at.as_str()]].concat();
            command::run_blocking(Path::new("nsenter"), &args)?.output().with_context(|| format!("mounting {at}"))
        };
        match disk {
            Disk::Memory { mib } => {
                let options = format!("size={mib}m,mode=0755,uid={0},gid={0}", uid(node));
                mount(&["-t", "tmpfs", "-o", &options, "pgstead-disk"])?;
            }
            Disk::Xfs { mib } => {
                let image = path.with_extension("img");
                File::create(&image)?.set_len(mib << 20)?;
                let image = image.display().to_string();
                let made = command::run_blocking(Path::new("mkfs.xfs"), &["-q", "-m", "reflink=1", &image])?;
                made.output().with_context(|| format!("making {image}"))?;
                mount(&["-t", "xfs", "-o", "loop", &image])?;
                self.give(node, &self.outside(path))?;
            }
        }
        Ok(())
    }

    /// Translates a path in the lab's mount namespace into a path that the test process can open.
    pub fn outside(&self, path: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Starts dropping packets between the given pairs of nodes, from the first node to the second. Earlier partitions stay in effect.
    pub fn cut(&self, directions: &[Direction]) -> anyhow::Result<()> {
        ensure!(!directions.is_empty(), "a cut between nobody");
        let pairs: Vec<String> =
            directions.iter().map(|(from, to)| format!("{} . {}", address(*from), address(*to))).collect();
        nft(&format!("add element ip {TABLE} cut {{ {} }}", pairs.join(", ")))
    }

    /// Removes all partitions, so that every packet passes again.
    pub fn heal(&self) -> anyhow::Result<()> {
        nft(&format!("flush set ip {TABLE} cut"))
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Returns both directions of traffic between each of `nodes` and each of `others`.
pub fn between(nodes: &[usize], others: &[usize]) -> Vec<Direction> {
    let pairs = nodes.iter().flat_map(|one| others.iter().map(move |other| (*one, *other)));
    pairs.flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

fn uid(node: usize) -> u32 {
    FIRST_UID + u32::try_from(node).expect("a handful of nodes")
}

fn nft(command: &str) -> anyhow::Result<()> {
    command::run_blocking(Path::new("nft"), &[command])?.output().with_context(|| format!("nft {command}"))?;
    Ok(())
}

/// Returns the shell script that sets up the new namespaces and then prints `ready`.
fn script(nodes: usize, users: &Path) -> String {
    let mut lines = vec!["ip link set lo up".to_string()];
    for node in 1..=nodes {
        let (uid, address, table) = (uid(node), address(node), 100 + node);
        lines.push(format!("ip rule add pref 10 uidrange {uid}-{uid} lookup {table}"));
        lines.push(format!("ip route add local 127.0.0.0/8 dev lo src {address} table {table}"));
    }
    // Move the kernel's routing rule for the `local` table behind the rules for the nodes' users. Otherwise the kernel's rule would match
    // first and choose the source address of the nodes' connections.
    lines.push("ip rule add pref 100 lookup local".to_string());
    lines.push("ip rule del pref 0".to_string());
    lines.push(format!(
        "nft 'table ip {TABLE} {{
            set cut {{ type ipv4_addr . ipv4_addr; }}
            chain out {{
                type filter hook output priority 0; policy accept;
                ip saddr . ip daddr @cut drop
            }}
        }}'"
    ));
    lines.push(format!("mount --bind {} /etc/passwd", users.display()));
    // `cat` keeps the namespaces alive until it is killed, or until the test process exits and closes its stdin.
    lines.push("echo ready".to_string());
    lines.push("exec cat >/dev/null".to_string());
    lines.join("\n")
}
