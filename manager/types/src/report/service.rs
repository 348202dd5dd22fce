//! Whether a member could serve a new client: the results of a test login and of a timed write. A task of its own takes them, so they are
//! current even while the member's loop hangs (`docs/decisions/0164-healthy-means-a-new-client-can-commit.md`).

use crate::spec::ClusterSpec;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// From this flush time on, a disk counts as slow. A sound disk of any kind stays far below it, also under load.
pub const SLOW_FLUSH: Duration = Duration::from_millis(250);
/// From this flush time on, a member makes a bad leader, and a clean stop would take longer than a failover.
pub const STALLED_FLUSH: Duration = Duration::from_secs(1);
/// How soon a member's logins are tested again after its WAL or settings have changed. Each test costs a process.
pub const LOGIN_TEST_EVERY: Duration = Duration::from_secs(3);
/// The interval in a microVM, where a login costs far more.
const RARE_LOGIN_TEST_EVERY: Duration = Duration::from_secs(15);

/// The longest time from a change that breaks a member's logins until the next test.
pub fn login_test_interval(spec: &ClusterSpec) -> Duration {
    if spec.is_in_vm() { RARE_LOGIN_TEST_EVERY } else { LOGIN_TEST_EVERY }
}

/// Both parts are `None` while Postgres does not run, before their first result, and from older daemons.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ServiceSeen {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logins: Option<Logins>,
    /// The usual time to flush one block on the file system of the WAL, or the age of a flush that has not returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_us: Option<u64>,
    /// The member is a leader that hears neither a controller nor its standbys, and may have been replaced. It admits no clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cut_off: bool,
}

/// The result of the superuser's login to the cluster's database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Logins {
    Work,
    /// The login works, but a primary begins the session's transactions as read-only.
    ReadOnly,
    /// `is_general` means that pgstead's own login fails too, which uses another database and ignores the settings for sessions.
    Refused {
        why: String,
        is_general: bool,
    },
    /// The login got no answer, and waits for no lock.
    Hang,
    /// A session has locked a catalog that every login reads. `holder` describes it, if Postgres could be asked.
    WaitForLock {
        holder: Option<String>,
    },
}

impl ServiceSeen {
    pub fn is_unknown(&self) -> bool {
        *self == Self::default()
    }

    pub fn flush(&self) -> Option<Duration> {
        self.flush_us.map(Duration::from_micros)
    }

    pub fn flushes_slower_than(&self, limit: Duration) -> bool {
        self.flush().is_some_and(|flush| flush >= limit)
    }

    pub fn logins_work(&self) -> bool {
        matches!(self.logins, Some(Logins::Work | Logins::ReadOnly))
    }

    /// False for a lock, which is no fault of the member.
    pub fn logins_fail(&self) -> bool {
        matches!(self.logins, Some(Logins::Refused { .. } | Logins::Hang))
    }

    pub fn logins_wait_for_lock(&self) -> bool {
        matches!(self.logins, Some(Logins::WaitForLock { .. }))
    }
}
