//! Runs SQL on the local Postgres as the superuser, through the Unix socket. Every login and statement has a deadline.

use super::session_options::LoginRole;
use super::{process_titles, role_names, session_options};
use crate::instance::{InstanceConfig, InstanceError};
use crate::slowness::stretch;
use pgstead_types::Tick;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, NoTls, SimpleQueryMessage};

/// The time limit for a login to the local Postgres.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// When no connection slot is free, other logins that have stalled for this long are terminated. A login normally takes milliseconds, or a
/// few hundred on an overloaded host.
const LOGIN_TIME: Duration = Duration::from_secs(1);
/// The default time limit for a statement. Checkpoints and other slow statements set their own.
pub const STATEMENT_TIME_MAX: Duration = Duration::from_secs(5);

pub const IN_RECOVERY: &str = "SELECT pg_is_in_recovery()";

/// A superuser connection to the local Postgres. It closes when dropped.
pub struct Sql {
    client: Client,
    socket: PathBuf,
    /// The text of each prepared statement, in the order of their numbers.
    prepared: Mutex<Vec<String>>,
}

/// The reason why a new connection to the local Postgres, or its first query, has failed.
#[derive(Debug)]
pub enum NoConnection {
    /// Postgres refused the login because it is starting, shutting down or not yet consistent.
    NotYet,
    /// The socket does not exist, or no postmaster listens on it.
    Refused,
    Other(InstanceError),
}

impl From<NoConnection> for InstanceError {
    fn from(why: NoConnection) -> Self {
        match why {
            NoConnection::NotYet | NoConnection::Refused => InstanceError::NotRunning,
            NoConnection::Other(error) => error,
        }
    }
}

impl Sql {
    pub async fn connect(config: &InstanceConfig) -> Result<Self, InstanceError> {
        Ok(Self::try_connect(config).await?)
    }

    pub async fn try_connect(config: &InstanceConfig) -> Result<Self, NoConnection> {
        match Self::try_connect_to(config, "postgres").await {
            // An administrator may drop or lock the database `postgres`. `template1` is only the fallback, because a session in it blocks
            // `CREATE DATABASE`.
            Err(NoConnection::Other(error)) if error.lacks_database() => {
                Self::try_connect_to(config, "template1").await
            }
            done => done,
        }
    }

    /// Connects to `database`. If even the superuser's reserved connections are taken, logins in progress hold some of them. This then
    /// retries, and terminates the logins that have stalled.
    pub async fn try_connect_to(config: &InstanceConfig, database: &str) -> Result<Self, NoConnection> {
        let begun = Tick::now();
        let (mut since, mut before) = (begun, None);
        loop {
            let refused = match Self::log_in_as_either(config, database).await {
                Err(NoConnection::Other(error)) if error.is_full() => error,
                done => return done,
            };
            let now = Tick::now();
            if now.since(begun) > CONNECT_TIME_MAX {
                return Err(NoConnection::Other(refused));
            }
            let failed =
                |error| NoConnection::Other(InstanceError::file("look for logins in", &config.data_dir)(error));
            match &before {
                None => before = Some(process_titles::running_logins(config).map_err(failed)?),
                Some(logins) if now.since(since) > LOGIN_TIME => {
                    let ended = process_titles::end_stalled(config, logins).map_err(failed)?;
                    tracing::warn!(member = %config.incarnation, ended, "no connection was free, not even for pgstead: terminated stalled logins");
                    (since, before) = (now, None);
                }
                Some(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Logs in as `postgres`, or as pgstead's fallback superuser if that role was locked, renamed or stripped of its rights.
    async fn log_in_as_either(config: &InstanceConfig, database: &str) -> Result<Self, NoConnection> {
        let refused = match Self::log_in(config, database, role_names::SUPERUSER).await {
            Err(NoConnection::Other(error)) if error.refuses_role() => error,
            done => return done,
        };
        Self::log_in(config, database, role_names::OWN_SUPERUSER).await.map_err(|_| NoConnection::Other(refused))
    }

    async fn log_in(config: &InstanceConfig, database: &str, role: &str) -> Result<Self, NoConnection> {
        let too_slow = NoConnection::Other(InstanceError::SqlTooSlow { doing: "connect", waited: CONNECT_TIME_MAX });
        let login = Self::log_in_without_deadline(config, database, role, &[]);
        tokio::time::timeout(stretch(CONNECT_TIME_MAX), login).await.map_err(|_| too_slow)?
    }

    /// `settings` override those of every session of pgstead. The caller must limit its own wait.
    pub async fn log_in_without_deadline(
        config: &InstanceConfig,
        database: &str,
        role: &str,
        settings: &[(&str, &str)],
    ) -> Result<Self, NoConnection> {
        let doing = "connect";
        let mut options = tokio_postgres::Config::new();
        options.user(role).dbname(database);
        options.application_name("pgstead").ssl_mode(tokio_postgres::config::SslMode::Disable);
        let mut words = vec![session_options::options(config.major, LoginRole::Superuser)];
        let settings = session_options::quiet(&config.settings).chain(settings.iter().copied());
        words.extend(settings.map(|(name, value)| session_options::option(name, value)));
        options.options(words.join(" "));
        let socket = config.socket();
        let connect = async {
            let stream = dial(&socket).await.map_err(|error| match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => NoConnection::Refused,
                _ => NoConnection::Other(InstanceError::file("connect to", &socket)(error)),
            })?;
            options.connect_raw(stream, NoTls).await.map_err(|error| match error.code() {
                Some(code) if *code == SqlState::CANNOT_CONNECT_NOW => NoConnection::NotYet,
                _ => NoConnection::Other(InstanceError::Sql { doing, error }),
            })
        };
        let (client, mut connection) = super::own_logins::counted(config, connect).await?;
        // This task drives the connection, and ends when the client is dropped.
        tokio::spawn(async move {
            // Poll for messages one by one. If the connection were simply awaited, the client library would log each warning of Postgres at
            // level INFO, at every login.
            while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
                if let AsyncMessage::Notice(notice) = message {
                    tracing::debug!(%notice, "a notice from Postgres");
                }
            }
        });
        Ok(Self { client, socket, prepared: Mutex::default() })
    }

    /// For `COPY`. The caller must limit its own wait.
    pub fn client(&self) -> &Client {
        &self.client
    }

    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Runs the statements in `text` in order, and returns the first column of every row.
    pub async fn values(&self, doing: &'static str, text: &str) -> Result<Vec<Option<String>>, InstanceError> {
        self.values_within(doing, text, STATEMENT_TIME_MAX).await
    }

    pub async fn values_within(
        &self,
        doing: &'static str,
        text: &str,
        deadline: Duration,
    ) -> Result<Vec<Option<String>>, InstanceError> {
        let answer = tokio::time::timeout(stretch(deadline), self.client.simple_query(text)).await;
        let messages = answer
            .map_err(|_| InstanceError::SqlTooSlow { doing, waited: deadline })?
            .map_err(InstanceError::sql(doing))?;
        let first = |message| match message {
            // A text from another database may not be UTF-8. It counts as NULL.
            SimpleQueryMessage::Row(row) => Some(row.try_get(0).ok().flatten().map(str::to_string)),
            _ => None,
        };
        Ok(messages.into_iter().filter_map(first).collect())
    }

    /// Like [`Self::values_within`], for queries that repeat with the same text. The session plans each only once; planning costs
    /// several times as much as running. `before` is sent first, as it is. A query must always come with the same `doing`, and after
    /// an error the session must not be used again.
    pub async fn prepared_values(
        &self,
        doing: &'static str,
        before: &str,
        queries: &[&str],
        deadline: Duration,
    ) -> Result<Vec<Option<String>>, InstanceError> {
        let mut text = before.to_string();
        for query in queries {
            let mut prepared = self.prepared();
            let known = prepared.iter().position(|known| known == query);
            // `pg_stat_activity` shows the name in place of the query.
            let name = format!("\"{}: {doing}\"", known.unwrap_or(prepared.len()));
            if known.is_none() {
                prepared.push((*query).to_string());
                text += &format!("PREPARE {name} AS {query}; ");
            }
            text += &format!("EXECUTE {name}; ");
        }
        self.values_within(doing, &text, deadline).await
    }

    fn prepared(&self) -> MutexGuard<'_, Vec<String>> {
        self.prepared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn has_prepared(&self, query: &str) -> bool {
        self.prepared().iter().any(|known| known == query)
    }

    /// Returns the first column of the first row. `None` for NULL and for an empty result.
    pub async fn value(&self, doing: &'static str, text: &str) -> Result<Option<String>, InstanceError> {
        Ok(self.values(doing, text).await?.into_iter().next().flatten())
    }

    /// Runs a query in up to `most` databases, each on its own connection, and collects its first value. A database that fails is skipped,
    /// and after `within` the values so far are returned. Also returns the number of databases that gave no value.
    pub async fn of_databases(
        &self,
        config: &InstanceConfig,
        doing: &'static str,
        text: &str,
        most: usize,
        within: Duration,
    ) -> Result<(Vec<String>, usize), InstanceError> {
        let databases = "SELECT datname FROM pg_database WHERE datallowconn ORDER BY datname";
        let databases = self.values("list the databases", databases).await?;
        let (mut found, all) = (Vec::new(), databases.len());
        let ask = async {
            for database in databases.into_iter().flatten().take(most) {
                let Ok(sql) = Self::try_connect_to(config, &database).await else { continue };
                found.extend(sql.value(doing, text).await.ok().flatten());
            }
        };
        let _ = tokio::time::timeout(within, ask).await;
        let unanswered = all - found.len();
        Ok((found, unanswered))
    }

    /// Cancels the running statement, or its wait for standbys. This is best effort, because a hung Postgres does not process the request.
    pub async fn cancel(&self) {
        let cancelled = self.client.cancel_token();
        let cancel = async { cancelled.cancel_query_raw(dial(&self.socket).await.ok()?, NoTls).await.ok() };
        let _ = tokio::time::timeout(STATEMENT_TIME_MAX, cancel).await;
    }

    pub async fn is_in_recovery(&self) -> Result<bool, InstanceError> {
        let answer = self.value("ask whether it is in recovery", IN_RECOVERY).await?;
        Ok(answer.as_deref() == Some("t"))
    }
}

/// Connects to a Unix socket without following a symlink. Postgres' OS user could otherwise redirect root to a socket that only root may
/// use.
pub(crate) async fn dial(socket: &Path) -> io::Result<UnixStream> {
    let socket = pgstead_nofollow::Socket::find(socket)?;
    UnixStream::connect(socket.address()).await
}

pub(crate) fn first_columns(messages: Vec<SimpleQueryMessage>) -> Vec<Option<String>> {
    let first = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).map(str::to_string)),
        _ => None,
    };
    messages.into_iter().filter_map(first).collect()
}

pub(crate) const BRIEF_QUERY_TIME_MAX: Duration = Duration::from_millis(500);
