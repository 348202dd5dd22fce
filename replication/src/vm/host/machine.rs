//! Boots and ends one member's microVM. The monitor takes the postmaster's place under an ordinary guard, which counts the lease and
//! reaps it. Postgres counts as down only while no monitor runs, or while this boot was never asked to start it.

use super::files::GuestFiles;
use super::link::{Answer, Call, Contact, Lane, Link};
use super::monitor::{self, Launch};
use super::{boot_files, data_disk, last_words, superuser_socket};
use crate::atomic_files::{self, Survives};
use crate::container::{Container, ImageRoot};
use crate::guard::{GuardEvent, GuardLaunch, GuardPaths};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::proc::{self, ProcessId};
use crate::vm::wire::{self, Ask, Boot, GUEST, GUEST_BINARY, GUEST_IMAGE, GUEST_USER, Inspected, Keys, failed};
use crate::vm_config::{Accel, VmConfig};
use pgstead_nofollow as fs;
use pgstead_types::report::CleanStop;
use pgstead_types::{Bytes, Tick};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;

/// A guest that gives no answer for this long, in its boot or later, is killed.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// How long the error of a failed boot is repeated instead of another attempt.
const BOOT_PAUSE: Duration = Duration::from_secs(5);
/// How long a probe or a heartbeat may take. The guest's own probe takes at most three seconds.
const ANSWER_TIME: Duration = Duration::from_secs(4);
const TEND_EVERY: Duration = Duration::from_secs(1);
const KILL_TIME_MAX: Duration = Duration::from_secs(30);

/// `vm.json` in the run directory. With it a restarted daemon finds the guest, and knows its data without a boot.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Saved {
    pub booted: Option<Booted>,
    /// True from before the first request to start Postgres, until the next boot.
    pub started: bool,
    pub clean: Option<CleanStop>,
    /// The system identifier with which the data was compared.
    pub expected: Option<String>,
    /// `None` while a step may have changed the data.
    pub inspected: Option<Inspected>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Booted {
    pub monitor: ProcessId,
    pub listen_host: String,
    /// The CPUs and the memory.
    pub size: (u32, Bytes),
    requests: SocketAddr,
    keys: Keys,
}

/// A guest that this daemon is in touch with.
struct Attached {
    link: Arc<Link>,
    /// The configuration that the guest is known to have.
    configured: Arc<tokio::sync::Mutex<Option<Arc<InstanceConfig>>>>,
    _tasks: JoinSet<()>,
}

pub struct Machine {
    config: Mutex<Arc<InstanceConfig>>,
    /// Its guard is the monitor's. It has no Postgres.
    pub outer: Instance,
    saved: Mutex<Saved>,
    attached: Mutex<Option<Attached>>,
    /// Held during a boot and during an end. It has the last failure to boot.
    switching: tokio::sync::Mutex<Option<(Tick, String)>>,
}

fn slowness_of(config: &InstanceConfig) -> u32 {
    config.vm.as_ref().map_or(1, |vm| vm.host.accel.slowness())
}

fn lock<T>(held: &Mutex<T>) -> MutexGuard<'_, T> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The configuration of the monitor's guard, whose container has the host's programs and the files that the guest boots from.
fn outer_config(config: &InstanceConfig) -> InstanceConfig {
    let container = config.vm.as_ref().map(|VmConfig { host, .. }| {
        let installations = vec![host.kernel.clone(), host.directory.clone(), "/etc/qemu".into()];
        Container { installations, has_kvm: host.accel == Accel::Kvm, ..host.container.clone() }
    });
    InstanceConfig { container, ..config.clone() }
}

/// In the guest, Postgres runs in a container of the image, and its directories have the same paths as on the host.
fn guest_config(config: &InstanceConfig) -> InstanceConfig {
    let image = config.container.as_ref().and_then(|container| container.image.clone());
    let image = image.map(|image| ImageRoot { directory: GUEST_IMAGE.into(), ..image });
    InstanceConfig {
        run_as: Some(GUEST_USER),
        container: Some(Container { launcher: GUEST_BINARY.into(), installations: Vec::new(), image, has_kvm: false }),
        vm: None,
        listen_host: GUEST.to_string(),
        guard: GuardLaunch { program: GUEST_BINARY.into(), args: vec!["guard".to_string()], cgroup: None },
        ..config.clone()
    }
}

impl Machine {
    pub async fn open(config: InstanceConfig) -> Result<Self, InstanceError> {
        let outer = Instance::open(outer_config(&config)).await?;
        let mut saved: Saved = atomic_files::read_json(&config.run_file("vm.json")).ok().flatten().unwrap_or_default();
        // The monitor's user can write the file, and root signals the process that it names.
        let is_own = |monitor: ProcessId| monitor.is_alive() && proc::user_of(monitor.pid) == Some(config.owner().uid);
        saved.booted.take_if(|booted| !is_own(booted.monitor));
        let (booted, config) = (saved.booted.clone(), Mutex::new(Arc::new(config)));
        let machine =
            Self { config, outer, saved: Mutex::new(saved), attached: Mutex::default(), switching: Default::default() };
        if let Some(booted) = booted {
            let link = machine.attach(&booted, None);
            let _silent =
                tokio::time::timeout(machine.answer_time(), link.await_contact(|now| now != Contact::Awaited)).await;
        }
        Ok(machine)
    }

    pub fn config(&self) -> Arc<InstanceConfig> {
        Arc::clone(&lock(&self.config))
    }

    pub fn answer_time(&self) -> Duration {
        ANSWER_TIME * slowness_of(&self.config())
    }

    pub fn set_config(&self, config: InstanceConfig) {
        self.outer.set_config(outer_config(&config));
        *lock(&self.config) = Arc::new(config);
    }

    /// A change through this is written with the next [`Self::save`].
    pub fn saved(&self) -> MutexGuard<'_, Saved> {
        lock(&self.saved)
    }

    pub fn save(&self, change: impl FnOnce(&mut Saved)) -> Result<(), InstanceError> {
        let (config, mut saved) = (self.config(), self.saved());
        let (path, mut changed) = (config.run_file("vm.json"), saved.clone());
        change(&mut changed);
        atomic_files::replace_json(&path, &changed, config.owner(), Survives::PowerLoss)
            .map_err(InstanceError::file("write", &path))?;
        *saved = changed;
        Ok(())
    }

    /// The link to the guest, if one runs.
    pub fn link(&self) -> Option<Arc<Link>> {
        let link = lock(&self.attached).as_ref().map(|attached| Arc::clone(&attached.link));
        link.filter(|link| link.contact() != Contact::Ended)
    }

    pub fn files(&self) -> GuestFiles {
        GuestFiles { link: self.link(), runtime: tokio::runtime::Handle::current(), stopped: Arc::default() }
    }

    /// Runs `work` on a thread of its own. It fails soon after this future is dropped.
    pub async fn with_files(
        &self,
        doing: &'static str,
        work: impl FnOnce(&GuestFiles, &InstanceConfig) -> io::Result<()> + Send + 'static,
    ) -> Result<(), InstanceError> {
        struct Stop(Arc<AtomicBool>);
        impl Drop for Stop {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let (files, config) = (self.files(), self.config());
        let (_stop, wrap) = (Stop(Arc::clone(&files.stopped)), InstanceError::file(doing, &config.data_dir));
        tokio::task::spawn_blocking(move || work(&files, &config)).await.map_err(failed)?.map_err(wrap)
    }

    /// Moves the data that lies on the host's volume into the guest.
    pub async fn take_in(&self) -> Result<(), InstanceError> {
        let config = self.config();
        if !fs::exists(&config.data_dir) && !fs::exists(config.identity_file()) {
            return Ok(());
        }
        self.prepare(Lane::Works).await?;
        self.with_files("give the microVM", GuestFiles::move_in).await
    }

    pub async fn ask<T: DeserializeOwned>(&self, lane: Lane, ask: Ask) -> Result<T, InstanceError> {
        self.call(Call::new(lane, ask)).await?.read()
    }

    pub async fn call(&self, call: Call<'_>) -> Result<Answer, InstanceError> {
        Box::pin(async { self.prepare(call.lane).await?.call(call).await }).await
    }

    /// Returns the link to a guest that has the current configuration.
    pub async fn prepare(&self, lane: Lane) -> Result<Arc<Link>, InstanceError> {
        if matches!(lane, Lane::Boots | Lane::Works) {
            self.ensure_booted().await?;
        }
        if lane == Lane::Works && self.saved().inspected.is_some() {
            self.save(|saved| saved.inspected = None)?;
        }
        let held = lock(&self.attached).as_ref().map(|held| (Arc::clone(&held.link), Arc::clone(&held.configured)));
        let (link, configured) = held.ok_or(InstanceError::NotRunning)?;
        let mut configured = configured.lock().await;
        let config = self.config();
        if !configured.as_ref().is_some_and(|known| Arc::ptr_eq(known, &config)) {
            *configured = None;
            link.call(Call::new(Lane::Steers, Ask::Configure(Box::new(guest_config(&config))))).await?;
            *configured = Some(config);
        }
        Ok(link)
    }

    /// Returns when a guest answers.
    pub async fn ensure_booted(&self) -> Result<(), InstanceError> {
        let mut failure = self.switching.lock().await;
        if let Some((_, why)) = failure.as_ref().filter(|(at, _)| Tick::now().since(*at) < BOOT_PAUSE) {
            return Err(failed(why));
        }
        let link = match self.link() {
            Some(link) => Ok(link),
            None => Box::pin(self.boot()).await,
        };
        let why = match link {
            Ok(link) => {
                drop(failure);
                let (_work, was_up) = (link.begin_work(), link.contact() != Contact::Awaited);
                if link.await_contact(|now| matches!(now, Contact::Answers | Contact::Ended)).await == Contact::Answers
                {
                    return Ok(());
                }
                let said = last_words::read(&GuardPaths::under(&self.config().run_dir).server_log);
                // No boot has failed, so the next attempt boots at once.
                if was_up {
                    return Err(failed(format!("has ended; its log says: {said}")));
                }
                failure = self.switching.lock().await;
                format!("cannot boot, or hangs; its log says: {said}")
            }
            Err(error) => format!("cannot boot: {}", error.with_causes()),
        };
        *failure = Some((Tick::now(), why.clone()));
        Err(failed(why))
    }

    async fn boot(&self) -> Result<Arc<Link>, InstanceError> {
        self.kill().await?;
        let (config, outer) = (self.config(), self.outer.config());
        let (vm, programs) = (config.vm.as_ref(), config.programs());
        let (vm, image) = vm.zip(programs.image_directory()).ok_or_else(|| failed("needs an image"))?;
        if wire::volume_of(&config).starts_with(&config.run_dir) {
            return Err(InstanceError::NoData { data_dir: config.data_dir.clone() });
        }
        let (ref initramfs, initramfs_size) = boot_files::ensure_initramfs(&vm.host).await?;
        let image_disk = &boot_files::ensure_image_disk(&vm.host, image).await?;
        let is_direct = data_disk::ensure(&outer).await?;
        let (boot_disk, data_disk) = (&config.run_file("vm.boot"), &data_disk::path_of(&config));
        let keys = write_boot_disk(&config, boot_disk).map_err(InstanceError::file("write", boot_disk))?;
        let (postgres, requests) = choose_addresses(&config).await?;
        let launch =
            Launch { vm, initramfs, initramfs_size, boot_disk, image_disk, data_disk, is_direct, postgres, requests };
        if let (Accel::Tcg, Err(why)) = (vm.host.accel, proc::check_kvm()) {
            tracing::warn!(%why, "a microVM runs without KVM, which is many times slower");
        }

        let guard = self.outer.ensure_fresh_guard().await?;
        self.outer.enter_cgroup(&guard);
        let monitor = guard.start(monitor::PROGRAM.into(), launch.arguments()).await?;
        let booted = Booted {
            monitor,
            size: (vm.cpus, vm.memory),
            listen_host: config.listen_host.clone(),
            requests: requests.into(),
            keys,
        };
        self.save(|saved| (saved.booted, saved.started) = (Some(booted.clone()), false))?;
        Ok(self.attach(&booted, Some(config)))
    }

    fn attach(&self, booted: &Booted, configured: Option<Arc<InstanceConfig>>) -> Arc<Link> {
        let (link, monitor) =
            (Arc::new(Link::new(booted.requests, booted.keys.clone(), self.answer_time())), booted.monitor);
        let (mut tasks, beating, events) = (JoinSet::new(), Arc::clone(&link), self.outer.event_sender());
        tasks.spawn(async move {
            beating.keep_in_touch(SILENCE_MAX, || !monitor.is_alive(), || drop(events.send(GuardEvent::Emptied))).await;
            if monitor.is_alive() && monitor.signal(Signal::KILL).unwrap_or(false) {
                tracing::error!(pid = monitor.pid, "killed a microVM that gave no answer for {SILENCE_MAX:?}");
            }
        });
        let (serving, config) = (Arc::clone(&link), self.config());
        tasks.spawn(async move {
            serving.await_contact(|now| now == Contact::Answers).await;
            if let Err(error) = monitor::lengthen_listen_queues(monitor) {
                tracing::warn!(%error, "a burst of new connections to a microVM will be slow; the daemon needs CAP_SYS_PTRACE");
            }
            if let Err(error) = superuser_socket::serve(&config, serving).await {
                tracing::warn!(%error, "the superuser's socket of a microVM is not offered");
            }
        });
        let (tended, config, events) = (Arc::clone(&link), self.config(), self.outer.event_sender());
        tasks.spawn(async move {
            let (mut told, mut was_unused) = (Bytes(0), false);
            while tended.await_contact(|now| matches!(now, Contact::Answers | Contact::Ended)).await == Contact::Answers
            {
                data_disk::follow_volume(&config, &tended, &mut told).await;
                // The next probe ends a guest that is unused.
                if !std::mem::replace(&mut was_unused, tended.is_unused()) && was_unused {
                    drop(events.send(GuardEvent::Emptied));
                }
                tokio::time::sleep(TEND_EVERY).await;
            }
        });
        let configured = Arc::new(tokio::sync::Mutex::new(configured));
        *lock(&self.attached) = Some(Attached { link: Arc::clone(&link), configured, _tasks: tasks });
        link
    }

    /// Kills the monitor, and returns when it is gone. It asks the guest nothing, and writes no file.
    pub async fn fence(&self) -> Result<(), InstanceError> {
        let _switching = self.switching.lock().await;
        self.kill().await
    }

    async fn kill(&self) -> Result<(), InstanceError> {
        self.outer.fence().await?;
        // A monitor that was stopped outlives its guard.
        let (monitor, begun) = (self.saved().booted.as_ref().map(|booted| booted.monitor), Tick::now());
        while let Some(monitor) = monitor.filter(|monitor| monitor.is_alive()) {
            monitor.signal(Signal::KILL).map_err(failed)?;
            let waited = Tick::now().since(begun);
            if waited > KILL_TIME_MAX {
                return Err(InstanceError::DidNotStop { waited });
            }
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
        if let Some(attached) = lock(&self.attached).take() {
            attached.link.note_ended();
        }
        self.saved().booted = None;
        Ok(())
    }
}

fn write_boot_disk(config: &InstanceConfig, path: &std::path::Path) -> io::Result<Keys> {
    let random = || {
        let generated = ring::rand::generate(&ring::rand::SystemRandom::new());
        generated.map(ring::rand::Random::expose).map_err(|_| io::Error::other("the kernel gives no random bytes"))
    };
    let keys = Keys { of_host: random()?, of_guest: random()? };
    let [hosts, resolver] = boot_files::read_hosts_and_resolver();
    let resolver = resolver.lines().filter(|line| !line.starts_with("nameserver")).map(|line| format!("{line}\n"));
    let resolver = resolver.chain([format!("nameserver {}\n", wire::NAME_SERVER)]).collect();
    let boot = Boot {
        keys: keys.clone(),
        config: guest_config(config),
        size: data_disk::calc_size(config)?,
        slowness: slowness_of(config),
        hosts,
        resolver,
    };
    let mut bytes = serde_json::to_vec(&boot)?;
    // The kernel looks for a partition table in the first 8 KiB, and complains in the member's log about a shorter disk.
    bytes.resize(bytes.len().next_multiple_of(8192), b' ');
    atomic_files::replace(path, &bytes, config.owner(), Survives::Processes).map(|()| keys)
}

/// The monitor forwards Postgres' port, and a free one on loopback for requests. If another program takes that first, the boot fails.
async fn choose_addresses(config: &InstanceConfig) -> Result<(SocketAddrV4, SocketAddrV4), InstanceError> {
    let as_v4 = |address| if let SocketAddr::V4(address) = address { Some(address) } else { None };
    let host = &config.listen_host;
    let found =
        tokio::net::lookup_host((host.as_str(), config.port)).await.ok().and_then(|mut all| all.find_map(as_v4));
    let postgres = found.ok_or_else(|| failed(format!("listens only on IPv4, and {host} has no such address")))?;
    let free = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    Ok((postgres, SocketAddrV4::new(Ipv4Addr::LOCALHOST, free.map_err(failed)?.port())))
}
