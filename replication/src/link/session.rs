//! A session in one database on one side of a link.

use super::error::{LinkError, Result, obstacle};
use crate::remote::{Remote, quote_literal};
use pgstead_types::Tick;
use pgstead_types::server_address::ServerAddress;
use std::time::Duration;

/// The limit for statements whose time grows with the data, such as a refresh or a hash of a table.
pub const SLOW_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(60);

/// Both sides must print each value alike. With `row_security = off`, a policy fails a query and does not hide rows.
pub const SAME_TEXT: &str = "SET datestyle = ISO; SET intervalstyle = postgres; SET timezone = UTC; SET lc_monetary = 'C'; \
    SET extra_float_digits = 3; SET bytea_output = hex; SET quote_all_identifiers = off; SET row_security = off";
/// A fence must survive a failover. A lock that pgstead waits for blocks the application's queries too.
const SETTINGS: &str = "SET role = none; SET synchronous_commit = on; SET lock_timeout = '3s'; \
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('jit', 'idle_session_timeout', 'transaction_timeout')";
/// Keeps passwords out of the log and the statistics, and users' event triggers out of a superuser's session.
const OF_SUPERUSER: &str = "SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_error_statement = panic; \
    SET pg_stat_statements.track_utility = off; SET pgaudit.log = none; SET session_replication_role = replica";

pub struct Session {
    remote: Remote,
    pub database: String,
    pub major: u16,
    pub is_superuser: bool,
    /// True in a pgstead cluster, where the link has its own roles.
    pub is_link_admin: bool,
    /// The link's name in SQL. It needs no quotes.
    pub link: String,
}

impl Session {
    pub async fn open(address: &ServerAddress, link: &str) -> Result<Self> {
        let remote = match Remote::connect_to_primary(address).await.map_err(LinkError::from) {
            // A fence keeps out every role but the superusers. It admits WAL senders, and they run SQL too.
            Err(error) if error.is_over_limit() => Remote::connect_as_wal_sender(address).await.map_err(|_| error)?,
            other => other?,
        };
        let mut session = Self {
            remote,
            database: address.database.clone(),
            major: 0,
            is_superuser: false,
            is_link_admin: address.user == super::logins::Login::Admin.role(link),
            link: link.to_string(),
        };
        let doing = "prepare the session";
        session.run(doing, &format!("{SETTINGS}; {SAME_TEXT}")).await?;
        let facts = "SELECT current_setting('server_version_num')::int / 10000, current_setting('is_superuser')";
        let [major, is_superuser] = session.row(doing, facts).await?;
        (session.major, session.is_superuser) = (major.parse().unwrap_or_default(), is_superuser == "on");
        if session.is_superuser {
            session.run(doing, OF_SUPERUSER).await?;
        }
        Ok(session)
    }

    /// The first `N` columns of all rows, with an empty text for NULL.
    pub async fn rows<const N: usize>(&self, doing: &'static str, text: &str) -> Result<Vec<[String; N]>> {
        self.rows_within(doing, text, STATEMENT_TIME_MAX).await
    }

    pub async fn rows_within<const N: usize>(
        &self,
        doing: &'static str,
        text: &str,
        time: Duration,
    ) -> Result<Vec<[String; N]>> {
        let fixed = |row: Vec<Option<String>>| {
            let mut columns = row.into_iter();
            std::array::from_fn(|_| columns.next().flatten().unwrap_or_default())
        };
        Ok(self.remote.rows_within(doing, text, time).await?.into_iter().map(fixed).collect())
    }

    pub async fn row<const N: usize>(&self, doing: &'static str, text: &str) -> Result<[String; N]> {
        self.rows(doing, text).await?.pop().ok_or_else(|| obstacle(format!("cannot {doing}: the query found nothing")))
    }

    pub async fn values(&self, doing: &'static str, text: &str) -> Result<Vec<String>> {
        Ok(self.rows(doing, text).await?.into_iter().map(|[value]| value).collect())
    }

    pub async fn exists(&self, doing: &'static str, from: &str) -> Result<bool> {
        Ok(self.row(doing, &format!("SELECT EXISTS (SELECT FROM {from})")).await? == ["t"])
    }

    /// Several statements run in one transaction.
    pub async fn run(&self, doing: &'static str, text: &str) -> Result<()> {
        self.rows::<0>(doing, text).await.map(drop)
    }

    pub async fn run_slow(&self, doing: &'static str, text: &str) -> Result<()> {
        self.rows_within::<0>(doing, &format!("SET LOCAL lock_timeout = 0; {text}"), SLOW_TIME_MAX).await.map(drop)
    }

    pub async fn run_all(&self, doing: &'static str, statements: &[String]) -> Result<()> {
        if statements.is_empty() { Ok(()) } else { self.run(doing, &statements.join(";\n")).await }
    }

    /// Runs the statements that a query returns.
    pub async fn run_generated(&self, doing: &'static str, query: &str) -> Result<()> {
        self.run_all(doing, &self.values(doing, query).await?).await
    }

    /// Repeats a query until it returns no row. Returns false if `time` passes first.
    pub async fn await_no_rows(&self, doing: &'static str, query: &str, time: Duration) -> Result<bool> {
        let begun = Tick::now();
        while !self.values(doing, query).await?.is_empty() {
            let waited = Tick::now().since(begun);
            if waited > time {
                return Ok(false);
            }
            tokio::time::sleep((waited / 10).clamp(Duration::from_millis(2), Duration::from_millis(200))).await;
        }
        Ok(true)
    }
}

pub fn text_array(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let quoted: Vec<String> = texts.into_iter().map(|text| quote_literal(text.as_ref())).collect();
    format!("ARRAY[{}]::text[]", quoted.join(", "))
}

pub const THIS_DATABASE: &str = "(SELECT oid FROM pg_database WHERE datname = current_database())";
