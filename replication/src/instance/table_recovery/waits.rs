//! Takes locks in the running cluster without holding up the application. Its queries queue behind a lock that the load waits for.
//! So the load gives up after a short time, releases its other locks too, and tries again when the blocking transaction has ended.

use super::session::{Result, Session, enter, obstacle};
use crate::instance::InstanceError;
use crate::remote::{Remote, quote_literal};
use pgstead_types::Tick;
use pgstead_types::server_address::ServerAddress;
use serde::Deserialize;
use std::pin::pin;
use std::time::Duration;

/// Postgres cancels an autovacuum that is in the way after `deadlock_timeout`.
const BEGIN: &str = "SAVEPOINT locking; SET LOCAL lock_timeout = '250ms'; SET LOCAL deadlock_timeout = '100ms'";
const LOOK: Duration = Duration::from_millis(50);
/// The queries that have queued behind an attempt get this long before the next one.
const PAUSE: Duration = Duration::from_millis(500);
/// A load waits at least this long before it names its blocker and begins again. A larger load waits as long as it has worked.
const PATIENCE_MIN: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
struct Blocker {
    /// 0 for a prepared transaction.
    pid: u32,
    role: Option<String>,
    application: Option<String>,
    began: Option<String>,
    seconds: Option<u64>,
}

impl Blocker {
    fn in_words(&self) -> String {
        let Self { pid, role, application, seconds, .. } = self;
        if *pid == 0 {
            return "a prepared transaction holds a lock that the recovery needs; find it in pg_prepared_xacts, and end it".into();
        }
        let [role, application] = [role, application].map(|text| text.as_deref().unwrap_or_default());
        format!(
            "session {pid} (role {role:?}, application {application:?}) holds a lock that the recovery needs, in a transaction \
             that began {} s ago; let it end, or run SELECT pg_terminate_backend({pid})",
            seconds.unwrap_or(0)
        )
    }
}

pub(super) struct Waits<'a> {
    cluster: Session<'a>,
    /// A second session, which sees the wait.
    watcher: Remote,
    pid: String,
    begun: Tick,
    first_failure: Option<Tick>,
}

impl<'a> Waits<'a> {
    /// `cluster` is a session in the database at `address`.
    pub async fn new(cluster: Session<'a>, address: &ServerAddress) -> Result<Self> {
        let watcher =
            enter(address, &address.database).await?.ok_or_else(|| obstacle("the database is gone".into()))?;
        let pid = cluster.run("prepare the load", "SELECT pg_backend_pid()").await?.concat();
        Ok(Self { cluster, watcher, pid, begun: Tick::now(), first_failure: None })
    }

    /// Runs `work` in the open transaction. `None` means that it has met a lock and was rolled back, and that it is time to repeat it.
    pub async fn attempt<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        let doing = "wait for a lock";
        self.cluster.run(doing, BEGIN).await?;
        let (mut work, mut blocker) = (pin!(work), None);
        let done = loop {
            tokio::select! {
                done = &mut work => break done,
                () = tokio::time::sleep(LOOK) => blocker = self.find_blocker().await?.or(blocker),
            }
        };
        if !done.as_ref().is_err_and(|error| matches!(error.sql_state(), Some("55P03" | "40P01"))) {
            let done = done?;
            return self.cluster.run(doing, "RELEASE locking").await.map(|_| Some(done));
        }
        self.cluster.run(doing, "ROLLBACK TO locking; RELEASE locking").await?;
        let since = *self.first_failure.get_or_insert_with(Tick::now);
        loop {
            tokio::time::sleep(PAUSE).await;
            if Tick::now().since(since) > since.since(self.begun).max(PATIENCE_MIN) {
                let unknown =
                    || "another session holds a lock that the recovery needs; `pgstead queries` shows it".into();
                return Err(InstanceError::Blocked { why: blocker.as_ref().map_or_else(unknown, Blocker::in_words) });
            }
            let Some(Blocker { pid, began: Some(began), .. }) = &blocker else { return Ok(None) };
            let open =
                format!("SELECT 1 FROM pg_stat_activity WHERE pid = {pid} AND xact_start = {}", quote_literal(began));
            if Session::Cluster(self.watcher.client()).run(doing, &open).await?.is_empty() {
                return Ok(None);
            }
        }
    }

    async fn find_blocker(&self) -> Result<Option<Blocker>> {
        let query = format!(
            "SELECT pid, usename AS role, application_name AS application, xact_start::text AS began,
               greatest(0, extract(epoch FROM now() - xact_start))::int8 AS seconds
             FROM (SELECT unnest(pg_blocking_pids(pid)) AS pid FROM pg_stat_get_activity({}) WHERE wait_event_type = 'Lock') blockers
               LEFT JOIN pg_stat_activity USING (pid) ORDER BY xact_start LIMIT 1",
            self.pid
        );
        Ok(Session::Cluster(self.watcher.client()).rows("look for a blocking session", &query).await?.pop())
    }
}
