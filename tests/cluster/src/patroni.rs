//! Starts a real Patroni and etcd beside servers that pgstead does not manage. The servers are called `first`, `second` and `third`.

use crate::command::{postgres_bin, spawn_as_postgres};
use crate::foreign_postgres::ForeignPostgres;
use anyhow::Context;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

pub const NAMES: [&str; 3] = ["first", "second", "third"];

/// It is killed when this is dropped, and when the test is killed.
pub struct Program(pub std::process::Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn packages() -> anyhow::Result<PathBuf> {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../target/patroni")
        .canonicalize()
        .context("run scripts/setup.sh patroni")
}

/// Runs a command line as the server's OS user, with the server's log.
pub async fn spawn(server: &ForeignPostgres, line: &str) -> anyhow::Result<Program> {
    let args: Vec<String> = format!("--pdeathsig KILL {line}").split(' ').map(str::to_string).collect();
    spawn_as_postgres(Path::new("setpriv"), &args, &server.folder().join("log")).await.map(Program)
}

/// Writes `patroni.yml` and a `patronictl` into the server's folder.
pub fn configure(server: &ForeignPostgres, name: &str, etcd: &str, dcs: &Value) -> anyhow::Result<()> {
    let [postgres, rest] = [0, 1].map(|offset| format!("{}:{}", server.host(), server.port() + offset));
    let login = |user| json!({ "username": user, "password": ForeignPostgres::PASSWORD });
    let mut config = json!({
        "scope": "old", "name": name, "etcd3": { "host": etcd },
        "restapi": { "listen": rest, "connect_address": rest },
        "watchdog": { "mode": "off" },
        "bootstrap": {
            "dcs": { "ttl": 120, "loop_wait": 1, "retry_timeout": 50 },
            "initdb": ["no-sync", { "locale": "C.UTF-8" }],
        },
        "postgresql": {
            "listen": postgres, "connect_address": postgres, "data_dir": server.data(), "bin_dir": postgres_bin()?,
            "pgpass": server.folder().join("pgpass"), "basebackup": { "checkpoint": "fast" },
            "authentication": { "superuser": login("admin"), "replication": login("replicator") },
            "parameters": { "unix_socket_directories": server.folder(), "shared_buffers": "16MB" },
            "pg_hba": ["host all,replication all 127.0.0.0/8 md5"],
        },
    });
    for (key, value) in dcs.as_object().into_iter().flatten() {
        config["bootstrap"]["dcs"][key] = value.clone();
    }
    std::fs::write(server.folder().join("patroni.yml"), config.to_string())?;
    let (program, python) =
        (server.folder().join("patronictl"), "/usr/bin/python3 -c 'from patroni.ctl import ctl; ctl()'");
    std::fs::write(&program, format!("#!/bin/sh\nPYTHONPATH={} exec {python} \"$@\"\n", packages()?.display()))?;
    Ok(std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o755))?)
}

pub async fn start_patroni(server: &ForeignPostgres) -> anyhow::Result<Program> {
    let file = server.folder().join("patroni.yml");
    spawn(server, &format!("env PYTHONPATH={} /usr/bin/python3 -m patroni {}", packages()?.display(), file.display()))
        .await
}

/// The address at which the etcd beside this server takes clients.
pub fn etcd_address(server: &ForeignPostgres) -> String {
    format!("{}:{}", server.host(), server.port() + 2)
}

/// Starts a cluster of etcd, with a member beside each server.
pub async fn start_etcd(servers: &[ForeignPostgres]) -> anyhow::Result<Vec<Program>> {
    let peers = |server: &ForeignPostgres| format!("http://{}:{}", server.host(), server.port() + 3);
    let all =
        Vec::from_iter(servers.iter().zip(NAMES).map(|(server, name)| format!("{name}={}", peers(server)))).join(",");
    let mut started = Vec::new();
    for (server, name) in servers.iter().zip(NAMES) {
        let (clients, peers) = (etcd_address(server), peers(server));
        let line = format!(
            "etcd --name {name} --data-dir {}/etcd --listen-client-urls http://{clients} --advertise-client-urls http://{clients} \
             --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} --initial-cluster {all}",
            server.folder().display()
        );
        started.push(spawn(server, &line).await?);
    }
    Ok(started)
}
