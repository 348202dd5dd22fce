//! The sockets on a shared address. It is a loopback address here, which the gateway never puts on a device.

use crate::postgres::Postgres;
use crate::world::{Certificates, World, eventually};
use pgstead_types::network::addresses::{AddressKind, SharedAddress};
use std::net::{TcpListener, TcpStream};

const SHARED: &str = "127.0.0.77";

#[tokio::test(flavor = "multi_thread")]
async fn every_port_serves_on_a_shared_address_and_a_taken_one_is_no_error_of_the_gateway() {
    let mut world = World::with(Certificates::for_names(&["127.0.0.1", SHARED]), |_| {}).await;
    let postgres = Postgres::start(&world.certificates).await;
    let [read_write, read_only] = [world.read_write(), world.read_only()].map(|own| own.replace("127.0.0.1", SHARED));
    let other_program = TcpListener::bind(&read_only).unwrap();
    let shared = SharedAddress { address: SHARED.parse().unwrap(), kind: AddressKind::Anycast, names: Vec::new() };
    world.routes.network.listen_host = "127.0.0.1".into();
    world.routes.network.directory.settings.addresses.insert("db".into(), shared);
    world.lead(Some(postgres.endpoint())).await;

    let (client, _) = world.connect(&read_write).await.unwrap();
    world.push(|_| {}).await;
    client.batch_execute("select 1").await.unwrap();
    assert_eq!(world.daemon.as_ref().unwrap().last_heard()["errors"], serde_json::json!([]));
    drop(other_program);
    eventually("the freed port serves", async || world.connect(&read_only).await.is_ok()).await;

    world.routes.network.directory.settings.addresses.clear();
    world.push(|_| {}).await;
    assert!(TcpStream::connect(&read_write).is_err());
    world.connect(&world.read_write()).await.unwrap();
}
