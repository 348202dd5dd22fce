//! Checks periodically on every member that the host's collation versions (glibc, ICU) match those that built the indexes.

use crate::member::is_steady;
use crate::tasks;
use pgstead_replication::instance::CollationScan;
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::report::MemberReport;
use pgstead_types::{Finding, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// How often the databases' default collations are checked. The check is one query on a connection that is already open.
const CHECK_EVERY: Duration = Duration::from_secs(15);
/// How often all collations are checked, which needs a connection to every database. Each start of Postgres also triggers such a scan,
/// because new libraries take effect then.
const SCAN_EVERY: Duration = Duration::from_secs(3600);
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub struct CollationWatch {
    check: Option<JoinHandle<Result<Vec<String>, InstanceError>>>,
    checked_at: Option<Tick>,
    scanned_at: Option<Tick>,
    changed: Vec<String>,
}

impl CollationWatch {
    /// Starts a collation check in the background if one is due.
    pub async fn look(&mut self, instance: &Arc<AnyInstance>, report: &MemberReport) {
        if let Some(check) = self.check.take_if(|check| check.is_finished()) {
            match check.await {
                Ok(Ok(changed)) => self.changed = changed,
                Ok(Err(_)) | Err(_) => self.scanned_at = None,
            }
        }
        let now = Tick::now();
        if !is_steady(report) {
            // After a start of Postgres, the first collation check also waits a full interval, so that it does not compete with a failover.
            (self.checked_at, self.scanned_at) = (Some(now), None);
        }
        if self.check.is_some() || now.since(*self.checked_at.get_or_insert(now)) < CHECK_EVERY {
            return;
        }
        let mut scan = CollationScan::Defaults;
        if !self.changed.is_empty() || self.scanned_at.is_none_or(|at| now.since(at) >= SCAN_EVERY) {
            (scan, self.scanned_at) = (CollationScan::All, Some(now));
        }
        let instance = Arc::clone(instance);
        self.checked_at = Some(now);
        self.check = Some(tasks::spawn(async move { instance.changed_collations(scan).await }));
    }

    pub fn finding(&self, member: &str) -> Option<Finding> {
        let named = self.changed.get(..self.changed.len().min(NAMED_MAX)).filter(|named| !named.is_empty())?.join(", ");
        let more = if self.changed.len() > NAMED_MAX { " and others" } else { "" };
        let message = format!(
            "the host of {member} has another version of glibc or ICU than the one that sorted the indexes of these databases: \
             {named}{more}. Queries there may miss rows. Give all hosts the same version. If the leader has this finding then, \
             run REINDEX DATABASE, and ALTER DATABASE or ALTER COLLATION with REFRESH, as docs/setup/roles-and-databases.md describes"
        );
        Some(Finding::warning("collation_changed", message))
    }
}
