//! Turns a runtime and an image into the OS user, container and programs that they mean on this host.

use super::{filter_rules, wireguard};
use crate::error_chain::chain;
use crate::host::command;
use crate::host::config::NodeConfig;
use crate::host::files::Layout;
use crate::host::uid_range::UidRange;
use crate::member_state::durable_notes::NotedImage;
use anyhow::Context;
use pgstead_images::{Digest, Store};
use pgstead_replication::container::{Container, ImageRoot};
use pgstead_replication::instance::NewVersion;
use pgstead_replication::{Accel, PostgresPrograms, RunAs, VmConfig, VmHost};
use pgstead_types::images::Image;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Bytes, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// More need an interrupt controller that the machine type lacks.
const VM_CPUS_MAX: usize = 255;
/// The least memory of a microVM whose spec sets none.
const VM_MEMORY_MIN: Bytes = Bytes(1 << 30);
/// An operator may install QEMU while the daemon runs.
const VM_CHECK_AGAIN: Duration = Duration::from_secs(30);

/// Clones share the store.
#[derive(Clone)]
pub struct Runtimes(Arc<Shared>);

struct Shared {
    users: UidRange,
    run_as: Option<RunAs>,
    postgres: BTreeMap<u16, PathBuf>,
    /// The container of the host's own programs.
    of_host: Container,
    store: Store,
    has_run_container: AtomicBool,
    vm: VmHost,
    /// The last check of whether microVMs can run, and its time.
    vm_check: tokio::sync::Mutex<Option<(Tick, Result<(), String>)>>,
}

impl Runtimes {
    pub fn new(config: &NodeConfig, run_as: Option<RunAs>, postgres: &BTreeMap<u16, PathBuf>) -> anyhow::Result<Self> {
        let layout = Layout::new(&config.data_dir);
        let launcher = command::own_binary().context("cannot find this binary's path")?;
        let bin_dirs = postgres.values().flat_map(|bin| [Some(bin.clone()), bin.canonicalize().ok()]).flatten();
        let installations: BTreeSet<PathBuf> = bin_dirs.filter_map(|bin| installation_of(&bin)).collect();
        let installations = installations.into_iter().chain([layout.kept_postgres()]).collect();
        let of_host = Container { launcher, installations, image: None, has_kvm: false };
        let ((kernel, modules), accel) = (config.vm.kernel_and_modules(), config.vm.accel());
        Ok(Self(Arc::new(Shared {
            vm: VmHost { kernel, modules, accel, directory: layout.vm(), container: of_host.clone() },
            vm_check: Default::default(),
            users: config.uid_range,
            run_as,
            postgres: postgres.clone(),
            of_host,
            store: Store::open(&layout.images()).context("cannot open the directory of images")?,
            has_run_container: AtomicBool::new(false),
        })))
    }

    pub fn store(&self) -> &Store {
        &self.0.store
    }

    pub fn users(&self) -> UidRange {
        self.0.users
    }

    pub fn is_postgres_user(&self, uid: u32) -> bool {
        self.0.users.contains(uid) || self.0.run_as.is_some_and(|user| user.uid == uid)
    }

    /// Whether the image with this digest is unpacked on this node.
    pub fn has_image(&self, digest: &str) -> bool {
        digest.parse().is_ok_and(|digest| self.0.store.root(digest).is_some())
    }

    pub fn container(&self, image: Option<ImageRoot>) -> Container {
        match image {
            Some(_) => Container { image, installations: Vec::new(), ..self.0.of_host.clone() },
            None => self.0.of_host.clone(),
        }
    }

    /// The programs of the image, which need not be here yet, or else the host's programs of `major`.
    pub fn version(&self, image: Option<&NotedImage>, major: u16) -> Option<NewVersion> {
        let Some(image) = image else {
            return Some(NewVersion { bin_dir: self.0.postgres.get(&major)?.clone(), major, image: None });
        };
        let directory = self.0.store.root_path(image.digest.parse::<Digest>().ok()?);
        let root = ImageRoot { directory, variables: image.variables.clone() };
        Some(NewVersion { bin_dir: image.bin_dir.clone(), major, image: Some(root) })
    }

    /// The programs with which settings and sources are checked for a cluster of this image, or of the host's packages.
    pub fn programs_for_checks(&self, image: Option<&Image>, major: u16) -> Result<PostgresPrograms, String> {
        if let Some(Image { name, .. }) = image.filter(|image| !self.has_image(&image.digest)) {
            return Err(format!("image {name} has not reached the node yet; `pgstead image list` shows when it has"));
        }
        let version = self.version(image.map(NotedImage::from).as_ref(), major);
        let NewVersion { bin_dir, image, .. } = version.ok_or_else(|| format!("this node has no Postgres {major}"))?;
        Ok(match image {
            Some(_) => self.confined_for_checks(&bin_dir, image),
            None => PostgresPrograms::new(&bin_dir, self.0.run_as),
        })
    }

    /// Programs in a container, as a user that belongs to no cluster.
    pub fn confined_for_checks(&self, bin_dir: &Path, image: Option<ImageRoot>) -> PostgresPrograms {
        PostgresPrograms::new(bin_dir, Some(self.0.users.for_checks())).inside(Some(self.container(image)))
    }

    /// Like any member, a guest may use the CPUs that are idle. Emulated CPUs slow each other down, so it gets one of those by default.
    pub fn vm(&self, spec: &ClusterSpec) -> VmConfig {
        let of_host = std::thread::available_parallelism().map_or(1, |count| count.get().min(VM_CPUS_MAX) as u32);
        let usual = if self.0.vm.accel == Accel::Kvm { of_host } else { 1 };
        let cpus = spec.cpu_limit.map_or(usual, |limit| limit.0.div_ceil(1000)).clamp(1, of_host);
        let chosen = spec.memory_default.map_or(VM_MEMORY_MIN, |memory| memory.0.max(VM_MEMORY_MIN));
        VmConfig { host: self.0.vm.clone(), cpus, memory: spec.memory.map_or(chosen, |memory| memory.0) }
    }

    /// Whether this node can run microVMs. It looks again until it can.
    pub async fn check_vms(&self) -> Result<(), String> {
        let mut last = self.0.vm_check.lock().await;
        match &*last {
            Some((at, checked)) if checked.is_ok() || Tick::now().since(*at) < VM_CHECK_AGAIN => checked.clone(),
            _ => {
                let checked = pgstead_replication::check_vm_host(&self.0.vm, self.0.users.for_checks()).await;
                last.insert((Tick::now(), checked)).1.clone()
            }
        }
    }

    /// Removes the microVMs' disks of images that the store no longer has.
    pub fn sweep_vm_images(&self) -> std::io::Result<()> {
        let roots = Vec::from_iter(self.0.store.roots().into_iter().map(|root| self.0.store.root_path(root)));
        pgstead_replication::remove_unused_roots(&self.0.vm.directory, |name| {
            roots.iter().any(|root| root.ends_with(name))
        })
    }

    /// Why this node cannot run containers. It starts one and tries a filter, until that has worked once.
    pub async fn refusal(&self) -> Option<String> {
        if !rustix::process::geteuid().is_root() {
            return Some("its daemon does not run as root".to_string());
        }
        if self.0.has_run_container.load(Ordering::Relaxed) {
            return None;
        }
        let rules = filter_rules::render_trial(self.0.users.for_checks().uid);
        if let Err(error) = command::network_tool("nft", &["--check", "--file", "-"], &rules).await {
            return Some(chain(&error));
        }
        if let Err(error) = wireguard::configured_ports().await {
            return Some(format!("it {} ({})", wireguard::UNLISTED, chain(&error)));
        }
        let programs = self.confined_for_checks(Path::new("/"), None);
        let refusal = programs.query_tool(Path::new("true"), "--").await.err().map(|error| chain(&error));
        self.0.has_run_container.store(refusal.is_none(), Ordering::Relaxed);
        refusal
    }
}

/// The directory that holds an installation's programs, libraries and shared files. `None` if the container's `/usr` has them.
fn installation_of(bin: &Path) -> Option<PathBuf> {
    use std::os::unix::fs::MetadataExt;
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    if bin.starts_with("/usr") && device(bin) == device(Path::new("/usr")) {
        return None;
    }
    // An unpacked Debian package has its shared files in another branch of its own `usr`.
    let unpacked = bin.ancestors().find(|path| path.ends_with("usr") && *path != Path::new("/usr"));
    unpacked.or(bin.parent()).filter(|path| path.parent().is_some()).map(Path::to_path_buf)
}
