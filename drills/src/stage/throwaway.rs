//! A deployment on this machine that lives for one drill: real daemons, guards, gateways and Postgres, each node under a keeper.

use super::address;
use super::containers;
use super::deployment::{Deployment, STEP_TIME, is_reachable, wait_for};
use super::disk::Disk;
use super::distance::Distance;
use super::helper::Helper;
use super::network::{CLUSTER_PORTS, FLOATING, NODE_PORT, Network, OWN};
use super::older_copy::OlderCopy;
use super::scratch::{Scratch, open_to_all, reachable};
use super::source::Source;
use super::versions;
use crate::drill::parts::{Action, Aim, CLUSTER, Drill};
use crate::host::keeper::JOINED;
use crate::host::order::READY;
use crate::host::processes::is_postgres;
use crate::host::tun;
use crate::{command, sudo};
use anyhow::{Context, anyhow, bail};
use futures::future::{OptionFuture, join_all};
use pgstead_api::backups::AddRepository;
use pgstead_api::client::Profile;
use pgstead_api::view::PatienceBody;
use pgstead_api::view::Role;
use pgstead_proc::{ProcessId, Stat};
use pgstead_types::majors;
use pgstead_types::memory::MemorySize;
use pgstead_types::patience::Wait;
use pgstead_types::{Bytes, FindingCode, MemberId, Secret, Severity, WallTime};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

const REPOSITORY: &str = "repository";
const OWN_MEMORY: &str = r#"mount -t tmpfs shm /dev/shm && exec "$0" "$@""#;
/// The logs of three nodes fit on a screen.
const LOG_LINES: usize = 8;
/// Each member would otherwise take a share of the whole machine.
const MEMORY: MemorySize = MemorySize(Bytes(512 << 20));

pub struct Throwaway {
    pub scratch: Scratch,
    pub source: Option<Source>,
    network: Network,
    distance: Option<Distance>,
    /// The pgstead that the nodes run.
    node_binary: String,
    /// Both by the node's name.
    keepers: BTreeMap<String, Helper>,
    disks: BTreeMap<String, Disk>,
}

/// What the members run from, where the command line names it.
#[derive(Clone, Copy)]
pub struct Software<'a> {
    pub postgres_bin: &'a [PathBuf],
    /// Another build of pgstead than this one.
    pub node_binary: Option<&'a Path>,
    pub image_file: Option<&'a Path>,
    pub vm_kernel_and_modules: Option<(&'a Path, &'a Path)>,
}

/// Why this machine cannot run the drill.
pub fn unsupported(drill: &Drill) -> Option<String> {
    if let Some(why) = containers::unsupported(drill) {
        return Some(why);
    }
    let action = drill.faults.iter().map(|fault| fault.action).find(|action| action.needs_root());
    let address = drill.floating_address.map(|_| "a floating address".to_string());
    let action =
        action.map(|action| action.to_string()).or(address).or((!drill.lines.is_empty()).then(|| "[[line]]".into()))?;
    if command::output(&["unshare", "--net", "--mount", "true"]).is_err() {
        return Some(format!("{action} needs root; use sudo, or a privileged container"));
    }
    if !drill.lines.is_empty() && File::options().read(true).write(true).open(tun::DEVICE).is_err() {
        return Some(format!("[[line]] needs {}; load the module tun, or give the container that device", tun::DEVICE));
    }
    let programs = [
        (["ip", "-V"], "iproute2", true),
        (["nft", "-v"], "nftables", drill.has(Action::is_cut)),
        (["strace", "-V"], "strace", drill.has(Action::is_traced)),
    ];
    let (words, package, _) =
        programs.iter().find(|(words, _, is_needed)| *is_needed && command::output(words).is_err())?;
    Some(format!("it needs the program {}; install the package {package}", words[0]))
}

impl Throwaway {
    /// Without nodes yet.
    pub async fn new(drill: &Drill) -> anyhow::Result<Self> {
        let is_bridged = drill.needs_root() || !drill.lines.is_empty();
        let scratch = Scratch::make(if is_bridged { &["unshare", "--net"] } else { &[] }).await?;
        let network = if is_bridged { Network::bridged(scratch.keeper.pid)? } else { Network::loopback()? };
        let distance = match drill.lines.is_empty() {
            true => None,
            false => Some(Distance::start(drill, &network, &scratch).await?),
        };
        let node_binary = scratch.binary.clone();
        Ok(Self {
            scratch,
            source: None,
            network,
            distance,
            node_binary,
            keepers: BTreeMap::new(),
            disks: BTreeMap::new(),
        })
    }

    /// Starts the nodes, and waits until all have joined. `typed` is told the commands that an operator would type for that.
    pub async fn start_nodes(
        &mut self,
        drill: &Drill,
        software: Software<'_>,
        typed: &dyn Fn(&str),
    ) -> anyhow::Result<Deployment> {
        if let Some(binary) = software.node_binary {
            let binary = binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?;
            self.node_binary = reachable(&binary, &self.scratch.path.join("pgstead-of-nodes"))?;
        }
        self.add_node(drill, 1, "", software, typed).await?;
        let numbers = || (1..).take(drill.hosts.len());
        let mut profile = Profile::load(Path::new(&self.profile()))?;
        profile.servers =
            numbers().map(|number| format!("https://{}:{NODE_PORT}", self.network.address(number))).collect();
        let deployment = Deployment::new(profile, CLUSTER)?;
        let api = &deployment.api;
        for number in numbers().skip(1) {
            let token = wait_for("the first node answers", STEP_TIME, async || {
                api.create_token(None).await.map_err(|error| error.to_string())
            });
            typed("pgstead token create");
            self.add_node(drill, number, &token.await?.token, software, typed).await?;
        }
        let count = drill.hosts.len() + usize::from(drill.witness.is_some());
        if drill.witness.is_some() {
            let token = wait_for("a witness may join", STEP_TIME, async || {
                api.create_witness_token(None).await.map_err(|error| error.to_string())
            });
            typed("pgstead token create --witness");
            self.add_node(drill, u8::try_from(count)?, &token.await?.token, software, typed).await?;
        }
        let joined = wait_for("every node has joined", STEP_TIME, async || {
            let nodes = api.nodes().await.map_err(|error| error.to_string())?;
            let mut pending =
                nodes.iter().flat_map(|node| &node.findings).filter(|found| found.code == FindingCode::NotVotingYet);
            let ready = nodes.iter().filter(|node| is_reachable(node)).count();
            if ready == count && pending.next().is_none() { Ok(()) } else { Err(format!("{ready} answer")) }
        });
        joined.await?;
        Ok(deployment)
    }

    /// Starts the nodes, and waits until the cluster is healthy.
    pub async fn start(&mut self, drill: &Drill, software: Software<'_>) -> anyhow::Result<Deployment> {
        let Software { postgres_bin, image_file, .. } = software;
        let deployment = self.start_nodes(drill, software, &|_| {}).await?;
        let api = &deployment.api;
        if let Some(wait) = drill.patience.or(drill.timing.suspicion_ms.is_none().then_some(Wait::FAST)) {
            // It is fixed, so that a fault does not lengthen the wait for the next one.
            let body = PatienceBody { wait: wait.to_string(), fixed: true };
            let chosen = async || api.set_patience(&body).await.map_err(|error| error.to_string());
            // An older build has no patience, and waits as `fast` does.
            if drill.patience.is_some() || software.node_binary.is_none() || api.patience().await.is_ok() {
                wait_for("the patience is chosen", STEP_TIME, chosen).await?;
            }
        }
        if let Some((name, archive)) = drill.spec.image.as_ref().zip(image_file) {
            containers::add_image(&self.scratch.binary, &self.profile(), name, archive).await?;
        }
        if drill.has(|action| action == Action::Import) {
            let installed = api.nodes().await?.into_iter().flat_map(|node| node.postgres_majors);
            let newest = installed.filter(|major| majors::KNOWN.contains(major)).max();
            let packaged = versions::packaged_bin(drill.spec.postgres.or(newest).unwrap_or_default());
            let (host, bin) = (self.network.address(OWN).to_string(), postgres_bin.last().unwrap_or(&packaged));
            self.source = Some(Source::start(&self.scratch, host, bin, &drill.spec).await?);
        }
        if let Err(error) = self.create_cluster(drill, &deployment).await {
            let findings = api.cluster(CLUSTER).await.map(|cluster| cluster.findings).unwrap_or_default();
            let causes = findings.into_iter().filter(|finding| finding.severity != Severity::Info);
            let causes: String = causes.map(|finding| format!("; {}", finding.message)).collect();
            bail!("the cluster cannot be created: {error:#}{causes}");
        }
        if drill.floating_address.is_some() {
            address::add(&deployment, self.floating_address()).await?;
        }
        Ok(deployment)
    }

    pub fn floating_address(&self) -> std::net::Ipv4Addr {
        self.network.address(FLOATING)
    }

    async fn create_cluster(&self, drill: &Drill, deployment: &Deployment) -> anyhow::Result<()> {
        let mut spec = drill.spec.clone();
        spec.memory_default = spec.memory.is_none().then_some(MEMORY);
        if spec.postgres.is_none() && drill.has(|action| action == Action::Upgrade) {
            let installed = deployment.api.nodes().await?.into_iter().flat_map(|node| node.postgres_majors);
            spec.postgres = installed.filter(|major| majors::KNOWN.contains(major)).min();
        }
        if drill.has(Action::needs_repository) {
            let (url, recovery_key) = (self.repository().display().to_string(), Secret::new("none".to_string()));
            deployment
                .api
                .add_repository(&AddRepository { name: REPOSITORY.into(), url, recovery_key, ..Default::default() })
                .await?;
            spec.repositories.insert(REPOSITORY.into());
        }
        let accepted = match &self.source {
            Some(source) => source.import(deployment, spec.clone()).await?,
            None => deployment.api.create_cluster(&spec).await?,
        };
        let step_time = if containers::why_emulated(&spec).is_some() { 4 * STEP_TIME } else { STEP_TIME };
        deployment.finish(accepted, 2 * step_time).await?;
        let scene = wait_for("it is healthy", step_time, async || deployment.healthy_scene().await).await?;
        // Zones differ in size, and each run is to lose the same one.
        let hits_area = drill
            .faults
            .iter()
            .flat_map(|fault| &fault.on)
            .any(|aim| matches!(aim, Aim::LeaderZone | Aim::LeaderRegion));
        let first = scene.cluster.members.iter().min_by_key(|member| &member.node.name);
        if let Some(first) = first.filter(|first| hits_area && first.role != Role::Leader) {
            deployment.let_controller_settle().await;
            deployment.switch_over(Some(first.name.clone())).await?;
        }
        if drill.has(Action::needs_repository) {
            deployment.wait_restorable(WallTime(0), step_time).await?;
        }
        Ok(())
    }

    /// The path of the admin's profile.
    pub fn profile(&self) -> String {
        self.file("n1", "d/secrets/admin.json")
    }

    /// The path of a node's `node.toml`.
    pub fn config(&self, node: &str) -> String {
        self.file(node, "node.toml")
    }

    /// The running processes of a node. Its keeper is the ancestor of them all.
    pub fn processes(&self, node: &str) -> anyhow::Result<Vec<ProcessId>> {
        let all = pgstead_proc::descendants_of(self.keeper_pid(node)?)?;
        Ok(all.iter().filter(|process| process.state != 'Z').map(Stat::id).collect())
    }

    fn keeper_pid(&self, node: &str) -> anyhow::Result<i32> {
        let keeper = self.keepers.get(node).with_context(|| format!("{node} is no node of this deployment"))?;
        Ok(keeper.pid.try_into()?)
    }

    /// The directory with a member's socket.
    pub fn run_directory(&self, node: &str, member: MemberId) -> String {
        self.file(node, &format!("d/run/{}", member.short()))
    }

    /// A path of the node as its processes see it. Its pool may be a mount of their own.
    fn within(&self, node: &str, path: &Path) -> anyhow::Result<PathBuf> {
        Ok(format!("/proc/{}/root{}", self.keeper_pid(node)?, path.display()).into())
    }

    /// The WAL directory of the Postgres that runs on a node.
    pub fn pg_wal(&self, node: &str) -> anyhow::Result<PathBuf> {
        let mut postgres = self.processes(node)?.into_iter().filter(|process| is_postgres(process.pid));
        let data = postgres.find_map(|process| fs::read_link(format!("/proc/{}/cwd", process.pid)).ok());
        self.within(node, &data.with_context(|| format!("no Postgres runs on {node}"))?.join("pg_wal"))
    }

    pub async fn copy_files(&self, node: &str) -> anyhow::Result<OlderCopy> {
        let home = self.within(node, Path::new(&self.file(node, "")))?;
        let (scratch, keeper) = (self.scratch.path.clone(), self.keeper_pid(node)?);
        let take = move || OlderCopy::take(home, &scratch, || pgstead_proc::descendants_of(keeper));
        Ok(tokio::task::spawn_blocking(take).await??)
    }

    fn file(&self, node: &str, name: &str) -> String {
        format!("{}/{node}/{name}", self.scratch.path.display())
    }

    async fn add_node(
        &mut self,
        drill: &Drill,
        number: u8,
        token: &str,
        Software { postgres_bin, vm_kernel_and_modules, .. }: Software<'_>,
        typed: &dyn Fn(&str),
    ) -> anyhow::Result<()> {
        let place = drill.hosts.get(usize::from(number) - 1).or(drill.witness.as_ref());
        let (name, place) = (format!("n{number}"), place.context("the drill has no such host")?);
        let [home, config, log, disk] = ["", "node.toml", "daemon.log", "disk"].map(|file| self.file(&name, file));
        fs::create_dir(&home).and_then(|()| open_to_all(Path::new(&home)))?;
        let mut keys = json!({
            "name": name, "region": place.region, "zone": place.zone,
            "host": self.network.address(number), "port": NODE_PORT,
            "ports": { "first": CLUSTER_PORTS.start(), "last": CLUSTER_PORTS.end() },
            "data_dir": self.file(&name, "d"), "pool": [{ "name": "default", "driver": "dir", "path": disk }],
            "timing": drill.timing,
        });
        if !postgres_bin.is_empty() {
            keys["postgres_bin"] =
                serde_json::to_value(postgres_bin.iter().map(std::path::absolute).collect::<Result<Vec<_>, _>>()?)?;
        }
        if let Some(wait) = drill.emulated_wait {
            keys["gateway"] = json!({ "hold_ms": u64::try_from(wait.as_millis())? });
        }
        if let Some((kernel, modules)) = vm_kernel_and_modules {
            keys["vm"] = json!({ "kernel": std::path::absolute(kernel)?, "modules": std::path::absolute(modules)? });
        }
        if rustix::process::geteuid().is_root() {
            keys["run_as"] = "postgres".into();
        }
        // A Postgres whose files were replaced never removes its shared memory. It then vanishes with the node.
        let has_own_memory =
            self.network.is_bridged() && drill.is_harsh() && !self.scratch.path.starts_with("/dev/shm");
        let launcher: &[&str] = match () {
            () if has_own_memory => &["unshare", "--net", "--mount", "--ipc", "sh", "-c", OWN_MEMORY],
            () if self.network.is_bridged() => &["unshare", "--net", "--mount"],
            () => &[],
        };
        let mut keeper = command::of(&[launcher, &[&self.scratch.binary, "drill", "keep", "node"]].concat());
        keeper.arg(&self.scratch.path).arg(&config).arg(&self.node_binary).current_dir("/");
        let keeper = self.keepers.entry(name.clone()).or_insert(Helper::start(keeper, File::create(&log)?)?);
        if drill.spec.is_isolated() {
            keys["uid_range"] = containers::uid_range(keeper.pid).into();
        }
        // The keeper needs the file only after it has got the token.
        fs::write(&config, toml::to_string(&keys)?)?;
        let failed = |error| {
            let said = fs::read_to_string(&log).ok().and_then(|text| Some(text.lines().next()?.to_string()));
            said.map_or(error, |said| anyhow!(said)).context(format!("node {name} cannot start"))
        };
        keeper.expect(READY).await.map_err(failed)?;
        self.network.attach(number, keeper.pid)?;
        if let Some(distance) = &self.distance {
            self.network.attach_lines(&distance.plan[usize::from(number) - 1], keeper.pid)?;
        }
        if drill.has(|action| action == Action::FillDisk) {
            self.disks.insert(name.clone(), Disk::make(keeper.pid, disk)?);
        }
        typed(&match token {
            "" => format!("pgstead init --config {config}"),
            _ => format!("pgstead node join --config {config} --token TOKEN"),
        });
        keeper.tell(token).await;
        keeper.expect(JOINED).await.map_err(failed)?;
        typed(&format!("pgstead node run --config {config} &"));
        Ok(())
    }

    /// The command line of `drill inject` on a node.
    pub fn injector(&self, node: &str) -> Vec<String> {
        let keeper = self.keepers.get(node).filter(|_| self.network.is_bridged());
        let enter =
            keeper.into_iter().flat_map(|keeper| ["nsenter".to_string(), format!("--net=/proc/{}/ns/net", keeper.pid)]);
        enter
            .chain([&self.scratch.binary, "drill", "inject", "--config", &self.config(node)].map(String::from))
            .collect()
    }

    /// From now on, the lines lose the packets that the drill says.
    pub async fn begin_losing_packets(&self) {
        if let Some(distance) = &self.distance {
            distance.begin_losing().await;
        }
    }

    pub fn disk(&self, node: &str) -> anyhow::Result<&Disk> {
        self.disks.get(node).with_context(|| format!("{node} has no disk of its own"))
    }

    fn repository(&self) -> PathBuf {
        self.scratch.path.join(REPOSITORY)
    }

    /// Exchanges the repository with a file, so that nothing can be read or made there. A second call brings it back.
    pub fn swap_repository(&self) -> anyhow::Result<()> {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        let other = self.scratch.path.join("elsewhere");
        if !other.exists() {
            File::create(&other)?;
        }
        renameat_with(CWD, self.repository(), CWD, other, RenameFlags::EXCHANGE).context("cannot move the repository")
    }

    /// Takes back the faults that no node holds: full disks and a lost repository.
    pub fn mend(&self) -> anyhow::Result<()> {
        self.disks.values().try_for_each(Disk::ensure_free)?;
        if self.repository().is_file() { self.swap_repository() } else { Ok(()) }
    }

    /// The end of each daemon's log, with the node's name before each line.
    pub fn last_log_lines(&self) -> Vec<String> {
        let of = |node: &String| {
            let log = fs::read_to_string(self.file(node, "daemon.log")).unwrap_or_default();
            let before = log.lines().count().saturating_sub(LOG_LINES);
            log.lines().skip(before).map(|line| format!("{node}: {line}")).collect::<Vec<_>>()
        };
        self.keepers.keys().flat_map(of).collect()
    }

    /// Copies the logs of the daemons, gateways and Postgres.
    pub fn save_logs(&self, into: &Path) -> std::io::Result<()> {
        sudo::ensure_directory(into)?;
        for node in self.keepers.keys() {
            let own = [("daemon", "daemon.log"), ("gateway", "d/gateway/gateway.log")];
            let own = own.map(|(name, file)| (name.to_string(), PathBuf::from(self.file(node, file))));
            let members = fs::read_dir(self.file(node, "d/run")).into_iter().flatten().flatten();
            let members =
                members.map(|run| (format!("postgres-{}", run.file_name().display()), run.path().join("postgres.log")));
            for (name, log) in own.into_iter().chain(members).filter(|(_, log)| log.exists()) {
                // Not with its mode: the next step of a pipeline runs as another user.
                let copy = into.join(format!("{node}-{name}.log"));
                std::io::copy(&mut File::open(log)?, &mut File::create(&copy)?)?;
                sudo::hand_over(&copy);
            }
        }
        Ok(())
    }

    pub async fn end(mut self) -> anyhow::Result<()> {
        // A keeper that failed has said so at the start.
        join_all(self.keepers.values_mut().map(Helper::end)).await;
        OptionFuture::from(self.source.map(Source::end)).await;
        let lines = OptionFuture::from(self.distance.map(Distance::end)).await;
        self.scratch.keeper.end().await.with_context(|| format!("cannot remove {}", self.scratch.path.display()))?;
        lines.unwrap_or(Ok(()))
    }
}
