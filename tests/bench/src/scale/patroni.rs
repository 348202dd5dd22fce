//! The peer: three servers, each with a Patroni and a member of etcd. Both have their default times.

use pgstead_cluster_tests::patroni::{NAMES, Program, configure, etcd_address, start_etcd, start_patroni};
use pgstead_cluster_tests::{ForeignPostgres, Process, below_folder, postgres_bin, run, until};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);

pub struct Patroni {
    programs: Vec<Program>,
    pub servers: Vec<ForeignPostgres>,
}

impl Patroni {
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

    /// Repeats a command of `patronictl` until Patroni has done it. It refuses some with the exit code 0.
    pub async fn control(&self, line: &str) -> anyhow::Result<()> {
        let folder = self.servers[0].folder();
        let config = folder.join("patroni.yml").display().to_string();
        let args = Vec::from_iter(["-c", &config].into_iter().chain(line.split(' ')));
        let is_done = async || match run(&folder.join("patronictl"), &args, &[]).await.and_then(|said| said.output()) {
            Ok(said) if said.contains("Success") && !said.contains("ailed") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until(PATIENCE, is_done).await.map_err(|(_, seen)| anyhow::anyhow!("patronictl {line}: {seen}"))
    }

    /// Returns the name of the synchronous standby, once both standbys have replayed all WAL.
    pub async fn until_caught_up(&self) -> anyhow::Result<String> {
        let query = "SELECT max(application_name) FILTER (WHERE sync_state = 'sync') FROM pg_stat_replication \
                     WHERE replay_lsn = pg_current_wal_flush_lsn() HAVING count(*) = 2";
        let find = async || {
            for server in &self.servers {
                match server.sql("postgres", query).await {
                    Ok(name) if !name.is_empty() => return Ok(name),
                    _ => {}
                }
            }
            Err("no primary has two current standbys".to_string())
        };
        until(PATIENCE, find).await.map_err(|(_, seen)| anyhow::anyhow!(seen))
    }

    /// Patroni, etcd and Postgres.
    pub fn processes(&self) -> Vec<Process> {
        let programs = self.programs.iter().filter_map(|program| Process::read(i32::try_from(program.0.id()).ok()?));
        programs.chain(self.servers.iter().flat_map(|server| below_folder(&server.folder()))).collect()
    }
}
