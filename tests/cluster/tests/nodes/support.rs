//! Helpers that the cluster tests share: a testbed that runs alone in its process, clients under load, and the check for lost commits.

mod command_lines;

use anyhow::{Context, bail, ensure};
use pgstead_api::view::{ClusterView, FindingView, Health, Phase};
use pgstead_cluster_tests::{Lab, Load, Place, Setup, Target, Testbed, Writers, check, until};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Epoch, Tick};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio_postgres::Client;

/// Deadline for a step that takes seconds on an idle machine. Only a failing test waits this long.
pub const SOON: Duration = Duration::from_secs(120);
/// Deadline for work of several steps, each of which may wait for a daemon to start.
pub const LATER: Duration = Duration::from_secs(600);

/// The timers of a testbed without a table `[timing]`. On a busy machine, a late heartbeat or a slow restart then changes no leader.
pub const LONG_TIMERS: &str = "timing = { lease_ms = 60000, suspicion_ms = 5000 }\n";
/// The product's own timers, for a test of failure detection.
pub const REAL_TIMERS: &str = "[timing]";
/// The product's own wait for a silent host, with a lease that does not end during a test.
pub const LONG_LEASE: &str = "[timing]\nlease_ms = 60000";

/// A write load that always has a commit in flight, and is light enough for a machine with two cores.
pub const LOAD: Load = Load { clients: 3, per_second: 30, retry: Duration::from_millis(20) };

/// The group of `.config/nextest.toml` whose tests run alone.
const ALONE: &str = "real-timers";

static TURN: Mutex<()> = Mutex::const_new(());

/// A testbed that holds a process-wide lock. Two clusters of real processes side by side would make each other miss deadlines.
pub struct Bed {
    bed: Testbed,
    // The process-wide lock is the last field to be dropped, so the next testbed starts only after the processes of this testbed have
    // exited.
    _turn: MutexGuard<'static, ()>,
}

impl Deref for Bed {
    type Target = Testbed;
    fn deref(&self) -> &Testbed {
        &self.bed
    }
}

impl DerefMut for Bed {
    fn deref_mut(&mut self) -> &mut Testbed {
        &mut self.bed
    }
}

/// Gives the nodes long timers, unless the test has its own. Refuses the real wait for a silent host if the runner runs other tests too.
fn with_timers(mut setup: Setup, group: Option<String>) -> anyhow::Result<Setup> {
    if !setup.config.contains("[timing]") {
        setup.config.insert_str(0, LONG_TIMERS);
    }
    ensure!(
        setup.config.contains("suspicion_ms") || group.is_none_or(|group| group == ALONE),
        "this test has the real wait for a silent host, so it must run alone; add its module to the group {ALONE} in .config/nextest.toml"
    );
    Ok(setup)
}

fn test_group() -> Option<String> {
    std::env::var("NEXTEST_TEST_GROUP").ok()
}

impl Bed {
    pub async fn start(nodes: usize) -> anyhow::Result<Self> {
        Self::start_with(Setup { nodes, ..Setup::default() }).await
    }

    pub async fn start_with(setup: Setup) -> anyhow::Result<Self> {
        let _turn = TURN.lock().await;
        Ok(Self { bed: Testbed::start_with(with_timers(setup, test_group())?).await?, _turn })
    }

    /// Configures all nodes of `setup`, but starts and joins only the first `joined` nodes.
    pub async fn found(setup: Setup, joined: usize) -> anyhow::Result<Self> {
        let mut bed = Self::prepared(setup).await?;
        bed.found().await?;
        for number in 2..=joined {
            bed.join(number).await?;
        }
        bed.wait_reachable(joined).await?;
        Ok(bed)
    }

    /// Writes the configuration files of the nodes and starts no process.
    pub async fn prepared(setup: Setup) -> anyhow::Result<Self> {
        let _turn = TURN.lock().await;
        Ok(Self { bed: Testbed::prepare(Place::fresh(setup.nodes)?, with_timers(setup, test_group())?)?, _turn })
    }

    /// Waits until the controller reaches `count` nodes, and every node that is meant to vote in Raft does so. Until then, some nodes may
    /// have no copy of the record on their disk.
    pub async fn wait_reachable(&self, count: usize) -> anyhow::Result<()> {
        let reachable = async || self.are_reachable(count).await;
        self.wait_for(&format!("at least {count} nodes are reachable"), SOON, reachable).await
    }

    /// Checks once that at least `count` nodes are reachable and that every intended voter votes.
    pub async fn are_reachable(&self, count: usize) -> Result<(), String> {
        let client = self.client().map_err(|error| error.to_string())?;
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let reachable = nodes.iter().filter(|node| node.observed.as_ref().is_some_and(|seen| seen.reachable)).count();
        let all_vote = nodes.iter().flat_map(|node| &node.findings).all(|found| found.code != "not_voting_yet");
        if reachable >= count && all_vote { Ok(()) } else { Err(format!("{reachable} are, all vote: {all_vote}")) }
    }

    /// Starts `nodes` nodes and creates the cluster `app` with a member on each node.
    pub async fn with_cluster(nodes: usize) -> anyhow::Result<Self> {
        Self::with_cluster_and(nodes, "").await
    }

    /// The same, with `config` in every `node.toml`.
    pub async fn with_cluster_and(nodes: usize, config: &str) -> anyhow::Result<Self> {
        let bed = Self::start_with(Setup { nodes, config: config.to_string(), ..Setup::default() }).await?;
        let members = u8::try_from(nodes).context("too many nodes")?;
        bed.create_cluster(&ClusterSpec { members, ..ClusterSpec::named("app") }).await?;
        Ok(bed)
    }

    /// Starts clients that write a light load to `app` through the gateways.
    pub async fn writers(&self) -> anyhow::Result<Writers> {
        self.writers_on("app").await
    }
    pub async fn writers_on(&self, cluster: &str) -> anyhow::Result<Writers> {
        let target = self.read_write(cluster).await?;
        // A gateway that has just started may not listen yet, so wait for a first connection.
        session(&target).await?;
        // The usual load would leave an emulated leader no time for anything else.
        let is_in_vm = self.client()?.cluster(cluster).await?.spec.is_in_vm();
        let writers = Writers::start(&target, if is_in_vm { Load { per_second: 1, ..LOAD } } else { LOAD }).await?;
        writers.all_write_again(Tick::now(), SOON).await?;
        Ok(writers)
    }

    /// Waits until every client has written once more. A failure describes the deployment.
    pub async fn all_write_again(&self, writers: &Writers, deadline: Duration) -> anyhow::Result<()> {
        if let Err(why) = writers.all_write_again(Tick::now(), deadline).await {
            bail!("{why}\n{}", self.describe().await);
        }
        Ok(())
    }

    /// Waits until every client writes again and the cluster is healthy. Then checks that the leader has every acknowledged row.
    pub async fn nothing_is_lost(&self, writers: Writers) -> anyhow::Result<ClusterView> {
        self.nothing_is_lost_of("app", writers).await
    }
    pub async fn nothing_is_lost_of(&self, cluster: &str, writers: Writers) -> anyhow::Result<ClusterView> {
        self.all_write_again(&writers, LATER).await?;
        let view = self.wait_healthy(cluster, LATER).await?;
        let written = writers.stop().await;
        let checked = check(&self.read_write(cluster).await?, &written.acknowledged).await?;
        if checked.acknowledged == 0 || !checked.lost.is_empty() {
            bail!(
                "of {} acknowledged rows these are lost: {:?}\n{}",
                checked.acknowledged,
                checked.lost,
                self.describe().await
            );
        }
        Ok(view)
    }

    /// Waits until a standby returns the single row of `table`. The read-only port routes to the leader while no standby accepts clients,
    /// so the query also checks `pg_is_in_recovery()`.
    pub async fn standby_has_one_row(&self, table: &str) -> anyhow::Result<()> {
        let query = format!("SELECT 1 FROM {table} WHERE pg_is_in_recovery()");
        self.read_only("app").await?.in_a_session(async |client| client.query_one(&query, &[]).await.map(drop)).await
    }

    /// Returns the numbers of all nodes except `number`.
    pub fn others(&self, number: usize) -> Vec<usize> {
        self.nodes().iter().map(|node| node.number).filter(|other| *other != number).collect()
    }

    /// Returns the numbers of the nodes that run the cluster's standbys.
    pub async fn standbys(&self, cluster: &str) -> anyhow::Result<Vec<usize>> {
        let leader = self.leader_node(cluster).await?;
        let members = self.client()?.cluster_members(cluster).await?;
        let of = |name: &str| self.nodes().iter().find(|node| node.name == name).map(|node| node.number);
        Ok(members.iter().filter_map(|member| of(&member.node.name)).filter(|number| *number != leader).collect())
    }

    /// Waits until the confirmed leader is on another node than `number`, and returns the new leader's node.
    pub async fn leader_leaves(&self, cluster: &str, number: usize) -> anyhow::Result<usize> {
        let client = self.client()?;
        let name = self.node(number).name.clone();
        let left = async || {
            let view = client.cluster(cluster).await.map_err(|error| error.to_string())?;
            let leader = view.leader.as_ref().filter(|_| view.phase == Phase::Confirmed).map(|leader| leader.id);
            let member = view.members.iter().find(|member| Some(member.id) == leader);
            let elsewhere = member.map(|member| &member.node.name).filter(|node| **node != name);
            let node = elsewhere.and_then(|node| self.nodes().iter().find(|known| known.name == *node));
            node.map(|node| node.number).ok_or(view.why)
        };
        self.wait_for(&format!("{cluster} is led from another node than {name}"), LATER, left).await
    }

    /// Waits until a leader is confirmed in an epoch after `epoch`, and returns its node. The old leader may be elected again: that is
    /// correct if no other node was reachable when it crashed.
    pub async fn leader_after(&self, cluster: &str, epoch: Epoch) -> anyhow::Result<usize> {
        let client = self.client()?;
        let later = async || {
            let view = client.cluster(cluster).await.map_err(|error| error.to_string())?;
            let is_later = view.epoch > epoch && view.phase == Phase::Confirmed;
            if is_later { Ok(()) } else { Err(format!("epoch {}: {}", view.epoch, view.why)) }
        };
        self.wait_for(&format!("{cluster} has a leader after epoch {epoch}"), LATER, later).await?;
        self.leader_node(cluster).await
    }

    /// Kills the leader's postmaster, repeatedly if needed, until another member leads. Returns the new leader's node.
    pub async fn crash_leader(&self, cluster: &str) -> anyhow::Result<usize> {
        let crash = async || {
            let leader = self.leader_node(cluster).await?;
            let epoch = self.client()?.cluster(cluster).await?.epoch;
            self.kill_postmaster(cluster, leader).await?;
            anyhow::Ok((leader, self.leader_after(cluster, epoch).await?))
        };
        let another = async || match crash().await {
            Ok((leader, next)) if next != leader => Ok(next),
            Ok((leader, _)) => Err(format!("node {leader} leads again")),
            Err(error) => Err(format!("{error:#}")),
        };
        self.wait_for(&format!("another member leads {cluster} after a crash"), LATER, another).await
    }

    /// Makes the member on `node` the leader of `app`. This is setup and does not test the switchover: the request is repeated if it was
    /// blocked or if another member was elected.
    pub async fn lead_from(&self, node: usize) -> anyhow::Result<()> {
        let name = self.member_on("app", node).await?.name;
        let leads = async || {
            let view = self.wait_healthy("app", LATER).await.map_err(|error| format!("{error:#}"))?;
            if view.leader.is_some_and(|leader| leader.name == name) {
                return Ok(());
            }
            let said = self.pgstead(&["cluster", "switchover", "app", "--to", &name]).await;
            let said = said.map_err(|error| error.to_string())?;
            Err(format!("the switchover ended with {:?}: {}{}", said.code, said.stdout, said.stderr))
        };
        self.wait_for(&format!("node {node} leads"), LATER, leads).await
    }

    /// Waits until a node is the controller, and returns its number. It may be about to hand over: see [`Self::settled_controller`].
    pub async fn controller(&self) -> anyhow::Result<usize> {
        self.controller_besides(&[]).await
    }

    /// Waits until the controller is not on the node that leads `app`. It leaves that node some seconds after the leader is confirmed.
    pub async fn settled_controller(&self) -> anyhow::Result<usize> {
        self.controller_besides(&[self.leader_node("app").await?]).await
    }

    /// Waits until the controller is on none of these nodes, and returns the number of its node.
    pub async fn controller_besides(&self, unwanted: &[usize]) -> anyhow::Result<usize> {
        let client = self.client()?;
        let find = async || {
            let nodes = client.nodes().await.map_err(|error| error.to_string())?;
            let name = nodes.iter().find(|node| node.controller).map(|node| &node.name);
            let number = self.nodes().iter().find(|node| Some(&node.name) == name).map(|node| node.number);
            number.filter(|number| !unwanted.contains(number)).ok_or_else(|| format!("the controller is {name:?}"))
        };
        self.wait_for(&format!("a node other than {unwanted:?} is the controller"), SOON, find).await
    }

    /// Waits until the cluster has the `wanted` health, and returns its view.
    pub async fn health(&self, cluster: &str, wanted: Health) -> anyhow::Result<ClusterView> {
        let client = self.client()?;
        let is_so = async || {
            let view = client.cluster(cluster).await.map_err(|error| error.to_string())?;
            if view.health == wanted { Ok(view) } else { Err(format!("{:?}: {}", view.health, view.why)) }
        };
        self.wait_for(&format!("{cluster} is {wanted:?}"), SOON, is_so).await
    }

    /// Waits until the cluster has a finding with this code, and returns the finding's message.
    pub async fn finding(&self, cluster: &str, code: &str) -> anyhow::Result<String> {
        self.finding_about(cluster, None, code).await
    }

    /// Waits for a finding about the member on `node`, and returns its message. Another member may already have a finding with this code.
    pub async fn finding_on(&self, cluster: &str, node: usize, code: &str) -> anyhow::Result<String> {
        self.finding_about(cluster, Some(&self.member_on(cluster, node).await?.name), code).await
    }

    async fn finding_about(&self, cluster: &str, member: Option<&str>, code: &str) -> anyhow::Result<String> {
        let client = self.client()?;
        let found = async || {
            let view = client.cluster(cluster).await.map_err(|error| error.to_string())?;
            let is_it = |finding: &&FindingView| {
                finding.code == code && member.is_none_or(|name| finding.member.as_deref() == Some(name))
            };
            let codes: Vec<_> = view.findings.iter().map(|finding| (&finding.code, &finding.member)).collect();
            match view.findings.iter().find(is_it) {
                Some(finding) => Ok(finding.message.clone()),
                None => Err(format!("{:?} ({}), findings {codes:?}", view.health, view.why)),
            }
        };
        let of = member.map(|name| format!(" of {name}")).unwrap_or_default();
        self.wait_for(&format!("{cluster} has the finding {code}{of}"), SOON, found).await
    }
}

/// Runs a test in the network namespace that `enter` makes. If the machine cannot make one, the test fails in CI and is skipped with a note
/// elsewhere.
pub fn with_own_network<N>(
    enter: impl FnOnce() -> anyhow::Result<N> + Send,
    test: impl AsyncFnOnce(N) -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    if let Some(why) = Lab::missing() {
        ensure!(std::env::var_os("CI").is_none(), "in CI this test must run: {why}");
        eprintln!("NOT RUN: {why}");
        return Ok(());
    }
    // The namespace applies to this thread and the threads that it starts, so the tokio runtime is created inside it.
    let run = || {
        let network = enter()?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        runtime.block_on(test(network))
    };
    std::thread::scope(|scope| match scope.spawn(run).join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

/// Returns the start time of the session's postmaster, to the microsecond.
pub async fn started_at(client: &Client) -> anyhow::Result<String> {
    Ok(client.query_one("select pg_postmaster_start_time()::text", &[]).await?.get(0))
}

/// Connects to `target`, and retries until a connection succeeds.
pub async fn session(target: &Target) -> anyhow::Result<Client> {
    let connect = async || target.connect().await.map_err(|error| error.to_string());
    until(SOON, connect).await.map_err(|(passed, seen)| anyhow::anyhow!("no session within {passed:?}: {seen}"))
}

/// The line of `node.toml` that gives a node Debian's own Postgres.
pub fn packaged_postgres() -> anyhow::Result<String> {
    Ok(format!("postgres_bin = [{:?}]\n", pgstead_cluster_tests::packaged_bin()?))
}

/// Returns the `bin` directory of Postgres 17: `PGSTEAD_NEWER_POSTGRES`, or the download of `scripts/newer-postgres.sh`.
pub fn newer_postgres() -> anyhow::Result<PathBuf> {
    if let Some(bin) = std::env::var_os("PGSTEAD_NEWER_POSTGRES") {
        return Ok(bin.into());
    }
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize()?;
    let bin = root.join("target/postgres-17/usr/lib/postgresql/17/bin");
    ensure!(bin.join("postgres").exists(), "{} is missing; run scripts/setup.sh test", bin.display());
    Ok(bin)
}

mod quick {
    use super::*;

    #[test]
    fn only_a_test_that_runs_alone_gets_the_real_wait_for_a_silent_host() {
        let config = |config: &str, group: &str| {
            let setup = Setup { config: config.to_string(), ..Setup::default() };
            with_timers(setup, Some(group.to_string())).map(|setup| setup.config).ok()
        };
        assert_eq!(config("[gateway]", "@global"), Some(format!("{LONG_TIMERS}[gateway]")));
        assert_eq!(config(REAL_TIMERS, ALONE).as_deref(), Some(REAL_TIMERS));
        assert_eq!((config(REAL_TIMERS, "@global"), config(LONG_LEASE, "@global")), (None, None));
    }
}

/// Draws numbers from a seed.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = BuildHasherDefault::<DefaultHasher>::new().hash_one(self.0);
        self.0 % bound
    }
}
