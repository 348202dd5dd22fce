//! A pool reaches the member on its own host by the Unix socket, until the cluster gets rules for clients.

use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpSocket;
use tokio_postgres::NoTls;

/// The gateway has another address, which the rules below refuse.
const CLIENT_HOST: &str = "127.9.0.7";

async fn allow(bed: &Bed, from: &[&str]) -> anyhow::Result<()> {
    let spec = json!({ "clients": { "allow": [{ "from": from, "tls": "optional" }] } }).to_string();
    bed.pgstead_with(&["cluster", "update", "app", "--file", "-"], &spec).await?.output().map(drop)
}

async fn as_superuser(bed: &Bed, sql: &str) -> anyhow::Result<String> {
    Ok(bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", sql]).await?.output()?.trim().to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_uses_the_socket_without_rules_and_a_member_ends_no_shared_backend() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let spec = "members = 1\n[gateway]\npool = \"transaction\"\n";
    bed.pgstead_with(&["cluster", "create", "app", "--file", "-"], spec).await?.output()?;
    let local = session(&bed.read_write("app").await?).await?;
    ensure!(local.query_one("select inet_server_addr() is null", &[]).await?.get::<_, bool>(0));

    allow(&bed, &[CLIENT_HOST]).await?;
    let passwords = "select count(*) from pg_hba_file_rules where type = 'local' and auth_method = 'scram-sha-256'";
    ensure!(as_superuser(&bed, passwords).await? == "0");
    bed.wait_for("the refused client ends", SOON, async || local.is_closed().then_some(()).ok_or_else(String::new))
        .await?;

    let (app, socket) = (bed.connection("app").await?, TcpSocket::new_v4()?);
    socket.bind(SocketAddr::new(CLIENT_HOST.parse()?, 0))?;
    let stream =
        socket.connect(SocketAddr::new(app.read_write.hosts[0].parse::<IpAddr>()?, app.read_write.port)).await?;
    let mut options = tokio_postgres::Config::new();
    // Another start-up packet keeps this client away from the first backend.
    options.user(&app.user).password(&app.password).dbname(&app.database).options("-c geqo=off");
    let (client, connection) = options.connect_raw(stream, NoTls).await?;
    tokio::spawn(connection);
    client.batch_execute("begin").await?;
    let subject = client.query_one("select client_dn from pg_stat_ssl where pid = pg_backend_pid()", &[]).await?;
    ensure!(subject.get::<_, &str>(0) == "/O=gateway/OU=pool");
    ensure!(bed.client()?.clients("app").await?.sessions.is_empty(), "the member judges no shared backend");
    allow(&bed, &[CLIENT_HOST, "127.9.0.8"]).await?;
    Ok(client.batch_execute("select 1; commit").await?)
}
