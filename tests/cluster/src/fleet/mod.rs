//! A large deployment on one machine: three real voters with their gateways, and simulated workers in this process.
//!
//! Each worker joins through the API, and has its own key and its own TLS connections. It runs the real agent and the real encoder of
//! reports. Its Postgres is a model whose steps take no time, so the figures are those of the control plane alone.

mod connection;
mod controller_line;
mod host;
mod node;
mod postgres;
mod report_stream;
mod world;

pub use world::Counts;

use crate::place::Place;
use crate::testbed::{Setup, Testbed};
use anyhow::{Context, bail, ensure};
use connection::{Identity, Keeper};
use futures::{StreamExt, TryStreamExt, stream};
use pgstead_api::client::Client;
use pgstead_api::view::NodeServiceView;
use pgstead_drills::until;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{MemberId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::task::JoinHandle;
use world::{Arrivals, World};

const ZONES: usize = 3;
/// No process opens these ports, because every member is simulated and gateways have only the shared port.
const MEMBER_PORTS: &str = "8000-19999";
const PATIENCE: Duration = Duration::from_secs(300);
/// Each broadcast costs a message to every worker, and joins at the same time share one.
const JOINS_AT_ONCE: usize = 8;
/// Placements at the same time choose the same nodes, so more would load the nodes unevenly.
const CREATIONS_AT_ONCE: usize = 4;
/// The simulated nodes finish `initdb` for this many new clusters at once. The controller then records their first elections in shared
/// Raft writes. With many more, the first cluster would wait so long that its findings became events.
const STARTS_AT_ONCE: usize = 100;
const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// Conditions about all clusters are too costly for the usual polling.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The way of one new leader's route to the workers.
pub struct RouteSpread {
    pub leader: MemberId,
    /// The time in the confirming entry, which the controller took before it proposed that entry.
    pub confirmed_at: WallTime,
    pub arrivals: Vec<WallTime>,
}

pub struct Fleet {
    /// The voters. Voter `n` is in the zone `n % 3`, like worker `n`.
    pub bed: Testbed,
    keepers: Arc<[Keeper]>,
    identities: Vec<Arc<Identity>>,
    running: BTreeMap<usize, JoinHandle<!>>,
    world: Arc<Mutex<World>>,
    clusters: usize,
    _shared_port: Place,
}

impl Fleet {
    /// Starts the voters. They get no members.
    pub async fn start() -> anyhow::Result<Self> {
        let bed = Testbed::start_with(Setup { nodes: ZONES, zones: ZONES, ..Setup::default() }).await?;
        let client = bed.client()?;
        let limit = async || client.limit_keepers(ZONES as u8).await.map_err(|error| error.to_string());
        bed.wait_for("only the voters keep the record", PATIENCE, limit).await?;
        let shared_port = Place::fresh(ZONES)?;
        bed.pgstead(&["shared-port", "enable", "--port", &shared_port.node_port.to_string()]).await?.output()?;
        bed.pgstead(&["dns", "enable", "--domain", "pg.test"]).await?.output()?;
        bed.pgstead(&["ports", "add", MEMBER_PORTS]).await?.output()?;
        let mut keepers = Vec::new();
        for node in bed.nodes() {
            let view = client.set_node_service(&node.name, NodeServiceView::Cordoned).await?;
            keepers.push(Keeper { node: view.id, host: view.host, port: view.port });
        }
        let (identities, running, world) = Default::default();
        Ok(Self { bed, keepers: keepers.into(), identities, running, world, clusters: 0, _shared_port: shared_port })
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().expect("no simulated node panics while it holds a lock")
    }

    pub fn counts(&self) -> Counts {
        self.world().counts
    }

    /// The number of the voter that is the controller.
    pub async fn controller(&self) -> anyhow::Result<usize> {
        for node in self.bed.nodes() {
            if self.bed.client()?.node(&node.name).await?.controller {
                return Ok(node.number);
            }
        }
        bail!("no voter is the controller")
    }

    /// A client that asks the controller directly.
    pub async fn client(&self) -> anyhow::Result<Client> {
        self.bed.client_of(self.controller().await?)
    }

    /// Joins more workers, and waits until the controller has heard them.
    pub async fn join(&mut self, count: usize) -> anyhow::Result<()> {
        let client = &self.client().await?;
        let (first, port) = (self.identities.len(), self.keepers[0].port);
        let join = |index: usize| async move {
            let identity = Identity::join(client, index, &format!("z{}", index % ZONES), port).await;
            identity.with_context(|| format!("worker {index} cannot join"))
        };
        let mut joined = stream::iter(first..first + count).map(join).buffered(JOINS_AT_ONCE);
        while let Some(identity) = joined.try_next().await? {
            let index = self.identities.len();
            self.identities.push(Arc::new(identity));
            self.world().wakers.push(Arc::default());
            self.start_worker(index);
        }
        self.wait_until_heard(0).await
    }

    pub fn start_worker(&mut self, index: usize) {
        let daemon = node::Daemon::new(index, self.identities[index].clone(), self.keepers.clone(), self.world.clone());
        self.running.insert(index, tokio::spawn(daemon.run()));
    }

    /// Ends the workers and their Postgres at once. Their connections close.
    pub async fn kill(&mut self, workers: &[usize]) {
        let tasks: Vec<_> = workers.iter().filter_map(|index| self.running.remove(index)).collect();
        tasks.iter().for_each(JoinHandle::abort);
        futures::future::join_all(tasks).await;
        let (mut world, dead) = (self.world(), BTreeSet::from_iter(workers.iter().copied()));
        world.heard_in.retain(|index, _| !dead.contains(index));
        world.streams_from.retain(|index, _| !dead.contains(index));
        let noticing: Vec<usize> = world.clusters.values_mut().flat_map(|members| members.kill(&dead)).collect();
        world.wake(&noticing);
    }

    pub fn workers_in_zone_of(&self, voter: usize) -> Vec<usize> {
        self.running.keys().copied().filter(|index| index % ZONES == voter % ZONES).collect()
    }

    /// Creates the clusters `c0`, `c1` and so on, with three members each, and waits until they take writes.
    pub async fn create(&mut self, numbers: Range<usize>) -> anyhow::Result<()> {
        let client = &self.client().await?;
        let create = |number: usize| async move {
            let mut spec = ClusterSpec { members: 3, ..ClusterSpec::named(&format!("c{number}")) };
            (spec.gateway.own_ports, spec.gateway.shared_port) = (false, true);
            client.create_cluster(&spec).await.map(drop).with_context(|| format!("c{number} cannot be created"))
        };
        for first in numbers.clone().step_by(STARTS_AT_ONCE) {
            let batch = first..numbers.end.min(first + STARTS_AT_ONCE);
            self.clusters += batch.len();
            self.world().holds.initdb = true;
            let created = stream::iter(batch).map(create).buffer_unordered(CREATIONS_AT_ONCE).try_collect::<()>().await;
            // The nodes notice this at their next heartbeat. Waking them all would put their heartbeats in step.
            self.world().holds.initdb = false;
            created?;
            self.wait_until_serving().await?;
        }
        Ok(())
    }

    pub fn set_writing(&self, is_writing: bool) {
        self.world().is_writing = is_writing;
    }

    /// Keeps all copies of members from ending, or lets them end.
    pub fn hold_copies(&self, holds: bool) {
        let mut world = self.world();
        world.holds.copies = holds;
        world.wake(&Vec::from_iter(self.running.keys().copied()));
    }

    /// Keeps all reports from the controller, as one does that is far behind with them.
    pub fn hold_reports(&self) {
        self.world().holds.reports = true;
    }

    /// Waits until every worker that leads a cluster has got this many more leases.
    pub async fn wait_for_leases(&self, count: usize) -> anyhow::Result<()> {
        let leading = Vec::from_iter(self.leaders().into_iter().filter(|(_, led)| *led > 0).map(|(worker, _)| worker));
        ensure!(!leading.is_empty(), "no worker leads a cluster");
        self.world().grants.clear();
        self.wait_for("the leases are renewed", |world| {
            let has_enough = |worker| world.grants.get(worker).is_some_and(|granted| *granted >= count);
            if leading.iter().all(has_enough) { Ok(()) } else { Err(format!("{:?}", world.grants)) }
        })
        .await
    }

    /// Waits for this many unfinished copies, and returns the source and the target worker of all.
    pub async fn wait_for_copies(&self, count: usize) -> anyhow::Result<Vec<(usize, usize)>> {
        self.wait_for("copies have begun", |world| {
            let copies = Vec::from_iter(world.clusters.values().flat_map(|members| members.copies()));
            if copies.len() >= count { Ok(copies) } else { Err(format!("{copies:?}")) }
        })
        .await
    }

    /// The number of clusters that each running worker leads.
    pub fn leaders(&self) -> BTreeMap<usize, usize> {
        let mut counts: BTreeMap<usize, usize> = self.running.keys().map(|index| (*index, 0)).collect();
        for node in self.world().clusters.values().filter_map(postgres::Members::serving_node) {
            *counts.entry(node).or_default() += 1;
        }
        counts
    }

    /// Waits until every cluster takes writes, and prints the progress of a long wait.
    pub async fn wait_until_serving(&self) -> anyhow::Result<()> {
        let (before, begun) = (self.counts(), Tick::now());
        let mut printed_at = begun;
        self.wait_for("all clusters take writes", |world| {
            let serving = world.clusters.values().filter_map(postgres::Members::serving_node).count();
            if serving == self.clusters {
                return Ok(());
            }
            let (progress, now) = (world.describe_progress(before, self.running.len()), Tick::now());
            let seen = format!("{serving} of {} clusters take writes; {progress}", self.clusters);
            if now.since(printed_at) >= PROGRESS_EVERY {
                printed_at = now;
                eprintln!("  (after {:.0} s: {seen})", now.since(begun).as_secs_f64());
            }
            Err(seen)
        })
        .await
    }

    /// Waits until every cluster takes writes, and the record has not changed for `quiet`.
    pub async fn wait_until_settled(&self, quiet: Duration) -> anyhow::Result<()> {
        self.wait_until_serving().await?;
        self.wait_for("the record rests", |world| match Tick::now().since(world.changed_at) >= quiet {
            true => Ok(()),
            false => Err(format!("it has changed to revision {}", world.counts.revision)),
        })
        .await
    }

    /// The newest Raft term in which a report was accepted.
    pub fn term(&self) -> u64 {
        self.world().heard_in.values().map(|(term, _)| *term).max().unwrap_or(0)
    }

    /// Waits until a controller of a later Raft term than `term` has a report of every running worker.
    pub async fn wait_until_heard(&self, term: u64) -> anyhow::Result<()> {
        self.wait_for("the controller has heard all workers", |world| {
            let heard = world.heard_in.values().filter(|(heard_in, _)| *heard_in > term).count();
            if heard == self.running.len() { Ok(()) } else { Err(format!("{heard} of {}", self.running.len())) }
        })
        .await
    }

    /// Returns the number of the voter that the workers know as the controller in a later Raft term than `term`.
    pub async fn wait_for_controller_after(&self, term: u64) -> anyhow::Result<usize> {
        self.wait_for("another controller is elected", |world| {
            let is_controller =
                |keeper: &Keeper| world.controller.term > term && world.controller.node == Some(keeper.node);
            self.keepers.iter().position(is_controller).map(|index| index + 1).ok_or(format!("{:?}", world.controller))
        })
        .await
    }

    /// Workers stay on the stream of a new controller for half a minute.
    pub async fn wait_until_workers_left_the_controller(&self) -> anyhow::Result<()> {
        self.wait_for("no worker follows the controller's stream", |world| {
            let left = world.streams_from.values().filter(|keeper| Some(**keeper) == world.controller.node).count();
            if left == 0 { Ok(()) } else { Err(format!("{left} do")) }
        })
        .await
    }

    /// Kills a worker, and follows the routes of its clusters' new leaders until every running worker has them.
    pub async fn kill_and_follow_routes(&mut self, worker: usize) -> anyhow::Result<Vec<RouteSpread>> {
        let led: Vec<_> = {
            let mut world = self.world();
            world.arrivals = Some(Arrivals::default());
            let led = world.clusters.iter().filter(|(_, members)| members.serving_node() == Some(worker));
            led.map(|(id, _)| (*id, world.confirmations.get(id).copied())).collect()
        };
        ensure!(!led.is_empty(), "worker {worker} leads no cluster");
        self.kill(&[worker]).await;
        let all_arrived = |world: &World| {
            let spread = |(cluster, before)| {
                let confirmed = world.confirmations.get(cluster).copied();
                let (confirmed_at, leader) = confirmed.filter(|_| confirmed != before)?;
                let arrived = world.arrivals.as_ref()?.of_leader.get(&leader);
                let arrived = arrived.filter(|arrived| arrived.len() == self.running.len())?;
                Some(RouteSpread { leader, confirmed_at, arrivals: arrived.values().copied().collect() })
            };
            let all: Option<_> = led.iter().map(|(cluster, before)| spread((cluster, *before))).collect();
            all.ok_or_else(|| "some routes are missing".to_string())
        };
        let spreads = self.wait_for("all workers have the new routes", all_arrived).await;
        self.world().arrivals = None;
        spreads
    }

    async fn wait_for<T>(&self, what: &str, mut holds: impl FnMut(&World) -> Result<T, String>) -> anyhow::Result<T> {
        let look = async || {
            tokio::time::sleep(LOOK_EVERY).await;
            let world = self.world();
            world.failure.clone().map_or_else(|| holds(&world).map(Ok), |failure| Ok(Err(failure)))
        };
        match until(PATIENCE, look).await {
            Ok(outcome) => outcome.map_err(anyhow::Error::msg),
            Err((passed, seen)) => {
                let in_vain = format!("waited {passed:?} in vain until {what}; last seen: {seen}");
                let status = self.bed.pgstead(&["status"]).await.with_context(|| in_vain.clone())?;
                let status = Vec::from_iter(status.stdout.lines().chain(status.stderr.lines()).take(60)).join("\n");
                bail!("{in_vain}\n{status}")
            }
        }
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.running.values().for_each(JoinHandle::abort);
    }
}
