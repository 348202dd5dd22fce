//! Two sites and a witness in simulated time. The invariants: no acknowledged change is lost, the witness is never named as the leader,
//! and it is never sent a readable entry.

use crate::support::medium::{Medium, Survives};
use crate::support::{DEPLOYMENT, address, found, id};
use futures::future::{BoxFuture, FutureExt};
use openraft::async_runtime::Instant;
use pgstead_consensus::{
    AsyncRuntime, Consensus, Flush, LogPolicy, OpenOptions, RaftAddress, RaftCall, RaftReply, RaftRpc, StoreAt, Timing,
    Transport, TransportError, Witness, WitnessCall,
};
use pgstead_sim_runtime::SimRuntime;
use pgstead_types::access::tokens::FOUNDING;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::{Command, JoinToken, WitnessRecord};
use pgstead_types::trust::change::TrustChange;
use pgstead_types::{NodeId, Secret, TokenId, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Node = Consensus<SimRuntime>;
const LIMIT: Duration = Duration::from_secs(30);
const WITNESS: u128 = 99;
/// It is in every change of these tests.
const MARK: &str = "a-readable-secret";

struct State {
    nodes: BTreeMap<NodeId, Node>,
    witness: Witness,
    medium: Medium,
    /// The broken lines, in both directions.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// The runtime would swallow the panic of a task.
    violations: Vec<String>,
    snapshots_sent: usize,
    /// The logs that the witness has handed on, and those among them with a snapshot.
    handed_on: (usize, usize),
}

#[derive(Clone)]
struct World {
    state: Arc<Mutex<State>>,
    start: <SimRuntime as AsyncRuntime>::Instant,
}

fn open_witness(medium: &Medium) -> Witness {
    let store = StoreAt::Backend { name: "witness".into(), backend: Box::new(medium.clone()) };
    Witness::open(store, id(WITNESS), DEPLOYMENT, None, Timing::default()).unwrap()
}

impl Transport for World {
    fn call(
        &self,
        to: NodeId,
        _: &RaftAddress,
        rpc: RaftRpc,
        _: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        let (world, from) = (self.clone(), rpc.from);
        async move {
            world.travel(from, to).await?;
            let node = world.state.lock().unwrap().nodes.get(&to).cloned();
            let reply = match node {
                Some(node) => node.handle(rpc).await,
                None => world.at_witness(&rpc),
            };
            world.travel(to, from).await.map(|()| reply)
        }
        .boxed()
    }
}

impl World {
    async fn travel(&self, from: NodeId, to: NodeId) -> Result<(), TransportError> {
        SimRuntime::sleep(Duration::from_millis(20)).await;
        let is_cut = self.state.lock().unwrap().cut.contains(&(from, to));
        if is_cut { Err(TransportError { why: "the line is cut".into() }) } else { Ok(()) }
    }

    fn at_witness(&self, rpc: &RaftRpc) -> RaftReply {
        let text = serde_json::to_string(rpc).unwrap();
        let mut state = self.state.lock().unwrap();
        if !matches!(rpc.call, RaftCall::Witness(_)) || text.contains(MARK) {
            state.violations.push(format!("the witness can read {text}"));
        }
        state.snapshots_sent += usize::from(matches!(rpc.call, RaftCall::Witness(WitnessCall::Snapshot { .. })));
        let reply = state.witness.handle(serde_json::from_str(&text).unwrap(), self.start.elapsed()).unwrap();
        if let RaftReply::HandedOn(handed) = &reply {
            state.handed_on.0 += 1;
            state.handed_on.1 += usize::from(handed.snapshot.is_some());
        }
        reply
    }

    /// Node 1 leads.
    async fn found(voters: &[u128]) -> Self {
        let medium = Medium::default();
        let (nodes, cut, violations, snapshots_sent, handed_on) = Default::default();
        let state = State { nodes, witness: open_witness(&medium), medium, cut, violations, snapshots_sent, handed_on };
        let world = Self { state: Arc::new(Mutex::new(state)), start: <SimRuntime as AsyncRuntime>::Instant::now() };
        for n in voters {
            let options = OpenOptions {
                node: id(*n),
                deployment: DEPLOYMENT,
                store: StoreAt::Backend { name: n.to_string(), backend: Box::new(Medium::default()) },
                flush: Flush::Inline,
                transport: Arc::new(world.clone()),
                timing: Timing::default(),
                log: LogPolicy { snapshot_every: 20, keep: 3 },
            };
            let node = Node::open(options).await.unwrap();
            drop(SimRuntime::spawn(node.clone().serve_witness()));
            let (mut leadership, state) = (node.watch_leadership(), world.state.clone());
            drop(SimRuntime::spawn(async move {
                while let Ok(now) = leadership.changed().await {
                    if now.leader == Some(id(WITNESS)) {
                        state.lock().unwrap().violations.push(format!("the witness leads term {}", now.term));
                    }
                }
            }));
            world.state.lock().unwrap().nodes.insert(id(*n), node);
        }
        world.node(1).initialize(address(1)).await.unwrap();
        let leader = world.leader_among(&[1]).await;
        for command in admission() {
            leader.propose(command, LIMIT).await.unwrap().unwrap();
        }
        let all = Vec::from_iter(voters.iter().copied().chain([WITNESS]));
        for n in &all {
            leader.add_learner(id(*n), address(*n), LIMIT).await.unwrap();
        }
        leader.change_voters(all.into_iter().map(id).collect(), LIMIT).await.unwrap();
        assert!(leader.transfer_leadership(id(WITNESS)).await.is_err());
        SimRuntime::sleep(Duration::from_secs(1)).await;
        world
    }

    fn node(&self, n: u128) -> Node {
        self.state.lock().unwrap().nodes[&id(n)].clone()
    }

    fn cut(&self, these: &[u128], those: &[u128]) {
        let mut state = self.state.lock().unwrap();
        for (one, other) in these.iter().flat_map(|one| those.iter().map(|other| (id(*one), id(*other)))) {
            state.cut.extend([(one, other), (other, one)]);
        }
    }

    /// Also checks the invariants so far.
    fn heal(&self) {
        let mut state = self.state.lock().unwrap();
        assert_eq!(state.violations, Vec::<String>::new());
        state.cut.clear();
    }

    fn cut_power_of_witness(&self, seed: u64) {
        let mut state = self.state.lock().unwrap();
        state.medium = state.medium.after_power_cut(Survives::SomeSectors(seed));
        state.witness = open_witness(&state.medium);
    }

    async fn leader_among(&self, nodes: &[u128]) -> Node {
        let found = async {
            loop {
                for node in nodes.iter().map(|n| self.node(*n)) {
                    if node.leadership().am_leader && node.confirm_leadership(Duration::from_secs(1)).await.is_ok() {
                        return node;
                    }
                }
                SimRuntime::sleep(Duration::from_millis(10)).await;
            }
        };
        SimRuntime::timeout(LIMIT, found).await.unwrap_or_else(|_| panic!("none of {nodes:?} leads"))
    }
}

fn admission() -> Vec<Command> {
    let (at, token) = (WallTime(0), TokenId::from_u128(u128::MAX));
    let witness = WitnessRecord {
        id: id(WITNESS),
        name: "w".into(),
        host: "w".into(),
        port: 7480,
        region: "third".into(),
        zone: "third".into(),
        root_pem: "root".into(),
        key: Secret::new(MARK),
        joined_at: at,
    };
    let (secret_sha256, expires_at) = (String::new(), WallTime(1));
    // Only an admin's token makes a token for a witness.
    let mut founding = found();
    if let Command::Found { deployment, .. } = &mut founding {
        deployment.admin_token_sha256 = "hash".into();
    }
    vec![
        founding,
        Command::Trust { at, change: TrustChange::RecordKey { node: id(1), root_pem: "root".into() } },
        Command::Trust { at, change: TrustChange::EnforceKeys },
        Command::BeginOperator { at },
        Command::Network {
            at,
            change: NetworkChange::AddWitnessToken { id: token, secret_sha256, expires_at, by: FOUNDING },
        },
        Command::Network { at, change: NetworkChange::AdmitWitness { token, witness } },
    ]
}

fn change(n: u128) -> Command {
    let (id, expires_at) = (TokenId::from_u128(n), WallTime(i64::MAX));
    Command::AddJoinToken {
        at: WallTime(0),
        token: JoinToken { id, secret_sha256: MARK.into(), expires_at, used_by: None },
    }
}

fn lacking(node: &Node, acknowledged: impl IntoIterator<Item = u128>) -> Vec<u128> {
    let record = node.record();
    acknowledged.into_iter().filter(|n| !record.join_tokens.contains_key(&TokenId::from_u128(*n))).collect()
}

/// The first site and the witness commit `changes` alone, and then that site is lost. Returns how long no node leads.
fn lose_site_that_is_ahead(seed: u64, sites: [&'static [u128]; 2], changes: u128) -> Duration {
    SimRuntime::with_seed(seed).block_on(async move {
        let [first, second] = sites;
        let world = World::found(&sites.concat()).await;
        world.cut(first, second);
        for n in 0..changes {
            world.node(1).propose(change(n), LIMIT).await.unwrap().unwrap();
        }
        // The witness gets the leader's snapshot meanwhile, and must not help the second site against a leader that it hears.
        let term = world.node(1).leadership().term;
        SimRuntime::sleep(Duration::from_secs(12)).await;
        assert_eq!(world.leader_among(first).await.leadership().term, term, "seed {seed}");
        world.node(1).propose(change(changes), LIMIT).await.unwrap().unwrap();
        assert!(second.iter().all(|n| lacking(&world.node(*n), [0]) == [0]));

        world.cut(first, &[WITNESS]);
        if seed.is_multiple_of(2) {
            world.cut_power_of_witness(seed);
        }
        let lost_at = world.start.elapsed();
        let next = world.leader_among(second).await;
        let without_leader = world.start.elapsed() - lost_at;
        assert_eq!(lacking(&next, 0..=changes), Vec::<u128>::new(), "seed {seed}");
        let (handed, with_snapshot) = world.state.lock().unwrap().handed_on;
        assert!(handed > 0 && (with_snapshot > 0) == (changes > 20), "seed {seed}: {handed}, {with_snapshot}");

        next.propose(change(1000), LIMIT).await.unwrap().unwrap();
        world.heal();
        let (expected, mut record) = (next.record(), world.node(1).watch_record());
        SimRuntime::timeout(LIMIT, record.wait_until(|record| *record == expected)).await.unwrap().unwrap();
        without_leader
    })
}

#[test]
fn the_remaining_site_gets_the_entries_that_only_the_witness_has() {
    for seed in 1..=4 {
        for changes in [1, 50] {
            let small = lose_site_that_is_ahead(seed, [&[1], &[2]], changes);
            let large = lose_site_that_is_ahead(seed, [&[1, 2], &[3, 4]], changes);
            // Virtual time: no machine is too slow for it.
            assert!(small.max(large) < Duration::from_secs(2), "seed {seed}: {small:?}, {large:?}");
        }
    }
}

#[test]
fn no_acknowledged_change_is_lost_while_lines_break_at_random() {
    let (mut handed, mut snapshots) = (0, 0);
    for seed in 1..=6_u64 {
        let (handed_on, sent) = SimRuntime::with_seed(seed).block_on(async move {
            let places: [&[u128]; 3] = [&[1, 2], &[3, 4], &[WITNESS]];
            let (world, mut acknowledged) = (World::found(&[1, 2, 3, 4]).await, Vec::new());
            let mut random = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15);
            let mut below = move |limit: u64| {
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                (random >> 8) % limit
            };
            for round in 0..25 {
                world.heal();
                for (one, other) in [(0, 1), (0, 1), (0, 2), (1, 2)] {
                    if below(3) == 0 {
                        world.cut(places[one], places[other]);
                    }
                }
                if below(4) == 0 {
                    world.cut(&[u128::from(1 + below(4))], &[1, 2, 3, 4, WITNESS]);
                }
                if below(4) == 0 {
                    world.cut_power_of_witness(seed + round);
                }
                SimRuntime::sleep(Duration::from_millis(below(2500))).await;
                for n in 0..12 {
                    let (node, number) = (world.node(1 + n % 4), u128::from(round) * 100 + n);
                    if matches!(node.propose(change(number), Duration::from_millis(200)).await, Ok(Ok(_))) {
                        acknowledged.push(number);
                        assert_eq!(lacking(&node, acknowledged.clone()), Vec::<u128>::new(), "seed {seed}");
                    }
                }
            }
            world.heal();
            let leader = world.leader_among(&[1, 2, 3, 4]).await;
            assert!(!acknowledged.is_empty() && lacking(&leader, acknowledged).is_empty(), "seed {seed}");
            let state = world.state.lock().unwrap();
            (state.handed_on.0, state.snapshots_sent)
        });
        (handed, snapshots) = (handed + handed_on, snapshots + sent);
    }
    assert!(handed > 0 && snapshots > 0, "the faults must reach the corner: {handed}, {snapshots}");
}
