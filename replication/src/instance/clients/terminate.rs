//! Terminates client backends and WAL senders, and verifies that they are gone. This includes backends that are still logging in under the
//! old `pg_hba.conf`.

use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::process_titles;
use crate::instance::connection::role_names::{self, MEMBER_NAME};
use crate::instance::handle::applied_config;
use crate::instance::{Instance, InstanceError};
use crate::proc::{self, ProcessId};
use pgstead_types::Tick;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long terminated backends may take to exit. The slowest are those in a large sort or a blocked system call.
const CLIENTS_TIME_MAX: Duration = Duration::from_secs(15);

/// The rows of `pg_stat_activity` that count as clients. Parallel workers count because they run clients' queries. Consumers of logical
/// slots count because a clean shutdown would wait for them. Standbys and gateways' look-ups do not count, nor do logins in progress,
/// which Postgres 18 lists.
pub(crate) const CLIENTS: &str = "backend_type IN ('client backend', 'parallel worker', 'walsender') AND state IS DISTINCT FROM 'starting' \
                       AND coalesce(usename, '') !~ '^pgstead_link_.*_admin$' \
                       AND coalesce(usename, '') NOT IN ('postgres', 'pgstead_superuser', 'pgstead_replication', 'pgstead_gateway')";

/// Lists the pids in `pg_stat_activity`, each with a flag that is false while the process is still logging in.
const LISTED: &str = "SELECT json_build_array(pid, state IS DISTINCT FROM 'starting' \
                        AND (backend_type IS DISTINCT FROM 'walsender' OR pid IN (SELECT pid FROM pg_stat_replication))) \
                      FROM pg_stat_activity";

/// Selects the WAL senders that [`end_senders`] terminates.
#[derive(Clone, Copy)]
pub(crate) enum Senders<'a> {
    All,
    /// Terminate the WAL senders of members, and of any client that uses a member's name. Consumers of logical slots are spared, because a
    /// consumer that is stuck in decoding must not delay a promise.
    Members,
    /// Terminate all WAL senders except those whose client certificate names one of these incarnations.
    AllBut(&'a applied_config::Admitted),
}

impl Instance {
    /// Waits until all clients have disconnected, for at most `time`. A failed query ends the wait, because it is only a courtesy.
    pub async fn await_clients_gone(&self, time: Duration) {
        let until = Tick::now() + time;
        let count =
            format!("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND {CLIENTS}");
        while Tick::now() < until {
            match self.query_kept("count the clients", &count).await {
                Ok(values) if values.first().and_then(Option::as_deref) != Some("0") => {}
                Ok(_) | Err(_) => return,
            }
            crate::slowness::pause(Duration::from_millis(2)).await;
        }
    }

    /// Terminates every client, and returns when none is left. `pg_hba.conf` must already reject clients, and a new backend must have
    /// shown that reload.
    pub(crate) async fn end_clients(&self, sql: &Sql) -> Result<(), InstanceError> {
        let begun = Tick::now();
        let terminate = format!("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE {CLIENTS}");
        // List the logins in progress only once. The new `pg_hba.conf` rejects later logins, and listing those too would never end while
        // clients keep retrying.
        let mut logging_in = self.backends_logging_in(sql).await?;
        loop {
            // Send SIGTERM to the backends that were logging in. It makes a backend exit whether or not its login has finished since.
            self.signal_backends(&logging_in)?;
            // Check the logins before counting the clients, so that a login that has just succeeded appears in the count.
            logging_in.retain(|backend| self.must_await(*backend));
            let count = sql.value("end the clients", &terminate).await?;
            if count.as_deref() == Some("0") && logging_in.is_empty() {
                return Ok(());
            }
            let waited = Tick::now().since(begun);
            if waited > CLIENTS_TIME_MAX {
                let what = format!("{} clients and {} logins are left", count.unwrap_or_default(), logging_in.len());
                return Err(InstanceError::NotInEffect { what, waited });
            }
            crate::slowness::pause(Duration::from_millis(3)).await;
        }
    }

    /// Whether to wait for a login that has got SIGTERM. A backend that waits for a hung directory server handles the signal only when the
    /// server answers. It then exits before its first query, so it must not delay a change of leader.
    fn must_await(&self, backend: ProcessId) -> bool {
        let asks_directory = || process_titles::title_of(backend.pid).trim_end().ends_with(" authentication");
        backend.is_alive() && !(self.config().clients.ldap.is_some() && asks_directory())
    }

    pub(super) fn signal_backends(&self, backends: &[ProcessId]) -> Result<(), InstanceError> {
        backends.iter().try_for_each(|backend| {
            let told = backend.signal(Signal::TERM);
            told.map(drop).map_err(InstanceError::file("signal a backend of", &self.config().data_dir))
        })
    }

    /// Terminates the logins in progress, and returns when none is left. All later logins use the current `pg_hba.conf`, which must already
    /// be loaded. A new backend must have shown that reload.
    pub(crate) async fn end_logins(&self, sql: &Sql) -> Result<(), InstanceError> {
        let begun = Tick::now();
        let mut logging_in = self.backends_logging_in(sql).await?;
        while !logging_in.is_empty() {
            self.signal_backends(&logging_in)?;
            let waited = Tick::now().since(begun);
            if waited > CLIENTS_TIME_MAX {
                let what = format!("{} logins are left", logging_in.len());
                return Err(InstanceError::NotInEffect { what, waited });
            }
            crate::slowness::pause(Duration::from_millis(3)).await;
            logging_in.retain(|backend| self.must_await(*backend));
        }
        Ok(())
    }

    /// Lists the backends that are still authenticating, and the WAL senders that are not in `pg_stat_replication` yet. A backend that was
    /// forked before a reload still applies the old `pg_hba.conf`.
    pub(crate) async fn backends_logging_in(&self, sql: &Sql) -> Result<Vec<ProcessId>, InstanceError> {
        let Some(postmaster) = self.guard_status().await?.and_then(|status| status.postmaster) else {
            return Err(InstanceError::NotRunning);
        };
        let data_dir = self.config().data_dir.clone();
        // List the processes before querying `pg_stat_activity`. A backend that is forked after the listing uses the new `pg_hba.conf`, so
        // it may be missed.
        let children = proc::children_of_single_thread(postmaster.pid)
            .map_err(InstanceError::file("look for processes in", &data_dir))?;
        let listed = sql.values("list the backends", LISTED).await?.into_iter().flatten();
        let listed: BTreeMap<i32, bool> = listed.filter_map(|row| serde_json::from_str(&row).ok()).collect();
        let logs_in = |stat: &proc::Stat| match listed.get(&stat.pid) {
            Some(logged_in) => !logged_in,
            None => process_titles::is_login(&process_titles::title_of(stat.pid)),
        };
        let logging_in = children.into_iter().filter(|stat| stat.state != 'Z' && logs_in(stat));
        Ok(logging_in.map(|stat| stat.id()).filter(|id| id.is_alive()).collect())
    }
}

/// Terminates the clients whose current transaction has written.
pub(crate) async fn end_writers(sql: &Sql) -> Result<(), InstanceError> {
    let terminate = format!(
        "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND {CLIENTS}"
    );
    sql.value("disconnect writing clients", &terminate).await.map(drop)
}

/// Terminates the selected WAL senders and waits for their exit. Consumers of logical slots that connect meanwhile have the new
/// configuration and stay, unless they use a member's name. Followers count as consumers.
pub(crate) async fn end_senders(sql: &Sql, which: Senders<'_>) -> Result<(), InstanceError> {
    let list = format!(
        "SELECT json_build_object('pid', pid, 'dn', client_dn, 'consumes', \
         usename IS DISTINCT FROM 'pgstead_replication' AND coalesce(application_name, '') !~* '{MEMBER_NAME}' \
         AND EXISTS (SELECT FROM pg_stat_activity AS process WHERE process.pid = senders.pid \
           AND (datid IS NOT NULL OR process.usename = 'pgstead_follower'))) \
         FROM pg_stat_replication AS senders LEFT JOIN pg_stat_ssl USING (pid)"
    );
    let keep = match which {
        Senders::AllBut(keep) => Some(keep),
        Senders::All | Senders::Members => None,
    };
    let names: BTreeSet<String> = keep
        .iter()
        .flat_map(|keep| {
            keep.incarnations.iter().map(|one| format!("/CN={}", role_names::common_name(*one, keep.epoch)))
        })
        .collect();
    #[derive(serde::Deserialize)]
    struct Row {
        pid: i32,
        dn: Option<String>,
        consumes: bool,
    }
    let begun = Tick::now();
    let mut doomed: Option<BTreeSet<i32>> = None;
    loop {
        let rows = sql.values("list the WAL senders", &list).await?;
        let rows = rows.into_iter().flatten().filter_map(|text| serde_json::from_str::<Row>(&text).ok());
        let unkept = rows.filter(|row| !row.dn.as_ref().is_some_and(|dn| names.contains(dn)));
        let unkept: Vec<Row> = unkept.filter(|row| !(row.consumes && matches!(which, Senders::Members))).collect();
        // WAL senders that connected after this function's first pass already have the new configuration. They are terminated only if the
        // caller has listed the incarnations to keep, and only if they do not serve a consumer of a logical slot.
        let was_there = |row: &&Row| doomed.as_ref().is_none_or(|doomed| doomed.contains(&row.pid));
        let counts = |row: &&Row| was_there(row) || (keep.is_some() && !row.consumes);
        let found: BTreeSet<i32> = unkept.iter().filter(counts).map(|row| row.pid).collect();
        if doomed.is_none() {
            doomed = Some(found.clone());
        }
        if found.is_empty() {
            return Ok(());
        }
        for pid in &found {
            sql.value("end a WAL sender", &format!("SELECT pg_terminate_backend({pid})")).await?;
        }
        let waited = Tick::now().since(begun);
        if waited > CLIENTS_TIME_MAX {
            let what = format!("WAL senders {found:?} are left");
            return Err(InstanceError::NotInEffect { what, waited });
        }
        crate::slowness::pause(Duration::from_millis(3)).await;
    }
}
