//! Records what clients really get at a server's address, and holds two such records against the names of a dry run.

use super::site::{ROLES, SOURCES};
use anyhow::Context;
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin, run};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

/// Postgres' own categories say which settings concern the server rather than its queries. Messages are English on both sides.
const SETTINGS: &str = "SELECT name || '=' || current_setting(name) FROM pg_settings WHERE name = 'max_connections' \
    OR category !~ '^(File Locations|Connections and Auth|Replication|Reporting and Logging|Preset|Error Handling|Developer)' \
    AND category !~ '^Write-Ahead Log / (Archiv|Recovery)' AND name !~ '^(wal_level|wal_log_hints|wal_init_zero|lc_messages)$'";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Login {
    pub role: &'static str,
    pub database: &'static str,
    pub source: &'static str,
    pub sslmode: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Way {
    Refused,
    ByPassword,
    Unasked,
}

pub struct Record {
    pub logins: BTreeMap<Login, Way>,
    settings: BTreeMap<String, String>,
}

/// Lets clients reach a server from each of the [`SOURCES`].
pub struct Relays {
    pub addresses: BTreeMap<&'static str, SocketAddr>,
    _tasks: JoinSet<std::io::Result<()>>,
}

impl Relays {
    pub async fn to(server: &ForeignPostgres) -> anyhow::Result<Self> {
        let (mut addresses, mut tasks) = (BTreeMap::new(), JoinSet::new());
        let to = SocketAddr::new(server.host().parse()?, server.port());
        for source in SOURCES {
            let (listener, from) = (TcpListener::bind("127.0.0.1:0").await?, SocketAddr::new(source.parse()?, 0));
            addresses.insert(source, listener.local_addr()?);
            tasks.spawn(async move {
                loop {
                    let (mut client, socket) = (listener.accept().await?.0, TcpSocket::new_v4()?);
                    socket.bind(from)?;
                    tokio::spawn(async move {
                        tokio::io::copy_bidirectional(&mut client, &mut socket.connect(to).await?).await
                    });
                }
            });
        }
        Ok(Self { addresses, _tasks: tasks })
    }

    fn conninfo(&self, Login { role, database, source, sslmode }: Login) -> String {
        format!("host=127.0.0.1 port={} user={role} dbname={database} sslmode={sslmode}", self.addresses[source].port())
    }

    async fn try_login(&self, login: Login) -> anyhow::Result<Way> {
        let (psql, conninfo) = (postgres_bin()?.join("psql"), self.conninfo(login));
        let args = ["-X", "--no-password", "-c", "", &conninfo];
        let unasked = run(&psql, &args, &[]).await?;
        if unasked.succeeded() || !unasked.stderr.contains("no password supplied") {
            return Ok(if unasked.succeeded() { Way::Unasked } else { Way::Refused });
        }
        let said = run(&psql, &args, &[("PGPASSWORD", ForeignPostgres::PASSWORD)]).await?;
        Ok(if said.succeeded() { Way::ByPassword } else { Way::Refused })
    }
}

impl Record {
    pub async fn take(server: &ForeignPostgres, relays: &Relays) -> anyhow::Result<Self> {
        let mut logins = BTreeMap::new();
        for (role, source) in ROLES.into_iter().flat_map(|role| SOURCES.map(|source| (role, source))) {
            for (database, sslmode) in [("app", "disable"), ("app", "prefer"), ("postgres", "prefer")] {
                let login = Login { role, database, source, sslmode };
                logins.insert(login, relays.try_login(login).await?);
            }
        }
        let settings = server.sql("app", SETTINGS).await?;
        let settings = settings.lines().filter_map(|line| line.split_once('='));
        Ok(Self { logins, settings: settings.map(|(name, value)| (name.into(), value.into())).collect() })
    }

    /// Describes each change that no difference of the dry run names.
    pub fn unnamed(&self, after: &Self, differences: &[Value]) -> anyhow::Result<Vec<String>> {
        let is_named = |kinds: &[&str], role: &str| {
            differences.iter().any(|one| {
                let (name, problem) =
                    (one["name"].as_str().unwrap_or_default(), one["problem"].as_str().unwrap_or_default());
                let concerned = problem.split_once("This concerns ").map_or("", |(_, roles)| roles);
                kinds.iter().any(|kind| name.starts_with(kind)) && concerned.split(", ").any(|it| it == role)
            })
        };
        let mut found = Vec::new();
        for (login, old) in &self.logins {
            let new = after.logins.get(login).context("a login was not tried again")?;
            let kinds: &[&str] =
                if new > old { &["let-in:", "method:"] } else { &["locked-out:", "method:", "tls", "postgres"] };
            if new != old && !is_named(kinds, login.role) {
                found.push(format!("{login:?}: {old:?}, then {new:?}"));
            }
        }
        for (name, old) in &self.settings {
            let new = after.settings.get(name);
            if new != Some(old) && differences.iter().all(|one| one["name"] != format!("setting:{name}")) {
                found.push(format!("{name}: {old:?}, then {new:?}"));
            }
        }
        Ok(found)
    }
}
