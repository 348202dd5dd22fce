//! Each region reads from its own standby, and HTTP requests follow the leader.

use super::in_regions;
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Line, Target};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Survive;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Returns the host of the member that serves a new read-only session at the gateway of `node`.
async fn reader_at(bed: &Bed, node: usize) -> anyhow::Result<String> {
    let (view, host) = (bed.connection("app").await?, &bed.node(node).host);
    let client = Target::under_name(&view, host, host.parse()?, view.read_only.port)?.connect().await?;
    Ok(client.query_one("select host(inet_server_addr())", &[]).await?.get(0))
}

/// Waits for this many sessions in a row on the member. Standbys that share sessions take turns, so they never get two in a row.
/// One slow connection on a busy machine may open a breaker, and the row then starts again.
async fn reads_go_to(bed: &Bed, gateway: usize, member: usize, in_a_row: usize) -> anyhow::Result<()> {
    let arrives = async || {
        for _ in 0..in_a_row {
            match reader_at(bed, gateway).await {
                Ok(host) if host == bed.node(member).host => {}
                other => return Err(format!("{other:?}")),
            }
        }
        Ok(())
    };
    bed.wait_for(&format!("the gateway of node {gateway} reads from node {member}"), SOON, arrives).await
}

/// An application that sends every request to the leader's region, and answers there with its region's name.
async fn start_backend(region: char, router: &str) -> anyhow::Result<String> {
    let listener = TcpListener::bind((router, 0)).await?;
    let backend = format!("{region}={}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await.is_ok_and(|read| read > 0) {}
            let leads = String::from_utf8_lossy(&request).contains(&format!("pgstead-leader-region: {region}"));
            let start = if leads { "200 OK" } else { "409 Conflict\r\nfly-replay: region=leader" };
            let answer = format!("HTTP/1.1 {start}\r\nconnection: close\r\ncontent-length: 1\r\n\r\n{region}");
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    Ok(backend)
}

async fn replayed_at(bed: &Bed, node: usize) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((bed.node(node).host.as_str(), 8080)).await?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.map(|_| answer)
}

#[test]
fn reads_stay_in_their_region_and_shift_to_the_next_one_and_back() -> anyhow::Result<()> {
    in_regions("aabc", async |bed, wan| {
        bed.create_cluster(&ClusterSpec { members: 4, survive: Survive::Region, ..ClusterSpec::named("app") }).await?;
        bed.lead_from(1).await?;
        for (one, other, rtt_ms) in [('a', 'b', 30), ('a', 'c', 60), ('b', 'c', 120)] {
            wan.set_line(one, other, Line::of_ms(rtt_ms));
        }
        // Node 2 stands beside the leader, so it is outside the sync set.
        for (gateway, member) in [(1, 2), (2, 2), (3, 3), (4, 4)] {
            reads_go_to(&bed, gateway, member, 4).await?;
        }

        // The standby of c streams on, but takes no new connection.
        let postmaster = bed.postmaster("app", 4).await?;
        ensure!(postmaster.signal(rustix::process::Signal::STOP));
        reads_go_to(&bed, 4, 2, 2).await?;
        ensure!(postmaster.signal(rustix::process::Signal::CONT));
        reads_go_to(&bed, 4, 4, 2).await?;

        let mut add = ["replay", "add", "web", "--cluster", "app", "--port", "8080"].map(String::from).to_vec();
        for (region, router) in [('a', "10.1.0.254"), ('c', "10.3.0.254")] {
            add.extend(["--backend".to_string(), start_backend(region, router).await?]);
        }
        bed.pgstead(&add.iter().map(String::as_str).collect::<Vec<_>>()).await?.output()?;
        let answer = bed
            .wait_for("the replay answers", SOON, async || {
                replayed_at(&bed, 4).await.map_err(|error| error.to_string())
            })
            .await?;
        ensure!(answer.starts_with("HTTP/1.1 200") && answer.ends_with('a'), "{answer}");

        bed.pgstead(&["cluster", "update", "app", "--reads", "spread"]).await?.output().context("--reads spread")?;
        reads_go_to(&bed, 4, 3, 1).await
    })
}
