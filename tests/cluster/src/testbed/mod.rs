//! A pgstead deployment for one test, whose nodes the test starts, joins, kills, freezes and restarts.
//! If the test itself is killed, the next testbed kills the processes that it left behind.

mod node_processes;
mod orders;
pub mod ordinary;

use crate::command::{self, Said};
use crate::containers::{clear_containers, test_runtime, uids_of_node, vm_table};
use crate::diagnostics::in_short;
use crate::lab::{Disk, Lab};
use crate::place::{Place, address, clear};
use crate::wan::Wan;
use anyhow::{Context, bail};
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError, Profile};
use pgstead_api::view::{ClusterView, ConnectionView, Health, MemberView, OperationStateView};
use pgstead_drills::load::Target;
use pgstead_drills::until;
use pgstead_types::Tick;
use pgstead_types::spec::{ClusterSpec, Durability, Runtime};
use pgstead_types::survival::Survive;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;

/// Deadline for starting a node, with a debug build on a busy machine.
const START_TIME: Duration = Duration::from_secs(120);
/// Deadline for creating a cluster of three members, with a debug build on a busy machine.
const CREATE_TIME: Duration = Duration::from_secs(240);
/// While a test waits for a condition, the extra pause between two polls is this multiple of the time that the last poll took.
const PAUSE_PER_POLL_TIME: u32 = 8;
/// The longest extra pause between two polls. A longer pause would miss states that last half a second, such as an election.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// When a test's wait times out, its error message shows this many of the last lines of each log file.
const LOG_TAIL: usize = 25;

/// Options for the nodes of a testbed.
#[derive(Clone, Default)]
pub struct Setup {
    pub nodes: usize,
    /// The number of zones, which are assigned to the nodes in turn. 0 gives each node its own zone.
    pub zones: usize,
    /// Extra environment variables for every daemon.
    pub env: Vec<(String, String)>,
    /// Text that is appended to every `node.toml`, such as `[timing]\nheartbeat_ms = 200`.
    pub config: String,
    /// The namespaces in which the nodes run, each as its own user. With `None` they run directly on this machine.
    pub lab: Option<Arc<Lab>>,
    /// A private disk for each node's storage pool. It is available only if the nodes run in private namespaces (`lab`).
    pub disk: Option<Disk>,
    /// The regions in which the nodes run, each on a host of its own.
    pub wan: Option<Arc<Wan>>,
}

impl Setup {
    /// Shortens the controller's long waits: before a member leaves the sync set or the cluster, before a standby is cascaded, and
    /// before a finding or an absent node becomes an event.
    pub fn with_short_waits(mut self) -> Self {
        self.env.push(("PGSTEAD_TEST_SHORT_WAITS".to_string(), "1".to_string()));
        self
    }
}

/// One node of a testbed. Nodes are numbered from 1.
pub struct Node {
    pub number: usize,
    /// The node's name: `n1`, `n2` and so on.
    pub name: String,
    pub host: String,
    /// The directory with the node's configuration, data and log.
    pub folder: PathBuf,
    daemon: Option<Child>,
}

impl Node {
    pub fn config(&self) -> PathBuf {
        self.folder.join("node.toml")
    }
    pub fn data_dir(&self) -> PathBuf {
        self.folder.join("d")
    }
    /// Returns the mount point of the node's private disk, which holds its volumes if `Setup::disk` is set.
    pub fn disk(&self) -> PathBuf {
        self.folder.join("disk")
    }
    pub fn log(&self) -> PathBuf {
        self.folder.join("daemon.log")
    }
    /// Gives the node this installation of Postgres in place of the testbed's, from its next start on.
    pub fn use_postgres(&self, bin: &Path) -> anyhow::Result<()> {
        let text = fs::read_to_string(self.config())?;
        let kept: String = text.split_inclusive('\n').filter(|line| !line.starts_with("postgres_bin")).collect();
        Ok(fs::write(self.config(), format!("postgres_bin = [{bin:?}]\n{kept}"))?)
    }
}

/// A running deployment. Dropping it kills its processes and removes its directory. `PGSTEAD_KEEP=1` keeps the directory with the logs.
pub struct Testbed {
    nodes: Vec<Node>,
    setup: Setup,
    binary: PathBuf,
    // The reserved directory and ports are the last field to be dropped, because dropping them removes the testbed's directory.
    place: Place,
}

impl Testbed {
    /// Starts `nodes` nodes, each in its own zone, and waits until all have joined.
    pub async fn start(nodes: usize) -> anyhow::Result<Self> {
        Self::start_with(Setup { nodes, ..Setup::default() }).await
    }

    pub async fn start_with(setup: Setup) -> anyhow::Result<Self> {
        let mut bed = Self::prepare(Place::fresh(setup.nodes)?, setup)?;
        bed.found_and_join().await?;
        Ok(bed)
    }

    /// Starts nodes of another `pgstead` binary than the one under test.
    pub async fn start_of(binary: &Path, setup: Setup) -> anyhow::Result<Self> {
        let mut bed = Self::prepare(Place::fresh(setup.nodes)?, setup)?;
        bed.use_binary(binary);
        bed.found_and_join().await?;
        Ok(bed)
    }

    /// Starts all nodes of a prepared testbed, and waits until they have joined.
    pub async fn found_and_join(&mut self) -> anyhow::Result<()> {
        self.found().await?;
        for number in 2..=self.nodes.len() {
            self.join(number).await?;
        }
        self.wait_until_joined().await
    }

    /// Writes the nodes' configuration files and starts no process. The caller can then start the nodes one by one, with `found`, `join`
    /// and `wait_until_joined`.
    pub fn prepare(place: Place, setup: Setup) -> anyhow::Result<Self> {
        let binary = command::pgstead_binary()?;
        // A killed test may have left a filter for these users.
        clear_containers(place.node_port, setup.nodes);
        let postgres = match std::env::var_os("PGSTEAD_TEST_MAJOR").filter(|_| !setup.config.contains("postgres_bin")) {
            Some(_) => format!("postgres_bin = [{:?}]\n", command::postgres_bin()?),
            None => String::new(),
        };
        let mut nodes = Vec::new();
        for number in 1..=setup.nodes {
            let folder = place.folder.join(format!("n{number}"));
            let host = setup.wan.as_ref().map_or_else(|| address(number), |wan| wan.address(number));
            let node = Node { number, name: format!("n{number}"), host, folder, daemon: None };
            fs::create_dir(&node.folder)?;
            // Postgres runs as another user, which must be able to traverse the node's directory.
            fs::set_permissions(&node.folder, fs::Permissions::from_mode(0o755))?;
            let own_user = setup.lab.is_some() || !rustix::process::geteuid().is_root();
            let uids = uids_of_node(place.node_port, number);
            let run_as = match own_user {
                true => String::new(),
                false => format!("run_as = \"postgres\"\nuid_range = \"{}-{}\"\n", uids.start, uids.end - 1),
            };
            let mut pool = String::new();
            if let Some(lab) = &setup.lab {
                lab.give(number, &node.folder)?;
                if let Some(disk) = setup.disk {
                    fs::create_dir(node.disk())?;
                    lab.mount_disk(number, &node.disk(), disk)?;
                    pool = format!("[[pool]]\nname = \"default\"\ndriver = \"dir\"\npath = {:?}\n", node.disk());
                }
            }
            if test_runtime() == Some(Runtime::Vm) && !setup.config.contains("[vm]") {
                pool += &vm_table();
            }
            let zone = number.checked_rem(setup.zones).unwrap_or(number);
            let region =
                setup.wan.as_ref().map(|wan| format!("region = \"{}\"\n", wan.region(number))).unwrap_or_default();
            let text = format!(
                "name = \"{}\"\nhost = \"{}\"\nport = {}\nzone = \"z{zone}\"\ndata_dir = \"{}\"\n{region}{run_as}{postgres}\
                 ports = {{ first = {}, last = {} }}\n{}\n{pool}",
                node.name,
                node.host,
                place.node_port,
                node.data_dir().display(),
                place.cluster_ports.0,
                place.cluster_ports.1,
                setup.config,
            );
            fs::write(node.config(), text)?;
            nodes.push(node);
        }
        Ok(Self { nodes, setup, binary, place })
    }

    /// Returns the private namespaces in which the nodes run, or an error if the nodes run directly on this machine.
    pub fn lab(&self) -> anyhow::Result<&Lab> {
        self.setup.lab.as_deref().context("this testbed is in no lab")
    }
    pub fn folder(&self) -> &Path {
        &self.place.folder
    }
    /// Returns the path of the `pgstead` binary under test.
    pub fn binary(&self) -> &Path {
        &self.binary
    }
    /// Uses another `pgstead` binary for all daemons and commands that start from now on. A node that has not been set up yet loses its
    /// `uid_range`, because the binary may be a release that does not know the key.
    pub fn use_binary(&mut self, binary: &Path) {
        for node in self.nodes.iter().filter(|node| binary != self.binary && !node.data_dir().exists()) {
            let text = fs::read_to_string(node.config()).expect("`prepare` has written it");
            let kept: String = text.split_inclusive('\n').filter(|line| !line.starts_with("uid_range")).collect();
            fs::write(node.config(), kept).expect("`prepare` could write it");
        }
        self.binary = binary.to_path_buf();
    }
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }
    pub fn node(&self, number: usize) -> &Node {
        &self.nodes[number - 1]
    }
    fn region_of(&self, member: &MemberView) -> Option<char> {
        Some(self.setup.wan.as_ref()?.region(self.node_named(&member.node.name).ok()?))
    }
    fn node_named(&self, name: &str) -> anyhow::Result<usize> {
        self.nodes.iter().find(|node| node.name == name).map(|node| node.number).context("a node of another testbed")
    }

    /// Runs `pgstead init` on node 1, starts its daemon, and waits until its API answers.
    pub async fn found(&mut self) -> anyhow::Result<()> {
        let config = self.node(1).config();
        let said = self.pgstead_as(1, &["init", "--config", &config.display().to_string()], &[]).await?;
        said.output().context("pgstead init")?;
        self.start_daemon(1)?;
        // The profile from `pgstead init` lists only node 1, so add the other nodes as servers.
        let mut profile = Profile::load(&self.node(1).data_dir().join("secrets/admin.json"))?;
        let server = |node: &Node| format!("https://{}:{}", node.host, self.place.node_port);
        profile.servers = self.nodes.iter().map(server).collect();
        profile.save(&self.profile())?;
        let client = self.client()?;
        let answers = async || client.nodes().await.map(|_| ()).map_err(|error| error.to_string());
        self.wait_for("the first node answers", START_TIME, answers).await
    }

    /// Joins a node to the deployment with a new token, and starts its daemon.
    pub async fn join(&mut self, number: usize) -> anyhow::Result<()> {
        let client = self.client()?;
        let make = async || client.create_token(None).await.map_err(|error| error.to_string());
        let token = self.wait_for("a join token is made", START_TIME, make).await?.token;
        self.join_with(number, &token).await?;
        self.start_daemon(number)
    }

    /// Runs `pgstead node join` with this token, and does not start the daemon.
    pub async fn join_with(&self, number: usize, token: &str) -> anyhow::Result<()> {
        let config = self.node(number).config().display().to_string();
        let args = ["node", "join", "--config", &config];
        let said = self.pgstead_as(number, &args, &[("PGSTEAD_JOIN_TOKEN", token)]).await?;
        said.output().with_context(|| format!("node {number} joins"))?;
        Ok(())
    }

    /// Waits until every node is reachable and no node has a finding.
    pub async fn wait_until_joined(&self) -> anyhow::Result<()> {
        let client = self.client()?;
        let all = async || {
            let nodes = client.nodes().await.map_err(|error| error.to_string())?;
            let there = |node: &&pgstead_api::view::NodeView| node.observed.as_ref().is_some_and(|seen| seen.reachable);
            let reachable = nodes.iter().filter(there).count();
            let pending: Vec<_> = nodes.iter().flat_map(|node| &node.findings).map(|found| &found.code).collect();
            if reachable == self.nodes.len() && pending.is_empty() {
                return Ok(());
            }
            Err(format!("{reachable} of {} nodes are reachable; findings {pending:?}", self.nodes.len()))
        };
        self.wait_for("every node has joined", START_TIME, all).await
    }

    /// Returns the path of the operator's profile, which lists every node as a server.
    pub fn profile(&self) -> PathBuf {
        self.folder().join("profile.json")
    }
    /// Returns an API client that tries all nodes in turn.
    pub fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(&Profile::load(&self.profile())?)?)
    }
    pub fn url_of(&self, number: usize) -> String {
        format!("https://{}:{}", self.node(number).host, self.place.node_port)
    }
    /// Returns an API client that uses only one node.
    pub fn client_of(&self, number: usize) -> anyhow::Result<Client> {
        self.client_of_any(&[number])
    }
    /// Returns an API client that uses only the given nodes, such as the nodes on one side of a network partition.
    pub fn client_of_any(&self, numbers: &[usize]) -> anyhow::Result<Client> {
        let mut profile = Profile::load(&self.profile())?;
        profile.servers = numbers.iter().map(|number| self.url_of(*number)).collect();
        profile.named.clear();
        Ok(Client::new(&profile)?)
    }
    /// Runs `pgstead` with the operator's profile.
    pub async fn pgstead(&self, args: &[&str]) -> anyhow::Result<Said> {
        let profile = self.profile().display().to_string();
        command::run(&self.binary, args, &[("PGSTEAD_PROFILE", &profile)]).await
    }

    /// Runs `pgstead` with the operator's profile and `input` on its stdin.
    pub async fn pgstead_with(&self, args: &[&str], input: &str) -> anyhow::Result<Said> {
        let profile = self.profile().display().to_string();
        command::run_with(&self.binary, args, &[("PGSTEAD_PROFILE", &profile)], input).await
    }

    /// Runs `pgstead` as a node's user.
    pub async fn pgstead_as(&self, number: usize, args: &[&str], env: &[(&str, &str)]) -> anyhow::Result<Said> {
        let binary = self.binary.display().to_string();
        let launcher = self.launcher(number);
        let mut words: Vec<&str> = launcher.iter().map(String::as_str).chain([binary.as_str()]).collect();
        words.extend(args);
        command::run(Path::new(words[0]), &words[1..], env).await
    }

    fn launcher(&self, number: usize) -> Vec<String> {
        // wireguard-go detaches from the daemon. Only its working directory shows that it belongs to this node.
        let directory = format!("--wd={}", self.node(number).folder.display());
        let on_host = self.setup.wan.as_ref().map(|wan| [wan.launcher(number), vec![directory]].concat());
        on_host.or_else(|| Some(self.setup.lab.as_ref()?.launcher(number))).unwrap_or_default()
    }

    /// Gives a spec that names no runtime the one of `PGSTEAD_TEST_RUNTIME`, and an image if that needs one. Nodes in a lab are not root, so
    /// their clusters stay processes.
    pub async fn with_test_runtime(&self, spec: &ClusterSpec) -> anyhow::Result<ClusterSpec> {
        let runtime = spec.runtime.or(test_runtime().filter(|_| self.setup.lab.is_none()));
        let mut spec = ClusterSpec { runtime, ..spec.clone() };
        if spec.is_in_vm() && spec.image.is_none() {
            if !self.pgstead(&["image", "list"]).await?.output()?.contains("official") {
                let archive = crate::test_image("official").display().to_string();
                self.pgstead(&["image", "add", "official", "--file", &archive]).await?.output()?;
            }
            spec.image = Some("official".to_string());
        }
        Ok(spec)
    }

    /// Creates a cluster and waits until it is healthy.
    pub async fn create_cluster(&self, spec: &ClusterSpec) -> anyhow::Result<ClusterView> {
        let (client, mut spec) = (self.client()?, self.with_test_runtime(spec).await?);
        ordinary::make_ordinary(&mut spec);
        let spec = &spec;
        // Retrying the cluster's creation is safe if the node was unreachable or had no controller, because it has then created nothing.
        let asked = async || match client.create_cluster(spec).await {
            Err(error @ ClientError::Unreachable { .. }) => Err(error.to_string()),
            Err(error) if matches!(error.code(), Some(Code::NoController | Code::ControllerUnreachable)) => {
                Err(error.to_string())
            }
            answer => Ok(answer),
        };
        let accepted = self.wait_for(&format!("cluster {} is asked for", spec.name), START_TIME, asked).await??;
        let ended = async || {
            let operation = client.operation(accepted.operation, Duration::from_secs(1)).await;
            let operation = operation.map_err(|error| error.to_string())?;
            match operation.state {
                OperationStateView::Running => Err(operation.progress.unwrap_or_default()),
                OperationStateView::Succeeded => Ok(Ok(())),
                OperationStateView::Failed => Ok(Err(operation.failure.unwrap_or_default())),
            }
        };
        let what = format!("cluster {} is created", spec.name);
        let deadline = if spec.is_in_vm() { 4 * CREATE_TIME } else { CREATE_TIME };
        if let Err(why) = self.wait_for(&what, deadline, ended).await? {
            bail!("{what}: {why}");
        }
        let view = self.wait_healthy(&spec.name, deadline).await?;
        self.add_ordinary_objects(&view.spec).await?;
        Ok(view)
    }

    pub async fn add_ordinary_objects(&self, spec: &ClusterSpec) -> anyhow::Result<()> {
        let Some(script) = ordinary::objects(spec) else { return Ok(()) };
        let node = self.leader_node(&spec.name).await?;
        let (run_dir, port) = self.socket_on(&spec.name, node).await?;
        // In a lab, only the node's own user may log in as `postgres`.
        let mut words = self.launcher(node);
        let to = format!("host={} port={port} user=postgres dbname=postgres client_encoding=UTF8", run_dir.display());
        words.extend([command::postgres_bin()?.join("psql").display().to_string(), "-XvON_ERROR_STOP=1".into(), to]);
        let args: Vec<&str> = words[1..].iter().map(String::as_str).collect();
        command::run_with(Path::new(&words[0]), &args, &[], &script).await?.output().map(drop)
    }

    /// Waits until the cluster is healthy, every expected standby is in the sync set, and no member has a step in progress.
    pub async fn wait_healthy(&self, cluster: &str, deadline: Duration) -> anyhow::Result<ClusterView> {
        let client = self.client()?;
        let healthy = async || {
            let view = client.cluster(cluster).await.map_err(|error| error.to_string())?;
            let counts = view.members.iter().filter(|member| member.in_sync_set).count();
            let seen = view.members.iter().filter_map(|member| member.observed.as_ref());
            let works: Vec<_> = seen.filter_map(|seen| seen.working.as_ref()).map(|working| &working.step).collect();
            // Some standbys are not expected in the sync set: cascaded ones, those that never acknowledge, those in the region of a leader
            // whose region may be lost, and all of an asynchronous cluster. If that is healthy, it has streaming standbys.
            let leader = view.leader.as_ref().map(|leader| &leader.name);
            let fed =
                view.members.iter().filter(|member| member.upstream.is_some() && member.upstream.as_ref() != leader);
            let leads = view.members.iter().find(|member| Some(&member.name) == leader);
            let home = leads.filter(|_| view.spec.survive == Survive::Region).and_then(|member| self.region_of(member));
            let beside = view
                .members
                .iter()
                .filter(|member| !member.in_sync_set && home.is_some() && self.region_of(member) == home);
            let barred =
                view.members.iter().filter(|member| member.differs.iter().any(|how| how == "never acknowledges"));
            let all_count = counts + fed.count() + barred.count() + beside.count().max(1) == view.members.len()
                || view.spec.durability == Durability::Asynchronous;
            if view.health == Health::Healthy && all_count && works.is_empty() {
                return Ok(view);
            }
            Err(format!("{:?}: {}; {counts} standbys count; at work: {works:?}", view.health, view.why))
        };
        self.wait_for(&format!("{cluster} is healthy"), deadline, healthy).await
    }

    /// Waits until the cluster has a confirmed leader in any epoch, and returns the leader's node.
    pub async fn leader_node(&self, cluster: &str) -> anyhow::Result<usize> {
        let client = self.client()?;
        let leads = async || {
            let view = client.cluster(cluster).await.map_err(|error| error.to_string())?;
            let leader = view.leader.as_ref().filter(|_| view.phase == pgstead_api::view::Phase::Confirmed);
            let member = leader.and_then(|leader| view.members.iter().find(|member| member.id == leader.id));
            member.map(|member| member.node.name.clone()).ok_or_else(|| view.why.clone())
        };
        let name = self.wait_for(&format!("{cluster} has a leader"), START_TIME, leads).await?;
        self.node_named(&name)
    }

    /// Waits until a member on another node than `old` is confirmed as the leader.
    pub async fn wait_for_another_leader(
        &self,
        cluster: &str,
        old: usize,
        deadline: Duration,
    ) -> anyhow::Result<usize> {
        let another = async || match self.leader_node(cluster).await {
            Ok(number) if number != old => Ok(number),
            Ok(number) => Err(format!("node {number} leads")),
            Err(error) => Err(format!("{error:#}")),
        };
        self.wait_for(&format!("{cluster} is led from another node than {old}"), deadline, another).await
    }

    pub async fn member_on(&self, cluster: &str, number: usize) -> anyhow::Result<MemberView> {
        let members = self.client()?.cluster_members(cluster).await?;
        let name = &self.node(number).name;
        members.into_iter().find(|member| member.node.name == *name).context("the cluster has no member on that node")
    }

    pub async fn connection(&self, cluster: &str) -> anyhow::Result<ConnectionView> {
        Ok(self.client()?.connection(cluster).await?)
    }
    /// Returns the connection target that reaches the leader through the gateways.
    pub async fn read_write(&self, cluster: &str) -> anyhow::Result<Target> {
        let view = self.connection(cluster).await?;
        Ok(Target::of(&view, &view.read_write)?)
    }
    /// Returns the connection target that reaches a standby through the gateways.
    pub async fn read_only(&self, cluster: &str) -> anyhow::Result<Target> {
        let view = self.connection(cluster).await?;
        Ok(Target::of(&view, &view.read_only)?)
    }
    /// Returns the connection target that bypasses the gateways and tries the members until it finds the primary.
    pub async fn direct(&self, cluster: &str) -> anyhow::Result<Target> {
        let view = self.connection(cluster).await?;
        Ok(Target::of(&view, &view.direct)?)
    }

    /// Changes a node's address in its configuration and in the operator's profile. The node's daemon must be stopped.
    pub fn move_to(&mut self, number: usize, host: &str) -> anyhow::Result<()> {
        let node = &mut self.nodes[number - 1];
        let text = fs::read_to_string(node.config())?;
        let before = format!("host = \"{}\"", node.host);
        if !text.contains(&before) || node.daemon.is_some() {
            bail!("node {number} runs, or its configuration has no {before}");
        }
        fs::write(node.config(), text.replace(&before, &format!("host = \"{host}\"")))?;
        node.host = host.to_string();
        let mut profile = Profile::load(&self.profile())?;
        profile.servers[number - 1] = format!("https://{host}:{}", self.place.node_port);
        Ok(profile.save(&self.profile())?)
    }

    /// Polls `condition` until it returns `Ok`. An `Err` describes the state that was seen instead. After the deadline, the error has the
    /// last such state and the output of `describe`.
    pub async fn wait_for<T>(
        &self,
        what: &str,
        deadline: Duration,
        mut condition: impl AsyncFnMut() -> Result<T, String>,
    ) -> anyhow::Result<T> {
        // Each poll uses processor time in the test and in the node, and on a busy machine that slows the work that the test waits for. So
        // a slow poll is followed by a longer pause.
        let mut pause = Duration::ZERO;
        let paced = async || {
            tokio::time::sleep(pause).await;
            let begun = Tick::now();
            let seen = condition().await;
            pause = (Tick::now().since(begun) * PAUSE_PER_POLL_TIME).min(PAUSE_MAX);
            seen
        };
        match until(deadline, paced).await {
            Ok(value) => Ok(value),
            Err((passed, seen)) => {
                bail!("waited {passed:?} in vain until {what}; last seen: {seen}\n{}", self.describe().await)
            }
        }
    }

    /// Collects diagnostics for a failed test: the state of every cluster, and the last lines of every log.
    pub async fn describe(&self) -> String {
        let mut text = String::new();
        let mut whole = String::new();
        let patience = Duration::from_secs(10);
        match tokio::time::timeout(patience, self.pgstead(&["cluster", "list", "--output", "json"])).await {
            Ok(Ok(said)) => {
                let list: Vec<serde_json::Value> = serde_json::from_str(&said.stdout).unwrap_or_default();
                text.push_str(&said.stderr);
                for name in list.iter().filter_map(|one| one["name"].as_str()) {
                    let args = ["cluster", "show", name, "--output", "json"];
                    let show = self.pgstead(&args);
                    if let Ok(Ok(said)) = tokio::time::timeout(patience, show).await {
                        text.push_str(&in_short(name, &said.stdout));
                        whole.push_str(&format!("--- cluster {name}\n{}{}\n", said.stdout, said.stderr));
                    }
                }
            }
            other => text.push_str(&format!("no list of clusters: {other:?}\n")),
        }
        text.push_str(&whole);
        for node in &self.nodes {
            for log in [vec![node.log(), node.data_dir().join("gateway/gateway.log")], self.member_logs(node)].concat()
            {
                let all = String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
                let lines: Vec<&str> = all.lines().collect();
                let tail = lines[lines.len().saturating_sub(LOG_TAIL)..].join("\n");
                text.push_str(&format!("--- {}\n{tail}\n", log.display()));
            }
        }
        text
    }

    fn member_logs(&self, node: &Node) -> Vec<PathBuf> {
        let members = fs::read_dir(node.data_dir().join("run")).into_iter().flatten().flatten();
        members.flat_map(|entry| ["guard.log", "postgres.log"].map(|name| entry.path().join(name))).collect()
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if let Err(error) = clear(&self.place.folder) {
            eprintln!("{error}");
        }
        for node in &mut self.nodes {
            if let Some(mut daemon) = node.daemon.take() {
                // The daemon is already dead or never started, so this only reaps the child process.
                let _ = daemon.kill();
                let _ = daemon.wait();
            }
        }
        clear_containers(self.place.node_port, self.nodes.len());
    }
}
