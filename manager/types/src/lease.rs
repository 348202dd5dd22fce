//! Messages and times of leases, which limit how long a node may run primaries without an answer from the controller.
//! Without a controller, a leader can extend its time by asking members to refuse elections.

use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::position::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The default lease is long, because its expiry stops healthy primaries that merely cannot reach the controller.
/// A failover in a synchronous cluster never waits for the lease, and failure detection has its own timeouts.
pub const LEASE_MS_DEFAULT: u64 = 10_000;
/// The default silence after which a node or a WAL sender is suspected to be lost. One time serves both, as a failover waits for both.
pub const SILENCE_MS_DEFAULT: u64 = 1600;
/// The shortest lease allowed. With a shorter one, a briefly overloaded host would stop its primaries.
pub const LEASE_MS_MIN: u64 = 2_000;
pub const LEASE_MS_MAX: u64 = 600_000;

/// The timeouts that are derived from the length of the lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseTimes {
    /// The length of the lease. A node counts it from the moment at which it sent its report.
    pub lease: Duration,
}

impl LeaseTimes {
    pub const fn of_ms(lease_ms: u64) -> Self {
        Self { lease: Duration::from_millis(lease_ms) }
    }
    /// The extra time that the controller waits after a lease, counted from its own answer.
    /// It covers clock drift (well under 1 %) and the time that a guard on a busy host needs to stop the last Postgres process.
    pub fn margin(self) -> Duration {
        (self.lease / 5).max(Duration::from_millis(500))
    }
    /// The time after which a node asks the controller to renew its lease.
    pub fn renew_after(self) -> Duration {
        self.lease / 5
    }
    /// When only this much of the lease is left, the node considers the controller lost and asks members to refuse elections.
    pub fn running_out(self) -> Duration {
        self.lease / 3
    }
    /// The length of one refusal to join an election. A failover that becomes possible again is delayed by at most this time.
    pub fn refusal(self) -> Duration {
        self.lease / 2
    }
    /// The extra time for which a member keeps refusing elections, beyond the time that the leader asked for.
    pub fn refusal_margin(self) -> Duration {
        (self.refusal() / 5).max(Duration::from_millis(250))
    }
}

impl Default for LeaseTimes {
    fn default() -> Self {
        Self::of_ms(LEASE_MS_DEFAULT)
    }
}

/// The controller's answer to a node's report. It is sent only after a Raft quorum has confirmed the controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseGrant {
    pub lease_ms: u64,
    /// The lease is valid from this revision of the record on. A node with an older record must not use it, because its members may no
    /// longer lead.
    pub revision: u64,
    /// An earlier revision from which the lease is valid too, because none of the node's leaders has been replaced since. A node whose
    /// record lags behind a busy controller keeps its lease with it. Older controllers do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_from: Option<u64>,
}

/// A leader that cannot reach the controller asks a member not to join any election for a limited time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefusalRequest {
    pub cluster: ClusterId,
    /// The member that the leader asks not to join any election for a limited time.
    pub member: MemberId,
    /// The leader that asks the member not to join elections. `epoch` is the epoch in which it leads.
    pub leader: Incarnation,
    pub epoch: Epoch,
    /// The cluster's revision, as the leader knows it.
    pub revision: u64,
    /// All members that the leader knows of, and so could ask not to join elections.
    pub members: BTreeSet<MemberId>,
    pub for_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "answer")]
pub enum RefusalAnswer {
    /// The member agrees, and has stored on disk that it will join no election of a newer epoch until `for_ms` after the leader's request.
    Refuses,
    /// The member declines the leader's request to stay out of elections, and may join one.
    DoesNot { why: String },
}
