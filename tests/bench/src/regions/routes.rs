//! Measures which way data takes: reads, writes around a broken line, the copy of a new member, and a shared address.

use super::deployment::Deployment;
use super::leader_changes::after;
use super::table::{Row, median_seconds};
use crate::outage::{CLUSTER, PATIENCE};
use anyhow::Context;
use pgstead_cluster_tests::Target;
use pgstead_types::Tick;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const SESSIONS: usize = 12;
/// How long the line stays broken. A client gives a statement up after 10 s, so a session that hangs shows as an error.
const BROKEN_FOR: Duration = Duration::from_secs(15);
const FLOATING_ADDRESS: &str = "10.1.0.100";
/// The startup packet that asks for TLS. Only a running gateway answers it, whereas the kernel of a hung host accepts connections.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// Every region has a standby.
pub async fn reads(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    let (view, mut rows) = (deployment.bed.connection(CLUSTER).await?, Vec::new());
    for node in &deployment.bed.nodes()[..3] {
        let target = Target::under_name(&view, &node.host, node.host.parse()?, view.read_only.port)?;
        let region = deployment.wan.region(node.number);
        let (mut times, mut local) = (Vec::new(), 0);
        for _ in 0..SESSIONS {
            let session = target.connect_within(PATIENCE).await?;
            let server: String = session.query_one("select host(inet_server_addr())", &[]).await?.get(0);
            let mut nodes = deployment.bed.nodes().iter();
            local += usize::from(nodes.any(|node| node.host == server && deployment.wan.region(node.number) == region));
            let begun = Tick::now();
            session.batch_execute("select 1").await?;
            times.push(Tick::now().since(begun));
        }
        let text = format!("{:.1} ms, {local} of {SESSIONS} local", median_seconds(&times) * 1000.0);
        rows.push(Row::text(format!("a read in {region}, beside a healthy standby"), text));
    }
    Ok(rows)
}

/// The line from the leader to c breaks. The round trip is that of the way through b.
pub async fn broken_line(deployment: &Deployment, what: &str) -> anyhow::Result<Vec<Row>> {
    let (writers, cut) = (deployment.writers(&[1, 2, 3]).await?, Tick::now());
    deployment.wan.cut('a', 'c');
    tokio::time::sleep(BROKEN_FOR).await;
    let written = deployment.stop(writers, 1).await?;
    let round_trip = deployment.distances.between('a', 'b') + deployment.distances.between('b', 'c');
    let gap = after(cut, written.longest_gap_of_a_client(cut));
    Ok(vec![
        Row::times(format!("{what}: until all regions write"), vec![gap], round_trip),
        Row::text("… errors of clients", written.failures.to_string()),
    ])
}

/// The new member is in c. The segment is half full, so its first stream from the leader costs the average.
pub async fn near_copy(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    let session = deployment.gateway(1).await?.connect_within(PATIENCE).await?;
    let bulk = "create table bulk as select n, md5(n::text) || repeat('x', 200) from generate_series(1, 700000) n";
    session.batch_execute(bulk).await?;
    let size: i64 = session.query_one("select pg_database_size(current_database())", &[]).await?.get(0);
    deployment.bed.fill_wal_segment(CLUSTER, 8 << 20).await?;
    let crossed = || deployment.wan.bytes('a', 'c') + deployment.wan.bytes('b', 'c');
    let (before, begun) = (crossed(), Tick::now());
    deployment.pgstead(&["cluster", "update", CLUSTER, "--members", "4"]).await?;
    let (took, sent_mb, size_mb) = (Tick::now().since(begun), (crossed() - before) as f64 / 1e6, size as f64 / 1e6);
    let share = format!("{sent_mb:.1} of {size_mb:.0} MB, {:.1} %", 100.0 * sent_mb / size_mb);
    Ok(vec![
        Row::text("a new member beside a standby: data that crosses the lines", share),
        Row::times("… until it counts in the sync set", vec![took], deployment.distances.between('a', 'c')),
    ])
}

/// The nodes 1 and 4 share a subnet, and the leader is elsewhere.
pub async fn hung_holder(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    deployment.lead_from(2).await?;
    deployment.pgstead(&["address", "add", "db", FLOATING_ADDRESS, "--floating"]).await?;
    let view = deployment.bed.connection(CLUSTER).await?;
    let target = Target::under_name(&view, FLOATING_ADDRESS, FLOATING_ADDRESS.parse()?, view.read_write.port)?;
    drop(target.connect_within(PATIENCE).await?);
    let holds =
        |node: &usize| deployment.wan.shell(*node, "ip address").is_ok_and(|all| all.contains(FLOATING_ADDRESS));
    let holder = [1, 4].into_iter().find(holds).context("no host holds the address")?;
    deployment.bed.freeze_node(holder);
    let frozen = Tick::now();
    let asks = async || {
        let mut stream = TcpStream::connect((FLOATING_ADDRESS, view.read_write.port)).await?;
        stream.write_all(&SSL_REQUEST).await?;
        stream.read_u8().await
    };
    let answers = async || match tokio::time::timeout(Duration::from_millis(50), asks()).await {
        Ok(Ok(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    let moved = pgstead_cluster_tests::until(PATIENCE, answers).await;
    let took = Tick::now().since(frozen);
    moved.map_err(|(_, seen)| anyhow::anyhow!("the address has not moved: {seen}"))?;
    target.connect().await?.batch_execute("create table moved ()").await?;
    Ok(vec![Row::times("a floating address after its host hangs", vec![took], Duration::ZERO)])
}
