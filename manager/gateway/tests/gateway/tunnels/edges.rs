//! The gateway of an edge. It has no cluster's key, and passes every client on.

use super::{
    A, B, C, EDGE, assert_cancels, at, change, id, listed, log_in, node_mut, serves, set_line, start_gateway,
    start_pair,
};
use crate::own_leaves::{OWN_DN, connector};
use crate::pair::value;
use crate::postgres::PASSWORD;
use crate::world::{World, eventually};
use pgstead_types::network::lines::LineState;
use serde_json::json;
use tokio::net::{TcpSocket, TcpStream};

async fn consent(world: &mut World, is_given: bool) {
    change(world, |routes| {
        listed(routes).on_edges = is_given;
        routes.clusters.iter_mut().for_each(|route| route.sessions.spec.edges = is_given);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_passes_clients_and_their_addresses_to_a_gateway_that_answers() {
    let mut pair = start_pair().await;
    consent(&mut pair.world, true).await;
    let (mut c, mut edge) = (start_gateway(&pair, C).await, start_gateway(&pair, EDGE).await);
    let (read_write, read_only) = (at(EDGE, &c.read_write()), at(EDGE, &c.read_only()));
    // The leader's own node is the best, but refuses. C is the nearest, but far from the leader.
    change(&mut edge, |routes| {
        for (node, round_trip_us) in [(A, 2500), (B, 2000), (C, 1000)] {
            set_line(routes, node, LineState::Up, round_trip_us);
        }
        routes.network.lines.peers.get_mut(&id(C)).unwrap().reaches_us.insert(id(A), 9000);
    })
    .await;
    let mut writer = log_in(&pair, &read_write, "writer", "").await;
    let mut reader = log_in(&pair, &read_only, "reader", "").await;
    assert!(serves(&pair.world, "writer").await && serves(&c, "reader").await);
    assert_eq!(reader.value("select pg_is_in_recovery()").await, "t");
    assert_cancels(&pair, &mut writer, &read_write).await;

    let rules = json!({ "allow": [{ "from": ["127.0.0.1/32", "127.0.0.7/32"], "tls": "optional" }] });
    pair.world.push(|route| route.access.clients = serde_json::from_value(rules).unwrap()).await;
    let subject_from = async |host: u8| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let stream = socket.connect(read_write.parse().unwrap()).await.unwrap();
        let mut config = tokio_postgres::Config::new();
        config.user("app").dbname("postgres").password(PASSWORD);
        let (client, connection) = config.connect_raw(stream, connector(pair.world.rustls_client())).await.ok()?;
        tokio::spawn(connection);
        value(&client, OWN_DN).await.ok()
    };
    assert_eq!(subject_from(7).await.as_deref(), Some("/O=gateway/L=127.0.0.7"));
    assert_eq!(subject_from(6).await, None);
    let plain = format!("{} user=app sslmode=disable channel_binding=prefer", pair.world.conninfo(&read_write));
    assert_eq!(pair.world.psql(&plain, "select 1").await, Ok("1".into()));

    // The edge has not heard of these changes, and is not asked.
    consent(&mut pair.world, false).await;
    assert!(writer.hear_end().await.contains("takes no clients through edges"));
    assert!(pair.world.psql(&plain, "select 1").await.unwrap_err().contains("gateway.edges = true"));
    change(&mut c, |routes| drop(routes.network.directory.nodes.remove(&id(EDGE)))).await;
    assert!(reader.hear_end().await.contains("was removed"));
    consent(&mut pair.world, true).await;
    let other_root = Some(pair.ca.pem.clone());
    change(&mut pair.world, |routes| node_mut(routes, EDGE).root_pem = other_root).await;
    assert!(pair.world.psql(&plain, "select 1").await.unwrap_err().contains("this edge reaches no gateway"));

    eventually("the edge has closed its clients", async || edge.gateway().connections() == 0).await;
    consent(&mut edge, false).await;
    assert!(TcpStream::connect(&read_write).await.is_err(), "the edge listens only with consent");
}
