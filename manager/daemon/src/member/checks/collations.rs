//! Checks periodically on every member that the host's collation versions (glibc, ICU) match those that built the indexes.

use crate::member::is_steady;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_replication::InstanceError;
use pgstead_replication::instance::CollationScan;
use pgstead_types::{Finding, FindingCode, Tick};
use std::time::Duration;

/// How often the databases' default collations are checked. The check is one query on a connection that is already open.
const CHECK_EVERY: Duration = Duration::from_secs(15);
/// How often all collations are checked, which needs a connection to every database. Each start of Postgres also triggers such a scan,
/// because new libraries take effect then.
const SCAN_EVERY: Duration = Duration::from_secs(3600);
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub struct CollationWatch {
    check: Periodic<Result<Vec<String>, InstanceError>>,
    was_steady: bool,
    scanned_at: Option<Tick>,
    changed: Vec<String>,
}

impl CollationWatch {
    pub fn look(&mut self, turn: &Turn) {
        match self.check.take() {
            Some(Ok(changed)) => self.changed = changed,
            Some(Err(_)) => self.scanned_at = None,
            None => {}
        }
        // After a start of Postgres or of the daemon, the first check waits a full interval, so that it does not compete with a failover.
        if !(std::mem::replace(&mut self.was_steady, is_steady(turn.seen)) && self.was_steady) {
            self.check.postpone();
            self.scanned_at = None;
        }
        if turn.may_start && self.check.is_due(CHECK_EVERY) {
            let (instance, mut scan, now) = (turn.instance.clone(), CollationScan::Defaults, Tick::now());
            if !self.changed.is_empty() || self.scanned_at.is_none_or(|at| now.since(at) >= SCAN_EVERY) {
                (scan, self.scanned_at) = (CollationScan::All, Some(now));
            }
            self.check.start(None, async move { instance.changed_collations(scan).await });
        }
    }

    pub fn finding(&self, member: &str) -> Option<Finding> {
        let named = self.changed.get(..self.changed.len().min(NAMED_MAX)).filter(|named| !named.is_empty())?.join(", ");
        let more = if self.changed.len() > NAMED_MAX { " and others" } else { "" };
        let message = format!(
            "the host of {member} has another version of glibc or ICU than the one that sorted the indexes of these databases: \
             {named}{more}. Queries there may miss rows. Give all hosts the same version. If the leader has this finding then, \
             run REINDEX DATABASE, and ALTER DATABASE or ALTER COLLATION with REFRESH, as docs/operate/collations.md describes"
        );
        Some(Finding::warning(FindingCode::CollationChanged, message))
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.check.run_now(ended);
    }
}
