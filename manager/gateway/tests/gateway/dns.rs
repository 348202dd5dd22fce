//! The gateway's DNS server, asked by `dig` and over plain sockets.

use crate::programs;
use crate::world::{Daemon, World, eventually, free_port, soon};
use pgstead_gateway::{Gateway, GatewayOptions};
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::{Epoch, MemberId, NodeId};
use std::cell::Cell;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// Asks for the A records of `app.pg.internal`.
const QUERY: &[u8] = b"\x12\x34\0\0\0\x01\0\0\0\0\0\0\x03app\x02pg\x08internal\0\0\x01\0\x01";

fn add_node(world: &mut World, number: u128, region: &str, host: &str) {
    let node = DirectoryNode { host: host.into(), region: region.into(), ..DirectoryNode::default() };
    world.routes.network.directory.nodes.insert(NodeId::from_u128(number), node);
}

/// The cluster `app` is led from 127.0.1.1 in region a. The host of region b has a name. Nothing dials those hosts.
async fn push_zone(world: &mut World, listen: SocketAddr) {
    add_node(world, 1, "a", "127.0.1.1");
    add_node(world, 2, "b", "localhost");
    let leader = MemberId::from_u128(1);
    let app = DirectoryCluster {
        name: "app".into(),
        epoch: Epoch(7),
        read_write_port: 6400,
        members: [(leader, NodeId::from_u128(1))].into(),
        leader: Some(leader),
        last_leader: Some(leader),
        ..DirectoryCluster::default()
    };
    let network = &mut world.routes.network;
    network.directory.clusters.insert(world.routes.clusters[0].cluster, app);
    network.directory.settings.domain = Some("pg.internal".into());
    (network.here, network.dns_listen) = (NodeId::from_u128(1), Some(listen));
    world.push(|_| {}).await;
}

fn reported(world: &World) -> serde_json::Value {
    world.daemon.as_ref().unwrap().last_heard()["dns"].clone()
}

async fn listens(world: &World, listen: SocketAddr) {
    eventually("DNS is served", async || reported(world) == serde_json::json!({ "address": listen })).await;
}

async fn serving() -> (World, SocketAddr) {
    let (mut world, listen) = (World::new().await, SocketAddr::from(([127, 0, 0, 1], free_port())));
    assert!(reported(&world).is_null());
    push_zone(&mut world, listen).await;
    listens(&world, listen).await;
    (world, listen)
}

async fn dig(server: SocketAddr, words: &str) -> String {
    let line = format!("-r @{} -p {} +timeout=30 {words}", server.ip(), server.port());
    let output = soon("dig ends", programs::client("/usr/bin/dig", &Vec::from_iter(line.split(' ')))).await;
    String::from_utf8(output.stdout).unwrap().trim().to_string()
}

/// The number of records in the answer. A lost datagram fails the test.
async fn ask_udp(server: SocketAddr) -> u8 {
    let (socket, mut answer) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), [0; 512]);
    socket.connect(server).await.unwrap();
    socket.send(QUERY).await.unwrap();
    soon("an answer comes", socket.recv(&mut answer)).await.expect("the port is open");
    answer[7]
}

async fn ask_tcp(stream: &mut TcpStream) -> u8 {
    stream.write_all(&[&[0, QUERY.len() as u8][..], QUERY].concat()).await.unwrap();
    let mut answer = vec![0; soon("an answer comes", stream.read_u16()).await.unwrap().into()];
    stream.read_exact(&mut answer).await.unwrap();
    answer[7]
}

async fn is_closed(stream: &mut TcpStream) {
    assert!(soon("the server closes the connection", stream.read_u8()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn dig_gets_each_kind_of_answer_also_from_saved_routes() {
    let (mut world, server) = serving().await;
    for (asked, answer) in [
        ("app.pg.internal", "127.0.1.1"),
        ("+tcp APP.pg.internal", "127.0.1.1"),
        ("+noedns b.app.pg.internal", "127.0.0.1"),
        ("leader.app.pg.internal TXT", "\"region=a\" \"epoch=7\""),
        ("_postgresql._tcp.app.pg.internal SRV", "0 0 6400 app.pg.internal."),
    ] {
        assert_eq!(dig(server, &format!("+short {asked}")).await, answer, "{asked}");
    }
    for (asked, status) in [
        ("app.pg.internal AAAA", "NOERROR"),
        ("shop.pg.internal", "NXDOMAIN"),
        ("example.com", "REFUSED"),
        ("+edns=1 +noednsnegotiation app.pg.internal", "BADVERS"),
    ] {
        let said = dig(server, asked).await;
        assert!(said.contains(&format!("status: {status}")) && said.contains("ANSWER: 0"), "{said}");
    }

    // An answer that is too long for UDP arrives over TCP.
    for number in 10..30 {
        add_node(&mut world, number, "a", &format!("127.0.1.{number}"));
    }
    world.push(|_| {}).await;
    let said = dig(server, "app.pg.internal").await;
    assert!(said.contains("Truncated, retrying in TCP mode") && said.contains("ANSWER: 21"), "{said}");

    world.daemon = None;
    world.restart_gateway().await;
    eventually("the saved routes answer", async || dig(server, "+short b.app.pg.internal").await == "127.0.0.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_is_reported_apart_from_the_clients_ports_and_is_tried_again() {
    let (mut world, listen) = (World::new().await, SocketAddr::from(([127, 0, 0, 1], free_port())));
    let squatter = UdpSocket::bind(listen).await.unwrap();
    push_zone(&mut world, listen).await;
    eventually("the fault is reported", async || reported(&world)["bind_error"].is_string()).await;
    assert_eq!(world.daemon.as_ref().unwrap().last_heard()["errors"], serde_json::json!([]));
    drop(squatter);
    listens(&world, listen).await;
    assert_eq!(ask_udp(listen).await, 1);

    world.routes.network.dns_listen = None;
    world.push(|_| {}).await;
    eventually("the port is free", async || reported(&world).is_null() && UdpSocket::bind(listen).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_and_malformed_clients_lock_no_resolver_out() {
    let (_world, server) = serving().await;
    let mut idle = Vec::new();
    for _ in 0..70 {
        idle.push(TcpStream::connect(server).await.unwrap());
    }
    let mut resolver = TcpStream::connect(server).await.unwrap();
    assert_eq!((ask_tcp(&mut resolver).await, ask_tcp(&mut resolver).await), (1, 1));
    is_closed(&mut idle[0]).await;
    resolver.write_all(&[0xff, 0xff]).await.unwrap();
    is_closed(&mut resolver).await;

    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for garbage in [&[][..], &[1], &QUERY[..20], &[0x01; 9000]] {
        socket.send_to(garbage, server).await.unwrap();
    }
    assert_eq!(ask_udp(server).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handover_loses_no_query() {
    let (mut world, server) = serving().await;
    let mut first = world.gateway.take().unwrap();
    let done = Cell::new(false);
    let ask_all_the_time = async {
        while !done.get() {
            assert_eq!(ask_udp(server).await, 1);
            assert_eq!(ask_tcp(&mut TcpStream::connect(server).await.unwrap()).await, 1);
        }
    };
    let upgrade = async {
        let routes_socket = world.dir.path().join("second.sock");
        let daemon = Daemon::listen(&routes_socket);
        daemon.send(world.routes.clone());
        let options = GatewayOptions { routes_socket, take_over: Some(Default::default()), ..world.options.clone() };
        let second = Gateway::start(options).await.unwrap();
        soon("the first process ends", first.finished()).await.unwrap();
        first.shutdown().await;
        eventually("the second one reports", async || daemon.last_heard()["dns"].is_object()).await;
        assert!(daemon.heard.lock().unwrap().iter().all(|line| line["dns"]["bind_error"].is_null()));
        done.set(true);
        (second, daemon)
    };
    let ((), _running) = tokio::join!(ask_all_the_time, upgrade);
    assert_eq!(ask_udp(server).await, 1);
}
