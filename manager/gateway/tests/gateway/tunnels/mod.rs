//! Several gateways on loopback addresses, with the same ports. The test gives each its own directory and lines.
//!
//! The members are on node `A`, which has no gateway here. `B` has the gateway of a [`Pair`]. All gateways share one signer.

mod balancers;
mod detours;
mod edges;
mod shared_port;

use crate::pair::Pair;
use crate::raw::Raw;
use crate::world::{World, eventually};
use pgstead_gateway::processes::{Slot, list_sessions};
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::network::lines::{LineState, PeerLine};
use pgstead_types::routes::Routes;
use pgstead_types::{ClusterId, NodeId};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The number of a node is the last byte of its host.
const B: u8 = 1;
const C: u8 = 2;
const EDGE: u8 = 3;
const A: u8 = 8;
const APP: ClusterId = ClusterId::from_u128(1);

fn id(node: u8) -> NodeId {
    NodeId::from_u128(node.into())
}

fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').unwrap().1.parse().unwrap()
}

/// The same port on another node.
fn at(node: u8, address: &str) -> String {
    format!("127.0.0.{node}:{}", port_of(address))
}

/// Pushes the routes as the next revision, and waits until they are in force.
async fn change(world: &mut World, edit: impl FnOnce(&mut Routes)) {
    edit(&mut world.routes);
    world.routes.revision += 1;
    let (daemon, revision) = (world.daemon.as_ref().unwrap(), world.routes.revision);
    daemon.send(world.routes.clone());
    eventually("the routes are in force", async || daemon.last_heard()["applied"] == revision).await;
}

fn listed(routes: &mut Routes) -> &mut DirectoryCluster {
    routes.network.directory.clusters.get_mut(&APP).unwrap()
}

fn node_mut(routes: &mut Routes, node: u8) -> &mut DirectoryNode {
    routes.network.directory.nodes.get_mut(&id(node)).unwrap()
}

/// The peer is said to reach `A`.
fn set_line(routes: &mut Routes, node: u8, state: LineState, round_trip_us: u32) {
    let line = PeerLine { state, round_trip_us: Some(round_trip_us), reaches_us: [(id(A), 1000)].into() };
    routes.network.lines.peers.insert(id(node), line);
}

/// A pair whose gateway is node `B` of four nodes in four regions.
async fn start_pair() -> Pair {
    let mut pair = Pair::start().await;
    let (leader, standby) = (pair.leader.endpoint().member, pair.standby.endpoint().member);
    let cluster = DirectoryCluster {
        name: "app".into(),
        postgres_port: pair.leader.endpoint().port,
        read_write_port: port_of(&pair.world.read_write()),
        read_only_port: port_of(&pair.world.read_only()),
        members: [(leader, id(A)), (standby, id(A))].into(),
        leader: Some(leader),
        replicas: [standby].into(),
        ..DirectoryCluster::default()
    };
    let node = |number: u8| DirectoryNode {
        name: format!("n{number}"),
        host: format!("127.0.0.{number}"),
        region: format!("r{number}"),
        is_edge: number == EDGE,
        root_pem: Some(pair.root_pem.clone()),
        ..DirectoryNode::default()
    };
    let nodes = [A, B, C, EDGE].map(|number| (id(number), node(number)));
    change(&mut pair.world, |routes| {
        (routes.network.here, routes.network.listen_host) = (id(B), "127.0.0.1".into());
        routes.network.directory.nodes = nodes.into();
        routes.network.directory.clusters.insert(APP, cluster);
    })
    .await;
    pair
}

/// Starts the gateway of another node, with the present routes of the pair's gateway.
async fn start_gateway(pair: &Pair, node: u8) -> World {
    let mut world = World::with(pair.world.certificates.clone(), |_| {}).await;
    change(&mut world, |routes| {
        *routes = pair.world.routes.clone();
        (routes.network.here, routes.network.listen_host) = (id(node), format!("127.0.0.{node}"));
        let route = &mut routes.clusters[0];
        (route.read_write, route.read_only) = (at(node, &route.read_write), at(node, &route.read_only));
        routes.clusters.retain(|_| node != EDGE);
    })
    .await;
    world
}

/// A host that drops every SYN for some ports, because their queues of connections are full.
struct SilentHost {
    _sockets: Vec<(TcpListener, TcpStream)>,
}

impl SilentHost {
    const HOST: &str = "127.0.0.9";

    /// The members' port is silent, and the gateway's port refuses connections.
    async fn start(pair: &Pair) -> Self {
        Self::on_ports(&[pair.leader.endpoint().port]).await
    }

    async fn on_ports(ports: &[u16]) -> Self {
        let mut sockets = Vec::new();
        for port in ports {
            let (socket, address) = (TcpSocket::new_v4().unwrap(), format!("{}:{port}", Self::HOST));
            socket.set_reuseaddr(true).unwrap();
            socket.bind(address.parse().unwrap()).unwrap();
            sockets.push((socket.listen(0).unwrap(), TcpStream::connect(&address).await.unwrap()));
        }
        Self { _sockets: sockets }
    }
}

/// Logs in as `app`. The session's `application_name` is `name`.
async fn log_in(pair: &Pair, address: &str, name: &str, options: &str) -> Raw {
    let parameters = [("user", "app"), ("database", "postgres"), ("application_name", name), ("options", options)];
    Raw::log_in(&pair.world, address, &parameters).await
}

/// Whether this gateway has logged in the session of that name.
async fn serves(world: &World, name: &str) -> bool {
    let page = list_sessions(&world.options.state_dir, Slot::default(), APP, 100).await.unwrap().unwrap();
    page.sessions.iter().any(|session| session.application == name)
}

/// Runs a statement that sleeps, cancels it through `address`, and checks that the session goes on.
async fn assert_cancels(pair: &Pair, session: &mut Raw, address: &str) {
    session.say(&[(b'Q', &b"select pg_sleep(600)\0"[..])]).await;
    until_one_sleeps(pair).await;
    session.cancel_at(address).await;
    assert!(session.hear_until_ready().await.iter().any(|message| message.is_error("57014")));
    assert_eq!(session.value("select 1").await, "1");
}

async fn until_one_sleeps(pair: &Pair) {
    let sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
    eventually("the statement runs", async || pair.leader.sql(sleeping).await == "1").await;
}
