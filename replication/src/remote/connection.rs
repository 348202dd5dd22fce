//! A SQL session on a remote server. Every login and statement has a deadline.

use super::error::{RemoteError, describe};
use super::tls;
use pgstead_types::server_address::{HostPort, ServerAddress, SslMode};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, SimpleQueryMessage, config};
use tokio_postgres_rustls::MakeRustlsConnect;

/// The time limit for the TCP connection to one IP address. It allows for two lost packets.
const DIAL_TIME_MAX: Duration = Duration::from_secs(4);
/// The time limit for the whole login, with DNS and TLS.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(10);
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(30);
/// These override the settings of the role and the database. With a fixed `search_path`, no user's function runs in pgstead's session.
const SESSION: &str = "SET search_path = pg_catalog, pg_temp; SET standard_conforming_strings = on; SET statement_timeout = 0; \
    SET default_transaction_isolation = 'read committed'; SET default_transaction_read_only = off; \
    SET idle_in_transaction_session_timeout = 0; SET client_min_messages = error";

#[derive(Clone, Copy)]
enum Backend {
    Ordinary,
    WalSender,
}

/// The session closes when this is dropped.
pub struct Remote {
    client: Client,
    host: HostPort,
    driver: AbortHandle,
}

impl Remote {
    /// Logs in to one host, which may be a standby.
    pub async fn connect(address: &ServerAddress, host: &HostPort) -> Result<Self, RemoteError> {
        Self::connect_to(Backend::Ordinary, address, host).await
    }

    async fn connect_to(backend: Backend, address: &ServerAddress, host: &HostPort) -> Result<Self, RemoteError> {
        let too_slow = |_| RemoteError::TooSlow { host: host.clone(), doing: "log in", waited: LOGIN_TIME_MAX };
        timeout(LOGIN_TIME_MAX, Self::log_in(backend, address, host)).await.map_err(too_slow)?
    }

    /// Tries all hosts at once, and returns the first session on a primary.
    pub async fn connect_to_primary(address: &ServerAddress) -> Result<Self, RemoteError> {
        Self::find_primary(Backend::Ordinary, address).await
    }

    /// Logs in to a member on this host as `postgres`. Only root and Postgres' user are admitted.
    pub async fn connect_to_member(socket: &std::path::Path) -> Result<Self, RemoteError> {
        let host = HostPort { host: socket.display().to_string(), port: 0 };
        let unreachable = |why: std::io::Error| RemoteError::Unreachable { host: host.clone(), why: why.to_string() };
        let found = pgstead_nofollow::Socket::find(socket).map_err(unreachable)?;
        let stream = tokio::net::UnixStream::connect(found.address()).await.map_err(unreachable)?;
        let mut options = tokio_postgres::Config::new();
        options.user("postgres").dbname("postgres").application_name("pgstead");
        let login = timeout(LOGIN_TIME_MAX, options.connect_raw(stream, tokio_postgres::NoTls)).await;
        let (client, connection) = login
            .map_err(|_| RemoteError::TooSlow { host: host.clone(), doing: "log in", waited: LOGIN_TIME_MAX })?
            .map_err(|error| RemoteError::Login {
                host: host.clone(),
                code: error.code().cloned(),
                why: describe(&error),
            })?;
        let remote = Self { client, host, driver: tokio::spawn(connection).abort_handle() };
        remote.rows("prepare the session", SESSION).await?;
        Ok(remote)
    }

    /// Like [`Self::connect_to_primary`], with `replication=database`. The session takes no statements with parameters.
    pub async fn connect_as_wal_sender(address: &ServerAddress) -> Result<Self, RemoteError> {
        Self::find_primary(Backend::WalSender, address).await
    }

    async fn find_primary(backend: Backend, address: &ServerAddress) -> Result<Self, RemoteError> {
        let mut attempts = JoinSet::new();
        for host in address.hosts.iter().cloned() {
            let address = address.clone();
            attempts.spawn(async move {
                let remote = Self::connect_to(backend, &address, &host).await?;
                if remote.is_in_recovery().await? { Err(RemoteError::Standby { host }) } else { Ok(remote) }
            });
        }
        let mut failures = Vec::new();
        while let Some(attempt) = attempts.join_next().await {
            match attempt {
                Ok(Ok(remote)) => return Ok(remote),
                Ok(Err(error)) => failures.push(error),
                Err(_) => {}
            }
        }
        failures.sort_by_key(RemoteError::to_string);
        Err(if failures.len() == 1 { failures.remove(0) } else { RemoteError::NoPrimary(failures) })
    }

    async fn log_in(backend: Backend, address: &ServerAddress, host: &HostPort) -> Result<Self, RemoteError> {
        let mut options = tokio_postgres::Config::new();
        options.user(&address.user).dbname(&address.database).application_name("pgstead");
        options.ssl_mode(match address.sslmode {
            SslMode::Disable => config::SslMode::Disable,
            SslMode::Prefer => config::SslMode::Prefer,
            SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull => config::SslMode::Require,
        });
        if let Some(password) = &address.password {
            options.password(password.expose());
        }
        let bad_certificate = |why| RemoteError::Certificate { why };
        let mut tls = MakeRustlsConnect::new(tls::client_config(address).map_err(bad_certificate)?);
        let Ok(tls) = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut tls, &host.host);
        let refused = |error: tokio_postgres::Error| RemoteError::Login {
            host: host.clone(),
            code: error.code().cloned(),
            why: describe(&error),
        };
        let stream = dial(host).await?;
        let (client, driver) = match backend {
            Backend::Ordinary => {
                let (client, connection) = options.connect_raw(stream, tls).await.map_err(refused)?;
                (client, tokio::spawn(connection))
            }
            Backend::WalSender => {
                let stream = super::wal_sender::negotiate(stream, address.sslmode, tls).await;
                let stream = stream.map_err(|error| RemoteError::Login {
                    host: host.clone(),
                    code: None,
                    why: error.to_string(),
                })?;
                options.ssl_mode(config::SslMode::Disable);
                let (client, connection) = options.connect_raw(stream, tokio_postgres::NoTls).await.map_err(refused)?;
                (client, tokio::spawn(connection))
            }
        };
        let remote = Self { client, host: host.clone(), driver: driver.abort_handle() };
        remote.rows("prepare the session", SESSION).await?;
        Ok(remote)
    }

    pub fn host(&self) -> &HostPort {
        &self.host
    }

    /// For statements with parameters. The caller must limit its own wait.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Runs the statements in `text`, and returns all rows as text. `doing` completes "cannot …" in an error.
    pub async fn rows(&self, doing: &'static str, text: &str) -> Result<Vec<Vec<Option<String>>>, RemoteError> {
        self.rows_within(doing, text, STATEMENT_TIME_MAX).await
    }

    /// The session is closed if the deadline passes.
    pub async fn rows_within(
        &self,
        doing: &'static str,
        text: &str,
        deadline: Duration,
    ) -> Result<Vec<Vec<Option<String>>>, RemoteError> {
        let host = self.host.clone();
        let Ok(answer) = timeout(deadline, self.client.simple_query(text)).await else {
            self.driver.abort();
            return Err(RemoteError::TooSlow { host, doing, waited: deadline });
        };
        let messages = answer.map_err(|error| RemoteError::Sql {
            host,
            doing,
            code: error.code().cloned(),
            why: describe(&error),
        })?;
        let columns = |message| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|column| row.try_get(column).ok().flatten().map(str::to_string)).collect())
            }
            _ => None,
        };
        Ok(messages.into_iter().filter_map(columns).collect())
    }

    /// Returns the first column of every row, without NULLs.
    pub async fn values(&self, doing: &'static str, text: &str) -> Result<Vec<String>, RemoteError> {
        Ok(self.rows(doing, text).await?.into_iter().filter_map(|row| row.into_iter().next()?).collect())
    }

    /// Returns the first of [`Self::values`].
    pub async fn value(&self, doing: &'static str, text: &str) -> Result<Option<String>, RemoteError> {
        Ok(self.values(doing, text).await?.into_iter().next())
    }

    pub async fn is_in_recovery(&self) -> Result<bool, RemoteError> {
        Ok(self.value("ask whether it is a standby", "SELECT pg_is_in_recovery()").await?.as_deref() == Some("t"))
    }
}

/// Tries each IP address of the host. The result is `Refused` only if all of them refuse, because a promotion takes that as proof that
/// no Postgres runs there.
async fn dial(host: &HostPort) -> Result<TcpStream, RemoteError> {
    let unreachable = |why: String| RemoteError::Unreachable { host: host.clone(), why };
    let found = tokio::net::lookup_host((host.host.as_str(), host.port)).await;
    let mut failure = None;
    for socket in found.map_err(|error| unreachable(error.to_string()))? {
        match timeout(DIAL_TIME_MAX, TcpStream::connect(socket)).await {
            Ok(Ok(stream)) => {
                let _ = stream.set_nodelay(true);
                let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
                return Ok(stream);
            }
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                failure.get_or_insert(RemoteError::Refused { host: host.clone() });
            }
            Ok(Err(error)) => failure = Some(unreachable(error.to_string())),
            Err(_) => failure = Some(unreachable(format!("no answer within {} s", DIAL_TIME_MAX.as_secs()))),
        }
    }
    Err(failure.unwrap_or_else(|| unreachable("the name has no address".to_string())))
}

pub fn quote_identifier(name: &str) -> String {
    postgres_protocol::escape::escape_identifier(name)
}

pub fn quote_literal(text: &str) -> String {
    postgres_protocol::escape::escape_literal(text)
}
