//! Servers under a real Patroni, with one etcd.

use super::steps::source_says;
use crate::support::Bed;
pub use pgstead_cluster_tests::patroni::{NAMES, Program, start_patroni};
use pgstead_cluster_tests::patroni::{configure, etcd_address, start_etcd};
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin};
use serde_json::Value;

pub async fn patronictl(server: &ForeignPostgres, line: &str) -> anyhow::Result<String> {
    let config = server.folder().join("patroni.yml").display().to_string();
    let args: Vec<&str> = ["-c", config.as_str()].into_iter().chain(line.split(' ')).collect();
    pgstead_cluster_tests::run(&server.folder().join("patronictl"), &args, &[]).await?.output()
}

/// A Patroni for each server, in their order, and etcd.
pub struct UnderPatroni {
    pub patronis: Vec<Program>,
    _etcd: Vec<Program>,
    pub servers: Vec<ForeignPostgres>,
}

impl UnderPatroni {
    /// Starts the primary, with the database `app`. `dcs` has further keys of the dynamic configuration.
    pub async fn start_primary(bed: &Bed, count: usize, dcs: &Value) -> anyhow::Result<Self> {
        let mut servers = Vec::new();
        for _ in 0..count {
            servers.push(ForeignPostgres::without_data(&postgres_bin()?).await?);
        }
        let etcd = etcd_address(&servers[0]);
        servers.iter().zip(NAMES).try_for_each(|(server, name)| configure(server, name, &etcd, dcs))?;
        Self::start_configured(bed, servers).await
    }

    /// The same for servers that have their `patroni.yml`.
    pub async fn start_configured(bed: &Bed, servers: Vec<ForeignPostgres>) -> anyhow::Result<Self> {
        let first = &servers[0];
        let _etcd = start_etcd(&servers[..1]).await?;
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
