//! A gateway whose line to the members is down, and cancels that arrive at the wrong gateway.

use super::{
    A, B, C, SilentHost, assert_cancels, at, change, id, listed, log_in, node_mut, port_of, serves, set_line,
    start_gateway, start_pair, until_one_sleeps,
};
use crate::own_leaves::OWN_DN;
use crate::pair::value;
use crate::raw::{PROTOCOL_3_0, Raw};
use crate::world::{code, eventually, soon};
use pgstead_types::network::lines::LineState;
use pgstead_types::network::mesh::MeshSettings;
use pgstead_types::routes::{Endpoint, Routes};
use pgstead_types::{MemberId, Tick};
use rustix::process::Signal;
use std::time::Duration;

fn cut_line_to_a(routes: &mut Routes) {
    node_mut(routes, A).host = SilentHost::HOST.into();
    set_line(routes, A, LineState::Down, 1000);
    set_line(routes, B, LineState::Up, 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_ends_sessions_and_new_ones_take_a_detour_and_stay_on_it() {
    let mut pair = start_pair().await;
    let (mut c, _silent) = (start_gateway(&pair, C).await, SilentHost::start(&pair).await);
    let (read_write, read_only) = (c.read_write(), c.read_only());
    let mut before = Vec::new();
    for (address, options) in [(&read_write, ""), (&read_write, "-c pgstead.pool=transaction"), (&read_only, "")] {
        before.push(log_in(&pair, address, "idle", options).await);
        before.push(log_in(&pair, address, "busy", options).await);
        before.last_mut().unwrap().query("begin").await;
    }
    assert!(serves(&c, "idle").await);
    change(&mut c, cut_line_to_a).await;
    for session in &mut before {
        let end = session.hear_end().await;
        assert!(end.starts_with("57P01") && end.contains("take a detour"), "{end}");
    }

    let mut writer = log_in(&pair, &read_write, "writer", "").await;
    let mut reader = log_in(&pair, &read_only, "reader", "").await;
    assert!(serves(&pair.world, "writer").await && serves(&pair.world, "reader").await);
    assert_eq!(reader.value("select pg_is_in_recovery()").await, "t");
    // Far more than the sockets' buffers hold, in both directions.
    let long = "x".repeat(8_000_000);
    assert!(writer.value(&format!("select '{long}'")).await == long);
    assert_cancels(&pair, &mut writer, &read_write).await;
    // psql verifies the certificate and binds the channel, so its TLS has ended at the last gateway.
    let through_c = format!("{} hostaddr=127.0.0.2 user=app", pair.world.conninfo(&pair.world.read_write()));
    assert_eq!(pair.world.psql(&through_c, OWN_DN).await, Ok("/O=gateway/L=127.0.0.1".into()));

    change(&mut c, |routes| set_line(routes, A, LineState::Up, 1000)).await;
    let _direct = log_in(&pair, &read_write, "direct", "").await;
    assert!(serves(&c, "direct").await);
    writer.query("set work_mem = '7MB'").await;
    pair.move_sessions().await;
    assert_eq!(writer.value("show work_mem").await, "7MB", "the last gateway has kept the session");

    // The tunnel's own line breaks.
    let _silent_gateway = SilentHost::on_ports(&[port_of(&read_write)]).await;
    change(&mut c, |routes| {
        node_mut(routes, B).host = SilentHost::HOST.into();
        set_line(routes, B, LineState::Down, 1000);
    })
    .await;
    assert_eq!(writer.hear_end().await, "");
    eventually("the last gateway lets go too", async || pair.world.gateway().connections() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_host_is_no_cut_line_although_a_peer_is_still_said_to_reach_it() {
    let mut pair = start_pair().await;
    let (mut c, _silent) = (start_gateway(&pair, C).await, SilentHost::start(&pair).await);
    let mut writer = log_in(&pair, &c.read_write(), "writer", "").await;
    let mut idle_reader = log_in(&pair, &c.read_only(), "idle", "").await;
    let mut busy_reader = log_in(&pair, &c.read_only(), "busy", "").await;
    let backend = idle_reader.value("select pg_backend_pid()").await;
    busy_reader.query("begin").await;
    change(&mut pair.world, |routes| node_mut(routes, A).host = SilentHost::HOST.into()).await;
    // The same Postgres also stands for a standby on a reachable node.
    let other = Endpoint { member: MemberId::from_u128(99), ..pair.standby.endpoint() };
    change(&mut c, |routes| {
        cut_line_to_a(routes);
        listed(routes).members.insert(other.member, id(B));
        listed(routes).replicas.insert(other.member);
        routes.clusters[0].replicas.push(other);
    })
    .await;
    assert!(busy_reader.hear_end().await.contains("a transaction was open"), "the probe has found the host silent");
    assert_ne!(idle_reader.value("select pg_backend_pid()").await, backend);
    assert_eq!(writer.value("select 1").await, "1", "it stays for the failover");
    // If the other standby's first sample was slow, the reader has moved to the leader for a while.
    soon("the reader is on a standby", async {
        while idle_reader.value("select pg_is_in_recovery()").await != "t" {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    })
    .await;

    // The host lives after all, and the other gateway proves it.
    change(&mut pair.world, |routes| node_mut(routes, A).host = "127.0.0.8".into()).await;
    assert!(writer.hear_end().await.contains("take a detour"));
    assert_eq!(idle_reader.value("select pg_is_in_recovery()").await, "t");

    // A gateway with another key than the directory's gets no client.
    change(&mut c, |routes| node_mut(routes, B).root_pem = Some(pair.ca.pem.clone())).await;
    let mut refused = Raw::start(&pair.world, &c.read_write(), PROTOCOL_3_0, &[("user", "app")]).await;
    assert!(refused.hear().await.is_some(), "the client's own gateway answers");
    assert_eq!(pair.world.gateway().connections(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_daemon_ends_no_session_and_the_mesh_gets_its_time() {
    let pair = start_pair().await;
    let (mut c, _silent) = (start_gateway(&pair, C).await, SilentHost::start(&pair).await);
    let mut writer = log_in(&pair, &c.read_write(), "writer", "").await;
    change(&mut c, |routes| {
        cut_line_to_a(routes);
        node_mut(routes, A).host = "127.0.0.8".into();
    })
    .await;
    eventually("the gateway has found that the host answers", async || {
        let _new = log_in(&pair, &c.read_write(), "new", "").await;
        serves(&c, "new").await
    })
    .await;
    assert_eq!(writer.value("select 1").await, "1");

    change(&mut c, |routes| set_line(routes, A, LineState::Up, 1000)).await;
    assert_eq!(writer.value("select 1").await, "1");
    let began = Tick::now();
    change(&mut c, |routes| {
        let mesh = MeshSettings { network: [10, 77, 0, 0].into(), mtu: 1280, is_on: true, nodes: Default::default() };
        routes.network.directory.settings.mesh = Some(mesh);
        cut_line_to_a(routes);
    })
    .await;
    assert!(writer.hear_end().await.contains("take a detour"));
    assert!(Tick::now().since(began) >= Duration::from_secs(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_outlive_the_daemon_of_their_standby_and_leave_a_frozen_host() {
    let mut pair = start_pair().await;
    let (address, leader) = (pair.world.read_only(), pair.leader.endpoint().member);
    let (mut idle, mut busy) = (log_in(&pair, &address, "idle", "").await, log_in(&pair, &address, "busy", "").await);
    busy.query("begin").await;
    change(&mut pair.world, |routes| {
        listed(routes).members.insert(leader, id(B));
        set_line(routes, A, LineState::Unknown, 1000);
    })
    .await;
    assert_eq!(busy.value("select pg_is_in_recovery() from pg_sleep(2)").await, "t");

    pair.standby.signal(Signal::STOP);
    let leaving = async { (busy.hear_end().await, idle.value("select pg_is_in_recovery()").await) };
    let left = tokio::time::timeout(Duration::from_secs(60), leaving).await;
    pair.standby.signal(Signal::CONT);
    let (end, is_on_standby) = left.expect("the sessions leave the frozen host");
    assert!(end.starts_with("57P01") && end.contains("a transaction was open"), "{end}");
    assert_eq!(is_on_standby, "f");
    eventually("the standby serves again", async || idle.value("select pg_is_in_recovery()").await == "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_of_twenty_cancels_find_their_gateway() {
    let pair = start_pair().await;
    let c = start_gateway(&pair, C).await;
    let addresses = [pair.world.read_write(), c.read_write()];
    for round in 0..20 {
        let mut session = log_in(&pair, &addresses[round % 2], "sleeper", "").await;
        assert_cancels(&pair, &mut session, &addresses[1 - round % 2]).await;
    }

    // Newer drivers encrypt their cancels.
    let (client, _connection) = pair.connect().await;
    let cancel = async {
        until_one_sleeps(&pair).await;
        let stream = tokio::net::TcpStream::connect(at(C, &addresses[0])).await.unwrap();
        let tls = crate::own_leaves::connector(pair.world.rustls_client());
        client.cancel_token().cancel_query_raw(stream, tls).await.unwrap();
    };
    let (slept, ()) =
        soon("the cancel works", async { tokio::join!(value(&client, "select pg_sleep(600)"), cancel) }).await;
    assert_eq!(code(&slept.unwrap_err()), "57014");
}
