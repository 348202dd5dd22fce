//! Runs the real Raft on virtual time. Every node runs `pgstead-consensus` on the simulated runtime, with its redb file in memory.
//! The simulation advances it until a given time, or until something changes.

#[path = "../../../../manager/consensus/tests/raft/support/medium.rs"]
#[allow(dead_code, reason = "the simulation uses its part of it")]
mod medium;

use super::{Outcome, PROPOSAL_LIMIT, ROUND_LIMIT, Raft, TIMING, WAY};
use crate::rng::Rng;
use crate::world::{DEPLOYMENT, node_id};
use futures::FutureExt;
use futures::future::{BoxFuture, select};
use medium::{Medium, Survives};
use pgstead_consensus::{
    AsyncRuntime, Consensus, Flush, LogPolicy, OpenOptions, RaftAddress, RaftReply, RaftRpc, StoreAt, Transport,
    TransportError,
};
use pgstead_sim_runtime::SimRuntime;
use pgstead_types::record::{Command, Record};
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

type Node = Consensus<SimRuntime>;

fn address(n: usize) -> RaftAddress {
    RaftAddress { host: format!("10.0.0.{}", n + 1), port: 7480 }
}

/// The state that Raft's simulated network and the watcher tasks share with the simulation.
#[derive(Default)]
struct Shared {
    peers: BTreeMap<NodeId, (u64, Node)>,
    /// The pairs of nodes (from, to) whose Raft messages are dropped.
    cut: BTreeSet<(NodeId, NodeId)>,
    frozen: BTreeSet<NodeId>,
    /// The percentage of Raft messages that are lost, and of those that are duplicated. Delays of up to `late_ms` reorder them.
    loss: u64,
    late_ms: u64,
    luck: Option<Rng>,
    changed: bool,
    waker: Option<Waker>,
    outcomes: Vec<(u64, Outcome)>,
    /// The finished quorum rounds, each with whether it confirmed the Raft leader.
    confirmed: Vec<(u64, bool)>,
    /// All Raft messages are dropped, while reports and replication still work.
    silent: bool,
}

#[derive(Clone, Default)]
struct Wire(Arc<Mutex<Shared>>);

impl Wire {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().expect("nothing panics while it holds this")
    }
    /// Draws the fate of one Raft message: its delay, whether it is lost, and whether it is duplicated.
    fn draw_message_fate(&self) -> (Duration, bool, bool) {
        let mut shared = self.lock();
        let (loss, late_ms) = (shared.loss, shared.late_ms);
        match shared.luck.as_mut().filter(|_| loss > 0 || late_ms > 0) {
            Some(luck) => (luck.ms(0, late_ms), luck.chance(loss), luck.chance(loss)),
            None => (Duration::ZERO, false, false),
        }
    }
    fn note_change(&self) {
        let mut shared = self.lock();
        shared.changed = true;
        if let Some(waker) = shared.waker.take() {
            waker.wake();
        }
    }
    async fn until_changed(&self) {
        futures::future::poll_fn(|context| {
            let mut shared = self.lock();
            if shared.changed {
                return Poll::Ready(());
            }
            shared.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

/// The Raft transport for one run of a node. After the node is killed it delivers nothing, even if its tasks keep running.
struct NodeTransport {
    wire: Wire,
    generation: u64,
}

impl Transport for NodeTransport {
    /// Every second run of a node takes its peers for distant. Its followers then apply entries before it does.
    fn round_trip(&self, _: NodeId) -> Duration {
        if self.generation.is_multiple_of(2) { Duration::ZERO } else { Duration::from_millis(20) }
    }

    fn call(
        &self,
        to: NodeId,
        _: &RaftAddress,
        rpc: RaftRpc,
        _: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        let (wire, generation, from) = (self.wire.clone(), self.generation, rpc.from);
        async move {
            let lost = || TransportError { why: format!("no way to node {to}") };
            let pass = async |a: NodeId, b: NodeId| {
                let (late, gone, twice) = wire.draw_message_fate();
                SimRuntime::sleep(WAY + late).await;
                if gone {
                    return Err(lost());
                }
                // A frozen node neither sends nor receives. Its messages wait, as packets do in the kernel's buffers.
                while [a, b].iter().any(|end| wire.lock().frozen.contains(end)) {
                    SimRuntime::sleep(Duration::from_millis(20)).await;
                }
                let shared = wire.lock();
                let sender_is_alive = shared.peers.get(&from).is_some_and(|(held, _)| *held == generation);
                if sender_is_alive && !shared.silent && !shared.cut.contains(&(a, b)) { Ok(twice) } else { Err(lost()) }
            };
            let twice = pass(from, to).await?;
            let peer = wire.lock().peers.get(&to).map(|(_, peer)| peer.clone()).ok_or_else(lost)?;
            if twice {
                // The second copy of a duplicated Raft message arrives later, and the answer to it is discarded.
                let (again, peer, (late, _, _)) = (rpc.clone(), peer.clone(), wire.draw_message_fate());
                drop(SimRuntime::spawn(async move {
                    SimRuntime::sleep(late).await;
                    peer.handle(again).await;
                }));
            }
            let reply = peer.handle(rpc).await;
            pass(to, from).await?;
            Ok(reply)
        }
        .boxed()
    }
}

/// The Raft instances of all simulated nodes.
pub struct RealRaft {
    runtime: SimRuntime,
    wire: Wire,
    media: Vec<Medium>,
    nodes: Vec<Option<Node>>,
    /// The last record that each dead node had applied.
    last: Vec<Arc<Record>>,
    generations: u64,
}

impl RealRaft {
    /// Creates a Raft group of `count` voters with an empty record.
    pub fn found(seed: u64, count: usize) -> Self {
        let mut raft = Self {
            runtime: SimRuntime::with_seed(seed),
            wire: Wire::default(),
            media: (0..count).map(|_| Medium::default()).collect(),
            nodes: vec![None; count],
            last: (0..count).map(|_| Arc::default()).collect(),
            generations: 0,
        };
        raft.wire.lock().luck = Some(Rng::new(seed ^ 0xA17));
        for n in 0..count {
            raft.open(n);
        }
        let first = raft.nodes[0].clone().expect("it was opened just now");
        raft.runtime.block_on(async move {
            let limit = Duration::from_secs(60);
            first.initialize(address(0)).await.expect("the medium is new");
            while !first.leadership().am_leader {
                SimRuntime::sleep(Duration::from_millis(10)).await;
            }
            for n in 1..count {
                first.add_learner(node_id(n), address(n), limit).await.expect("the network is whole");
            }
            first.change_voters((0..count).map(node_id).collect(), limit).await.expect("the network is whole");
        });
        raft
    }

    fn open(&mut self, n: usize) {
        self.generations += 1;
        let generation = self.generations;
        let wire = self.wire.clone();
        let options = OpenOptions {
            node: node_id(n),
            deployment: DEPLOYMENT,
            store: StoreAt::Backend { name: format!("medium {n}"), backend: Box::new(self.media[n].clone()) },
            flush: Flush::Inline,
            transport: Arc::new(NodeTransport { wire: wire.clone(), generation }),
            timing: TIMING,
            log: LogPolicy { snapshot_every: 60, keep: 20 },
        };
        let node = self.runtime.block_on(async move {
            let node: Node = Consensus::open(options).await.expect("the medium is whole");
            let (mut record, mut leadership) = (node.watch_record(), node.watch_leadership());
            let (mine, other) = (wire.clone(), wire);
            drop(SimRuntime::spawn(async move {
                while record.changed().await.is_ok() {
                    mine.note_change();
                }
            }));
            drop(SimRuntime::spawn(async move {
                while leadership.changed().await.is_ok() {
                    other.note_change();
                }
            }));
            node
        });
        self.wire.lock().peers.insert(node_id(n), (generation, node.clone()));
        self.nodes[n] = Some(node);
    }
}

impl Raft for RealRaft {
    fn kill(&mut self, n: usize) {
        let Some(node) = self.nodes[n].take() else { return };
        self.last[n] = node.record();
        self.wire.lock().peers.remove(&node_id(n));
        self.media[n] = self.media[n].after_power_cut(Survives::SomeSectors(self.generations));
        // The killed node's Raft instance can no longer write or send. It is stopped only to free its memory.
        self.runtime.block_on(async move { drop(SimRuntime::spawn(async move { node.stop().await })) });
    }
    fn start(&mut self, n: usize) {
        if self.nodes[n].is_none() {
            self.open(n);
            self.wire.note_change();
        }
    }
    fn freeze(&mut self, n: usize) {
        self.wire.lock().frozen.insert(node_id(n));
    }
    fn thaw(&mut self, n: usize) {
        self.wire.lock().frozen.remove(&node_id(n));
    }
    fn set_message_faults(&mut self, loss: u64, late_ms: u64) {
        let mut shared = self.wire.lock();
        (shared.loss, shared.late_ms) = (loss, late_ms);
    }
    fn cut(&mut self, from: usize, to: usize) {
        self.wire.lock().cut.insert((node_id(from), node_id(to)));
    }
    fn join(&mut self, from: usize, to: usize) {
        self.wire.lock().cut.remove(&(node_id(from), node_id(to)));
    }

    fn advance(&mut self, to: Tick) -> Tick {
        let wire = &self.wire;
        self.runtime.block_on(async move {
            let now = tick();
            if now < to {
                select(pin!(SimRuntime::sleep(to.since(now))), pin!(wire.until_changed())).await;
            }
            tick()
        })
    }
    fn silence(&mut self, silent: bool) {
        self.wire.lock().silent = silent;
    }
    fn take_confirmed(&mut self) -> Vec<(u64, bool)> {
        std::mem::take(&mut self.wire.lock().confirmed)
    }
    fn confirm(&mut self, n: usize, ticket: u64) {
        let Some(node) = self.nodes[n].clone() else { return };
        let wire = self.wire.clone();
        self.runtime.block_on(async move {
            drop(SimRuntime::spawn(async move {
                let confirmed = node.confirm_leadership(ROUND_LIMIT).await.is_ok();
                wire.lock().confirmed.push((ticket, confirmed));
                wire.note_change();
            }));
        });
    }
    fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.wire.lock().changed)
    }
    fn take_outcomes(&mut self) -> Vec<(u64, Outcome)> {
        std::mem::take(&mut self.wire.lock().outcomes)
    }

    fn record(&self, n: usize) -> Arc<Record> {
        self.nodes[n].as_ref().map_or_else(|| self.last[n].clone(), Consensus::record)
    }
    fn leads(&self, n: usize) -> Option<u64> {
        let leadership = self.nodes[n].as_ref()?.leadership();
        leadership.am_leader.then_some(leadership.term)
    }
    fn leader_known_to(&self, n: usize) -> Option<usize> {
        let leader = self.nodes[n].as_ref()?.leadership().leader?;
        (0..self.nodes.len()).find(|n| node_id(*n) == leader)
    }
    fn propose(&mut self, n: usize, ticket: u64, command: Command) {
        let Some(node) = self.nodes[n].clone() else { return };
        let wire = self.wire.clone();
        self.runtime.block_on(async move {
            drop(SimRuntime::spawn(async move {
                let outcome = node.propose(command, PROPOSAL_LIMIT).await;
                wire.lock().outcomes.push((ticket, outcome));
                wire.note_change();
            }));
        });
    }
}

impl Drop for RealRaft {
    fn drop(&mut self) {
        // The nodes refer to each other through the shared network. Clearing it breaks the reference cycle.
        self.wire.lock().peers.clear();
        self.nodes.clear();
    }
}

fn tick() -> Tick {
    Tick::default() + SimRuntime::elapsed()
}
