//! Injects one fault under a load of writers, and measures how long their writes stop. The benchmarks do this in turn to a pgstead cluster
//! and to a plain pair of Postgres servers.

use anyhow::{Context, bail};
use pgstead_api::SwitchoverBody;
use pgstead_cluster_tests::Reference;
use pgstead_cluster_tests::Testbed;
use pgstead_cluster_tests::{Load, Writers, Written, between, check};
use pgstead_drills::load::Target;
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

pub const CLUSTER: &str = "app";
pub const PATIENCE: Duration = Duration::from_secs(120);
/// How long the clients write before the fault (`BEFORE`) and after they have recovered (`AFTER`).
pub const BEFORE: Duration = Duration::from_millis(1000);
const AFTER: Duration = Duration::from_millis(300);
/// The clients write this much longer before a host falls silent, because pgstead measures a line for 3 s before it shortens its wait.
const QUIET: Duration = Duration::from_secs(3);
/// A host stays silent for at least this long. pgstead would take a shorter silence for a stall, and wait longer in the next rounds.
const SILENT_MIN: Duration = Duration::from_secs(2);
/// Clients that are not paused have a write acknowledged within this time.
const GLANCE: Duration = Duration::from_millis(10);
/// Number of acknowledged writes that shows that clients have resumed after a fault.
const ENOUGH: usize = 100;
/// How many times the benchmark tries to inject a fault with the controller on the right node. Raft may elect another one at any time.
pub const ATTEMPTS: usize = 10;
/// Idle clusters that are led from the other two nodes while the controller is to stay with the leader. The controller leaves a leader's
/// node within 2 s, unless every voter leads a cluster.
const ANCHORS: [&str; 2] = ["anchor1", "anchor2"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    PostmasterKilled,
    NodeKilled,
    /// The leader's node is killed while it also runs the controller, which leads Raft.
    ControllerNodeKilled,
    /// Every process of the leader's node gets SIGSTOP, so its connections stay open but never answer.
    NodeFrozen,
    ControllerNodeFrozen,
    /// Every packet between the leader's node and the other nodes is dropped.
    NodeCutOff,
    Switchover,
}

impl Fault {
    pub const ALL: [Fault; 7] = [
        Fault::PostmasterKilled,
        Fault::NodeKilled,
        Fault::ControllerNodeKilled,
        Fault::NodeFrozen,
        Fault::ControllerNodeFrozen,
        Fault::NodeCutOff,
        Fault::Switchover,
    ];

    pub fn hits_controller(self) -> bool {
        matches!(self, Fault::ControllerNodeKilled | Fault::ControllerNodeFrozen)
    }

    fn is_silent(self) -> bool {
        matches!(self, Fault::NodeFrozen | Fault::ControllerNodeFrozen | Fault::NodeCutOff)
    }

    /// Parses a fault by the name that it has in the JSON report.
    pub fn parse(name: &str) -> anyhow::Result<Fault> {
        let faults = || Fault::ALL.iter().map(|fault| serde_json::to_value(fault).unwrap_or_default());
        let at = faults().position(|known| known == name);
        at.and_then(|at| Fault::ALL.get(at).copied()).with_context(|| {
            let known: Vec<String> = faults().filter_map(|known| known.as_str().map(str::to_string)).collect();
            format!("FAULTS names {name:?}; known are {}", known.join(","))
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Fault::PostmasterKilled => "postmaster killed",
            Fault::NodeKilled => "whole node killed",
            Fault::ControllerNodeKilled => "controller's node",
            Fault::NodeFrozen => "whole node frozen",
            Fault::ControllerNodeFrozen => "controller frozen",
            Fault::NodeCutOff => "whole node cut off",
            Fault::Switchover => "switchover",
        })
    }
}

/// The writers' view of one fault.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    /// The longest time in which no client had a write acknowledged.
    pub gap: Duration,
    /// The longest time that any single client went without an acknowledged write.
    pub client_gap: Duration,
    pub acknowledged: usize,
    pub lost: usize,
    /// Failed statements, summed over all clients.
    pub failures: usize,
}

/// Returns the node of the cluster's leader, and whether the controller runs on that node too.
async fn leader_and_controller(bed: &Testbed) -> anyhow::Result<(usize, bool)> {
    let leader = bed.leader_node(CLUSTER).await?;
    let name = &bed.node(leader).name;
    Ok((leader, bed.client()?.nodes().await?.iter().any(|node| node.controller && node.name == *name)))
}

/// Makes the cluster's member on `node` its leader.
async fn lead_from(bed: &Testbed, cluster: &str, node: &str) -> anyhow::Result<()> {
    bed.wait_healthy(cluster, PATIENCE).await?;
    let leader = bed.leader_node(cluster).await?;
    if bed.node(leader).name != node {
        let members = bed.client()?.cluster_members(cluster).await?;
        let target = members.iter().find(|member| member.node.name == node).context("no member there")?;
        let body = SwitchoverBody { to: Some(target.name.clone()), ..Default::default() };
        bed.client()?.switchover(cluster, &body, None).await?;
        bed.wait_for_another_leader(cluster, leader, PATIENCE).await?;
        bed.wait_healthy(cluster, PATIENCE).await?;
    }
    Ok(())
}

/// Deletes the clusters that were added beside the measured one, and waits until they are gone.
pub async fn delete_others(bed: &Testbed, others: &[impl AsRef<str>]) -> anyhow::Result<()> {
    let client = bed.client()?;
    for name in others {
        client.delete_cluster(name.as_ref(), None).await?;
    }
    let gone = async || match client.clusters().await {
        Ok(clusters) if clusters.len() == 1 => Ok(()),
        Ok(clusters) => Err(format!("{} clusters are there", clusters.len())),
        Err(error) => Err(error.to_string()),
    };
    bed.wait_for("the other clusters are gone", PATIENCE, gone).await
}

/// Prepares a fault. If the fault is to kill both the leader and the controller, moves the leader to the controller's node. For any other
/// fault, waits until the controller has left the leader's node.
async fn arrange(bed: &Testbed, fault: Fault) -> anyhow::Result<()> {
    bed.wait_healthy(CLUSTER, PATIENCE).await?;
    match fault {
        Fault::ControllerNodeKilled | Fault::ControllerNodeFrozen => {
            let leader = &bed.node(bed.leader_node(CLUSTER).await?).name;
            let nodes = bed.client()?.nodes().await?;
            let seat = nodes.iter().find(|node| node.name != *leader).context("there is only one node")?;
            for (anchor, node) in ANCHORS.into_iter().zip(nodes.iter().filter(|node| node.name != seat.name)) {
                lead_from(bed, anchor, &node.name).await?;
            }
            let client = bed.client()?;
            let seated = async || match client.nodes().await {
                Ok(now) if now.iter().any(|node| node.controller && node.name == seat.name) => Ok(()),
                Ok(_) => Err("it is on another node".to_string()),
                Err(error) => Err(error.to_string()),
            };
            bed.wait_for("the controller moves to the node that leads no cluster", PATIENCE, seated).await?;
            lead_from(bed, CLUSTER, &seat.name).await
        }
        _ => {
            let away = async || match leader_and_controller(bed).await {
                Ok((_, false)) => Ok(()),
                Ok((_, true)) => Err("the controller is on the leader's node".to_string()),
                Err(error) => Err(format!("{error:#}")),
            };
            bed.wait_for("the controller leaves the leader's node", PATIENCE, away).await
        }
    }
}

/// Injects one fault into the pgstead cluster and measures the outage. Returns `None` if the controller was on the wrong node for this
/// fault in every attempt.
pub async fn measure_pgstead(
    bed: &mut Testbed,
    fault: Fault,
    load: Load,
    first_id: i64,
) -> anyhow::Result<Option<Outage>> {
    if !fault.hits_controller() {
        let outage = inject(bed, fault, load, first_id).await?;
        // The old leader's recovery and rewind would otherwise slow down whatever is measured next on this machine.
        bed.wait_healthy(CLUSTER, PATIENCE).await?;
        return Ok(outage);
    }
    bed.wait_healthy(CLUSTER, PATIENCE).await?;
    for anchor in ANCHORS {
        bed.create_cluster(&ClusterSpec::named(anchor)).await?;
    }
    let outage = inject(bed, fault, load, first_id).await?;
    bed.wait_healthy(CLUSTER, PATIENCE).await?;
    delete_others(bed, &ANCHORS).await?;
    Ok(outage)
}

async fn inject(bed: &mut Testbed, fault: Fault, load: Load, first_id: i64) -> anyhow::Result<Option<Outage>> {
    for attempt in 0..ATTEMPTS {
        arrange(bed, fault).await?;
        let target = bed.read_write(CLUSTER).await?;
        let writers = warm_up(&target, load, first_id + (attempt * 10_000) as i64).await?;
        if fault.is_silent() {
            tokio::time::sleep(QUIET).await;
        }
        let (leader, controller_there) = leader_and_controller(bed).await?;
        if controller_there != fault.hits_controller() {
            writers.stop().await;
            continue;
        }
        let postmaster = bed.postmaster(CLUSTER, leader).await?;
        let at = Tick::now();
        match fault {
            Fault::PostmasterKilled => {
                if !postmaster.signal(rustix::process::Signal::KILL) {
                    bail!("{postmaster} had ended by itself");
                }
            }
            Fault::NodeKilled | Fault::ControllerNodeKilled => {
                bed.kill_node(leader)?;
            }
            Fault::NodeFrozen | Fault::ControllerNodeFrozen => {
                bed.freeze_node(leader);
            }
            Fault::NodeCutOff => {
                let others = Vec::from_iter(bed.nodes().iter().map(|node| node.number).filter(|node| *node != leader));
                bed.lab()?.cut(&between(&[leader], &others))?;
            }
            Fault::Switchover => {
                bed.client()?.switchover(CLUSTER, &SwitchoverBody::default(), None).await?;
            }
        }
        if fault.is_silent() {
            tokio::time::sleep(SILENT_MIN).await;
            // The silent node would not answer, or would name itself as the leader.
            let others = Vec::from_iter(bed.nodes().iter().map(|node| node.number).filter(|node| *node != leader));
            let (client, old) = (bed.client_of_any(&others)?, bed.node(leader).name.clone());
            let is_replaced = async || {
                let view = client.cluster(CLUSTER).await.map_err(|error| error.to_string())?;
                let leads =
                    view.members.iter().find(|member| view.leader.as_ref().is_some_and(|it| it.id == member.id));
                if leads.is_some_and(|member| member.node.name != old) { Ok(()) } else { Err(view.why) }
            };
            bed.wait_for("another member leads", PATIENCE, is_replaced).await?;
            // Clients of the silent node's gateway hang until its return. Clients of the other gateways must resume before that.
            let since = Tick::now();
            let gone_on = async || match writers.acknowledged_since(since) {
                0..ENOUGH => Err("they do not".to_string()),
                _ => Ok(()),
            };
            bed.wait_for("clients of the other gateways write", PATIENCE, gone_on).await?;
            if fault == Fault::NodeCutOff {
                bed.lab()?.heal()?;
            } else {
                bed.thaw_node(leader);
            }
        }
        wait_for_writes_elsewhere(bed, &writers, leader).await?;
        let written = wind_down(writers).await;
        if matches!(fault, Fault::NodeKilled | Fault::ControllerNodeKilled) {
            bed.start_daemon(leader)?;
        }
        return judge(&target, &written?, at).await.map(Some);
    }
    Ok(None)
}

/// Waits until a node other than `old` has the primary. The benchmark asks the API only while commits succeed. Requests during the pause
/// would take CPU time from the promotion, and the reference pair has no such load.
async fn wait_for_writes_elsewhere(bed: &Testbed, writers: &Writers, old: usize) -> anyhow::Result<()> {
    let has_moved = async || {
        let since = Tick::now();
        tokio::time::sleep(GLANCE).await;
        if writers.acknowledged_since(since) == 0 {
            return Err("no client writes".to_string());
        }
        match bed.leader_node(CLUSTER).await {
            Ok(number) if number != old => Ok(()),
            Ok(number) => Err(format!("node {number} leads")),
            Err(error) => Err(format!("{error:#}")),
        }
    };
    bed.wait_for("the clients write to another leader", PATIENCE, has_moved).await
}

/// Injects the same fault into the plain pair, and rebuilds its standby afterwards.
pub async fn measure_reference(
    reference: &mut Reference,
    fault: Fault,
    load: Load,
    first_id: i64,
) -> anyhow::Result<Outage> {
    let target = reference.read_write();
    let writers = warm_up(&target, load, first_id).await?;
    let standby = reference.standby_session().await?;
    let at = Tick::now();
    match fault {
        Fault::PostmasterKilled => reference.kill_postmaster_and_promote(&standby).await?,
        // In the baseline, a plain Postgres pair, the primary is killed instead of silenced. The promotion would be just as quick after a
        // freeze, but the clients would not notice that the primary is frozen.
        Fault::NodeKilled
        | Fault::ControllerNodeKilled
        | Fault::NodeFrozen
        | Fault::ControllerNodeFrozen
        | Fault::NodeCutOff => {
            reference.kill_all_and_promote(&standby).await?;
        }
        Fault::Switchover => reference.switch_over(&standby).await?,
    }
    let written = wind_down(writers).await?;
    let result = judge(&target, &written, at).await;
    reference.rebuild_standby().await?;
    result
}

/// Starts the writers, and returns them after each has written for a while.
pub async fn warm_up(target: &Target, load: Load, first_id: i64) -> anyhow::Result<Writers> {
    let writers = Writers::start_at(target, load, first_id).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    tokio::time::sleep(BEFORE).await;
    Ok(writers)
}

/// Waits until every writer has resumed, and then stops the writers.
pub async fn wind_down(writers: Writers) -> anyhow::Result<Written> {
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    tokio::time::sleep(AFTER).await;
    Ok(writers.stop().await)
}

async fn judge(target: &Target, written: &Written, at: Tick) -> anyhow::Result<Outage> {
    let checked = check(target, &written.acknowledged).await?;
    Ok(Outage {
        gap: written.longest_gap(at).length,
        client_gap: written.longest_gap_of_a_client(at).length,
        acknowledged: checked.acknowledged,
        lost: checked.lost.len(),
        failures: written.failures,
    })
}
