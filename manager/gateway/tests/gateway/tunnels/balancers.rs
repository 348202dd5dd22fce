//! Health checks and PROXY headers, with a daemon that goes away.

use super::{A, B, EDGE, at, change, id, listed, node_mut, start_gateway, start_pair};
use crate::world::{eventually, free_port, soon};
use pgstead_types::network::balancer::Balancer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn exchange(address: &str, request: &[u8]) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), Vec::new());
    stream.write_all(request).await.unwrap();
    // A gateway that has not read everything ends with a reset.
    let _ = soon("the gateway closes", stream.read_to_end(&mut answer)).await;
    String::from_utf8_lossy(&answer).into_owned()
}

/// Waits until the paths have these statuses.
async fn expect(address: &str, wanted: &[(&str, &str)]) {
    for (path, status) in wanted {
        let request = format!("OPTIONS {path} HTTP/1.0\r\n\r\n");
        let holds = async || exchange(address, request.as_bytes()).await.split(' ').nth(1) == Some(*status);
        eventually(&format!("{path} answers {status}"), holds).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_follows_the_members_also_without_the_daemon() {
    let (mut pair, health_port) = (start_pair().await, free_port());
    let (address, leader) = (format!("127.0.0.1:{health_port}"), pair.leader.endpoint());
    change(&mut pair.world, |routes| {
        let balancer = Balancer { health_port, cluster: Some("app".into()), ..Balancer::default() };
        routes.network.directory.settings.balancer = Some(balancer);
        listed(routes).members.insert(leader.member, id(B));
        listed(routes).on_edges = true;
    })
    .await;
    expect(&address, &[("/app/writes", "200"), ("/app/reads", "200"), ("/primary", "200"), ("/app/replica", "503")])
        .await;
    let answer = exchange(&address, b"GET /app/writes HTTP/1.0\r\n\r\n").await;
    assert!(answer.ends_with("this gateway serves writes\n"), "{answer}");
    expect(&address, &[("/shop/writes", "404"), ("/app/other", "404"), ("/replica?lag=1x", "404")]).await;
    let mut edge = start_gateway(&pair, EDGE).await;
    expect(&at(EDGE, &address), &[("/app/writes", "200"), ("/app/primary", "503")]).await;
    edge.daemon = None;
    expect(&at(EDGE, &address), &[("/app/writes", "503")]).await;

    change(&mut pair.world, |routes| node_mut(routes, B).is_away = true).await;
    expect(&address, &[("/app/writes", "503"), ("/app/reads", "503")]).await;
    change(&mut pair.world, |routes| {
        node_mut(routes, B).is_away = false;
        node_mut(routes, B).is_draining = true;
    })
    .await;
    expect(&address, &[("/app/writes", "503"), ("/app/reads", "503"), ("/primary", "200")]).await;
    change(&mut pair.world, |routes| {
        node_mut(routes, B).is_draining = false;
        (listed(routes).sleeps, routes.clusters[0].sessions.sleeps) = (true, true);
    })
    .await;
    expect(&address, &[("/app/writes", "200"), ("/primary", "503")]).await;
    assert!(pair.world.daemon.as_ref().unwrap().last_heard()["wakes"].is_null());
    change(&mut pair.world, |routes| {
        (listed(routes).sleeps, routes.clusters[0].sessions.sleeps) = (false, false);
        listed(routes).members.insert(leader.member, id(A));
    })
    .await;

    pair.world.daemon = None;
    expect(&address, &[("/app/writes", "200"), ("/primary", "503")]).await;
    pair.swap_servers(rustix::process::Signal::INT).await;
    // The routes' leader answers again, as a standby.
    pair.standby.start_again(Some(&pair.leader)).await;
    expect(&address, &[("/app/writes", "503")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_port_and_patronis_checks_concern_this_hosts_member() {
    let (mut pair, health_port, host_port) = (start_pair().await, free_port(), free_port());
    let (checks, clients) = (format!("127.0.0.1:{health_port}"), format!("127.0.0.1:{host_port}"));
    let (leader, standby) = (pair.leader.endpoint().member, pair.standby.endpoint().member);
    change(&mut pair.world, |routes| {
        let balancer =
            Balancer { health_port, cluster: Some("app".into()), host_port: Some(host_port), ..Balancer::default() };
        routes.network.directory.settings.balancer = Some(balancer);
    })
    .await;
    for address in [&checks, &clients] {
        assert!(
            TcpStream::connect(address).await.is_err(),
            "a host without a member leaves {address} to other servers"
        );
    }
    change(&mut pair.world, |routes| listed(routes).members = [(leader, id(B)), (standby, id(A))].into()).await;
    expect(&checks, &[("/primary", "200"), ("/replica?lag=1.5GB", "503"), ("/read-only?lag=0", "200")]).await;
    assert_eq!(pair.raw_at(&clients, "").await.value("select pg_is_in_recovery()").await, "f");

    change(&mut pair.world, |routes| listed(routes).members = [(leader, id(A)), (standby, id(B))].into()).await;
    assert_eq!(pair.raw_at(&clients, "").await.value("select pg_is_in_recovery()").await, "t");
    pair.standby.sql("select pg_wal_replay_pause()").await;
    pair.leader.sql("create table filled as select generate_series(1, 50000)").await;
    let wanted = [("/replica?lag=1MB", "503"), ("/replica?lag=100MB", "200"), ("/async", "200"), ("/primary", "503")];
    expect(&checks, &wanted).await;
    pair.standby.sql("select pg_wal_replay_resume()").await;
    expect(&checks, &[("/replica?lag=1048576", "200")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_listed_address_may_send_a_header_and_it_must() {
    let (mut pair, health_port) = (start_pair().await, free_port());
    let (address, header) = (pair.world.read_write(), "PROXY TCP4 192.0.2.7 127.0.0.1 40000 5432\r\n");
    assert!(exchange(&address, &header.as_bytes()[..4]).await.contains("takes no PROXY header from this address"));
    change(&mut pair.world, |routes| {
        let proxy_from = ["127.0.0.1".parse().unwrap()].into();
        routes.network.directory.settings.balancer =
            Some(Balancer { health_port, cluster: None, proxy_from, host_port: None });
    })
    .await;
    let said = pair.world.psql(&format!("{} user=app", pair.world.conninfo(&address)), "select 1").await;
    assert!(said.as_ref().is_err_and(|why| why.contains("has sent no PROXY header")), "{said:?}");
    assert!(exchange(&address, b"PROXY TCP9 a b\r\n").await.contains("invalid PROXY header"));
    for header in [header, ""] {
        let request = format!("{header}GET /app/writes HTTP/1.1\r\nhost: db\r\n\r\n");
        let answer = exchange(&format!("127.0.0.1:{health_port}"), request.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
}
