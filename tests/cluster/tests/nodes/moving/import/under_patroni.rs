//! Servers under a real Patroni, with etcd. They are called `first`, `second` and `third`.

use super::steps::source_says;
use crate::support::Bed;
use anyhow::Context;
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin, spawn_as_postgres};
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

async fn spawn(server: &ForeignPostgres, line: &str) -> anyhow::Result<Program> {
    let args: Vec<String> = format!("--pdeathsig KILL {line}").split(' ').map(str::to_string).collect();
    spawn_as_postgres(Path::new("setpriv"), &args, &server.folder().join("log")).await.map(Program)
}

/// Writes `patroni.yml` and a `patronictl` into the server's folder.
fn configure(server: &ForeignPostgres, name: &str, etcd: &str, dcs: &Value) -> anyhow::Result<()> {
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

pub async fn patronictl(server: &ForeignPostgres, line: &str) -> anyhow::Result<String> {
    let config = server.folder().join("patroni.yml").display().to_string();
    let args: Vec<&str> = ["-c", config.as_str()].into_iter().chain(line.split(' ')).collect();
    pgstead_cluster_tests::run(&server.folder().join("patronictl"), &args, &[]).await?.output()
}

/// A Patroni for each server, in their order, and etcd.
pub struct UnderPatroni {
    pub patronis: Vec<Program>,
    _etcd: Program,
    pub servers: Vec<ForeignPostgres>,
}

impl UnderPatroni {
    /// Starts the primary, with the database `app`. `dcs` has further keys of the dynamic configuration.
    pub async fn start_primary(bed: &Bed, count: usize, dcs: &Value) -> anyhow::Result<Self> {
        let mut servers = Vec::new();
        for _ in 0..count {
            servers.push(ForeignPostgres::without_data(&postgres_bin()?).await?);
        }
        let first = &servers[0];
        let [etcd, peers] = [2, 3].map(|offset| format!("{}:{}", first.host(), first.port() + offset));
        servers.iter().zip(NAMES).try_for_each(|(server, name)| configure(server, name, &etcd, dcs))?;
        let line = format!(
            "etcd --data-dir {}/etcd --listen-client-urls http://{etcd} --advertise-client-urls http://{etcd} \
             --listen-peer-urls http://{peers} --initial-advertise-peer-urls http://{peers} --initial-cluster default=http://{peers}",
            first.folder().display()
        );
        let _etcd = spawn(first, &line).await?;
        let patronis = vec![start_patroni(first).await?];
        source_says(bed, first, "SELECT count(*) FROM pg_roles WHERE rolname = 'replicator'", "1").await?;
        first.sql("postgres", &format!("CREATE ROLE app LOGIN PASSWORD '{}'", ForeignPostgres::PASSWORD)).await?;
        first.sql("postgres", "CREATE DATABASE app OWNER app").await?;
        Ok(Self { patronis, _etcd, servers })
    }

    pub async fn start_standbys(&mut self, bed: &Bed) -> anyhow::Result<()> {
        for standby in &self.servers[1..] {
            self.patronis.push(start_patroni(standby).await?);
            let streams = async || match standby.sql("postgres", "SELECT status FROM pg_stat_wal_receiver").await {
                Ok(status) if status == "streaming" => Ok(()),
                other => Err(format!("{other:?}")),
            };
            bed.wait_for("Patroni's standby streams", crate::support::LATER, streams).await?;
        }
        Ok(())
    }
}
