//! Draws a site under Patroni, in the manner of Autobase, Pigsty or Spilo, and starts it.

use super::super::super::steps::source_says;
use super::super::super::under_patroni::{NAMES, Program, UnderPatroni};
use crate::support::{Bed, Random};
use pgstead_cluster_tests::patroni::{configure, etcd_address, spawn};
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin, postgres_user};
use serde_json::{Value, json};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

/// The servers, the balancer and the application are at the first address. The second is an office, and the third is anywhere.
pub const SOURCES: [&str; 3] = ["127.0.0.1", "127.0.20.1", "127.0.30.1"];
pub const ROLES: [&str; 6] = ["app", "reporter", "ann", "legacy", "cron", "postgres"];
const CREATE_ROLES: &str = "CREATE ROLE readers; CREATE ROLE humans; CREATE ROLE cron LOGIN;
    CREATE ROLE reporter LOGIN PASSWORD '#' IN ROLE readers; CREATE ROLE ann LOGIN PASSWORD '#' IN ROLE humans;
    CREATE ROLE postgres SUPERUSER LOGIN PASSWORD '#'; SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD '#'";
/// A site has each of these with one of its values, or not at all.
const SETTINGS: [(&str, &[&str]); 12] = [
    ("work_mem", &["7MB", "64MB"]),
    ("max_connections", &["150", "500"]),
    ("idle_in_transaction_session_timeout", &["10min"]),
    ("random_page_cost", &["1.1", "4"]),
    ("hot_standby_feedback", &["on"]),
    ("synchronous_commit", &["on", "off", "local"]),
    ("shared_preload_libraries", &["pg_stat_statements", "pg_stat_statements,auto_explain"]),
    ("timezone", &["Europe/Berlin", "UTC"]),
    ("wal_compression", &["on"]),
    ("jit", &["off"]),
    ("track_commit_timestamp", &["on"]),
    ("password_encryption", &["md5", "scram-sha-256"]),
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Front {
    /// The application lists all hosts.
    None,
    Haproxy,
    /// HAProxy leads to a PgBouncer on each host.
    PgBouncer,
}

#[derive(Debug)]
pub struct Site {
    pub front: Front,
    /// The balancer's check for the hosts that take reads.
    pub read_check: &'static str,
    pub has_tls: bool,
    pub archives: bool,
    pub has_consumer: bool,
    /// A second application, which is connected during the dry run if the site admits it.
    pub job: (&'static str, &'static str),
    pub third_tags: Value,
    rules: Vec<&'static str>,
    dcs: Value,
    /// Set by `ALTER SYSTEM`, against Patroni's values.
    overrides: Vec<(&'static str, &'static str)>,
    has_linked_wal: bool,
}

fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

impl Site {
    pub fn draw(seed: u64) -> Self {
        let random = &mut Random(seed);
        let (read_check, has_tls, usual, further): (_, _, &[&str], &[&str]) = match seed % 3 {
            0 => (
                "/replica?lag=100MB",
                random.below(2) == 0,
                &["host all all 127.0.0.1/32 md5"],
                &[
                    "host all all 127.0.20.0/24 scram-sha-256",
                    "host app app,legacy 0.0.0.0/0 md5",
                    "host all cron 127.0.20.1/32 trust",
                ],
            ),
            1 => (
                "/read-only",
                true,
                &["host all admin,app,postgres 127.0.0.1/32 scram-sha-256"],
                &[
                    "host all +readers 127.0.0.0/16 md5",
                    "hostssl all +humans 0.0.0.0/0 cert",
                    "host sameuser all 127.0.20.0/24 md5",
                    "host all all 127.0.0.0/19 md5",
                ],
            ),
            _ => (
                "/replica",
                true,
                &[
                    "hostssl all +humans 127.0.0.1/32 cert",
                    "host all all 127.0.0.1/32 md5",
                    "hostnossl all all all reject",
                ],
                &["hostssl all +humans all cert", "hostssl all all all md5"],
            ),
        };
        let mut rules = vec!["local all all trust", "host replication all 127.0.0.1/32 md5"];
        rules.extend(usual.iter().chain(further.iter().filter(|_| random.below(3) > 0)));
        let (mut parameters, mut overrides) = (json!({}), Vec::new());
        for (name, values) in SETTINGS {
            if random.below(2) == 0 {
                parameters[name] = pick(random, values).into();
            }
        }
        // Under `scram-sha-256`, Postgres refuses a role whose password is stored as MD5, so that site could not have worked.
        if usual.iter().any(|rule| rule.ends_with("scram-sha-256")) && parameters["password_encryption"] == "md5" {
            parameters["password_encryption"] = "scram-sha-256".into();
        }
        overrides.extend([("work_mem", "9MB"), ("lock_timeout", "1min")].into_iter().filter(|_| random.below(3) == 0));
        let (has_consumer, mode) = (random.below(2) == 0, pick(random, &["off", "on", "quorum"]));
        parameters["wal_level"] = if has_consumer || random.below(2) == 0 { "logical" } else { "replica" }.into();
        let dcs = json!({
            "synchronous_mode": mode, "failsafe_mode": random.below(2) == 0, "ignore_slots": [{ "name": "cdc" }],
            "postgresql": { "use_pg_rewind": true, "parameters": parameters },
        });
        let tags =
            [json!({}), json!({ "clonefrom": true }), json!({ "noloadbalance": true }), json!({ "nofailover": true })];
        let role =
            pick(random, &["app", "app", "app", "app", "app", "reporter", "reporter", "legacy", "cron", "postgres"]);
        Self {
            front: pick(random, &[Front::None, Front::Haproxy, Front::PgBouncer]),
            archives: random.below(2) == 0,
            job: (role, pick(random, &SOURCES[..2])),
            third_tags: tags[random.below(4) as usize].clone(),
            has_linked_wal: random.below(3) == 0,
            read_check,
            has_tls,
            has_consumer,
            rules,
            dcs,
            overrides,
        }
    }

    /// Each server is on its node's address, and all have the same ports.
    pub async fn start(&self, bed: &Bed) -> anyhow::Result<UnderPatroni> {
        let mut servers = vec![ForeignPostgres::on_host(&postgres_bin()?, 1, None).await?];
        for number in 2..=3 {
            servers.push(ForeignPostgres::on_host(&postgres_bin()?, number, Some(servers[0].port())).await?);
        }
        let archive = servers[0].folder().join("archive");
        std::fs::create_dir(&archive)?;
        give_to_postgres(&archive, 0o700).await?;
        for (server, name) in servers.iter().zip(NAMES) {
            configure(server, name, &etcd_address(&servers[0]), &self.dcs)?;
            self.adjust(server, name).await?;
        }
        let mut under = UnderPatroni::start_configured(bed, servers).await?;
        let first = &under.servers[0];
        first.sql("postgres", &CREATE_ROLES.replace('#', ForeignPostgres::PASSWORD)).await?;
        under.start_standbys(bed).await?;
        let command = format!("cp %p {}/%f", archive.display());
        let archiving = self.archives.then_some(("archive_command", command.as_str()));
        for server in &under.servers {
            for (name, value) in self.overrides.iter().copied().chain(archiving) {
                server.sql("postgres", &format!("ALTER SYSTEM SET {name} = '{value}'")).await?;
                server.sql("postgres", "SELECT pg_reload_conf()").await?;
                source_says(bed, server, &format!("SHOW {name}"), value).await?;
            }
        }
        Ok(under)
    }

    async fn adjust(&self, server: &ForeignPostgres, name: &str) -> anyhow::Result<()> {
        let (folder, file) = (server.folder(), server.folder().join("patroni.yml"));
        let mut config: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        config["postgresql"]["pg_hba"] = json!(self.rules);
        if name == NAMES[2] {
            config["tags"] = self.third_tags.clone();
        }
        if self.has_linked_wal {
            config["bootstrap"]["initdb"] =
                json!(["no-sync", { "locale": "C.UTF-8" }, { "waldir": folder.join("wal") }]);
            config["postgresql"]["basebackup"]["waldir"] = json!(folder.join("wal"));
        }
        let parameters = &mut config["postgresql"]["parameters"];
        if self.archives {
            (parameters["archive_mode"], parameters["archive_command"]) = ("on".into(), "cd .".into());
        }
        if self.has_tls {
            let made = rcgen::generate_simple_self_signed([server.host()])?;
            let pem = folder.join("server.pem");
            std::fs::write(&pem, made.cert.pem() + &made.signing_key.serialize_pem())?;
            give_to_postgres(&pem, 0o600).await?;
            parameters["ssl"] = "on".into();
            for setting in ["ssl_cert_file", "ssl_key_file", "ssl_ca_file"] {
                parameters[setting] = json!(pem);
            }
        }
        Ok(std::fs::write(file, config.to_string())?)
    }

    /// Starts the balancer and the poolers. On the first host, the servers' port plus 10 takes writes, and plus 11 takes reads.
    pub async fn start_front(&self, servers: &[ForeignPostgres]) -> anyhow::Result<Vec<Program>> {
        let (mut programs, port) = (Vec::new(), servers[0].port());
        let pooler_port = port + 12;
        for server in servers.iter().filter(|_| self.front == Front::PgBouncer) {
            let (folder, host) = (server.folder().display().to_string(), server.host());
            std::fs::write(format!("{folder}/users"), format!("\"app\" \"{}\"\n", ForeignPostgres::PASSWORD))?;
            let text = format!(
                "[databases]\n* = host={host} port={port}\n[pgbouncer]\nlisten_addr = {host}\nlisten_port = {pooler_port}\n\
                 unix_socket_dir =\nauth_type = md5\nauth_file = {folder}/users\nserver_login_retry = 0.1\n"
            );
            std::fs::write(format!("{folder}/pgbouncer.ini"), text)?;
            programs.push(spawn(server, &format!("/usr/sbin/pgbouncer {folder}/pgbouncer.ini")).await?);
        }
        if self.front == Front::None {
            return Ok(programs);
        }
        let behind = if self.front == Front::PgBouncer { pooler_port } else { port };
        let mut text =
            "global\n maxconn 100\ndefaults\n mode tcp\n timeout connect 4s\n timeout client 1h\n timeout server 1h\n"
                .to_string();
        for (offset, check) in [(10, "/primary"), (11, self.read_check)] {
            text += &format!(
                "listen p{offset}\n bind {}:{}\n option httpchk OPTIONS {check}\n http-check expect status 200\n \
                 default-server check port {} inter 1s fall 3 rise 2 on-marked-down shutdown-sessions\n",
                servers[0].host(),
                port + offset,
                port + 1
            );
            for (server, name) in servers.iter().zip(NAMES) {
                text += &format!(" server {name} {}:{behind}\n", server.host());
            }
        }
        let file = servers[0].folder().join("haproxy.cfg");
        std::fs::write(&file, text)?;
        programs.push(spawn(&servers[0], &format!("/usr/sbin/haproxy -db -f {}", file.display())).await?);
        Ok(programs)
    }
}

async fn give_to_postgres(path: &Path, mode: u32) -> anyhow::Result<()> {
    let (uid, gid) = postgres_user().await?;
    chown(path, Some(uid), Some(gid))?;
    Ok(std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?)
}
