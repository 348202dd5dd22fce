//! Finds logins that wait for a lock on a catalog. No new session is possible then, so only the process titles show it.
//!
//! A standby replays such a lock, and keeps it until the transaction's end arrives or until its promotion. So the steps of a change of
//! leader must work without a login (`docs/decisions/0165-a-lock-on-a-catalog-stops-only-logins.md`).

use crate::instance::connection::process_titles;
use crate::instance::{Instance, InstanceConfig};
use crate::proc;

impl Instance {
    /// Whether a login to `database` waits for a lock now. A backend does not notice that its client has given up, so one login that has
    /// timed out shows the lock for as long as it lasts.
    pub(crate) async fn logins_wait_for_lock(&self, database: &str) -> bool {
        let Ok(Some(status)) = self.guard_status().await else { return false };
        let children = status.postmaster.map(|postmaster| proc::child_pids(postmaster.pid)).unwrap_or_default();
        // A login that has got its lock keeps the title until it runs again, but it no longer sleeps. So the state is read first.
        let sleeping = children.into_iter().filter(|pid| proc::Stat::read(*pid).is_some_and(|stat| stat.state == 'S'));
        sleeping.map(process_titles::title_of).any(|title| process_titles::is_waiting_login(&title, database))
    }

    /// Whether pgstead's own logins wait for a lock.
    pub(crate) async fn is_locked(&self) -> bool {
        self.logins_wait_for_lock("postgres").await
    }

    pub(crate) async fn is_locked_standby(&self) -> bool {
        self.is_locked().await && is_standby_start(&self.config())
    }
}

/// True if `standby.signal` exists. Every start creates the file, and a promotion removes it before Postgres writes as a primary.
pub(crate) fn is_standby_start(config: &InstanceConfig) -> bool {
    pgstead_nofollow::exists(config.data_dir.join("standby.signal"))
}
