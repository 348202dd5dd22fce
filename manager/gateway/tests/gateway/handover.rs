//! A new gateway takes over from a running one. Both run in the test's process, and each has a daemon played by the test.

use crate::cancels::waits_for;
use crate::postgres::Postgres;
use crate::world::{Daemon, World, code, eventually, soon};
use pgstead_gateway::processes::{self, Slot};
use pgstead_gateway::{Gateway, GatewayOptions, TakeOverError};
use std::cell::Cell;
use tokio::net::TcpStream;
use tokio_postgres::Client;

/// Starts a gateway that takes over from the process in `slot`.
async fn start_successor(world: &World, slot: u8, name: &str) -> (Gateway, Daemon) {
    let routes_socket = world.dir.path().join(name);
    let daemon = Daemon::listen(&routes_socket);
    daemon.send(world.routes.clone());
    let options = GatewayOptions { routes_socket, take_over: Some(slot.try_into().unwrap()), ..world.options.clone() };
    (Gateway::start(options).await.unwrap(), daemon)
}

async fn reaches(daemon: &Daemon, stage: &str) {
    eventually(stage, async || daemon.last_heard()["stage"] == stage).await;
}

async fn is_cancelled(world: &World, client: &Client, observer: &Client) {
    let cancel = async {
        waits_for(observer, "PgSleep").await;
        client.cancel_token().cancel_query(world.tls()).await.unwrap();
    };
    let both = async { tokio::join!(client.simple_query("select pg_sleep(600)"), cancel) };
    assert_eq!(code(&soon("the cancel works", both).await.0.unwrap_err()), "57014");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_upgrades_drop_no_client_and_cancels_reach_every_process() {
    let mut world = World::new().await;
    let postgres = Postgres::start(&world.certificates).await;
    world.lead(Some(postgres.endpoint())).await;
    let (address, cluster) = (world.read_write(), world.routes.clusters[0].cluster);
    let mut first = world.gateway.take().unwrap();
    let (of_first, _) = world.connect(&address).await.unwrap();

    // A process that finds no predecessor ends, and so does one that asks a retired process.
    let (mut lost, _its_daemon) = start_successor(&world, 5, "lost.sock").await;
    assert!(matches!(soon("it gives up", lost.finished()).await, Err(TakeOverError::NoPredecessor(_))));
    lost.shutdown().await;

    let done = Cell::new(false);
    let connect_all_the_time = async {
        while !done.get() {
            for _ in 0..20 {
                TcpStream::connect(&address).await.expect("the port never closes");
            }
            world.connect(&address).await.expect("no client is refused").0.simple_query("select 1").await.unwrap();
        }
    };
    let upgrade_twice = async {
        let (second, its_daemon) = start_successor(&world, 0, "second.sock").await;
        tokio::join!(reaches(&its_daemon, "serving"), reaches(world.daemon.as_ref().unwrap(), "retired"));
        let (of_second, _) = world.connect(&address).await.unwrap();
        let slot = its_daemon.heard.lock().unwrap()[0]["slot"].as_u64().unwrap().try_into().unwrap();
        let (third, last_daemon) = start_successor(&world, slot, "third.sock").await;
        tokio::join!(reaches(&last_daemon, "serving"), reaches(&its_daemon, "retired"));
        done.set(true);
        (second, of_second, third)
    };
    let ((), (mut second, of_second, third)) = tokio::join!(connect_all_the_time, upgrade_twice);
    assert!(Gateway::start(world.options.clone()).await.is_err(), "the lock was never free");
    let (mut late, _its_daemon) = start_successor(&world, 0, "late.sock").await;
    assert!(matches!(soon("it gives up", late.finished()).await, Err(TakeOverError::Exchange(_))));
    late.shutdown().await;

    let (of_third, _) = world.connect(&address).await.unwrap();
    for (client, observer) in [(&of_first, &of_third), (&of_second, &of_third), (&of_third, &of_first)] {
        is_cancelled(&world, client, observer).await;
    }

    // The serving process goes. Its replacement binds the ports again, and still finds the earlier processes.
    third.shutdown().await;
    let mut fresh = None;
    let options = GatewayOptions { routes_socket: world.dir.path().join("none.sock"), ..world.options.clone() };
    eventually("a gateway starts", async || {
        fresh = Gateway::start(options.clone()).await.ok();
        fresh.is_some()
    })
    .await;
    is_cancelled(&world, &of_second, &of_first).await;

    // Each earlier process ends with its last session, whether the client leaves or an operator ends it.
    drop(of_second);
    soon("the second process ends", second.finished()).await.unwrap();
    let state_dir = &world.options.state_dir;
    let page = processes::list_sessions(state_dir, Slot::default(), cluster, 10).await.unwrap().unwrap();
    assert_eq!(page.sessions.len(), 1, "{page:?}");
    assert!(!processes::end_session(state_dir, cluster, page.sessions[0].id ^ 1).await.unwrap());
    assert!(processes::end_session(state_dir, cluster, page.sessions[0].id).await.unwrap());
    soon("the first process ends", first.finished()).await.unwrap();
    assert!(of_first.simple_query("select 1").await.is_err());
}
