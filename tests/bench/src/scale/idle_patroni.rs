//! The reference for idle nodes: three servers, each with a Patroni and a member of etcd. Both have their default times.

use pgstead_cluster_tests::patroni::{NAMES, Program, configure, etcd_address, start_etcd, start_patroni};
use pgstead_cluster_tests::{ForeignPostgres, Process, below_folder, postgres_bin, until};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);

pub struct IdlePatroni {
    programs: Vec<Program>,
    servers: Vec<ForeignPostgres>,
}

impl IdlePatroni {
    /// Returns when two standbys stream.
    pub async fn start() -> anyhow::Result<Self> {
        let dcs = serde_json::json!({ "ttl": 30, "loop_wait": 10, "retry_timeout": 10, "synchronous_mode": true });
        let mut all = Self { programs: Vec::new(), servers: Vec::new() };
        for name in NAMES {
            let server = ForeignPostgres::without_data(&postgres_bin()?).await?;
            configure(&server, name, &etcd_address(&server), &dcs)?;
            all.servers.push(server);
        }
        all.programs = start_etcd(&all.servers).await?;
        let first = &all.servers[0];
        for (standbys, server) in all.servers.iter().enumerate() {
            all.programs.push(start_patroni(server).await?);
            let query = "SELECT count(pid) FROM pg_roles LEFT JOIN pg_stat_replication ON application_name <> 'pg_basebackup' \
                         WHERE rolname = 'replicator' HAVING count(*) > 0";
            let is_up = async || match first.sql("postgres", query).await {
                Ok(count) if count == standbys.to_string() => Ok(()),
                other => Err(format!("{other:?}")),
            };
            let failed = |(_, seen)| anyhow::anyhow!("Patroni's server does not come up: {seen}\n{}", server.log());
            until(PATIENCE, is_up).await.map_err(failed)?;
        }
        Ok(all)
    }

    /// Patroni, etcd and Postgres.
    pub fn processes(&self) -> Vec<Process> {
        let programs = self.programs.iter().filter_map(|program| Process::read(i32::try_from(program.0.id()).ok()?));
        programs.chain(self.servers.iter().flat_map(|server| below_folder(&server.folder()))).collect()
    }
}
