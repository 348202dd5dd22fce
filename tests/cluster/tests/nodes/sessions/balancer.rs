//! The gateways behind a real HAProxy: health checks, the clients' addresses, sleep, and a gateway whose daemon is down.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_api::client::SessionsAsked;
use pgstead_api::view::Mode;
use pgstead_cluster_tests::{Setup, Target, spawn_as_postgres};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::error::SqlState;

/// HAProxy dials from this address, and the test's clients from 127.0.0.1.
const BALANCER: &str = "127.0.0.2";

struct Haproxy(std::process::Child);

impl Drop for Haproxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn check(host: &str, port: u16, path: &str) -> std::io::Result<String> {
    let (mut stream, mut answer) = (tokio::net::TcpStream::connect((host, port)).await?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

async fn expect_status(bed: &Bed, (node, port): (usize, u16), path: &str, status: &str) -> anyhow::Result<()> {
    let has_status = async || {
        let answer = check(&bed.node(node).host, port, path).await.map_err(|error| error.to_string())?;
        if answer.split(' ').nth(1) == Some(status) { Ok(()) } else { Err(answer) }
    };
    bed.wait_for(&format!("{path} answers {status} on n{node}"), LATER, has_status).await
}

async fn log_in(bed: &Bed, target: &Target) -> anyhow::Result<tokio_postgres::Client> {
    bed.wait_for("HAProxy passes a login", LATER, async || target.connect().await.map_err(|why| format!("{why:?}")))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn haproxy_finds_the_gateways_that_serve_and_they_see_its_clients() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(Setup { nodes: 3, ..Setup::default() }.with_short_waits()).await?;
    let spec = bed.folder().join("app.toml");
    std::fs::write(&spec, "name = 'app'\n[tls]\nnames = ['db.test']\n[clients]\nallow = [{ from = ['127.0.0.1'] }]\n")?;
    bed.run_command(&format!("cluster create app --members 3 --file {}", spec.display())).await?;
    let (view, connection) = (bed.wait_healthy("app", LATER).await?, bed.connection("app").await?);
    let host = bed.node(1).host.clone();
    let free: Vec<_> = (0..4).map(|_| std::net::TcpListener::bind((host.as_str(), 0))).collect::<Result<_, _>>()?;
    let ports: Vec<u16> =
        free.into_iter().map(|socket| Ok(socket.local_addr()?.port())).collect::<std::io::Result<_>>()?;
    let health = ports[3];
    bed.run_command(&format!("balancer enable --health-port {health} --proxy-from {BALANCER} --cluster app")).await?;

    let mut config = format!(
        "global\n maxconn 100\ndefaults\n mode tcp\n source {BALANCER}\n timeout connect 5s\n timeout client 1h\n timeout server 1h\n \
         timeout check 10s\n default-server check port {health} inter 1s fall 2 rise 1\n"
    );
    let stranger = "option httpchk /primary\n tcp-request connection set-src ipv4(192.0.2.7)";
    for (name, own, port, options, form) in [
        ("writes", ports[0], view.ports.read_write, "option httpchk /app/writes", "send-proxy-v2 check-send-proxy"),
        ("reads", ports[1], view.ports.read_only, "option httpchk GET /app/reads", "send-proxy"),
        ("stranger", ports[2], view.ports.read_write, stranger, "send-proxy-v2"),
    ] {
        config += &format!("listen {name}\n bind {host}:{own}\n balance roundrobin\n {options}\n");
        for node in bed.nodes() {
            config += &format!(" server n{} {}:{port} {form}\n", node.number, node.host);
        }
    }
    let (file, log) = (bed.folder().join("haproxy.cfg"), bed.folder().join("haproxy.log"));
    std::fs::write(&file, config)?;
    let words = ["-db".to_string(), "-f".to_string(), file.display().to_string()];
    let started = spawn_as_postgres(Path::new("/usr/sbin/haproxy"), &words, &log).await;
    let _haproxy = Haproxy(started.context("run scripts/setup.sh test")?);
    let address: std::net::IpAddr = host.parse()?;
    let through = |port: u16| Target::under_name(&connection, "db.test", address, port);
    let (writes, reads, stranger) = (through(ports[0])?, through(ports[1])?, through(ports[2])?);

    let (writer, reader) = (log_in(&bed, &writes).await?, log_in(&bed, &reads).await?);
    writer.batch_execute("create table t (id int)").await?;
    reader.batch_execute("select 1").await?;
    let sessions = bed.client()?.sessions("app", SessionsAsked::All).await?.sessions;
    ensure!(sessions.len() == 2 && sessions.iter().all(|one| one.client.starts_with("127.0.0.1")), "{sessions:?}");
    let is_refused = async || {
        let said = format!("{:?}", stranger.connect().await.map(drop));
        if said.contains("192.0.2.7") { Ok(()) } else { Err(said) }
    };
    bed.wait_for("the rules refuse the address in the header", LATER, is_refused).await?;
    // HAProxy gives each cancel request to the next gateway.
    let cancels = async {
        let cancel = async || Err::<(), _>(format!("{:?}", writes.cancel(&writer).await));
        bed.wait_for("the statement is cancelled", LATER, cancel).await
    };
    let cancelled = tokio::select! {
        ended = writer.batch_execute("select pg_sleep(600)") => ended.err(),
        never = cancels => return never,
    };
    ensure!(cancelled.as_ref().and_then(|error| error.code()) == Some(&SqlState::QUERY_CANCELED), "{cancelled:?}");
    drop((writer, reader));

    bed.run_command("cluster update app --sleep-after 10s").await?;
    let client = bed.client()?;
    let sleeps = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        if view.mode == Some(Mode::Asleep) { Ok(view.revision) } else { Err(format!("{:?}", view.sleep)) }
    };
    let revision = bed.wait_for("the cluster sleeps in spite of the checks", LATER, sleeps).await?;
    for node in 1..=3 {
        expect_status(&bed, (node, health), "/app/writes", "200").await?;
        expect_status(&bed, (node, health), "/primary", "503").await?;
    }
    bed.run_command("cluster restart app --dry-run").await?;
    bed.expect_refusal("cluster switchover app --dry-run", "is asleep").await?;
    ensure!(client.cluster("app").await?.revision == revision, "a check or a dry run has woken the cluster");
    let writer = log_in(&bed, &writes).await?;
    bed.run_command("cluster update app --sleep-after off").await?;
    drop(writer);

    bed.wait_healthy("app", LATER).await?;
    let leader = bed.leader_node("app").await?;
    let others = bed.others(leader);
    let (left, next) = (others[0], others[1]);
    expect_status(&bed, (leader, health), "/primary", "200").await?;
    expect_status(&bed, (next, health), "/replica", "200").await?;
    bed.run_command(&format!("node maintain n{left}")).await?;
    expect_status(&bed, (left, health), "/app/writes", "503").await?;
    bed.run_command(&format!("node maintain n{left} --done")).await?;
    expect_status(&bed, (left, health), "/app/writes", "200").await?;
    let switchover = format!("cluster switchover app --to {} --accept-loss", bed.member_on("app", next).await?.name);
    bed.kill_daemon(left)?;
    expect_status(&bed, (left, health), "/app/writes", "200").await?;
    let switches = async || bed.run_command(&switchover).await.map_err(|error| format!("{error:#}"));
    bed.wait_for("the leader changes behind the gateway's back", LATER, switches).await?;
    expect_status(&bed, (next, health), "/primary", "200").await?;
    expect_status(&bed, (leader, health), "/app/writes", "200").await?;
    expect_status(&bed, (left, health), "/app/writes", "503").await?;
    let is_dropped = async || {
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        let last = said.lines().rfind(|line| line.contains(&format!("writes/n{left} is "))).unwrap_or_default();
        if last.contains("is DOWN") { Ok(()) } else { Err(said.clone()) }
    };
    bed.wait_for("HAProxy drops the gateway without a daemon", LATER, is_dropped).await?;
    log_in(&bed, &writes).await?.batch_execute("insert into t values (1)").await?;
    Ok(())
}
