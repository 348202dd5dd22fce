//! Shared setup of the fault tests. Clients write rows and append to lists through every gateway and directly to the members. A pinned
//! client keeps writing to the old primary during a fault.
//! The tests run in a lab: kernel namespaces in which each node has its own user, its own address and optionally its own disk.

mod crashes_at_steps;
mod full_disk;
mod host_rules;
mod major_versions;
mod network_partitions;
mod node_crashes;
mod paused_hosts;
mod silent_hosts;

use crate::support::{Bed, LATER, LOAD, REAL_TIMERS, SOON, session, with_own_network};
use anyhow::{Context, bail, ensure};
use pgstead_api::view::{ClusterView, Phase};
use pgstead_cluster_tests::{Appends, History, Lab, Setup, Target, Testbed, Writers, check};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns whether `make faults` has asked for the long form of these tests.
fn is_long_run() -> bool {
    std::env::var_os("PGSTEAD_DRILL").is_some()
}

/// How long the test waits for the first commit of a client that connects only to one primary. After that time the test assumes that
/// another member has become the leader, and switches back.
const PINNED_CLIENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns how many times a test repeats its sequence of faults.
fn rounds() -> usize {
    if is_long_run() { 5 } else { 1 }
}

/// Options for the nodes and the cluster of a fault test.
#[derive(Default)]
pub(crate) struct LabSetup {
    pub(crate) setup: Setup,
    /// Postgres settings of the cluster `app`.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) logical_replication: bool,
    /// Creates extra clusters, so that every node runs a cluster's leader. Raft's leadership normally moves to a node without such a
    /// leader. With this option it stays, so a test can choose whether the Raft leader and the leader of `app` share a node.
    pub(crate) every_node_leads: bool,
}

impl LabSetup {
    fn with_real_timers() -> Self {
        Self { setup: Setup { config: REAL_TIMERS.to_string(), ..Setup::default() }, ..Self::default() }
    }
}

/// Runs a test in a new lab, with three nodes and the three-member cluster `app`. If the machine cannot create a lab, the test fails in CI
/// and is skipped with a note elsewhere.
pub(crate) fn in_lab(
    lab_setup: LabSetup,
    test: impl AsyncFnOnce(&mut Bed) -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    let LabSetup { setup, settings, logical_replication, every_node_leads } = lab_setup;
    with_own_network(
        || Lab::enter(3),
        async |lab| {
            let mut bed = Bed::start_with(Setup { nodes: 3, lab: Some(lab), ..setup }).await?;
            if every_node_leads {
                // Placement puts each new leader on the node with the fewest leaders, so every node gets one.
                for name in ["one", "two", "three"] {
                    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named(name) }).await?;
                }
            }
            bed.create_cluster(&ClusterSpec { settings, logical_replication, ..ClusterSpec::named("app") }).await?;
            test(&mut bed).await
        },
    )
}

/// All clients that write during a fault test.
struct Clients {
    rows: Writers,
    /// One appending client per node, which uses only that node's gateway.
    through: BTreeMap<usize, Appends>,
    /// Appending clients that bypass the gateways and connect to any member that accepts writes.
    direct: Appends,
    /// The appends that stopped clients attempted, with their outcomes. They are kept for the final check for lost commits.
    ended: History,
}

/// A client that connects only to one primary. It stays on that primary's side of a network partition.
struct PinnedClient {
    node: usize,
    host: String,
    appends: Appends,
    /// When the test cut this client's primary off from the other nodes. From then on the primary must acknowledge no commit to this
    /// client.
    since: Tick,
    tried: usize,
    /// The timeline of the leader that was elected while this client's primary was isolated.
    newer: Option<u32>,
}

impl Clients {
    async fn start(bed: &Bed) -> anyhow::Result<Self> {
        let target = bed.read_write("app").await?;
        session(&target).await?;
        Appends::prepare(&target).await?;
        let rows = Writers::start(&target, LOAD).await?;
        let view = bed.connection("app").await?;
        let mut through = BTreeMap::new();
        for node in bed.nodes() {
            let target = Target::under_name(&view, &node.host, node.host.parse()?, view.read_write.port)?;
            through.insert(node.number, Appends::start([target]));
        }
        let direct = bed.direct("app").await?;
        let direct = Appends::start([direct.beginning_with(0), direct.beginning_with(1)]);
        let clients = Self { rows, through, direct, ended: History::default() };
        clients.all_write_through(bed, &[1, 2, 3], Tick::now()).await?;
        Ok(clients)
    }

    /// Waits until the clients of these nodes' gateways have had an append acknowledged after `since`.
    async fn all_write_through(&self, bed: &Bed, nodes: &[usize], since: Tick) -> anyhow::Result<()> {
        for node in nodes {
            if let Err(why) = self.through[node].all_append_again(since, LATER).await {
                bail!("through the gateway of node {node}: {why}\n{}", bed.describe().await);
            }
        }
        Ok(())
    }

    /// Starts a client that connects only to the primary on `node`.
    async fn pinned(bed: &Bed, node: usize) -> anyhow::Result<PinnedClient> {
        let view = bed.connection("app").await?;
        let host = bed.node(node).host.clone();
        let target = Target::under_name(&view, &host, host.parse()?, view.direct.port)?;
        let appends = Appends::start([target]);
        let acknowledged = async || {
            let Err(why) = appends.all_append_again(Tick::now(), PINNED_CLIENT_TIMEOUT).await else { return Ok(()) };
            // Another member may have become the leader since the test chose this client's primary, so switch back to that primary.
            bed.lead_from(node).await.map_err(|error| format!("{error:#}"))?;
            Err(format!("{why:#}"))
        };
        bed.wait_for("the client beside the primary appends", LATER, acknowledged).await?;
        Ok(PinnedClient { node, host, appends, since: Tick::now(), tried: 0, newer: None })
    }

    /// Waits until all clients write again and the cluster is healthy. Then checks the whole history for lost commits, anomalies and split
    /// brain.
    async fn verify(mut self, bed: &Bed) -> anyhow::Result<ClusterView> {
        let now = Tick::now();
        self.all_write_through(bed, &[1, 2, 3], now).await?;
        if let Err(why) = self.direct.all_append_again(now, LATER).await {
            bail!("straight to the members: {why}\n{}", bed.describe().await);
        }
        if let Err(why) = self.rows.all_write_again(now, LATER).await {
            bail!("{why}\n{}", bed.describe().await);
        }
        let view = bed.wait_healthy("app", LATER).await?;
        let mut history = std::mem::take(&mut self.ended);
        for (_, appends) in self.through {
            history.merge(appends.stop().await);
        }
        history.merge(self.direct.stop().await);
        let written = self.rows.stop().await;
        let target = bed.read_write("app").await?;
        let lists = Appends::lists(&target).await?;
        let faults = history.faults(&lists);
        let split = history.split_brain();
        let checked = check(&target, &written.acknowledged).await?;
        let counts = (history.acknowledged_count(), history.looks.len(), checked.acknowledged);
        println!("checked: {} appends and {} rows acknowledged, {} reads", counts.0, counts.2, counts.1);
        if counts.0 == 0 || counts.1 == 0 || counts.2 == 0 {
            bail!("the check has nothing to check: {counts:?}");
        }
        if !faults.is_empty() || !split.is_empty() || !checked.lost.is_empty() {
            bail!(
                "in the lists: {} faults, the first {:?}; split-brain: {split:?}; rows lost: {:?}\n{}",
                faults.len(),
                faults.iter().take(5).collect::<Vec<_>>(),
                checked.lost,
                bed.describe().await
            );
        }
        Ok(view)
    }
}

impl PinnedClient {
    /// Notes that the primary is isolated from now on and must not acknowledge any commit.
    fn mark_isolated(&mut self) {
        self.since = Tick::now();
        self.tried = self.appends.tried();
    }

    /// Waits until `healthy_nodes` report a new leader in place of the isolated primary, and saves the new leader's timeline. A commit that
    /// the isolated primary acknowledges on an earlier timeline is an error. On a later timeline that primary may have been elected again.
    async fn is_replaced(&mut self, bed: &Bed, healthy_nodes: &[usize]) -> anyhow::Result<()> {
        let client = bed.client_of_any(healthy_nodes)?;
        let leads = async || {
            let view = client.cluster("app").await.map_err(|error| error.to_string())?;
            match leader_of(bed, &view).filter(|node| *node != self.node) {
                Some(_) if view.phase == Phase::Confirmed => view.timeline.ok_or_else(|| "no timeline".to_string()),
                _ => Err(format!("{:?}: {}", view.phase, view.why)),
            }
        };
        let what = format!("another node than {} leads", self.node);
        self.newer = Some(bed.wait_for(&what, LATER, leads).await?.0);
        Ok(())
    }

    /// Checks that the client of the isolated primary kept trying to write, and that the primary acknowledged none of these writes.
    async fn check_nothing_acknowledged(self, bed: &Bed, clients: &mut Clients) -> anyhow::Result<()> {
        let until = Tick::now();
        let tries = async || match self.appends.tried() {
            more if more > self.tried => Ok(()),
            _ => Err("it does not try".to_string()),
        };
        // The client must try to write to the isolated primary at least once more. Its previous attempt may hang until it times out, so
        // wait.
        bed.wait_for("the client beside the primary tries", SOON, tries).await?;
        let history = self.appends.stop().await;
        let newer = self.newer.context("nobody has replaced it")?;
        let told = history.acknowledged_before(newer, &self.host, self.since, until);
        ensure!(told == 0, "the primary on node {} acknowledged {told} appends that it alone had", self.node);
        clients.ended.merge(history);
        Ok(())
    }
}

/// Waits until the `asked` nodes report a confirmed leader on another node than `old`, and returns the leader's node.
async fn another_leads(bed: &Bed, old: usize, asked: &[usize]) -> anyhow::Result<usize> {
    let client = bed.client_of_any(asked)?;
    let leads = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        match leader_of(bed, &view).filter(|node| *node != old) {
            Some(node) if view.phase == Phase::Confirmed => Ok(node),
            _ => Err(format!("{:?}: {}", view.phase, view.why)),
        }
    };
    bed.wait_for(&format!("another node than {old} leads"), LATER, leads).await
}

/// Heals the network and waits until every node knows the epoch of `healthy_nodes`. A node that was partitioned may still report the old
/// state.
async fn heal(bed: &Bed, healthy_nodes: &[usize]) -> anyhow::Result<()> {
    bed.lab()?.heal()?;
    all_know(bed, healthy_nodes).await
}

/// Waits until every node knows the epoch that `healthy_nodes` report now.
async fn all_know(bed: &Bed, healthy_nodes: &[usize]) -> anyhow::Result<()> {
    let epoch = bed.client_of_any(healthy_nodes)?.cluster("app").await?.epoch;
    for node in bed.nodes() {
        let client = bed.client_of_any(&[node.number])?;
        let knows = async || {
            let view = client.cluster("app").await.map_err(|error| error.to_string())?;
            if view.epoch >= epoch { Ok(()) } else { Err(format!("it is at epoch {}", view.epoch)) }
        };
        bed.wait_for(&format!("{} knows of epoch {epoch}", node.name), LATER, knows).await?;
    }
    Ok(())
}

fn leader_of(bed: &Testbed, view: &ClusterView) -> Option<usize> {
    let leader = view.leader.as_ref()?;
    let member = view.members.iter().find(|member| member.id == leader.id)?;
    bed.nodes().iter().find(|node| node.name == member.node.name).map(|node| node.number)
}

/// Moves the cluster's leader onto the Raft leader's node or away from it, as `together` says. Returns the node of the cluster's leader.
async fn leader_and_raft(bed: &Bed, together: Together) -> anyhow::Result<usize> {
    // Raft may change its leader at any moment, so check the result and repeat the switchover if needed.
    let arranged = async || {
        let arrange = async {
            let raft = bed.controller().await?;
            let wanted = if together == Together::Yes { raft } else { bed.others(raft)[0] };
            bed.lead_from(wanted).await?;
            anyhow::Ok((wanted, bed.controller().await?))
        };
        match arrange.await {
            Ok((wanted, raft)) if (raft == wanted) == (together == Together::Yes) => Ok(wanted),
            Ok((wanted, raft)) => Err(format!("node {wanted} leads, and node {raft} leads Raft")),
            Err(error) => Err(format!("{error:#}")),
        }
    };
    bed.wait_for(&format!("the cluster's leader is with Raft's: {together:?}"), LATER, arranged).await
}

/// Whether the cluster's leader and the Raft leader run on the same node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Together {
    Yes,
    No,
}

/// Sleeps to give a fault a duration. No assertion depends on the length of the sleep.
async fn let_it_last(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Makes the leader write an unacknowledged DELETE that no standby receives, and kills all three nodes. The leader will need `pg_rewind`.
async fn diverge_leader_and_kill_all(bed: &mut Bed, leader: usize) -> anyhow::Result<()> {
    let view = bed.connection("app").await?;
    let host = bed.node(leader).host.clone();
    let target = Target::under_name(&view, &host, host.parse()?, view.direct.port)?;
    let session = session(&target).await?;
    session.batch_execute("create table ahead (text text); insert into ahead values ('x')").await?;
    for other in bed.others(leader) {
        bed.kill_node(other)?;
    }
    // No other client deletes rows, so a process title with "DELETE waiting" identifies this statement.
    let delete = tokio::spawn(async move { session.execute("delete from ahead", &[]).await });
    let waits = async || {
        let titles: Vec<String> =
            bed.processes(leader).into_iter().filter_map(|one| one.words.into_iter().next()).collect();
        let waits = titles.iter().any(|title| title.contains("DELETE waiting for"));
        if waits { Ok(()) } else { Err(format!("{titles:?}")) }
    };
    bed.wait_for("the deletion is in the leader's log", SOON, waits).await?;
    bed.kill_node(leader)?;
    ensure!(delete.await?.is_err(), "a commit was acknowledged that no standby had");
    Ok(())
}
