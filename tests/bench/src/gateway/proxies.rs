//! Starts PgBouncer and HAProxy in front of a deployment's member. PgBouncer gets the gateway's own certificate, and HAProxy passes TLS through.

use super::deployment::{CLIENTS_MAX, Deployment, Way};
use crate::outage::PATIENCE;
use anyhow::Context;
use pgstead_cluster_tests::{postgres_user, spawn_as_postgres};
use pgstead_types::routes::Routes;
use pgstead_types::spec::gateway::GatewaySpec;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Child;

/// A running proxy. Dropping it kills the process.
pub struct Proxy {
    pub way: Way,
    process: Child,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// How PgBouncer shares its backends, and how it reaches them. Each form matches one of the gateway's.
#[derive(Clone, Copy)]
pub enum Bouncer {
    SessionOverTls,
    TransactionOverSocket,
}

pub async fn pgbouncer(deployment: &Deployment, name: &'static str, form: Bouncer) -> anyhow::Result<Proxy> {
    let (directory, port) = prepare(deployment).await?;
    let (connection, host) = (&deployment.connection, deployment.host());
    let saved = deployment.bed.node(1).data_dir().join("gateway/routes.json");
    let routes: Routes = serde_json::from_slice(&fs::read(&saved).with_context(|| saved.display().to_string())?)?;
    let route = routes.clusters.first().context("the gateway has saved no route")?;
    fs::write(directory.join("server.crt"), &route.certificate_pem)?;
    fs::write(directory.join("server.key"), route.key_pem.expose())?;
    // With the verifier, PgBouncer logs in with the client's key and hashes no password, like the gateway.
    let verifier = format!("select rolpassword from pg_authid where rolname = '{}'", connection.user);
    let verifier = deployment.ask_as_superuser(&verifier).await?;
    fs::write(directory.join("users"), format!("\"{}\" \"{verifier}\"\n", connection.user))?;
    let (mode, size, server, server_tls) = match form {
        Bouncer::SessionOverTls => ("session", CLIENTS_MAX, host.to_string(), "require"),
        Bouncer::TransactionOverSocket => {
            let socket = deployment.ask_as_superuser("show unix_socket_directories").await?;
            ("transaction", GatewaySpec::default().pool_size, socket, "disable")
        }
    };
    let (at, database, server_port) = (directory.display(), &connection.database, connection.direct.port);
    let text = format!(
        "[databases]\n{database} = host={server} port={server_port}\n[pgbouncer]\nlisten_addr = {host}\nlisten_port = {port}\n\
         listen_backlog = 1024\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {at}/users\npool_mode = {mode}\n\
         default_pool_size = {size}\nmax_client_conn = {CLIENTS_MAX}\nclient_tls_sslmode = require\n\
         client_tls_cert_file = {at}/server.crt\nclient_tls_key_file = {at}/server.key\nserver_tls_sslmode = {server_tls}\n\
         log_connections = 0\nlog_disconnections = 0\n"
    );
    start(deployment, name, "pgbouncer", &[], &directory, &text, port).await
}

pub async fn haproxy(deployment: &Deployment) -> anyhow::Result<Proxy> {
    let (directory, port) = prepare(deployment).await?;
    let (host, server_port) = (deployment.host(), deployment.connection.direct.port);
    let text = format!(
        "global\n maxconn 1000\nlisten postgres\n mode tcp\n timeout connect 5s\n timeout client 1h\n timeout server 1h\n \
         bind {host}:{port}\n server member {host}:{server_port}\n"
    );
    start(deployment, "HAProxy", "haproxy", &["-db", "-f"], &directory, &text, port).await
}

/// Finds a free port, and makes a directory for the proxy's files.
async fn prepare(deployment: &Deployment) -> anyhow::Result<(PathBuf, u16)> {
    let port = TcpListener::bind((deployment.host(), 0))?.local_addr()?.port();
    let directory = deployment.bed.folder().join(format!("proxy-{port}"));
    fs::create_dir(&directory)?;
    let (uid, gid) = postgres_user().await?;
    std::os::unix::fs::chown(&directory, Some(uid), Some(gid))?;
    Ok((directory, port))
}

async fn start(
    deployment: &Deployment,
    name: &'static str,
    program: &str,
    flags: &[&str],
    directory: &Path,
    config: &str,
    port: u16,
) -> anyhow::Result<Proxy> {
    let (file, log) = (directory.join("config"), directory.join("log"));
    fs::write(&file, config)?;
    let args: Vec<String> = flags.iter().map(ToString::to_string).chain([file.display().to_string()]).collect();
    let process = spawn_as_postgres(Path::new(program), &args, &log).await?;
    let proxy = Proxy { way: deployment.way(name, port, process.id().try_into().ok()), process };
    let target = proxy.way.target()?;
    let answers = async || {
        let log = || fs::read_to_string(&log).unwrap_or_default();
        target.connect().await.map(drop).map_err(|why| format!("{why}\n{}", log()))
    };
    deployment.bed.wait_for(&format!("{name} takes a login"), PATIENCE, answers).await?;
    Ok(proxy)
}
