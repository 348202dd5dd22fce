//! Does what a new client's commit needs on this member: a login, and a flush. Neither writes WAL.

use crate::guard::StopMode;
use crate::instance::clients::login_check::APPLICATION_NAME;
use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, NoConnection, Sql, dial, first_columns};
use crate::instance::connection::own_logins::counted;
use crate::instance::connection::role_names::{OWN_SUPERUSER, SUPERUSER};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use crate::slowness::stretch;
use pgstead_types::Tick;
use pgstead_types::majors;
use pgstead_types::report::service::Logins;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Config, NoTls};

/// A login takes milliseconds, or a few hundred on an overloaded host.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(3);

const UNLOGGED: &str = "-c log_statement=none -c log_min_duration_statement=-1 -c pg_stat_statements.track=none";
/// A login trigger may admit only the applications' roles, or write a row and wait for a standby. The owner's test runs the triggers.
const NO_TRIGGERS: &str = "-c event_triggers=off";

const IS_READ_ONLY: &str = "SELECT pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool AND NOT pg_catalog.pg_is_in_recovery()";

/// A lock that is only awaited stops later logins too. 16384 is the first id that no catalog has.
const LOCK_HOLDER: &str = "SELECT format('%s %s it on %s', coalesce('the backend with PID ' || locker.pid, 'a prepared transaction'), \
    CASE WHEN locker.granted THEN 'holds' ELSE 'awaits' END, locker.relation::regclass) \
    FROM pg_lock_status() AS locker JOIN pg_lock_status() AS waiter USING (database, relation) \
    WHERE locker.mode = 'AccessExclusiveLock' AND locker.relation < 16384 AND NOT waiter.granted \
    AND waiter.pid IS DISTINCT FROM locker.pid ORDER BY locker.granted DESC LIMIT 1";

/// How far the WAL is flushed, if a process is writing or syncing it. Postgres 17 has changed the case of these names. Before Postgres 18,
/// a WAL receiver's write has no wait event.
const FLUSH_UNDER_WAY: &str = "SELECT (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() ELSE pg_current_wal_flush_lsn() END)::text \
    WHERE EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE (wait_event_type = 'IO' AND lower(wait_event) IN ('walwrite', 'walsync')) \
    OR (backend_type = 'walreceiver' AND wait_event IS NULL))";
const FLUSH_ASKED_EVERY: Duration = Duration::from_millis(250);
/// Another check may hang on the same disk. The kept connection is then missing until the next probe.
const UNANSWERED_MAX: u32 = 12;

impl Instance {
    /// Logs in to `database` as the superuser, with the settings that applications get there. `last` is the previous result.
    /// `None` means that the attempt says nothing about this member: Postgres starts or stops, or has no free connection.
    pub async fn test_login(&self, database: &str, last: Option<&Logins>) -> Option<Logins> {
        // A backend that waits for a lock outlives its client, so each further attempt would take a connection slot.
        let known = match last {
            Some(Logins::WaitForLock { holder }) if self.logins_wait_for_lock(database).await => holder.clone(),
            _ => match tokio::time::timeout(stretch(LOGIN_TIME_MAX), self.log_in_once(database)).await {
                Ok(result) => return result,
                Err(_) if self.logins_wait_for_lock(database).await => None,
                Err(_) => return Some(Logins::Hang),
            },
        };
        Some(Logins::WaitForLock { holder: if known.is_some() { known } else { self.lock_holder().await } })
    }

    async fn log_in_once(&self, database: &str) -> Option<Logins> {
        let config = self.config();
        for role in [OWN_SUPERUSER, SUPERUSER] {
            let mut options = Config::new();
            options.ssl_mode(SslMode::Disable).application_name(APPLICATION_NAME).dbname(database).user(role);
            options.options(format!(
                "{UNLOGGED} {}",
                if majors::LOGIN_TRIGGERS.is_in(config.major) { NO_TRIGGERS } else { "" }
            ));
            let stream = dial(&config.socket()).await.ok()?;
            let (client, connection) = match counted(&config, options.connect_raw(stream, NoTls)).await {
                Ok(session) => session,
                // Class 28 is about the role, which an administrator may have locked.
                Err(error) if error.code().is_some_and(|code| code.code().starts_with("28")) => continue,
                Err(error) => return self.judge_refusal(error.as_db_error()?).await,
            };
            // The connection ends with a Terminate once the client is dropped.
            let (answer, _) = tokio::join!(async move { client.simple_query(IS_READ_ONLY).await }, connection);
            let is_read_only = first_columns(answer.ok()?).pop().flatten().as_deref() == Some("t");
            return Some(if is_read_only { Logins::ReadOnly } else { Logins::Work });
        }
        None
    }

    async fn judge_refusal(&self, error: &DbError) -> Option<Logins> {
        if *error.code() == SqlState::CANNOT_CONNECT_NOW {
            self.finish_smart_shutdown().await;
            return None;
        }
        if [SqlState::TOO_MANY_CONNECTIONS, SqlState::ADMIN_SHUTDOWN].contains(error.code()) {
            return None;
        }
        let why =
            error.detail().map_or_else(|| error.message().into(), |detail| format!("{}; {detail}", error.message()));
        let is_general = matches!(Sql::try_connect(&self.config()).await, Err(NoConnection::Other(_)));
        Some(Logins::Refused { why, is_general })
    }

    /// After SIGTERM, a postmaster refuses logins and waits for all sessions to end, which those of pgstead and its gateways never do.
    async fn finish_smart_shutdown(&self) {
        let path = self.config().data_dir.join("postmaster.pid");
        let text =
            on_disk("read", &path.clone(), move || pgstead_nofollow::read_to_string(path)).await.unwrap_or_default();
        if text.lines().nth(7).map(str::trim) == Some("stopping")
            && let Some(guard) = self.guard_if_any().await
        {
            let _has_exited = guard.stop(StopMode::Fast).await;
        }
    }

    /// Only a session from before the lock can answer.
    async fn lock_holder(&self) -> Option<String> {
        let mut kept = self.lock_kept().await;
        let sql = kept.take()?;
        let holder = sql.values_within("find the holder of a lock", LOCK_HOLDER, BRIEF_QUERY_TIME_MAX).await.ok()?;
        *kept = Some(sql);
        holder.into_iter().next().flatten()
    }

    /// Returns when Postgres' current flush of its WAL has ended, or Postgres cannot be asked. One file may hang while the rest of
    /// its disk works.
    pub async fn await_wal_flush(&self) {
        let ask = async || {
            // A new login could wait for a lock, and would then keep a connection slot.
            self.lock_kept().await.as_ref()?;
            let answer = self.query_periodically("look for a flush", &[FLUSH_UNDER_WAY], BRIEF_QUERY_TIME_MAX).await;
            Some(answer.ok()?.pop().flatten())
        };
        let Some(Some(flushed)) = ask().await else { return };
        let mut unanswered = 0;
        while unanswered < UNANSWERED_MAX {
            tokio::time::sleep(FLUSH_ASKED_EVERY).await;
            match ask().await {
                Some(Some(now)) if now == flushed => unanswered = 0,
                Some(_) => return,
                None => unanswered += 1,
            }
        }
    }

    /// Overwrites and flushes one block beside the WAL, as a commit does. [`Instance::check_storage`] makes the file.
    pub async fn time_flush(&self) -> Result<Duration, InstanceError> {
        let config = self.config();
        let probe = config.wal_dir.as_ref().map_or_else(|| config.beside_data("probe"), |dir| dir.join("probe"));
        on_disk("flush", &probe.clone(), move || {
            let (file, begun) = (pgstead_nofollow::open_to_write(&probe)?, Tick::now());
            file.write_all_at(&[0; 4096], 0)?;
            file.sync_data()?;
            Ok(Tick::now().since(begun))
        })
        .await
    }
}
