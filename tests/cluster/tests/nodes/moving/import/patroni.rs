//! An import from two servers under a real Patroni, with etcd.

mod slow {
    use super::super::steps::*;
    use crate::support::{Bed, SOON};
    use anyhow::{Context, ensure};
    use pgstead_cluster_tests::{ForeignPostgres, postgres_bin, spawn_as_postgres};
    use serde_json::json;
    use std::path::{Path, PathBuf};

    fn python() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/patroni")
    }

    /// It is killed when this is dropped, and when the test is killed.
    struct Program(std::process::Child);

    impl Drop for Program {
        fn drop(&mut self) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }

    async fn spawn(server: &ForeignPostgres, line: &str) -> anyhow::Result<Program> {
        let args: Vec<String> = format!("--pdeathsig KILL {line}").split(' ').map(str::to_string).collect();
        spawn_as_postgres(Path::new("setpriv"), &args, &server.folder().join("log")).await.map(Program)
    }

    async fn start_patroni(server: &ForeignPostgres, name: &str, etcd: &str) -> anyhow::Result<Program> {
        let [postgres, rest] = [0, 1].map(|offset| format!("{}:{}", server.host(), server.port() + offset));
        let login = |user| json!({ "username": user, "password": ForeignPostgres::PASSWORD });
        let config = json!({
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
        let file = server.folder().join("patroni.yml");
        std::fs::write(&file, config.to_string())?;
        let packages = python().canonicalize().context("run scripts/setup.sh patroni")?;
        spawn(server, &format!("env PYTHONPATH={} /usr/bin/python3 -m patroni {}", packages.display(), file.display()))
            .await
    }

    async fn patronictl(server: &ForeignPostgres, line: &str) -> anyhow::Result<String> {
        let config = server.folder().join("patroni.yml").display().to_string();
        let args: Vec<&str> = ["-c", config.as_str()].into_iter().chain(line.split(' ')).collect();
        let path = python().display().to_string();
        let args = [&["-c", "from patroni.ctl import ctl; ctl()"], &args[..]].concat();
        pgstead_cluster_tests::run(Path::new("/usr/bin/python3"), &args, &[("PYTHONPATH", &path)]).await?.output()
    }

    async fn start_pair(bed: &Bed) -> anyhow::Result<([ForeignPostgres; 2], Vec<Program>)> {
        let (first, second) = (
            ForeignPostgres::without_data(&postgres_bin()?).await?,
            ForeignPostgres::without_data(&postgres_bin()?).await?,
        );
        let [etcd, peers] = [2, 3].map(|offset| format!("{}:{}", first.host(), first.port() + offset));
        let line = format!(
            "etcd --data-dir {}/etcd --listen-client-urls http://{etcd} --advertise-client-urls http://{etcd} \
             --listen-peer-urls http://{peers} --initial-advertise-peer-urls http://{peers} --initial-cluster default=http://{peers}",
            first.folder().display()
        );
        let mut programs = vec![spawn(&first, &line).await?];
        programs.push(start_patroni(&first, "first", &etcd).await?);
        source_says(bed, &first, "SELECT count(*) FROM pg_roles WHERE rolname = 'replicator'", "1").await?;
        programs.push(start_patroni(&second, "second", &etcd).await?);
        first.sql("postgres", &format!("CREATE ROLE app LOGIN PASSWORD '{}'", ForeignPostgres::PASSWORD)).await?;
        first.sql("postgres", "CREATE DATABASE app OWNER app").await?;
        source_says(bed, &second, "SELECT status FROM pg_stat_wal_receiver", "streaming").await?;
        Ok(([first, second], programs))
    }

    #[tokio::test]
    async fn an_import_from_patroni_follows_a_switchover_and_takes_over() -> anyhow::Result<()> {
        let bed = bed(2).await?;
        let ([first, second], _programs) = start_pair(&bed).await?;
        fill(&first).await?;
        let before = contents(&first.session("app").await?).await?.without("replicator");
        let uri = uri_of_both(&first, &second);
        let file = first.address_file(&uri)?;
        let plan = run(
            &bed,
            &format!(
                "cluster import app --from-file {file} --members 2 --allow-superuser admin --dry-run --output json"
            ),
        )
        .await?;
        let advice = plan.split('`').find_map(|part| part.strip_prefix("patronictl ")).with_context(|| plan.clone())?;
        patronictl(&first, &format!("{advice} --force")).await?;
        import(&bed, &first, &uri, "--members 2").await?;
        let writers = writers(&bed).await?;

        patronictl(&first, "switchover --leader first --candidate second --force").await?;
        source_says(&bed, &second, "SELECT pg_is_in_recovery()", "f").await?;
        source_says(&bed, &first, "SELECT status FROM pg_stat_wal_receiver", "streaming").await?;
        writers.all_write_again(pgstead_types::Tick::now(), SOON).await?;
        caught_up(&bed, &second).await?;

        refused(&bed, "cluster promote app", &["patronictl pause"]).await?;
        patronictl(&first, "pause --wait").await?;
        std::fs::write(format!("{}/standby.signal", second.data()), "")?;
        request_promotion(&bed).await?;
        second.stop("fast").await?;
        before.ensure_kept(&kept_everything(&bed, writers).await?.without("replicator"))?;
        ensure!(first.sql("app", "SELECT pg_is_in_recovery()").await? == "t" && second.session("app").await.is_err());
        Ok(())
    }
}
